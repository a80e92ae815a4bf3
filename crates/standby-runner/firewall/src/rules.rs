//! The rules of iptables and of nftables in one form, as far as the first packet of a TCP connection meets them.

use std::collections::BTreeMap;

use crate::addresses::Span;

/// Stands for the port of any client. It is among those that kernels choose.
pub(crate) const CLIENT_PORT: u128 = 50_000;

#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) dialect: Dialect,
    pub(crate) name: String,
    pub(crate) chains: BTreeMap<String, Chain>,
}

/// How a table is changed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Dialect {
    Iptables {
        program: String,
    },
    /// The family is `ip`, `ip6` or `inet`.
    Nftables {
        family: String,
    },
}

#[derive(Debug, Default)]
pub(crate) struct Chain {
    /// `None` if only other chains lead to it.
    pub(crate) base: Option<Base>,
    pub(crate) rules: Vec<Rule>,
}

/// Where the kernel runs a chain. A packet has to pass all chains of each hook on its way.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Base {
    pub(crate) hook: Hook,
    pub(crate) priority: i64,
    pub(crate) is_nat: bool,
    pub(crate) accepts_by_default: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Hook {
    Prerouting,
    Input,
    Forward,
    Output,
    Postrouting,
}

/// A rule that only counts, logs or marks is left out.
#[derive(Clone, Debug)]
pub(crate) struct Rule {
    pub(crate) condition: Condition,
    pub(crate) action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Accept,
    Refuse,
    Return,
    Jump(String),
    Goto(String),
    /// Destination NAT. What is `None` stays as it is.
    Translate {
        address: Option<u128>,
        port: Option<u128>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Condition {
    /// It is the same for every first packet, as with `-p udp`.
    Constant(bool),
    Within(Field, Span),
    /// A name that ends in `*` stands for all that begin like it.
    Interface(Side, String),
    IsTranslated,
    IsForThisMachine,
    /// Something that may or may not hold, by its text. Rules with the same text get the same answer.
    Unknown(String),
    Not(Box<Self>),
    All(Vec<Self>),
    Any(Vec<Self>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Field {
    Source,
    SourcePort,
    Destination,
    Port,
    /// Before destination NAT.
    OriginalDestination,
    OriginalPort,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Side {
    In,
    Out,
}

impl Hook {
    pub(crate) fn named(name: &str) -> Option<Self> {
        match name.to_lowercase().as_str() {
            "prerouting" => Some(Self::Prerouting),
            "input" => Some(Self::Input),
            "forward" => Some(Self::Forward),
            "output" => Some(Self::Output),
            "postrouting" => Some(Self::Postrouting),
            _ => None,
        }
    }
}

impl Table {
    /// Each with the name of this table.
    pub(crate) fn chain_names(&self) -> impl Iterator<Item = (String, String)> {
        self.chains.keys().map(|chain| (self.name.clone(), chain.clone()))
    }

    /// Whether Docker writes that chain by itself.
    pub(crate) fn is_dockers(&self, chain: &str) -> bool {
        self.name == "docker-bridges" || chain.starts_with("DOCKER") && chain != "DOCKER-USER"
    }
}

impl Rule {
    /// For an action whose outcome the rules do not show, such as handing the packet to a program.
    pub(crate) fn that_may_refuse(condition: Condition, action: String) -> Self {
        Self {
            condition: Condition::All(vec![condition, Condition::Unknown(action)]),
            action: Action::Refuse,
        }
    }
}

impl Condition {
    pub(crate) fn negated_if(self, is_negated: bool) -> Self {
        if is_negated { Self::Not(Box::new(self)) } else { self }
    }

    /// Whether a first packet has this state or status of connection tracking. `None` for an unknown name.
    pub(crate) fn has_state(name: &str) -> Option<Self> {
        match name.to_lowercase().as_str() {
            "new" => Some(Self::Constant(true)),
            "dnat" => Some(Self::IsTranslated),
            "established" | "related" | "invalid" | "untracked" | "snat" => Some(Self::Constant(false)),
            _ => None,
        }
    }

    /// Whether the destination has this type of address. `None` for a name that takes more than its being local.
    pub(crate) fn has_destination_type(name: &str) -> Option<Self> {
        match name.to_lowercase().as_str() {
            "local" => Some(Self::IsForThisMachine),
            "unicast" => Some(Self::IsForThisMachine.negated_if(true)),
            "broadcast" | "multicast" | "anycast" => Some(Self::Constant(false)),
            _ => None,
        }
    }

    /// Calls `visit` for each of its parts that has no parts itself.
    pub(crate) fn for_each_test(&self, visit: &mut impl FnMut(&Self)) {
        match self {
            Self::Not(inner) => inner.for_each_test(visit),
            Self::All(parts) | Self::Any(parts) => parts.iter().for_each(|part| part.for_each_test(visit)),
            test => visit(test),
        }
    }
}
