//! Writes a remedy as commands of the program with which the owner keeps that part of the firewall.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use crate::Firewall;
use crate::remedy::{Remedy, Statement};
use crate::rules::{Dialect, Hook, Table};
use crate::site::{NEW_TABLE, Site};
use crate::walk::ChainOf;

const TABLE_OF_FIREWALLD: &str = "firewalld";
const RELOAD_FIREWALLD: [&str; 2] = ["firewall-cmd", "--reload"];

/// The packets that a remedy is about.
pub(crate) struct Scope<'a> {
    pub(crate) interface: &'a str,
    /// `None` for all of the machine's addresses.
    pub(crate) address: Option<IpAddr>,
    pub(crate) ports: RangeInclusive<u16>,
}

impl Scope<'_> {
    fn ports_with(&self, separator: char) -> String {
        let (first, last) = (self.ports.start(), self.ports.end());
        if first == last { first.to_string() } else { format!("{first}{separator}{last}") }
    }
}

/// The zone of firewalld that this chain is for.
pub(crate) fn zone_of<'a>(chain: &ChainOf<'a>) -> Option<&'a str> {
    let zone = chain.name.strip_prefix("filter_IN_").filter(|zone| !zone.starts_with("policy_"));
    zone.filter(|_| chain.table.name == TABLE_OF_FIREWALLD)
}

pub(crate) fn is_reload(command: &[String]) -> bool {
    command == RELOAD_FIREWALLD
}

impl Firewall {
    pub(crate) fn commands(&self, remedy: &Remedy, scope: &Scope<'_>) -> Vec<Vec<String>> {
        let statements = || remedy.statements.iter();
        let mut commands = Vec::new();

        for site in &remedy.sites {
            match &site.dialect {
                Dialect::Iptables { .. } if self.is_kept_by_ufw(site) => {
                    commands.extend(statements().map(|statement| self.ufw_command(scope, statement)));
                }
                Dialect::Iptables { program } => {
                    commands.extend(
                        statements().map(|statement| iptables_command(program, site, scope, statement)),
                    );
                }
                Dialect::Nftables { .. } if self.is_kept_by_firewalld(site) && !remedy.zones.is_empty() => {
                    for zone in &remedy.zones {
                        commands.extend(
                            statements().map(|statement| self.firewalld_command(zone, scope, statement)),
                        );
                    }
                    commands.push(words(&RELOAD_FIREWALLD));
                }
                Dialect::Nftables { family } => {
                    if site.table == NEW_TABLE {
                        let hook = "{ type filter hook input priority 0; }";
                        commands.push(words(&["nft", "add", "table", family, NEW_TABLE]));
                        commands.push(words(&["nft", "add", "chain", family, NEW_TABLE, &site.chain, hook]));
                    }
                    commands.extend(
                        statements().map(|statement| self.nft_command(family, site, scope, statement)),
                    );
                }
            }
        }
        commands
    }

    fn is_kept_by_ufw(&self, site: &Site) -> bool {
        let of_user = self.family.choose("ufw-user-input", "ufw6-user-input");
        let has_its_rules =
            |table: &Table| table.dialect == site.dialect && table.chains.contains_key(of_user);

        self.frontends.has_ufw
            && site.table == "filter"
            && site.hook == Hook::Input
            && self.tables.iter().any(has_its_rules)
    }

    fn is_kept_by_firewalld(&self, site: &Site) -> bool {
        self.frontends.has_firewalld && site.table == TABLE_OF_FIREWALLD
    }

    fn ufw_command(&self, scope: &Scope<'_>, statement: &Statement) -> Vec<String> {
        let verdict = if statement.admits { "allow" } else { "deny" };
        // The word `any` would stand for both versions of IP.
        let everyone = self.family.choose("0.0.0.0/0", "::/0");
        let source = statement.source.as_deref().unwrap_or(everyone);
        let address = scope.address.map_or(everyone.to_owned(), |address| address.to_string());

        let mut command = words(&["ufw", "prepend", verdict, "in", "on", scope.interface, "proto", "tcp"]);
        command.extend(words(&["from", source, "to", &address, "port", &scope.ports_with(':')]));
        command
    }

    fn firewalld_command(&self, zone: &str, scope: &Scope<'_>, statement: &Statement) -> Vec<String> {
        // Below zero a rule precedes the zone's own, and the lower it is, the earlier.
        let priority = if statement.source.is_some() { -2 } else { -1 };

        let mut rule =
            vec![format!("rule priority={priority} family={}", self.family.choose("ipv4", "ipv6"))];
        rule.extend(statement.source.iter().map(|source| format!("source address={source}")));
        rule.extend(scope.address.map(|address| format!("destination address={address}")));
        rule.push(format!("port port={} protocol=tcp", scope.ports_with('-')));
        rule.push(if statement.admits { "accept" } else { "drop" }.to_owned());

        words(&["firewall-cmd", "--permanent", "--zone", zone, "--add-rich-rule", &rule.join(" ")])
    }

    fn nft_command(
        &self,
        family: &str,
        site: &Site,
        scope: &Scope<'_>,
        statement: &Statement,
    ) -> Vec<String> {
        let side = if site.hook == Hook::Output { "oifname" } else { "iifname" };
        let header = self.family.choose("ip", "ip6");

        let mut rule = vec![format!("{side} \"{}\"", scope.interface)];
        if family == "inet" {
            rule.push(format!("meta nfproto {}", self.family.choose("ipv4", "ipv6")));
        }
        rule.extend(statement.source.iter().map(|source| format!("{header} saddr {source}")));
        rule.extend(scope.address.map(|address| format!("{header} daddr {address}")));
        rule.push(format!("tcp dport {}", scope.ports_with('-')));
        rule.push(if statement.admits { "accept" } else { "drop" }.to_owned());

        words(&["nft", "insert", "rule", family, &site.table, &site.chain, &rule.join(" ")])
    }
}

fn iptables_command(program: &str, site: &Site, scope: &Scope<'_>, statement: &Statement) -> Vec<String> {
    let side = if site.hook == Hook::Output { "-o" } else { "-i" };
    let target = if statement.admits { "ACCEPT" } else { "DROP" };

    let mut command = words(&[program]);
    if site.table != "filter" {
        command.extend(words(&["-t", &site.table]));
    }
    command.extend(words(&["-I", &site.chain, side, scope.interface]));
    if let Some(source) = &statement.source {
        command.extend(words(&["-s", source]));
    }
    if let Some(address) = scope.address {
        command.extend(words(&["-d", &address.to_string()]));
    }
    command.extend(words(&["-p", "tcp", "--dport", &scope.ports_with(':'), "-j", target]));
    command
}

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}
