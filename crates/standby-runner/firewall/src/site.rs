//! Where the rules of a remedy go.

use crate::Firewall;
use crate::rules::{Dialect, Hook, Table};
use crate::walk::Refusal;

/// The table for a machine that has neither iptables nor a chain for incoming packets.
pub(crate) const NEW_TABLE: &str = "standby-runner";

/// A base chain that gets rules.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Site {
    pub(crate) dialect: Dialect,
    pub(crate) table: String,
    pub(crate) chain: String,
    pub(crate) hook: Hook,
}

impl Site {
    pub(crate) fn of(refusal: &Refusal<'_>) -> Self {
        Self::new(
            refusal.base.table.dialect.clone(),
            &refusal.base.table.name,
            refusal.base.name,
            refusal.hook,
        )
    }

    fn new(dialect: Dialect, table: &str, chain: &str, hook: Hook) -> Self {
        Self { dialect, table: table.to_owned(), chain: chain.to_owned(), hook }
    }

    /// The chain with which this table filters what is for the machine itself.
    fn for_input_in(table: &Table) -> Option<Self> {
        if matches!(table.dialect, Dialect::Iptables { .. }) {
            return Some(Self::new(table.dialect.clone(), "filter", "INPUT", Hook::Input));
        }

        let mut bases = table.chains.iter().filter_map(|(name, chain)| Some((name, chain.base?)));
        let (name, _) = bases.find(|(_, base)| base.hook == Hook::Input && !base.is_nat)?;
        Some(Self::new(table.dialect.clone(), &table.name, name, Hook::Input))
    }
}

impl Firewall {
    /// Prefers the table that has kept the clients out so far, since its owner will look there.
    pub(crate) fn site_for_closing(&self, so_far: Option<&Refusal<'_>>) -> Site {
        let has_rules_there = |table: &&Table| {
            Site::for_input_in(table).is_some_and(|site| {
                site.table == table.name
                    && table.chains.get(&site.chain).is_some_and(|chain| !chain.rules.is_empty())
            })
        };
        let mut tables = so_far
            .map(|refusal| refusal.base.table)
            .into_iter()
            .chain(self.tables.iter().filter(has_rules_there));

        tables.find_map(Site::for_input_in).unwrap_or_else(|| match self.iptables.clone() {
            Some(program) => Site::new(Dialect::Iptables { program }, "filter", "INPUT", Hook::Input),
            None => {
                Site::new(Dialect::Nftables { family: "inet".to_owned() }, NEW_TABLE, "input", Hook::Input)
            }
        })
    }
}
