//! Asks each machine what it has of the things that the service needs besides the mirror.

use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::future::join_all;
use service_needs::{Group, Member, Question};

use super::group::{Survey, call_machine};
use crate::peer::{Keys, within};
use crate::protocol::{Call, Details, Starts};

/// A machine reads each file once, and knows it from then on.
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Inventories {
    pub(super) group: Group,
    /// The address of each machine that has not answered, with the reason.
    pub(super) failures: Vec<(String, String)>,
}

impl Inventories {
    pub(super) async fn ask(keys: &Keys, survey: &Survey) -> Self {
        let mut members: Vec<Member> = survey.primary_first().map(member).collect();
        let question = Question::of(&Vec::from_iter(members.iter().map(|member| &member.needs)));

        let call = Call::Inventory(question.clone());
        let ask = async |machine: &Details| {
            let is_asked = question != Question::default() && !machine.report.disk_stalls;
            if is_asked {
                Some(within(TIMEOUT, call_machine(keys, &machine.address, &call)).await)
            } else {
                None
            }
        };
        let answers = join_all(survey.primary_first().map(ask)).await;

        let mut failures = Vec::new();
        for (member, answer) in members.iter_mut().zip(answers) {
            match answer.transpose() {
                Ok(inventory) => member.inventory = inventory,
                Err(error) => failures.push((member.address.clone(), error.to_string())),
            }
        }

        let addresses = survey.record.copies.values().cloned().collect();
        Self { group: Group { question, members, addresses }, failures }
    }
}

fn member(machine: &Details) -> Member {
    let mut needs = machine.service.needs.clone();
    needs.files.compared.clone_from(&machine.service.compared_files);

    Member { address: machine.address.clone(), last_term: last_term(machine), needs, inventory: None }
}

fn last_term(machine: &Details) -> Option<RangeInclusive<u64>> {
    let Starts { ran_since, last_ran, .. } = machine.service.starts;
    Some(ran_since?..=if machine.report.leads { u64::MAX } else { last_ran? })
}
