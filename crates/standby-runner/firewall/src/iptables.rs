//! Reads the output of `iptables-save` and `ip6tables-save`.

use std::net::{IpAddr, SocketAddr};

use crate::addresses::{Span, number_of, parse_addresses};
use crate::rules::{Action, Base, Chain, Condition, Dialect, Field, Hook, Rule, Side, Table};

/// The targets after which a packet goes on to the next rule, or that change only its source.
const HARMLESS_TARGETS: [&str; 22] = [
    "AUDIT",
    "CHECKSUM",
    "CLASSIFY",
    "CONNMARK",
    "CONNSECMARK",
    "CT",
    "DSCP",
    "HL",
    "LOG",
    "MARK",
    "MASQUERADE",
    "NFLOG",
    "NOTRACK",
    "SECMARK",
    "SET",
    "SNAT",
    "TCPMSS",
    "TEE",
    "TOS",
    "TRACE",
    "TTL",
    "ULOG",
];

/// An option of a rule, such as `! -s 10.0.8.8/32`.
struct Flag<'a> {
    is_negated: bool,
    name: &'a str,
    values: Vec<&'a str>,
}

/// Whether it says that it leaves out rules which only `nft` can show.
pub(crate) fn is_incomplete(saved: &str) -> bool {
    saved.lines().any(|line| line.starts_with("# Table") && line.contains("incompatible"))
}

pub(crate) fn read(program: &str, saved: &str) -> Vec<Table> {
    let mut tables: Vec<Table> = Vec::new();

    for line in saved.lines() {
        if let Some(name) = line.strip_prefix('*') {
            let dialect = Dialect::Iptables { program: program.to_owned() };
            tables.push(Table { dialect, name: name.to_owned(), chains: Default::default() });
        } else if let Some(table) = tables.last_mut() {
            add_line(table, line);
        }
    }
    tables
}

fn add_line(table: &mut Table, line: &str) {
    let words: Vec<&str> = line.splitn(3, ' ').collect();
    match words[..] {
        ["-A", chain, text] if !lists_bans(chain) => {
            let rule = read_rule(text, table);
            table.chains.entry(chain.to_owned()).or_default().rules.extend(rule);
        }
        [declaration, policy, ..] if declaration.starts_with(':') => {
            let name = &declaration[1..];
            let chain = declare_chain(&table.name, name, policy);
            table.chains.insert(name.to_owned(), chain);
        }
        _ => {}
    }
}

/// The addresses in a chain of fail2ban change all the time, so those of this moment say nothing.
fn lists_bans(chain: &str) -> bool {
    chain.starts_with("f2b-")
}

fn declare_chain(table: &str, name: &str, policy: &str) -> Chain {
    if lists_bans(name) {
        let ban = Rule::that_may_refuse(Condition::Constant(true), format!("-j {name}"));
        return Chain { base: None, rules: vec![ban] };
    }

    let priority = match table {
        "raw" => -300,
        "mangle" => -150,
        "nat" => -100,
        "security" => 50,
        _ => 0,
    };
    let base_at =
        |hook| Base { hook, priority, is_nat: table == "nat", accepts_by_default: policy == "ACCEPT" };
    Chain { base: Hook::named(name).filter(|_| policy != "-").map(base_at), rules: Vec::new() }
}

fn read_rule(text: &str, table: &Table) -> Option<Rule> {
    let Some(words) = shlex::split(text) else {
        return Some(Rule::that_may_refuse(Condition::Constant(true), text.to_owned()));
    };
    let flags = split_into_flags(&words);

    let target_index = flags.iter().position(|flag| matches!(flag.name, "-j" | "-g"))?;
    let (matches, target) = flags.split_at(target_index);
    let modules = matches.chunk_by(|_, next| next.name != "-m");
    let condition = Condition::All(modules.map(read_module).collect());

    let name = *target[0].values.first()?;
    let action = match name {
        "ACCEPT" => Some(Action::Accept),
        "DROP" | "REJECT" | "TARPIT" => Some(Action::Refuse),
        "RETURN" => Some(Action::Return),
        "DNAT" | "REDIRECT" => target.get(1).and_then(read_translation),
        _ if table.chains.contains_key(name) && target[0].name == "-g" => Some(Action::Goto(name.to_owned())),
        _ if table.chains.contains_key(name) => Some(Action::Jump(name.to_owned())),
        _ if HARMLESS_TARGETS.contains(&name) => return None,
        _ => None,
    };

    Some(match action {
        Some(action) => Rule { condition, action },
        None => Rule::that_may_refuse(condition, text_of(target)),
    })
}

fn split_into_flags(words: &[String]) -> Vec<Flag<'_>> {
    let mut flags: Vec<Flag<'_>> = Vec::new();
    let mut is_negated = false;

    for word in words {
        // A comment may look like anything.
        let is_comment = flags.last().is_some_and(|flag| flag.name == "--comment" && flag.values.is_empty());

        if word == "!" && !is_comment {
            is_negated = true;
        } else if word.starts_with('-') && !is_comment {
            flags.push(Flag { is_negated, name: word, values: Vec::new() });
            is_negated = false;
        } else if let Some(flag) = flags.last_mut() {
            flag.values.push(word);
        }
    }
    flags
}

fn text_of(flags: &[Flag<'_>]) -> String {
    let words = flags.iter().flat_map(|flag| {
        flag.is_negated.then_some("!").into_iter().chain([flag.name]).chain(flag.values.iter().copied())
    });
    words.collect::<Vec<_>>().join(" ")
}

/// `flags` are a `-m` with its options, or the options before the first `-m`.
fn read_module(flags: &[Flag<'_>]) -> Condition {
    let find = |name: &str| flags.iter().find(|flag| flag.name == name);
    let has = |name: &str| find(name).is_some();

    // The client in question stays below all limits of rates and connections.
    match find("-m").and_then(|flag| flag.values.first().copied()) {
        Some("comment" | "limit") => Condition::Constant(true),
        Some("hashlimit") => Condition::Constant(!has("--hashlimit-above")),
        Some("connlimit") => Condition::Constant(!has("--connlimit-above")),
        Some("recent") if has("--set") => Condition::Constant(true),
        Some("recent") if has("--hitcount") => Condition::Constant(flags.iter().any(|flag| flag.is_negated)),
        Some("rpfilter") => Condition::Constant(!has("--invert")),
        _ => {
            let read = |flag: &Flag<'_>| match read_test(flag) {
                Some(test) => test.negated_if(flag.is_negated),
                None => {
                    // A test and its opposite must get opposite answers.
                    let plain = Flag { is_negated: false, name: flag.name, values: flag.values.clone() };
                    Condition::Unknown(text_of(&[plain])).negated_if(flag.is_negated)
                }
            };
            Condition::All(
                flags.iter().filter(|flag| flag.name != "-m" || flags.len() == 1).map(read).collect(),
            )
        }
    }
}

/// `None` if it is not understood.
fn read_test(flag: &Flag<'_>) -> Option<Condition> {
    let value = flag.values.first().copied().unwrap_or_default();
    let any_of = |read: &dyn Fn(&str) -> Option<Condition>| {
        value.split(',').map(read).collect::<Option<_>>().map(Condition::Any)
    };
    let addresses = |field| Some(Condition::Within(field, parse_addresses(value)?));
    let ports = |field| any_of(&|text| Some(Condition::Within(field, parse_ports(text)?)));
    let interface = |side| Some(Condition::Interface(side, value.replace('+', "*")));

    match flag.name {
        "-m" if value == "tcp" => Some(Condition::Constant(true)),
        "-p" => Some(Condition::Constant(matches!(value, "tcp" | "6" | "all"))),
        "-f" => Some(Condition::Constant(false)),
        "-i" => interface(Side::In),
        "-o" => interface(Side::Out),
        "-s" | "--src-range" | "--ctorigsrc" => addresses(Field::Source),
        "-d" | "--dst-range" => addresses(Field::Destination),
        "--ctorigdst" => addresses(Field::OriginalDestination),
        "--sport" | "--sports" => ports(Field::SourcePort),
        "--dport" | "--dports" | "--ports" => ports(Field::Port),
        "--ctorigdstport" => ports(Field::OriginalPort),
        "--state" | "--ctstate" => any_of(&Condition::has_state),
        "--ctdir" => Some(Condition::Constant(value == "ORIGINAL")),
        "--ctproto" => Some(Condition::Constant(matches!(value, "tcp" | "6"))),
        "--dst-type" => any_of(&Condition::has_destination_type),
        "--pkt-type" => Some(Condition::Constant(value == "unicast")),
        // Such headers are for IPv6's source routing, which no ordinary client uses.
        "--rt-type" => Some(Condition::Constant(false)),
        "--tcp-flags" => {
            let examines_syn = value.split(',').any(|name| matches!(name, "SYN" | "ALL"));
            Some(Condition::Constant(*flag.values.get(1)? == if examines_syn { "SYN" } else { "NONE" }))
        }
        _ => None,
    }
}

/// Reads `80` or `80:89`.
fn parse_ports(text: &str) -> Option<Span> {
    let (first, last) = text.split_once(':').unwrap_or((text, text));
    Some(first.parse().ok()?..=last.parse().ok()?)
}

fn read_translation(flag: &Flag<'_>) -> Option<Action> {
    let value = *flag.values.first()?;

    if let Ok(target) = value.parse::<SocketAddr>() {
        return Some(Action::Translate {
            address: Some(number_of(target.ip())),
            port: Some(target.port().into()),
        });
    }
    if let Ok(ip) = value.parse::<IpAddr>() {
        return Some(Action::Translate { address: Some(number_of(ip)), port: None });
    }
    Some(Action::Translate { address: None, port: Some(value.trim_start_matches(':').parse().ok()?) })
}
