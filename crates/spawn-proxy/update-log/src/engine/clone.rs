//! Node cloning: holds back the source's queue while its data is copied, and copies its dead letters.
//!
//! The target's queue begins where the source's is held. **A clone finishes only if the source has finished every
//! write before that point and has none after it.** The copy and the queue together then have each write once.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use common::node::NodeId;
use common::queue::Sequence;

use super::core::Core;
use super::dead_letters;
use super::inbox::{Departure, Droppable};
use super::notes::{NAME, TICKET};
use super::redelivery;
use super::shared::{Shared, disk_error};
use super::state::{Node, State};
use super::writer::Writer;
use crate::body_file::BodyFileGuard;
use crate::format::record::{CloneSource, DeliveryKey, NoteChange, Record, Slot};
use crate::{DeadLetter, DeliveryState, LogError, OngoingClone, WriteBody};

/// Pause between copying two dead letters. Without it, the copying thread retakes the lock before the writer
/// wakes up.
const DEAD_LETTER_COPY_PAUSE: Duration = Duration::from_micros(100);

/// The two nodes of a clone.
#[derive(Clone, Copy)]
struct CloneSlots {
    source: Slot,
    target: Slot,
}

impl State {
    /// The first write that is held back from a node because its data is being copied.
    pub(crate) fn held_from(&self, slot: Slot) -> Option<u64> {
        let targets = self.live().filter(|(_, node)| node.source.is_some_and(|source| source.slot == slot));
        targets.map(|(_, node)| node.since).min()
    }

    /// A source must get writes, and be part of no other clone.
    fn may_be_source(&self, slot: Slot) -> bool {
        self.node(slot).is_some_and(|node| node.is_live() && node.source.is_none())
            && self.held_from(slot).is_none()
    }

    /// Whether a node has finished all writes before `point` and received none from there on.
    fn stands_at(&self, slot: Slot, point: u64) -> bool {
        let has_all_earlier =
            self.node(slot).is_some_and(|node| node.is_live() && node.first_unfinished() >= point);
        let has_later = self.segments().iter().any(|segment| {
            let cells = (segment.first..).zip(segment.cells(slot));
            cells
                .skip_while(|(sequence, _)| *sequence < point)
                .any(|(_, cell)| cell.state == DeliveryState::Delivered)
        });

        has_all_earlier && !has_later
    }
}

impl Core {
    /// See [`UpdateLog::clones`](crate::UpdateLog::clones).
    pub(crate) fn clones(&self, now_ms: u64) -> Vec<OngoingClone> {
        self.state.live().filter_map(|(_, node)| self.clone_to(node, now_ms)).collect()
    }

    fn clone_to(&self, target: &Node, now_ms: u64) -> Option<OngoingClone> {
        let CloneSource { slot, begun_ms } = target.source?;
        let source = self.state.node(slot).filter(|node| node.is_live());

        let is_caught_up = source.is_some_and(|node| {
            node.first_unfinished() >= target.since && self.retried_of(&node.name).is_empty()
        });
        Some(OngoingClone {
            to: target.name.clone(),
            from: source.map(|node| node.name.clone()),
            sequence: Sequence(target.since - 1),
            // After a kill, writes with unwritten outcomes would be resent during the copy.
            ready: is_caught_up && !self.has_unwritten_outcome(slot),
            elapsed: Duration::from_millis(now_ms.saturating_sub(begun_ms)),
        })
    }

    fn has_unwritten_outcome(&self, node: Slot) -> bool {
        self.unwritten_records
            .iter()
            .any(|record| matches!(record, Record::Finished { slot, .. } if *slot == node))
    }

    /// Gives the target the notes of the source, which describe the data that it now has. It keeps its own name and ticket.
    fn copy_notes(&mut self, CloneSlots { source, target }: CloneSlots) {
        let own_notes =
            [NAME, TICKET].map(|key| (key, self.notes.get(target, key).map(Bytes::copy_from_slice)));
        self.change_notes(target, NoteChange::CopyOf(source));

        for (key, own) in own_notes {
            if self.notes.get(target, key) != own.as_deref() {
                self.change_notes(target, NoteChange::of(key.into(), own));
            }
        }
    }

    fn clone_slots(&self, to: &NodeId) -> Result<CloneSlots, LogError> {
        let target = self.slot_of(to)?;
        let source =
            self.state.node(target).and_then(|node| node.source).ok_or_else(|| LogError::Node(to.clone()))?;
        Ok(CloneSlots { source: source.slot, target })
    }
}

/// Copies the source's dead letters to the target. Recovery removes the copies of an unfinished clone.
pub(crate) async fn copy_dead_letters(shared: Arc<Shared>, to: NodeId) -> Result<Vec<DeadLetter>, LogError> {
    threads::blocking(move || {
        let core = shared.core();
        let slots = core.clone_slots(&to)?;
        let Some(source) = core.state.node(slots.source) else { return Ok(Vec::new()) };
        let originals = core.dead_letters_of(&source.name, |_, _| true);
        drop(core);

        let mut copies = Vec::new();
        for original in originals {
            std::thread::sleep(DEAD_LETTER_COPY_PAUSE);
            copies.extend(copy_dead_letter(&shared, original, &to, slots.target)?);
        }
        Ok(copies)
    })
    .await
}

/// Writes the copy's file; `None` if the original was dropped meanwhile.
fn copy_dead_letter(
    shared: &Shared,
    original @ (slot, sequence): DeliveryKey,
    to: &NodeId,
    target: Slot,
) -> Result<Option<DeadLetter>, LogError> {
    // Held for one dead letter at a time: the writer may need the lock, and all writes wait for the writer.
    let _files_locked = shared.lock_dead_letter_files();
    if !shared.core().dead_letters.contains_key(&original) {
        return Ok(None);
    }

    let disk = &*shared.disk;
    let mut stored = dead_letters::read(disk, slot, sequence).map_err(dead_letters::log_error)?;
    if let Some(WriteBody::Spooled(body)) = Arc::get_mut(&mut stored.write).map(|write| &mut write.body) {
        // The guard names the file from which the body is copied.
        body.guard = Some(BodyFileGuard::kept(shared.disk.clone(), dead_letters::body_name(slot, sequence)));
    }

    let copy = DeadLetter { node: to.clone(), ..stored.letter };
    dead_letters::write(disk, target, &copy, &stored.write, None)
        .map_err(|error| disk_error(disk, "write", &dead_letters::name(target, sequence), error))?;
    Ok(Some(copy))
}

impl Writer {
    /// See [`UpdateLog::begin_clone`](crate::UpdateLog::begin_clone).
    pub(super) fn begin_clone(&mut self, from: &NodeId, to: &NodeId) -> Result<(), LogError> {
        let core = self.shared.core();
        if core.state.slot(to).is_some() {
            return Err(LogError::Node(to.clone()));
        }
        let usable = core.state.slot(from).filter(|slot| core.state.may_be_source(*slot));
        let source = usable.ok_or_else(|| LogError::Node(from.clone()))?;
        drop(core);

        self.subscribe(to.clone(), None)?;
        let target = self.shared.core().slot_of(to)?;

        let record = Record::Clone { slot: target, from: Some(source), at_ms: self.clock.now_ms() };
        if let Err(error) = self.store(&record) {
            // If this fails too, the next start removes the queue, since it belongs to no active node.
            let _ = self.unsubscribe(to, Departure { droppable: Droppable::All, is_awaited: false });
            return Err(error);
        }
        self.apply(record);
        Ok(())
    }

    /// Ends a clone if its source stands where it should. `copies` have already been written for the target.
    pub(super) fn finish_clone(&mut self, to: &NodeId, copies: Vec<DeadLetter>) -> Result<bool, LogError> {
        let mut core = self.shared.core();
        let CloneSlots { source, target } = core.clone_slots(to)?;
        let point = core.state.node(target).map_or(0, |node| node.since);
        let is_copy_valid = core.state.stands_at(source, point);
        if is_copy_valid {
            // Queued now, so that it is durable no later than the record below.
            core.copy_notes(CloneSlots { source, target });
        }
        drop(core);

        let finished = if is_copy_valid { self.end_clone(to, target).map(|()| true) } else { Ok(false) };

        let keyed_copies = copies.into_iter().map(|letter| ((target, letter.sequence.0), letter));
        if let Ok(true) = finished {
            self.shared.core().dead_letters.extend(keyed_copies);
        } else {
            self.shared.core().obsolete_dead_letters.extend(keyed_copies.map(|(key, _)| key));
            self.remove_obsolete_dead_letters();
        }
        finished
    }

    /// Makes the target an ordinary node. Its own dead letters were about data that the copy has overwritten.
    fn end_clone(&mut self, to: &NodeId, target: Slot) -> Result<(), LogError> {
        redelivery::drop_earlier_dead_letters(&self.shared, to, target, 0)?;

        let record = Record::Clone { slot: target, from: None, at_ms: 0 };
        self.store(&record)?;
        self.apply(record);
        Ok(())
    }
}
