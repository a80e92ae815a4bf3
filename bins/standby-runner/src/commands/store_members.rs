//! Judges whether the store would outlast the loss of one machine.

use std::time::Duration;

use gone::lock::Member;

use super::group::{Survey, is_loopback};
use crate::config::Config;

const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);

/// What is known about the servers of the store.
pub(super) enum StoreMembers {
    /// This kind of store does not tell.
    Unknown,
    /// Why they could not be listed.
    Unlisted(String),
    Listed(Vec<Member>),
}

impl StoreMembers {
    pub(super) async fn ask(config: &Config) -> Self {
        let Some(members) = config.lock.members(&config.id, MEMBER_TIMEOUT) else { return Self::Unknown };
        members.await.map_or_else(|error| Self::Unlisted(error.to_string()), Self::Listed)
    }

    pub(super) fn list(&self) -> Option<&[Member]> {
        match self {
            Self::Listed(members) => Some(members),
            _ => None,
        }
    }

    /// One line for `status`.
    pub(super) fn summary(&self) -> String {
        let Some(members) = self.list() else {
            return "The store's own servers were not checked: make sure that it can lose one too."
                .to_owned();
        };
        let healthy = members.iter().filter(|member| member.is_healthy).count();
        format!("Healthy members of the store: {healthy} of {}.", members.len())
    }

    /// What to do about a member that is down.
    pub(super) fn repair(&self) -> Option<String> {
        let Member { name, host, .. } = self.list()?.iter().find(|member| !member.is_healthy)?;
        Some(format!("start or replace the store's member {name} on {host}, which does not respond"))
    }

    /// What to do if the loss of one machine could take the store away.
    pub(super) fn weakness(&self, survey: &Survey) -> Option<String> {
        let members = match self {
            Self::Unknown => return None,
            Self::Unlisted(why) => {
                return Some(format!("find out why the store does not list its members ({why})"));
            }
            Self::Listed(members) => members,
        };
        // Nothing on one host outlasts that host, so a trial is judged by its runners alone.
        if survey.is_on_one_host() && members.iter().all(|member| is_loopback(&member.host)) {
            return None;
        }

        if let Some(host) = indispensable_host(members) {
            return Some(self.repair().unwrap_or_else(|| {
                format!("run the store's members on three machines, since it has no majority without {host}")
            }));
        }
        let host = only_entrance(members).filter(|_| all_use_one_address(survey))?;
        Some(format!(
            "name all members of the store in --lock, since the runners reach it only through {host}"
        ))
    }
}

/// A host without which too few healthy members are left.
fn indispensable_host(members: &[Member]) -> Option<&str> {
    let majority = members.len() / 2 + 1;
    let left_without =
        |host| members.iter().filter(|member| member.is_healthy && member.host != host).count();
    members.iter().map(|member| member.host.as_str()).find(|host| left_without(*host) < majority)
}

/// The host of the only healthy member that `--lock` names. If it names none, there is a proxy or an alias.
fn only_entrance(members: &[Member]) -> Option<&str> {
    let mut named = members.iter().filter(|member| member.is_healthy && member.is_in_address);
    let first = named.next()?;
    named.all(|member| member.host == first.host).then_some(&first.host)
}

/// Machines that each name their own member lose nothing with another's.
fn all_use_one_address(survey: &Survey) -> bool {
    let addresses: Vec<_> = survey.answering().map(|machine| machine.store.as_str()).collect();
    let is_local =
        |address: &str| ["//127.", "//localhost:", "//[::1]"].iter().any(|host| address.contains(host));
    addresses.iter().all(|address| !is_local(address) && *address == addresses[0])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One member for each letter, which is its host. A capital is one that is down.
    fn members(hosts: &str) -> Vec<Member> {
        let member = |letter: char| Member {
            name: letter.into(),
            host: letter.to_ascii_lowercase().into(),
            is_healthy: letter.is_lowercase(),
            is_in_address: true,
        };
        hosts.chars().map(member).collect()
    }

    #[test]
    fn a_majority_must_be_left_without_any_one_host() {
        for safe in ["abc", "abcd", "abcdE", "aabbc"] {
            assert_eq!(indispensable_host(&members(safe)), None, "{safe}");
        }
        for weak in ["a", "ab", "abC", "aab", "abcD", "abcDE"] {
            assert_eq!(indispensable_host(&members(weak)), Some("a"), "{weak}");
        }
    }

    #[test]
    fn one_named_member_is_not_enough() {
        let mut members = members("abc");
        members[0].is_in_address = false;
        assert_eq!(only_entrance(&members), None);

        members[1].is_in_address = false;
        assert_eq!(only_entrance(&members), Some("c"));
    }
}
