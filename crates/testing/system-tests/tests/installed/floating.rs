//! The floating address: it follows the primary over IPv4 and IPv6, also for a server of DNS and DHCP.

use crate::machines::{Lab, Machine};
use crate::setup::{until_whole, without_kills};
use crate::standby::redis_line;
use crate::{INSTALL_PROJECT, INSTALL_UNITS};

const ADDRESSES: [&str; 2] = ["10.0.0.53", "fd00::53"];

const INSTALL_DNSMASQ: &str = "
cat >/etc/dnsmasq.d/lan.conf <<END
no-resolv
domain=lan
dhcp-range=10.0.0.100,10.0.0.200,12h
END";

#[derive(Clone, Copy, Debug)]
enum Move {
    Switchover,
    FrozenRunner,
    LostMachine,
}

const MOVES: [Move; 3] = [Move::Switchover, Move::FrozenRunner, Move::LostMachine];

fn form_group(lab: &Lab, service: &str) {
    let [first, others @ ..] = &lab.machines[..] else { unreachable!() };
    let setup = format!("standby-runner setup {service} --address $HERE --yes");
    first.refuses(&format!("{setup} --floating-address 10.0.0.9"), 1, "give --floating-address a free one");

    let [ipv4, ipv6] = ADDRESSES;
    first.sh(&format!("ip address add {ipv6}/128 dev eth0 nodad"));
    first.refuses(&format!("{setup} --floating-address {ipv6}"), 1, "this machine's interface eth0 has");
    // This is how a runner that has just left its group leaves it behind.
    first.sh(&format!("ip address change {ipv6}/128 dev eth0 nodad valid_lft 10 preferred_lft 0"));

    let join = without_kills(first, &format!("{setup} --floating-address {ipv4} --floating-address {ipv6}"));
    others.iter().for_each(|machine| _ = machine.sh(&format!("{join} --yes")));
}

/// Waits until the group is whole, and only its primary has the addresses.
async fn holder(lab: &Lab) -> &Machine {
    until_whole(&lab.machines[0]).await;
    let is_primary = |machine: &&Machine| machine.sh("standby-runner exec --if-primary -- echo yes") == "yes";
    let primary = lab.machines.iter().find(is_primary).unwrap();

    for address in ADDRESSES {
        primary.sh(&format!("ip address | grep -F ' {address}/'"));
        for other in lab.others(primary) {
            other.until(&format!("! ip address | grep -F ' {address}/'")).await;
        }
    }
    primary
}

/// Moves the service in each way. `use_service` comes first, and after each move while the former primary is away.
async fn through_all_moves(lab: &Lab, mut use_service: impl AsyncFnMut()) {
    let mut primary = holder(lab).await;
    use_service().await;

    for step in MOVES {
        match step {
            Move::Switchover => _ = primary.sh("standby-runner switchover"),
            Move::FrozenRunner => {
                primary.sh("systemctl kill --kill-who main --signal STOP 'standby-runner@*'");
                primary.until(&format!("! ip address | grep -F ' {}/'", ADDRESSES[0])).await;
                primary.sh("systemctl kill --kill-who main --signal KILL 'standby-runner@*'");
            }
            Move::LostMachine => lab.cut_power(primary),
        }
        use_service().await;

        if matches!(step, Move::LostMachine) {
            lab.boot(primary).await;
        }
        let next = holder(lab).await;
        assert_ne!(next.ipv4(), primary.ipv4(), "{step:?}");
        primary = next;
    }

    // systemd starts a killed runner again, so this machine may stay the primary.
    primary.sh("systemctl kill --kill-who main --signal KILL 'standby-runner@*'");
    use_service().await;
    holder(lab).await;
}

async fn redis_follows(lab: &Lab, service: &str) {
    lab.client.until(&redis_line(&lab.machines[0].ipv4(), "set count 0")).await;
    form_group(lab, service);

    let mut count = 0;
    through_all_moves(lab, async || {
        for address in ADDRESSES {
            // If its connection is reset, redis-cli says so after the value, and asks again.
            let said = lab.client.until(&redis_line(address, "get count")).await;
            assert_eq!(said.lines().next(), Some(&*count.to_string()));
            count += 1;
            lab.client.until(&redis_line(address, &format!("set count {count}"))).await;
        }
    })
    .await;
}

#[tokio::test]
async fn the_address_follows_a_unit() {
    let lab = Lab::new(3).await;
    lab.on_each(&format!("{INSTALL_UNITS}\nsystemctl disable beat && systemctl start redis-server"));
    redis_follows(&lab, "--unit redis-server").await;
}

#[tokio::test]
async fn the_address_follows_a_project() {
    let lab = Lab::new(3).await;
    lab.on_each(&format!("{INSTALL_PROJECT}\ncd /srv/notes && sed -i '/^  beat:/,/beats:/d' compose.yml"));
    lab.machines[0].sh("docker save programs >/beats/image && cd /srv/notes && docker-compose up --detach");
    lab.on_each("docker load </beats/image");
    redis_follows(&lab, "--compose /srv/notes/compose.yml").await;
}

#[tokio::test]
async fn the_address_leaves_a_dead_link_for_the_only_live_one() {
    const FLOATING: &str = "10.0.50.53";
    let lab = Lab::new(3).await;
    let [first, second, third] = &lab.machines[..] else { unreachable!() };
    lab.on_each(&format!("{INSTALL_UNITS}\nsystemctl disable beat && systemctl start redis-server"));

    // Each machine's link to the subnet has a carrier for as long as its other end, `cable`, is up.
    lab.on_each(
        "ip link add clients up type veth peer name cable && ip link set cable up
        ip address add 10.0.50.${HERE##*.}/24 dev clients",
    );
    let setup = format!(
        "standby-runner setup --unit redis-server --address $HERE --floating-address {FLOATING} --yes"
    );
    let join = without_kills(first, &setup);
    for machine in [second, third] {
        machine.sh(&format!("{join} --yes"));
    }
    until_whole(first).await;

    let has_address = format!("ip address | grep -F ' {FLOATING}/'");
    let primary = lab.machines.iter().find(|machine| machine.run(&has_address).status.success()).unwrap();
    let [cut, connected] = lab.others(primary)[..] else { unreachable!() };
    cut.sh("ip link set cable down");
    primary.sh("ip link set cable down");

    connected.until(&has_address).await;
    connected.until("standby-runner status | grep 'the link of clients is down'").await;
    connected.refuses("standby-runner switchover", 1, "ready to take over");
    lab.on_each("ip link set cable up");
    until_whole(first).await;
}

#[tokio::test]
async fn dnsmasq_keeps_its_leases() {
    let lab = Lab::new(3).await;
    lab.machines[0].sh(&format!("{INSTALL_DNSMASQ}\nsystemctl start dnsmasq"));
    form_group(&lab, "--unit dnsmasq --dir /var/lib/misc");

    let mut leases: Vec<(String, String)> = Vec::new();
    through_all_moves(&lab, async || {
        let name = format!("host{}", leases.len());
        let id = format!("0x3d:ff0{}", leases.len());
        let ask = format!("busybox udhcpc -i lan -f -q -n -B -s /bin/true -x hostname:{name} -x {id}");
        let said = lab.client.until(&ask).await;
        let address = said.split("lease of ").nth(1).unwrap().split(' ').next().unwrap();
        leases.push((name, address.to_owned()));

        for (name, address) in &leases {
            for server in ADDRESSES {
                let found = lab.client.until(&format!("busybox nslookup -type=a {name}.lan {server}")).await;
                assert!(
                    found.contains(&format!("Address: {address}\n")),
                    "{name} has lost {address}: {found}"
                );
            }
        }
    })
    .await;
}
