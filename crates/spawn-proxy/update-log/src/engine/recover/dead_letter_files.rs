//! Brings the files of dead letters into line with the replayed state.
//!
//! A dead letter's file and the records about its write are not written in one step, so a crash can leave either
//! ahead of the other.

use std::collections::BTreeMap;

use super::Replay;
use crate::engine::dead_letters::{self, RetriedDeadLetter, StoredDeadLetter};
use crate::engine::files::{RecoverError, io_error};
use crate::engine::state::State;
use crate::format::record::{DeliveryKey, Record, Slot};
use crate::{DeadLetter, DeliveryState};

/// How the file of a dead letter relates to the records.
enum Agreement {
    /// They agree, or the write has left the log.
    Valid,
    /// The file was written, and the record of its outcome was lost.
    OutcomeLost,
    /// The file was to be removed, or never came to count.
    Obsolete,
}

impl Replay<'_> {
    /// Removes an obsolete file, or finishes a write whose outcome was lost. Returns whether the dead letter stays.
    pub(super) fn reconcile_dead_letter(
        &mut self,
        key @ (slot, sequence): DeliveryKey,
        letter: &DeadLetter,
    ) -> bool {
        match agreement(&self.state, key, letter) {
            Agreement::Valid => true,
            Agreement::OutcomeLost => {
                let outcome = Record::Finished {
                    slot,
                    sequence,
                    state: DeliveryState::Dead,
                    attempts: letter.attempts,
                    status: letter.status,
                    digest: 0,
                    error: letter.error.clone(),
                };
                // Must be written before any other record for this write.
                self.inferred_records.push(outcome.clone());
                self.state.apply(outcome).is_ok()
            }
            Agreement::Obsolete => {
                let _ = dead_letters::remove(self.disk, &[key]);
                false
            }
        }
    }

    /// The dead letters that were being retried, and whose nodes are still subscribed.
    pub(super) fn resume_retries(
        &self,
        letters: &BTreeMap<DeliveryKey, StoredDeadLetter>,
    ) -> Result<BTreeMap<DeliveryKey, RetriedDeadLetter>, RecoverError> {
        let mut retried = BTreeMap::new();

        for (&(slot, sequence), stored) in letters {
            let Some(mut counts) = stored.state.retrying else { continue };
            if current_slot(&self.state, slot, &stored.letter).is_none() {
                continue;
            }

            // An attempt may have been in flight. That is stored now, so that no number is used twice.
            if !self.clean {
                counts.attempts += 1;
                dead_letters::write(self.disk, slot, &stored.letter, &stored.write, Some(counts)).map_err(
                    |error| io_error(self.disk, "write", &dead_letters::name(slot, sequence), error),
                )?;
            }
            retried.insert((slot, sequence), RetriedDeadLetter::new(stored, counts));
        }
        Ok(retried)
    }
}

fn agreement(state: &State, (slot, sequence): DeliveryKey, letter: &DeadLetter) -> Agreement {
    let is_copy_of_unfinished_clone = state.node(slot).is_some_and(|node| node.source.is_some());
    let is_rewound_in_later_subscription = current_slot(state, slot, letter)
        .is_some_and(|current| current != slot && state.is_pending(current, sequence));
    if is_copy_of_unfinished_clone || is_rewound_in_later_subscription {
        return Agreement::Obsolete;
    }

    match state.progress(slot, sequence).map(|progress| progress.state) {
        None | Some(DeliveryState::Dead) => Agreement::Valid,
        // Dead-lettered, then rewound.
        Some(DeliveryState::Pending) if state.is_rewound(slot, sequence) => Agreement::Obsolete,
        Some(DeliveryState::Pending) => Agreement::OutcomeLost,
        Some(DeliveryState::Delivered | DeliveryState::Discarded | DeliveryState::Rejected) => {
            Agreement::Obsolete
        }
    }
}

/// The slot under which the node of a dead letter is subscribed now.
fn current_slot(state: &State, slot: Slot, letter: &DeadLetter) -> Option<Slot> {
    let name = state.node(slot).map_or(&letter.node, |node| &node.name);
    state.slot(name)
}
