//! The passwords and locks of the service's users, if it reads those. Machines compare only checksums.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde::{Deserialize, Serialize};
use terminal_text::word;

use super::bounds::insert_name;
use super::versions::{FileState, Newest, Version, judge};
use super::{Check, Group, Here, Kind, Needs};
use crate::coverage::{Coverage, Subject};
use crate::finding::{Errand, Remedy};
use crate::flaw::Flaw;
use crate::machine::accounts::AccountKind;
use crate::machine::fingerprints::Fingerprint;
use crate::machine::passwords::{Password, SHADOW};
use crate::uses::Use;

const MOST_REMEMBERED: usize = 10_000;
const MOST_NAMED: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Passwords {
    reads_passwords: bool,
    /// They stay when they are deleted, since another machine may still let them in.
    users_of_service: BTreeSet<String>,
    /// The file has one time for all entries, so it cannot tell on which machine a user's has changed last.
    password_changes: BTreeMap<String, Change>,
    /// The time of the file at the last look.
    #[serde(skip)]
    known_time: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct Change {
    checksum: u64,
    /// In milliseconds since 1970. `None` if the entry was like this at the first look.
    time: Option<i64>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Users {
    pub logins: BTreeSet<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Entries {
    /// Without the users that the machine has never had.
    passwords: BTreeMap<String, FileState>,
}

impl Passwords {
    /// Notes which entries have changed. It blocks.
    fn look(&mut self) -> io::Result<()> {
        let file = Path::new(SHADOW).metadata()?;
        let time = file.ctime().saturating_mul(1000) + file.ctime_nsec() / 1_000_000;

        if self.known_time != Some(time) {
            self.note_changes(Password::all()?, time);
            self.known_time = Some(time);
        }
        Ok(())
    }

    fn note_changes(&mut self, mut entries: BTreeMap<String, Password>, time: i64) {
        let time = (!self.password_changes.is_empty()).then_some(time);
        for user in self.password_changes.keys() {
            entries.entry(user.clone()).or_insert_with(|| Password::closed(user));
        }

        for (user, entry) in entries {
            let checksum = entry.checksum();
            let is_change = match self.password_changes.get(&user) {
                Some(known) => known.checksum != checksum,
                None => self.password_changes.len() < MOST_REMEMBERED,
            };
            if is_change {
                self.password_changes.insert(user, Change { checksum, time });
            }
        }
    }
}

impl Kind for Passwords {
    type Needs = Users;
    type Question = Users;
    type Answer = Entries;
    const CHECKS: &[Check] = &[("accounts_equal", are_equal)];

    fn note(&mut self, used: &Use) {
        match used {
            Use::Passwords => self.reads_passwords = true,
            Use::Ids(ids) => {
                let users = ids.iter().filter(|(kind, id)| *kind == AccountKind::User && *id != 0);
                for name in users.filter_map(|(kind, id)| kind.name_of(*id)) {
                    insert_name(&mut self.users_of_service, name);
                }
            }
            _ => {}
        }
    }

    fn review(&mut self, _: &Coverage, _: i64) {
        // A runner without the right to read the file has a service without it too.
        let _ = self.look();
    }

    fn needs(&self, coverage: &Coverage) -> Users {
        let is_needed = self.reads_passwords && !coverage.ignores_path(Path::new(SHADOW));
        let is_open =
            |user: &&String| !coverage.ignores(&Subject::Account(AccountKind::User, (*user).clone()));
        Users {
            logins: self.users_of_service.iter().filter(|_| is_needed).filter(is_open).cloned().collect(),
        }
    }

    fn question(all: &[&Needs]) -> Users {
        Users { logins: all.iter().flat_map(|needs| needs.passwords.logins.clone()).collect() }
    }

    fn answer(&self, question: &Users, _: &mut Here<'_>) -> io::Result<Entries> {
        if question.logins.is_empty() {
            return Ok(Entries::default());
        }
        // The owner may ask within a second of a change.
        let mut present = self.clone();
        present.look()?;

        let state = |user: &String| {
            let Change { checksum, time } = *present.password_changes.get(user)?;
            Some((
                user.clone(),
                FileState { written: time, changed: time, ..Fingerprint::Present(checksum).into() },
            ))
        };
        Ok(Entries { passwords: question.logins.iter().filter_map(state).collect() })
    }
}

/// A machine that lacks a user is left to the check of the accounts, and gets the password with the account.
fn are_equal(group: &Group) -> Vec<Flaw> {
    let flaws = group.question.passwords.logins.iter().filter_map(|user| {
        let primary = group.primary()?;
        let primary = Version { machine: primary.0, state: primary.1.passwords.passwords.get(user)? };

        let standbys = group.answers().skip(1);
        let standbys: Vec<Version<'_>> = standbys
            .filter_map(|(machine, inventory)| {
                Some(Version { machine, state: inventory.passwords.passwords.get(user)? })
            })
            .collect();
        flaw(user, primary, &standbys)
    });
    Flaw::at_most(MOST_NAMED, flaws.collect())
}

fn flaw(user: &str, primary: Version<'_>, standbys: &[Version<'_>]) -> Option<Flaw> {
    let (standby, newest) = judge(primary, standbys)?;
    let address = &standby.machine.address;

    let carry = format!("standby-runner protect --password-of {}", word(user));
    let (advice, source) = match newest {
        Newest::Primary => {
            ("carry the primary's to the others with `standby-runner protect`".to_owned(), Some(primary))
        }
        Newest::Standby => (
            format!(
                "it was changed on {address} last, so carry that to the others with `standby-runner protect`"
            ),
            Some(standby),
        ),
        Newest::Unclear => (
            format!(
                "that one may be newer, so carry it with `{carry} --from {}`, or the primary's with `{carry}`",
                word(address)
            ),
            None,
        ),
    };

    let text = format!(
        "The service checks passwords, and the user {user} has another password, lock or expiry on {address} than on \
         the primary: {advice}, or {}.",
        Subject::Path(SHADOW.into()).way_to_accept()
    );
    let remedies = source.into_iter().flat_map(|source| {
        let others =
            standbys.iter().chain([&primary]).filter(move |other| !other.state.has_content_of(source.state));
        others.map(move |other| Remedy::Errand {
            machine: other.machine.address.clone(),
            errand: Errand::TakePassword { user: user.to_owned(), source: source.machine.address.clone() },
        })
    });
    Some(Flaw::stated(text).settled_by(remedies))
}

/// The errand that has to follow when a machine gets this user from another.
pub(super) fn errand_for_new(user: &str, source: &super::Member) -> Option<Errand> {
    let errand = Errand::TakePassword { user: user.to_owned(), source: source.address.clone() };
    source.needs.passwords.logins.contains(user).then_some(errand)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::Member;

    const USUAL: &str = "ann:$y$hash:::::::";
    const LOCKED: &str = "ann:!$y$hash:::::::";

    /// What a machine says of ann that has seen these lines, each at its second.
    fn state_after(history: &[(&str, i64)]) -> FileState {
        let mut passwords = Passwords::default();
        for (line, second) in history {
            let entries = [*line, "root:*:::::::"].into_iter().filter_map(Password::parse);
            passwords
                .note_changes(entries.map(|entry| (entry.user().to_owned(), entry)).collect(), second * 1000);
        }

        let Change { checksum, time } = passwords.password_changes["ann"];
        FileState { written: time, changed: time, ..Fingerprint::Present(checksum).into() }
    }

    /// Whose entry `protect` carries. The standby was the primary from second 100 to 200.
    fn source(on_primary: &[(&str, i64)], on_standby: &[(&str, i64)]) -> Option<String> {
        let member = |address: &str, term| Member {
            address: address.into(),
            last_term: Some(term),
            ..Member::default()
        };
        let primary =
            Version { machine: &member("primary", 201..=u64::MAX), state: &state_after(on_primary) };
        let standby = Version { machine: &member("standby", 100..=200), state: &state_after(on_standby) };

        match &flaw("ann", primary, &[standby]).unwrap().remedies[..] {
            [Remedy::Errand { errand: Errand::TakePassword { source, .. }, .. }] => Some(source.clone()),
            _ => None,
        }
    }

    #[test]
    fn a_lock_outlasts_a_failover_and_later_changes_of_other_users() {
        let untouched = [(USUAL, 1), (USUAL, 300)];
        assert_eq!(source(&untouched, &[(USUAL, 1), (LOCKED, 150)]).unwrap(), "standby");
        assert_eq!(source(&[(USUAL, 1), (LOCKED, 250)], &untouched).unwrap(), "primary");
    }

    #[test]
    fn a_user_who_was_deleted_is_locked_elsewhere() {
        assert_eq!(source(&[(USUAL, 1), ("", 250)], &[(USUAL, 1)]).unwrap(), "primary");
    }

    #[test]
    fn a_change_on_a_standby_is_left_to_the_owner() {
        assert_eq!(source(&[(USUAL, 1)], &[(USUAL, 1), (LOCKED, 250)]), None);
    }
}
