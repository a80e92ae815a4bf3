//! Reads the output of `nft --json list ruleset`, as libnftables-json(5) describes it.

use std::collections::BTreeMap;

use anyhow::Context;
use serde_json::Value;

use crate::addresses::{Family, Span, parse_addresses};
use crate::rules::{Action, Base, Chain, Condition, Dialect, Field, Hook, Rule, Side, Table};

/// Each element of a set makes further ranges of clients, so a larger one counts as unknown.
const LARGEST_SET: usize = 1000;
/// The statements after which a packet goes on, or that change only its source.
const HARMLESS_STATEMENTS: [&str; 9] =
    ["counter", "log", "mangle", "notrack", "masquerade", "snat", "ct helper", "flow", "dup"];

/// `left_out` are the chains, each with its table, that iptables has shown. Only it can decode their rules.
pub(crate) fn read(family: Family, json: &str, left_out: &[(String, String)]) -> anyhow::Result<Vec<Table>> {
    let listing: Value =
        serde_json::from_str(json).context("cannot read the output of `nft list ruleset`")?;
    let objects = listing["nftables"].as_array().context("`nft list ruleset` has printed no rules")?;
    let own_family = family.choose("ip", "ip6");

    let mut tables = Vec::new();
    for table in objects.iter().filter_map(|object| object.get("table")) {
        let table_family = text(&table["family"]);
        let name = text(&table["name"]);
        if table_family != own_family && table_family != "inet" {
            continue;
        }

        let is_left_out = |chain: &str| {
            table_family == own_family && left_out.iter().any(|shown| shown.0 == name && shown.1 == chain)
        };
        let mut chains = Reader { family, objects, table }.chains();
        // They stay as the targets of jumps.
        chains.iter_mut().filter(|(name, _)| is_left_out(name)).for_each(|(_, chain)| chain.base = None);

        let dialect = Dialect::Nftables { family: table_family.to_owned() };
        tables.push(Table { dialect, name: name.to_owned(), chains });
    }
    Ok(tables)
}

/// Reads one table.
struct Reader<'a> {
    family: Family,
    objects: &'a [Value],
    table: &'a Value,
}

impl<'a> Reader<'a> {
    fn objects_of_kind(&self, kind: &str) -> impl Iterator<Item = &'a Value> {
        let is_in_table = |object: &&Value| {
            object["table"] == self.table["name"] && object["family"] == self.table["family"]
        };
        self.objects.iter().filter_map(move |object| object.get(kind)).filter(is_in_table)
    }

    fn chains(&self) -> BTreeMap<String, Chain> {
        let is_dormant = one_or_many(&self.table["flags"]).iter().any(|flag| flag == "dormant");
        let mut chains = BTreeMap::new();

        for chain in self.objects_of_kind("chain") {
            let base = Hook::named(text(&chain["hook"])).filter(|_| !is_dormant).map(|hook| Base {
                hook,
                priority: chain["prio"].as_i64().unwrap_or_default(),
                is_nat: chain["type"] == "nat",
                accepts_by_default: chain["policy"] != "drop",
            });
            chains.insert(text(&chain["name"]).to_owned(), Chain { base, rules: Vec::new() });
        }
        for rule in self.objects_of_kind("rule") {
            if let Some(chain) = chains.get_mut(text(&rule["chain"])) {
                chain.rules.extend(self.read_rule(one_or_many(&rule["expr"])));
            }
        }
        chains
    }

    /// A map of verdicts gives one rule for each of its elements.
    fn read_rule(&self, statements: &[Value]) -> Vec<Rule> {
        let mut conditions = Vec::new();

        for statement in statements {
            let (kind, body) = only_entry(statement);
            if let Some(condition) = self.read_condition(kind, body) {
                conditions.push(condition);
                continue;
            }

            let condition = Condition::All(conditions);
            let understood = match kind {
                "vmap" => self.read_verdict_map(&condition, body),
                _ => read_action(statement).map(|action| vec![Rule { condition: condition.clone(), action }]),
            };
            return understood
                .unwrap_or_else(|| vec![Rule::that_may_refuse(condition, statement.to_string())]);
        }
        Vec::new()
    }

    /// `None` if the statement decides what becomes of the packet.
    fn read_condition(&self, kind: &str, body: &Value) -> Option<Condition> {
        match kind {
            "match" => Some(self.read_match(body)),
            "dnat" if body["family"] == self.family.choose("ip6", "ip") => Some(Condition::Constant(false)),
            // The client in question stays below all limits of rates and connections.
            "limit" | "quota" | "ct count" => Some(Condition::Constant(body["inv"] != true)),
            "set" | "meter" => {
                let limits = one_or_many(&body["stmt"]).iter().map(only_entry);
                Some(Condition::All(
                    limits.filter_map(|(kind, body)| self.read_condition(kind, body)).collect(),
                ))
            }
            "xt" if matches!(text(&body["name"]), "comment" | "LOG" | "MASQUERADE") => {
                Some(Condition::Constant(true))
            }
            "xt" if body["type"] == "match" => {
                Some(Condition::Unknown(format!("-m {}", text(&body["name"]))))
            }
            _ => HARMLESS_STATEMENTS.contains(&kind).then_some(Condition::Constant(true)),
        }
    }

    fn read_verdict_map(&self, condition: &Condition, map: &Value) -> Option<Vec<Rule>> {
        if self.is_of_other_protocol(&map["key"]) {
            return Some(Vec::new());
        }

        let read_element = |element: &Value| {
            let has_key = self.equals(&map["key"], &element[0])?;
            Some(Rule {
                condition: Condition::All(vec![condition.clone(), has_key]),
                action: read_action(&element[1])?,
            })
        };
        self.elements(&map["data"])?.iter().map(read_element).collect()
    }

    fn read_match(&self, body: &Value) -> Condition {
        let (left, right) = (&body["left"], &body["right"]);
        if self.is_of_other_protocol(left) {
            return Condition::Constant(false);
        }

        let operator = text(&body["op"]);
        let is_negated = matches!(operator, "!=" | "!");
        let test = match operator {
            "==" | "in" | "!=" | "!" => self.equals(left, right),
            _ => read_inequality(left, operator, right),
        };

        // A test and its opposite must get opposite answers.
        let unknown = || {
            let operator = if is_negated || operator == "in" { "==" } else { operator };
            Condition::Unknown(format!(
                "{} {operator} {}",
                subject_of(left),
                right.to_string().replace('"', "")
            ))
        };
        test.unwrap_or_else(unknown).negated_if(is_negated)
    }

    /// A test of a header that the packet does not have fails, even with `!=`.
    fn is_of_other_protocol(&self, expression: &Value) -> bool {
        if let Some(parts) = expression.get("concat").or(expression.get("&")) {
            return one_or_many(parts).iter().any(|part| self.is_of_other_protocol(part));
        }

        let subject = subject_of(expression);
        let protocol = subject.trim_start_matches("ct original ").split(' ').next().unwrap_or_default();
        protocol == self.family.choose("ip6", "ip")
            || ["udp", "udplite", "icmp", "icmpv6", "igmp", "sctp", "dccp", "esp", "ah", "gre"]
                .contains(&protocol)
    }

    /// The elements of a set, which may have a name. `None` if it is too large, or if its elements come and go.
    fn elements<'v>(&self, set: &'v Value) -> Option<&'v [Value]>
    where
        'a: 'v,
    {
        let elements = match set.as_str().and_then(|name| name.strip_prefix('@')) {
            None => one_or_many(set.get("set").unwrap_or(set)),
            Some(name) => {
                let mut sets = self.objects_of_kind("set").chain(self.objects_of_kind("map"));
                let named = sets.find(|set| set["name"] == name).filter(|set| !is_changing(set))?;
                one_or_many(&named["elem"])
            }
        };
        (elements.len() <= LARGEST_SET).then_some(elements)
    }

    /// Whether the expression has this value, or one of these. `None` if that is not understood.
    fn equals(&self, expression: &Value, values: &Value) -> Option<Condition> {
        if let Some(has_flags) = tests_tcp_flags(expression, values) {
            return Some(Condition::Constant(has_flags));
        }

        let equals_element = |element: &Value| {
            let value = element.pointer("/elem/val").unwrap_or(element);
            match expression.get("concat").zip(value.get("concat")) {
                Some((parts, values)) => {
                    let pairs = one_or_many(parts).iter().zip(one_or_many(values));
                    pairs
                        .map(|(part, value)| self.equals_one(part, value))
                        .collect::<Option<_>>()
                        .map(Condition::All)
                }
                None => self.equals_one(expression, value),
            }
        };
        self.elements(values)?.iter().map(equals_element).collect::<Option<_>>().map(Condition::Any)
    }

    fn equals_one(&self, expression: &Value, value: &Value) -> Option<Condition> {
        let subject = subject_of(expression);
        if let Some(field) = field_of(&subject) {
            return Some(Condition::Within(field, read_span(value)?));
        }

        let interface = |side| Some(Condition::Interface(side, value.as_str()?.to_owned()));
        match subject.as_str() {
            "meta iif" | "meta iifname" => interface(Side::In),
            "meta oif" | "meta oifname" => interface(Side::Out),
            "meta l4proto" | "ip protocol" | "ip6 nexthdr" | "ct protocol" | "ct original protocol" => {
                Some(Condition::Constant(value == "tcp" || value == 6))
            }
            "meta nfproto" => Some(Condition::Constant(value == self.family.choose("ipv4", "ipv6"))),
            "meta protocol" => Some(Condition::Constant(value == self.family.choose("ip", "ip6"))),
            "meta pkttype" => Some(Condition::Constant(value == "host" || value == "unicast")),
            "ct direction" => Some(Condition::Constant(value == "original")),
            "ct state" | "ct status" => Condition::has_state(value.as_str()?),
            "fib daddr type" | "fib daddr iif type" => Condition::has_destination_type(value.as_str()?),
            // The filter for reverse paths. Each client arrives where the route to it leaves.
            "fib saddr iif oif"
            | "fib saddr mark iif oif"
            | "fib saddr iif check"
            | "fib saddr mark iif check" => Some(Condition::Constant(value == true)),
            _ => None,
        }
    }
}

/// The sets of fail2ban have no timeout, since it removes the addresses by itself.
fn is_changing(set: &Value) -> bool {
    set["table"] == "f2b-table"
        || one_or_many(&set["flags"]).iter().any(|flag| flag == "timeout" || flag == "dynamic")
}

/// An expression much as `nft list` writes it, such as `ct original proto-dst`.
fn subject_of(expression: &Value) -> String {
    let (kind, body) = only_entry(expression);
    let words: Vec<&str> = match kind {
        "payload" if body.get("field").is_some() => vec![text(&body["protocol"]), text(&body["field"])],
        "meta" | "ct" => vec![kind, text(&body["dir"]), text(&body["key"])],
        "fib" => {
            let flags = one_or_many(&body["flags"]).iter().map(text);
            [kind].into_iter().chain(flags).chain([text(&body["result"])]).collect()
        }
        _ => return expression.to_string(),
    };
    words.into_iter().filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
}

fn field_of(subject: &str) -> Option<Field> {
    match subject {
        "ip saddr" | "ip6 saddr" | "ct original ip saddr" | "ct original ip6 saddr" => Some(Field::Source),
        "ip daddr" | "ip6 daddr" => Some(Field::Destination),
        "ct original ip daddr" | "ct original ip6 daddr" => Some(Field::OriginalDestination),
        "tcp sport" | "th sport" => Some(Field::SourcePort),
        "tcp dport" | "th dport" => Some(Field::Port),
        "ct original proto-dst" => Some(Field::OriginalPort),
        _ => None,
    }
}

fn read_span(value: &Value) -> Option<Span> {
    match only_entry(value) {
        ("range", ends) => Some(*read_span(&ends[0])?.start()..=*read_span(&ends[1])?.end()),
        ("prefix", prefix) => parse_addresses(&format!("{}/{}", text(&prefix["addr"]), prefix["len"])),
        _ => match value.as_u64() {
            Some(port) => Some(port.into()..=port.into()),
            None => parse_addresses(value.as_str()?),
        },
    }
}

fn read_inequality(expression: &Value, operator: &str, value: &Value) -> Option<Condition> {
    let field = field_of(&subject_of(expression))?;
    let limit = *read_span(value)?.start();
    let up_to = Condition::Within(field, 0..=limit);
    let from = Condition::Within(field, limit..=u128::MAX);

    match operator {
        "<=" => Some(up_to),
        ">" => Some(up_to.negated_if(true)),
        ">=" => Some(from),
        "<" => Some(from.negated_if(true)),
        _ => None,
    }
}

/// Whether a packet with only SYN passes this test. `None` if it is none of TCP's flags.
fn tests_tcp_flags(expression: &Value, wanted: &Value) -> Option<bool> {
    let masked = expression.get("&");
    if subject_of(masked.map_or(expression, |parts| &parts[0])) != "tcp flags" {
        return None;
    }

    let examines_syn = masked.is_none_or(|parts| flag_names(&parts[1]).contains(&"syn"));
    let present: &[&str] = if examines_syn { &["syn"] } else { &[] };
    let alternatives = wanted.get("set").map_or(std::slice::from_ref(wanted), one_or_many);
    Some(alternatives.iter().any(|flags| flag_names(flags) == present))
}

/// Versions of nft write several flags as a list, or with `|`.
fn flag_names(flags: &Value) -> Vec<&str> {
    match flags.get("|").unwrap_or(flags) {
        Value::String(name) => vec![name],
        Value::Array(parts) => parts.iter().flat_map(flag_names).collect(),
        _ => Vec::new(),
    }
}

/// `None` if it is not understood.
fn read_action(statement: &Value) -> Option<Action> {
    let (kind, body) = only_entry(statement);
    let number = |key: &str| match body.get(key) {
        Some(value) => read_span(value).map(|span| Some(*span.start())),
        None => Some(None),
    };

    match kind {
        "accept" => Some(Action::Accept),
        "drop" | "reject" => Some(Action::Refuse),
        "xt" if body["name"] == "REJECT" => Some(Action::Refuse),
        "return" => Some(Action::Return),
        "jump" => Some(Action::Jump(body["target"].as_str()?.to_owned())),
        "goto" => Some(Action::Goto(body["target"].as_str()?.to_owned())),
        "dnat" | "redirect" => Some(Action::Translate { address: number("addr")?, port: number("port")? }),
        _ => None,
    }
}

/// Statements and expressions are objects with one key, which says what they are.
fn only_entry(value: &Value) -> (&str, &Value) {
    let entry = value.as_object().and_then(|object| object.iter().next());
    entry.map_or(("", &Value::Null), |(kind, body)| (kind, body))
}

/// nft leaves out the brackets around a list of one.
fn one_or_many(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(values) => values,
        one => std::slice::from_ref(one),
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
