//! Works out which clients a machine's firewall lets reach a TCP port, and which rules would keep that as it is when
//! a runner takes the port over. No I/O: it reads what `iptables-save`, `nft` and `ip` have printed.
//!
//! It follows the first packet of a connection through the rules, once for each range of clients that they tell apart.
//! `docs/design/setup.md` has the reasons.
//!
//! | module | what it does |
//! | --- | --- |
//! | `iptables`, `nftables`, `rules` | reads both languages into one form |
//! | `bans` | takes a long list of addresses for one condition |
//! | `addresses`, `network` | ranges of addresses; the interface at which each client arrives |
//! | `walk` | follows one packet through the rules |
//! | `doors` | lists the ways in which clients come to the ports |
//! | `admission` | sums up who reaches them, for another machine |
//! | `judgement` | compares who should reach them with who would |
//! | `remedy`, `site`, `commands` | chooses the rules that close the gap, and their chains; writes them for the shell |

#![forbid(unsafe_code)]

mod addresses;
mod admission;
mod bans;
mod commands;
mod doors;
mod iptables;
mod judgement;
mod network;
mod nftables;
mod remedy;
mod rules;
mod site;
#[cfg(test)]
mod tests;
mod walk;

pub use addresses::Family;
pub use admission::Admission;
pub use doors::Exposure;
pub use judgement::Judgement;
use network::Network;
use rules::Table;

/// What a machine's programs have printed for one version of IP.
#[derive(Clone, Debug, Default)]
pub struct Listings {
    /// The rules of each variant of iptables that is installed. The one that the owner uses comes first.
    pub iptables: Vec<IptablesListing>,
    /// The output of `nft --json list ruleset`. `None` without nftables.
    pub nftables: Option<String>,
    /// The output of `ip -json route show table all`.
    pub routes: String,
    /// Which programs are installed that write the rules for the owner.
    pub frontends: Frontends,
}

/// The rules of one variant of iptables.
#[derive(Clone, Debug)]
pub struct IptablesListing {
    /// The program that changes them, such as `ip6tables-legacy`.
    pub program: String,
    /// Whether the kernel keeps them as nftables, so that `nft` lists them too.
    pub is_nftables: bool,
    /// The output of its `iptables-save`.
    pub saved: String,
}

/// A rule that is added behind the back of such a program is lost at its next reload.
#[derive(Clone, Copy, Debug, Default)]
pub struct Frontends {
    /// The program `ufw` is installed.
    pub has_ufw: bool,
    /// The program `firewall-cmd` is installed.
    pub has_firewalld: bool,
}

/// One machine's rules and routes for one version of IP.
#[derive(Debug)]
pub struct Firewall {
    family: Family,
    tables: Vec<Table>,
    network: Network,
    frontends: Frontends,
    /// The program of the owner's iptables, which may have no table yet.
    iptables: Option<String>,
}

impl Firewall {
    /// Reads the listings. A rule that it does not understand is no error, and matters only if a client can meet it.
    ///
    /// # Errors
    /// If a listing is damaged, or iptables says that it has left a table out which `nft` does not show either.
    pub fn read(family: Family, listings: &Listings) -> anyhow::Result<Self> {
        let mut tables = Vec::new();
        let mut shown_twice = Vec::new();

        for listing in &listings.iptables {
            anyhow::ensure!(
                listings.nftables.is_some() || !iptables::is_incomplete(&listing.saved),
                "{} cannot show all rules: install nftables",
                listing.program
            );

            let read = iptables::read(&listing.program, &listing.saved);
            if listing.is_nftables {
                shown_twice.extend(read.iter().flat_map(Table::chain_names));
            }
            tables.extend(read);
        }
        if let Some(json) = &listings.nftables {
            tables.extend(nftables::read(family, json, &shown_twice)?);
        }
        for chain in tables.iter_mut().flat_map(|table| table.chains.values_mut()) {
            chain.rules = bans::fold(family, &chain.rules);
        }

        Ok(Self {
            family,
            network: Network::read(family, &listings.routes, &tables)?,
            tables,
            frontends: listings.frontends,
            iptables: listings.iptables.first().map(|listing| listing.program.clone()),
        })
    }
}
