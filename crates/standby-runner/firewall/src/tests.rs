//! Whole firewalls, as their programs print them.

use serde_json::{Value, json};

use super::*;

const ROUTES_4: &str = r#"[{"dst": "default", "dev": "eth0"}, {"dst": "10.0.1.0/24", "dev": "eth0"},
    {"dst": "172.18.0.0/16", "dev": "br-0123456789ab"}, {"type": "local", "dst": "10.0.1.2", "dev": "eth0"},
    {"type": "local", "dst": "172.18.0.1", "dev": "br-0123456789ab"}, {"type": "local", "dst": "default", "dev": "lo"}]"#;
const ROUTES_6: &str = r#"[{"dst": "default", "dev": "eth0"}, {"dst": "fd18::/64", "dev": "br-0123456789ab"},
    {"type": "local", "dst": "fd00::2", "dev": "eth0"}]"#;

/// Docker publishes port 80 of a container as 8080.
const DOCKER: &str = "*nat
:PREROUTING ACCEPT [0:0]
:DOCKER - [0:0]
-A PREROUTING -m addrtype --dst-type LOCAL -j DOCKER
-A DOCKER ! -i br-0123456789ab -p tcp -m tcp --dport 8080 -j DNAT --to-destination 172.18.0.2:80
COMMIT
*filter
:INPUT ACCEPT [0:0]
:FORWARD DROP [0:0]
:DOCKER - [0:0]
:DOCKER-USER - [0:0]
-A FORWARD -j DOCKER-USER
-A FORWARD -o br-0123456789ab -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A FORWARD -o br-0123456789ab -j DOCKER
-A DOCKER -d 172.18.0.2/32 ! -i br-0123456789ab -o br-0123456789ab -p tcp -m tcp --dport 80 -j ACCEPT";
const NO_DOCKER: &str = "*filter\n:INPUT ACCEPT [0:0]";

const LIKE_UFW: &str = ":INPUT DROP [0:0]
:ufw-not-local - [0:0]
:ufw-user-input - [0:0]
-A INPUT -i lo -j ACCEPT
-A INPUT -m conntrack --ctstate INVALID -j DROP
-A INPUT -p icmp -m icmp --icmp-type 8 -j ACCEPT
-A INPUT -j ufw-not-local
-A INPUT -j ufw-user-input
-A INPUT -m limit --limit 3/min --limit-burst 10 -j LOG --log-prefix \"[UFW BLOCK] \"
-A ufw-not-local -m addrtype --dst-type LOCAL -j RETURN
-A ufw-not-local -j DROP
-A ufw-user-input -p tcp -m tcp --dport 22 -j ACCEPT";

const ONLY_ONE_CLIENT: &str = "-A DOCKER-USER ! -s 10.0.8.8/32 -i eth0 -p tcp -m tcp --dport 80 -j DROP";
const INPUT_OF_ONE_CLIENT: &str = "-A INPUT ! -s 10.0.8.8/32 -i eth0 -p tcp -m tcp --dport 8080 -j DROP";
const ADMIT_ALL: &str = "iptables -I INPUT -i eth0 -p tcp --dport 8080 -j ACCEPT";
const ADMIT_ONE: &str = "iptables -I INPUT -i eth0 -p tcp --dport 8080 -j DROP
iptables -I INPUT -i eth0 -s 10.0.8.8/32 -p tcp --dport 8080 -j ACCEPT";

fn iptables(parts: &[&str]) -> Listings {
    let listing = IptablesListing { program: "iptables".into(), is_nftables: true, saved: parts.join("\n") };
    Listings { iptables: vec![listing], routes: ROUTES_4.into(), ..Listings::default() }
}

/// Docker's rules, and a table of nftables with one base chain and further objects.
fn nftables(table: &str, hook: &str, rules: &[Value], further: &[(&str, Value)]) -> Listings {
    let chain =
        ("chain", json!({"name": hook, "type": "filter", "hook": hook, "prio": 10, "policy": "drop"}));
    let rules = rules.iter().map(|statements| ("rule", json!({"chain": hook, "expr": statements})));

    let mut objects = vec![json!({"table": {"family": "inet", "name": table}})];
    for (kind, mut object) in [chain].into_iter().chain(further.iter().cloned()).chain(rules) {
        object["family"] = json!("inet");
        object["table"] = json!(table);
        objects.push(json!({kind: object}));
    }
    Listings { nftables: Some(json!({"nftables": objects}).to_string()), ..iptables(&[DOCKER]) }
}

fn test_of(left: Value, operator: &str, right: Value) -> Value {
    json!({"match": {"op": operator, "left": left, "right": right}})
}

fn header(protocol: &str, field: &str) -> Value {
    json!({"payload": {"protocol": protocol, "field": field}})
}

fn exposure() -> Exposure {
    let listeners = ["0.0.0.0:8080", "[::]:8080"].map(|address| address.parse().unwrap());
    Exposure { listeners: listeners.into(), ..Exposure::default() }
}

fn firewall(listings: &Listings) -> Firewall {
    let family = if listings.routes == ROUTES_6 { Family::V6 } else { Family::V4 };
    Firewall::read(family, listings).unwrap()
}

/// The commands and the doubts, a line for each.
fn text_of(judgement: anyhow::Result<Judgement>) -> String {
    let Judgement { changes, commands, doubts } = judgement.unwrap();
    assert_eq!(changes.is_empty(), commands.is_empty());
    commands.iter().map(|command| command.join(" ")).chain(doubts).collect::<Vec<_>>().join("\n")
}

fn advice(listings: &Listings) -> String {
    text_of(firewall(listings).judge(&exposure(), None))
}

fn advice_on_joining(inviter: &Listings, joiner: &Listings) -> String {
    let sent = serde_json::to_string(&firewall(inviter).admission(&exposure()).unwrap()).unwrap();
    text_of(firewall(joiner).judge(&exposure(), Some(&serde_json::from_str(&sent).unwrap())))
}

#[test]
fn rules_that_treat_both_ways_alike_are_no_obstacle() {
    for parts in [
        &[""][..],
        &[DOCKER],
        &[NO_DOCKER, LIKE_UFW],
        &[DOCKER, ONLY_ONE_CLIENT, INPUT_OF_ONE_CLIENT],
        &[DOCKER, LIKE_UFW, "-A ufw-user-input -p tcp -m multiport --dports 443,8000:8100 -j ACCEPT"],
        // Docker has translated the port by then, so this rule has never worked.
        &[DOCKER, "-A DOCKER-USER -p tcp -m tcp --dport 8080 -j DROP"],
        &[
            DOCKER,
            "-A INPUT -p udp -m comment --comment \"-j DROP\" -j DROP",
            "-A INPUT -s 127.0.0.0/8 -j DROP",
        ],
        &[DOCKER, "-A INPUT -p tcp -m tcp ! --tcp-flags FIN,SYN,RST,ACK SYN -m state --state NEW -j DROP"],
        &[DOCKER, "-A INPUT -m recent --update --seconds 30 --hitcount 6 --name DEFAULT -j DROP"],
    ] {
        assert_eq!(advice(&iptables(parts)), "", "{parts:?}");
    }
}

#[test]
fn a_port_that_is_closed_on_dockers_way_stays_closed() {
    assert_eq!(advice(&iptables(&[DOCKER, ONLY_ONE_CLIENT])), ADMIT_ONE);

    let by_public_port = "-A DOCKER-USER -s 10.0.8.0/24 -p tcp -m conntrack --ctorigdstport 8080 --ctdir ORIGINAL \
                          -j REJECT --reject-with tcp-reset";
    assert_eq!(
        advice(&iptables(&[DOCKER, by_public_port])),
        "iptables -I INPUT -i eth0 -s 10.0.8.0/24 -p tcp --dport 8080 -j DROP"
    );
}

#[test]
fn a_port_that_docker_has_led_past_the_firewall_stays_open_to_the_same_clients() {
    assert_eq!(advice(&iptables(&[DOCKER, LIKE_UFW])), ADMIT_ALL);
    assert_eq!(
        advice(&iptables(&[DOCKER, LIKE_UFW, ONLY_ONE_CLIENT])),
        "iptables -I INPUT -i eth0 -s 10.0.8.8/32 -p tcp --dport 8080 -j ACCEPT"
    );

    let frontends = Frontends { has_ufw: true, has_firewalld: false };
    assert_eq!(
        advice(&Listings { frontends, ..iptables(&[DOCKER, LIKE_UFW]) }),
        "ufw prepend allow in on eth0 proto tcp from 0.0.0.0/0 to 0.0.0.0/0 port 8080"
    );
}

#[test]
fn each_variant_of_iptables_that_refuses_gets_a_rule() {
    let mut listings = iptables(&[DOCKER, LIKE_UFW]);
    let saved = "*filter\n:INPUT DROP [0:0]".to_owned();
    listings.iptables.push(IptablesListing { program: "iptables-legacy".into(), is_nftables: false, saved });

    assert_eq!(
        advice(&listings),
        format!("{ADMIT_ALL}\n{}", ADMIT_ALL.replace("iptables", "iptables-legacy"))
    );
}

#[test]
fn version_6_is_judged_by_its_own_rules() {
    let docker = DOCKER.replace("172.18.0.2:80", "[fd18::2]:80").replace("172.18.0.2/32", "fd18::2/128");
    let advice_for = |parts: &[&str]| {
        let mut listings = Listings { routes: ROUTES_6.into(), ..iptables(parts) };
        listings.iptables[0].program = "ip6tables".into();
        advice(&listings)
    };

    assert_eq!(advice_for(&[&docker]), "");
    assert_eq!(
        advice_for(&[&docker, "-A DOCKER-USER -s fd08::/64 -j DROP"]),
        "ip6tables -I INPUT -i eth0 -s fd08::/64 -p tcp --dport 8080 -j DROP"
    );
}

#[test]
fn an_unknown_condition_matters_only_if_the_two_ways_can_differ_by_it() {
    let banned = |chain| format!("-A {chain} -m set --match-set banned src -j DROP");

    assert_eq!(
        advice(&iptables(&[DOCKER, &banned("DOCKER-USER")])),
        "who reaches port 8080 depends on its condition `--match-set banned src`"
    );
    assert_eq!(advice(&iptables(&[DOCKER, &banned("DOCKER-USER"), &banned("INPUT")])), "");
    assert_eq!(advice(&iptables(&[DOCKER, "-A INPUT -p tcp -m tcp --dport 22 -j NFQUEUE"])), "");
    assert!(advice(&iptables(&[DOCKER, "-A DOCKER-USER -j NFQUEUE --queue-num 1"])).contains("NFQUEUE"));
    assert!(
        advice(&iptables(&[DOCKER, ":f2b-web - [0:0]", "-A DOCKER-USER -j f2b-web"])).contains("f2b-web")
    );
}

#[test]
fn the_sets_and_maps_of_nftables_are_followed() {
    let office = ("set", json!({"name": "office", "elem": [{"prefix": {"addr": "10.0.8.0", "len": 24}}]}));
    let rules = [
        json!([{"vmap": {"key": {"ct": {"key": "state"}}, "data": {"set": [["established", {"accept": null}]]}}}]),
        json!([test_of(header("ip6", "saddr"), "!=", json!("fd00::1")), {"accept": null}]),
        json!([
            test_of(header("ip", "saddr"), "==", json!("@office")),
            test_of(header("tcp", "dport"), "==", json!({"set": [22, {"range": [80, 89]}]})),
            {"counter": null},
            {"accept": null}
        ]),
    ];

    assert_eq!(
        advice(&nftables("mine", "forward", &rules, std::slice::from_ref(&office))),
        ADMIT_ONE.replace("10.0.8.8/32", "10.0.8.0/24")
    );
    assert_eq!(
        advice(&nftables("mine", "input", &rules, &[office])),
        r#"nft insert rule inet mine input iifname "eth0" meta nfproto ipv4 tcp dport 8080 accept"#
    );
}

#[test]
fn firewalld_gets_the_rule_in_the_zone_of_the_clients() {
    let rules = [
        json!([test_of(json!({"ct": {"key": "status"}}), "in", json!("dnat")), {"accept": null}]),
        json!([test_of(json!({"meta": {"key": "iifname"}}), "==", json!("eth*")), {"goto": {"target": "filter_IN_work"}}]),
    ];
    let listings = nftables("firewalld", "input", &rules, &[("chain", json!({"name": "filter_IN_work"}))]);
    let frontends = Frontends { has_ufw: false, has_firewalld: true };

    assert_eq!(
        advice(&Listings { frontends, ..listings }),
        "firewall-cmd --permanent --zone work --add-rich-rule rule priority=-1 family=ipv4 port port=8080 protocol=tcp \
         accept\nfirewall-cmd --reload"
    );
}

#[test]
fn a_floating_address_is_as_closed_as_the_machines_own() {
    let exposure = Exposure { floating_addresses: vec!["10.0.1.53".parse().unwrap()], ..exposure() };
    let listings = iptables(&[NO_DOCKER, "-A INPUT -d 10.0.1.2/32 -p tcp -m tcp --dport 8080 -j DROP"]);

    assert_eq!(
        text_of(firewall(&listings).judge(&exposure, None)),
        "iptables -I INPUT -i eth0 -d 10.0.1.53 -p tcp --dport 8080 -j DROP"
    );
}

#[test]
fn the_runner_must_get_through_on_loopback_with_a_clients_address() {
    let exposure = Exposure { private_ports: Some(61000..=65535), ..exposure() };
    let advice_with = |local_rule| {
        let parts = ["*filter\n:INPUT DROP [0:0]\n-A INPUT -p tcp -m tcp --dport 8080 -j ACCEPT", local_rule];
        text_of(firewall(&iptables(&parts)).judge(&exposure, None))
    };

    assert_eq!(advice_with("-A INPUT -i lo -j ACCEPT"), "");
    assert_eq!(
        advice_with("-A INPUT -s 127.0.0.0/8 -j ACCEPT"),
        "iptables -I INPUT -i lo -p tcp --dport 61000:65535 -j ACCEPT"
    );
}

#[test]
fn a_joining_machine_admits_the_clients_that_the_inviting_one_does() {
    let elsewhere = |parts: &[&str]| {
        let routes = ROUTES_4.replace("10.0.1.", "10.0.2.");
        Listings { routes, ..iptables(parts) }
    };
    let open = iptables(&[DOCKER]);
    let guarded = iptables(&[DOCKER, ONLY_ONE_CLIENT, INPUT_OF_ONE_CLIENT]);

    assert_eq!(advice_on_joining(&open, &elsewhere(&[NO_DOCKER])), "");
    assert_eq!(advice_on_joining(&open, &elsewhere(&[NO_DOCKER, LIKE_UFW])), ADMIT_ALL);
    assert_eq!(advice_on_joining(&guarded, &elsewhere(&[NO_DOCKER])), ADMIT_ONE);
    assert_eq!(advice_on_joining(&guarded, &elsewhere(&[NO_DOCKER, INPUT_OF_ONE_CLIENT])), "");
    assert_eq!(advice_on_joining(&open, &elsewhere(&[DOCKER, ONLY_ONE_CLIENT])), ADMIT_ONE);

    let bare = Listings { iptables: Vec::new(), ..elsewhere(&[]) };
    assert!(advice_on_joining(&guarded, &bare).starts_with("nft add table inet standby-runner\n"));
}

#[test]
fn an_unknown_condition_of_the_inviting_machine_needs_one_on_the_joining_machine() {
    let banning = iptables(&[NO_DOCKER, "-A INPUT -m set --match-set banned src -j DROP"]);

    assert_eq!(advice_on_joining(&banning, &banning), "");
    assert!(advice_on_joining(&banning, &iptables(&[NO_DOCKER])).contains("more than a client's address"));
}

#[test]
fn rules_that_no_program_shows_are_an_error() {
    let listings = iptables(&["# Table `filter' is incompatible, use 'nft' tool."]);
    assert!(Firewall::read(Family::V4, &listings).unwrap_err().to_string().contains("install nftables"));
}

/// Rules for this chain, each with a comment of its own. `seed` chooses the addresses.
fn bans(chain: &str, count: u32, seed: u32) -> String {
    let ban = |number: u32| {
        let address = std::net::Ipv4Addr::from_bits((seed << 24) + 7 * number);
        let port = if number.is_multiple_of(2) { "" } else { "-p tcp -m tcp --dport 22 " };
        format!("-A {chain} -s {address}/32 {port}-m comment --comment ban{number} -j DROP")
    };
    Vec::from_iter((0..count).map(ban)).join("\n")
}

#[test]
fn many_bans_are_no_obstacle_unless_the_runner_would_lift_them() {
    assert_eq!(advice(&iptables(&[NO_DOCKER, &bans("INPUT", 10_000, 11)])), "");

    let of_docker = bans("DOCKER-USER", 1000, 11);
    assert!(advice(&iptables(&[DOCKER, &of_docker])).contains("among the bans (500 entries"));
    assert_eq!(advice(&iptables(&[DOCKER, &of_docker, &bans("INPUT", 1000, 11)])), "");
    assert_ne!(advice(&iptables(&[DOCKER, &of_docker, &bans("INPUT", 1000, 12)])), "");
}

#[test]
fn a_joining_machine_may_have_other_bans_but_no_other_policy() {
    let banning = |seed, policy| iptables(&[NO_DOCKER, &bans("INPUT", 300, seed), policy]);
    let open = iptables(&[NO_DOCKER]);

    assert_eq!(advice_on_joining(&banning(11, ""), &banning(12, "")), "");
    assert_eq!(advice_on_joining(&open, &banning(12, "")), "");
    assert!(advice_on_joining(&banning(11, ""), &open).contains("more than a client's address"));
    assert_ne!(advice_on_joining(&banning(11, "-A INPUT -s 64.0.0.0/8 -j DROP"), &banning(12, "")), "");
}
