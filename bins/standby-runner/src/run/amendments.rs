//! Applies the ports and units that `protect` has added. The runner prepares those at its start, so the runners of a
//! group start again, one at a time and the primary last.

use std::sync::Arc;
use std::time::Duration;

use daemon::Failure;
use tokio::time::sleep;

use super::state::node::Node;
use crate::commands::Survey;
use crate::last_record;
use crate::protocol::{Details, ServiceState};

const LOOK_EVERY: Duration = Duration::from_millis(500);
/// `EX_TEMPFAIL`, which the runner's unit takes for a reason to start it again.
const START_AGAIN: u8 = 75;

pub(super) async fn restart_in_turn(node: Arc<Node>) {
    loop {
        sleep(LOOK_EVERY).await;
        let Some(record) = node.record().filter(|_| node.awaits_restart()) else { continue };
        if !is_turn_of(&node.run.address, &Survey::take(&node.keys, record).await) {
            continue;
        }

        // The next start reads them from there.
        let Some(remembered) = node.record_to_remember() else { continue };
        if node.on_disk(move |copy| last_record::write(copy.path(), &remembered)).await.is_ok() {
            return node.fail(
                Failure::code(START_AGAIN, "restarting, to apply the ports and units of `protect`").into(),
            );
        }
    }
}

/// Every machine decides this for itself, and all come to the same result once they have read the record.
fn is_turn_of(address: &str, survey: &Survey) -> bool {
    let is_steady = |machine: &Details| {
        survey.is_in_sync(machine)
            && machine.report.counter >= survey.record.counter
            && machine.service.state != ServiceState::Starting
    };
    let are_all_steady = survey.machines.iter().all(|(_, answer)| answer.as_ref().is_ok_and(is_steady));

    let waiting = survey.answering().filter(|machine| machine.service.awaits_restart);
    let next = waiting.min_by_key(|machine| (survey.is_primary(machine), &machine.address));
    are_all_steady && next.is_some_and(|machine| machine.address == address)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::samples::survey_after;

    fn next_to_restart(change: fn(&mut [Details; 3])) -> Vec<&'static str> {
        let survey = survey_after(|all| {
            all.iter_mut().for_each(|machine| machine.service.awaits_restart = true);
            change(all);
        });
        ["m0:1", "m1:1", "m2:1"].into_iter().filter(|address| is_turn_of(address, &survey)).collect()
    }

    #[test]
    fn one_runner_restarts_at_a_time_and_the_primary_last() {
        assert_eq!(next_to_restart(|_| {}), ["m1:1"]);
        assert_eq!(next_to_restart(|all| all[1].service.awaits_restart = false), ["m2:1"]);
        assert_eq!(
            next_to_restart(|all| all[1..].iter_mut().for_each(|one| one.service.awaits_restart = false)),
            ["m0:1"]
        );

        assert!(next_to_restart(|all| all[0].standbys[1].in_sync = false).is_empty());
        assert!(next_to_restart(|all| all[2].report.counter = 0).is_empty());
    }
}
