//! Asks each machine what it has of the things that the service needs besides the mirror.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::join_all;
use standby_setup::Account;

use super::group::{Survey, call_machine};
use crate::peer::{Keys, within};
use crate::protocol::{Answer, Call, Details, Inventory, Question};

/// A machine reads each file once, and knows it from then on.
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Inventories {
    pub(super) question: Question,
    /// By address.
    pub(super) machines: BTreeMap<String, Answer<Inventory>>,
}

impl Inventories {
    pub(super) async fn ask(keys: &Keys, survey: &Survey) -> Self {
        let question = question(survey);
        if question.is_empty() {
            return Self::default();
        }

        let call = Call::Inventory(question.clone());
        let ask = async |machine: &Details| {
            let answer = within(TIMEOUT, call_machine(keys, &machine.address, &call)).await;
            (machine.address.clone(), answer.map_err(|error| error.to_string()))
        };
        let able = survey.answering().filter(|machine| !machine.report.disk_stalls);
        let machines = join_all(able.map(ask)).await.into_iter().collect();
        Self { question, machines }
    }

    pub(super) fn of(&self, machine: &Details) -> Option<&Inventory> {
        self.machines.get(&machine.address)?.as_ref().ok()
    }
}

/// A standby's needs count too, since it may have been the primary of a service that the present one lacks a part of.
fn question(survey: &Survey) -> Question {
    let mut question = Question::default();
    let mut files: BTreeSet<&PathBuf> = BTreeSet::new();
    let mut listed_directories: BTreeSet<&PathBuf> = BTreeSet::new();

    for service in survey.primary_first().map(|machine| &machine.service) {
        files.extend(&service.compared_files);
        let needs = &service.needs;

        listed_directories.extend(&needs.listed_directories);
        question.packages.extend(needs.packages.iter().cloned());
        question.volatile_directories.extend(needs.volatile_directories.iter().cloned());
        question.host_names |= needs.reads_host_names;
        question.endpoints.extend(needs.daemons.iter().map(|daemon| daemon.endpoint.clone()));

        for account in &needs.accounts {
            let is_same = |known: &Account| known.kind == account.kind && known.name == account.name;
            if !question.accounts.iter().any(is_same) {
                question.accounts.push(account.clone());
            }
        }
    }

    question.files = files.into_iter().cloned().collect();
    question.listed_directories = listed_directories.into_iter().cloned().collect();
    question
}
