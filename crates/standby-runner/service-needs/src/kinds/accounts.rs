//! The users and groups that the service runs as, and those that own its files. Files keep their numeric owners, so
//! each must have the same id on all machines.

use std::collections::BTreeSet;
use std::io;

use serde::{Deserialize, Serialize};
use standby::Item;

use super::bounds::insert_name;
use super::{Check, Group, Here, Kind, Needs, passwords};
use crate::coverage::{Coverage, Subject};
use crate::finding::Remedy;
use crate::flaw::Flaw;
use crate::installed_files::Versions;
use crate::machine::accounts::{Account, AccountKind, MISSING};
use crate::uses::Use;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Accounts {
    #[serde(rename = "accounts")]
    names: BTreeSet<(AccountKind, String)>,
    /// As they were at the last look.
    #[serde(skip)]
    present: Vec<Account>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Wanted {
    #[serde(rename = "accounts")]
    pub all: Vec<Account>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Differences {
    /// In the order of the question: how each account differs, as the end of a sentence about it.
    #[serde(rename = "accounts")]
    pub(super) all: Vec<Option<String>>,
}

impl Kind for Accounts {
    type Needs = Wanted;
    type Question = Wanted;
    type Answer = Differences;
    const CHECKS: &[Check] = &[("accounts_equal", accounts_are_equal)];

    fn note(&mut self, used: &Use) {
        let Use::Ids(ids) = used else { return };

        let without_root = ids.iter().copied().filter(|(_, id)| *id != 0).collect();
        for account in Account::with_ids(&without_root) {
            insert_name(&mut self.names, (account.kind, account.name));
        }
    }

    fn look_up(&mut self, _: &Coverage, _: &mut Versions) {
        self.present = self.names.iter().filter_map(|(kind, name)| Account::named(*kind, name)).collect();
    }

    fn needs(&self, coverage: &Coverage) -> Wanted {
        let is_open =
            |account: &&Account| !coverage.ignores(&Subject::Account(account.kind, account.name.clone()));
        Wanted { all: self.present.iter().filter(is_open).cloned().collect() }
    }

    fn question(all: &[&Needs]) -> Wanted {
        let mut known = BTreeSet::new();
        let accounts = all.iter().flat_map(|needs| &needs.accounts.all);
        Wanted {
            all: accounts.filter(|account| known.insert((account.kind, &account.name))).cloned().collect(),
        }
    }

    fn answer(&self, question: &Wanted, _: &mut Here<'_>) -> io::Result<Differences> {
        Ok(Differences { all: question.all.iter().map(Account::difference_here).collect() })
    }
}

fn accounts_are_equal(group: &Group) -> Vec<Flaw> {
    let mut flaws = Vec::new();
    for (machine, inventory) in group.answers() {
        for (account, difference) in group.question.accounts.all.iter().zip(&inventory.accounts.all) {
            let Some(difference) = difference else { continue };
            let Some(source) = group.first_to_need(|needs| needs.accounts.all.contains(account)) else {
                continue;
            };

            let Account { kind, name, .. } = account;
            let item = match kind {
                AccountKind::User => Item::User(name.clone()),
                AccountKind::Group => Item::Group(name.clone()),
            };
            let text = format!(
                "The service uses {item}, which on {} {difference}: run `standby-runner protect`, or {}.",
                machine.address,
                Subject::Account(*kind, name.clone()).way_to_accept()
            );
            let is_new_user = *kind == AccountKind::User && difference == MISSING;
            let password = passwords::errand_for_new(name, source).filter(|_| is_new_user);
            let password = password.map(|errand| Remedy::Errand { machine: machine.address.clone(), errand });
            flaws.push(Flaw::stated(text).settled_by([machine.takes(item, source)]).settled_by(password));
        }
    }
    flaws
}
