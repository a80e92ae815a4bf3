//! Node cloning: holds back the source's queue while its data is copied, and copies its dead letters.

use std::sync::Arc;
use std::time::Duration;

use common::node::NodeId;
use common::queue::Sequence;

use super::core::Core;
use super::dead_letters;
use super::redelivery;
use super::shared::{Shared, disk_error};
use super::state::State;
use super::writer::Writer;
use crate::body_file::BodyFileGuard;
use crate::format::record::{CloneSource, NoteChange, Record, Slot};
use crate::{DeadLetter, DeliveryState, LogError, OngoingClone, WriteBody};

/// Pause between copying two dead letters. Without it, the copying thread retakes the lock before the writer
/// wakes up.
const DEAD_LETTER_COPY_PAUSE: Duration = Duration::from_micros(100);

impl State {
    /// The first write that is held back from a node because its data is being copied.
    pub(crate) fn held_from(&self, slot: Slot) -> Option<u64> {
        let copies = self.live().filter(|(_, node)| node.source.is_some_and(|source| source.slot == slot));
        copies.map(|(_, node)| node.since).min()
    }

    /// Whether a node has finished all writes before `since` and received none from there on.
    fn stands_at(&self, slot: Slot, since: u64) -> bool {
        let got_more = self.segments().iter().any(|segment| {
            let cells = (segment.first..).zip(segment.cells(slot));
            cells.skip_while(|(at, _)| *at < since).any(|(_, cell)| cell.state == DeliveryState::Delivered)
        });
        let node = self.node(slot).filter(|node| node.until.is_none());
        node.is_some_and(|node| node.cursor.low().0 >= since) && !got_more
    }
}

impl Core {
    /// See [`FileLog::clones`](crate::FileLog::clones).
    pub(crate) fn clones(&self, now_ms: u64) -> Vec<OngoingClone> {
        let clone = |(to, from, since, at_ms): (NodeId, Slot, u64, u64)| {
            let source = self.state.node(from).filter(|node| node.until.is_none());
            let done = source
                .is_some_and(|node| node.cursor.low().0 >= since && self.retried_of(&node.name).is_empty());
            // After a kill, writes with unwritten results would be resent during the copy.
            let unwritten =
                |outcome: &Record| matches!(outcome, Record::Finished { slot, .. } if *slot == from);
            let ready = done && !self.unwritten_records.iter().any(unwritten);
            OngoingClone {
                to,
                from: source.map(|node| node.name.clone()),
                sequence: Sequence(since - 1),
                ready,
                elapsed: Duration::from_millis(now_ms.saturating_sub(at_ms)),
            }
        };
        let filled = self.state.live().filter_map(|(_, node)| {
            let CloneSource { slot: from, begun_ms: at_ms } = node.source?;
            Some((node.name.clone(), from, node.since, at_ms))
        });
        filled.map(clone).collect()
    }

    /// The slots of a clone's target and source.
    fn cloned(&self, to: &NodeId) -> Result<(Slot, Slot), LogError> {
        let slot = self.state.slot(to).ok_or_else(|| LogError::Node(to.clone()))?;
        let source = self.state.node(slot).and_then(|node| node.source);
        source.map(|source| (slot, source.slot)).ok_or_else(|| LogError::Node(to.clone()))
    }
}

/// Copies the source's dead letters to the target. Recovery removes the copies of an unfinished clone.
pub(crate) async fn copy_dead_letters(shared: Arc<Shared>, to: NodeId) -> Result<Vec<DeadLetter>, LogError> {
    threads::blocking(move || {
        let (slot, found) = {
            let core = shared.core();
            let (slot, from) = core.cloned(&to)?;
            let Some(name) = core.state.node(from).map(|node| &node.name) else { return Ok(Vec::new()) };
            let own = core
                .dead_letters
                .iter()
                .filter(|((slot, _), letter)| core.dead_letter_node(*slot, letter) == name);
            (slot, own.map(|(key, _)| *key).collect::<Vec<_>>())
        };
        let copy = |(from, sequence): (Slot, u64)| -> Result<Option<DeadLetter>, LogError> {
            std::thread::sleep(DEAD_LETTER_COPY_PAUSE);
            // Held for one dead letter at a time: the writer may need the lock, and all writes wait for the
            // writer.
            let _files_locked = shared.lock_dead_letter_files();
            if !shared.core().dead_letters.contains_key(&(from, sequence)) {
                return Ok(None);
            }
            let mut stored =
                dead_letters::read(&*shared.disk, from, sequence).map_err(dead_letters::log_error)?;
            let letter = DeadLetter { node: to.clone(), ..stored.letter };
            if let Some(WriteBody::Spooled(body)) = Arc::get_mut(&mut stored.write).map(|one| &mut one.body) {
                body.guard =
                    Some(BodyFileGuard::kept(shared.disk.clone(), dead_letters::body_name(from, sequence)));
            }
            dead_letters::write(&*shared.disk, slot, &letter, &stored.write, None).map_err(|error| {
                disk_error(&*shared.disk, "write", &dead_letters::name(slot, sequence), error)
            })?;
            Ok(Some(letter))
        };
        found.into_iter().filter_map(|key| copy(key).transpose()).collect()
    })
    .await
}

impl Writer {
    pub(super) fn begin_clone(&mut self, from: &NodeId, to: &NodeId) -> Result<(), LogError> {
        let source = {
            let core = self.shared.core();
            if core.state.slot(to).is_some() {
                return Err(LogError::Node(to.clone()));
            }
            let free = |slot: &Slot| {
                let node =
                    core.state.node(*slot).filter(|node| node.until.is_none() && node.source.is_none());
                node.is_some() && core.state.held_from(*slot).is_none()
            };
            core.state.slot(from).filter(free).ok_or_else(|| LogError::Node(from.clone()))?
        };
        self.subscribe(to.clone(), false)?;
        let slot = self.shared.core().state.slot(to).ok_or_else(|| LogError::Node(to.clone()))?;
        let record = Record::Clone { slot, from: Some(source), at_ms: self.clock.now_ms() };
        if let Err(error) = self.store(&record) {
            // If this fails too, the next start removes the queue, since it belongs to no active node.
            let _ = self.unsubscribe(to, true, false);
            return Err(error);
        }
        self.apply(record);
        Ok(())
    }

    /// Ends a clone. `letters` have already been written for the target.
    pub(super) fn finish_clone(&mut self, to: &NodeId, letters: Vec<DeadLetter>) -> Result<bool, LogError> {
        let (slot, whole) = {
            let mut core = self.shared.core();
            let (slot, from) = core.cloned(to)?;
            let since = core.state.node(slot).map_or(0, |node| node.since);
            let whole = core.state.stands_at(from, since);
            if whole {
                core.change_notes(slot, NoteChange::CopyOf(from));
            }
            (slot, whole)
        };
        let record = Record::Clone { slot, from: None, at_ms: 0 };
        let done = match whole {
            true => {
                self.drop_earlier_dead_letters(to, slot, 0).and_then(|()| self.store(&record)).map(|()| true)
            }
            false => Ok(false),
        };
        let letters = letters.into_iter().map(|letter| ((slot, letter.sequence.0), letter));
        if let Ok(true) = done {
            self.apply(record);
            self.shared.core().dead_letters.extend(letters);
        } else {
            self.shared.core().obsolete_dead_letters.extend(letters.map(|(key, _)| key));
            self.remove_obsolete_dead_letters();
        }
        done
    }

    /// Drops the dead letters from sequence `from` on that `name` had under slots other than `now`. Call it
    /// before recording that the name refers to `now`, so that a kill in between leaves none behind.
    pub(super) fn drop_earlier_dead_letters(
        &self,
        name: &NodeId,
        now: Slot,
        from: u64,
    ) -> Result<(), LogError> {
        let earlier: Vec<(Slot, u64)> = {
            let core = self.shared.core();
            let own = core.dead_letters.iter().filter(|((slot, at), letter)| {
                *slot != now && *at >= from && core.dead_letter_node(*slot, letter) == name
            });
            own.map(|(key, _)| *key).collect()
        };
        if !earlier.is_empty() {
            redelivery::drop_dead_letters(&self.shared, &earlier)?;
        }
        Ok(())
    }
}
