//! Replays the segments, oldest first.
//!
//! Each segment's snapshot says where the previous one ends, and must match the state that the replay has reached.
//! So only the last segment can have a torn tail, and a missing or foreign file is noticed.

use super::Replay;
use crate::codec::{Corrupt, Decoded, Input};
use crate::disk;
use crate::engine::files::{LOG, RecoverError, damaged, decode_first_frame, file_head, io_error};
use crate::engine::frame::{self, End, Frame};
use crate::engine::keys::Key;
use crate::engine::state::State;
use crate::format::decode;
use crate::format::record::{Append, FileEnd, KeyDigests, Record, Snapshot};

const NOT_CONTINUOUS: &str = "the segment does not continue the previous one";

impl Replay<'_> {
    /// Replays the segments and removes the trimmed ones; returns the valid end of the last.
    pub(super) fn read_segments(&mut self, numbers: &[u64]) -> Result<Option<FileEnd>, RecoverError> {
        let (leftovers, needed) = split_at_last_gap(numbers);
        let Some((&first, &last)) = needed.first().zip(needed.last()) else { return Ok(None) };

        let mut valid_len = 0;
        for (index, &number) in needed.iter().enumerate() {
            let end = match needed.get(index + 1) {
                Some(&next) => End::Exactly(self.recorded_len(number, next)?),
                None => End::Open,
            };
            valid_len = self.read_segment(number, end)?;
        }

        // Only now is the trim known, which shows whether the segments before `first` were meant to go.
        if first > self.state.trimmed().max(1) {
            return Err(damaged(self.disk, &LOG.name(first - 1), 0, "the file is missing"));
        }
        self.remove_trimmed(leftovers);

        // `Core::restore_keys` does for these writes what the running log does when one is completed.
        self.state.take_completed();
        Ok(Some(FileEnd { number: last, len: valid_len }))
    }

    /// The length of a segment according to the snapshot of the `next` one.
    fn recorded_len(&self, number: u64, next: u64) -> Result<u64, RecoverError> {
        let snapshot =
            decode_first_frame(self.disk, LOG, next, |payload| decode_snapshot(&mut Input(payload)))?;
        match snapshot.previous {
            Some(previous) if previous.number == number => Ok(previous.len),
            _ => Err(damaged(self.disk, &LOG.name(next), 0, NOT_CONTINUOUS)),
        }
    }

    /// Replays one segment, cuts off a torn tail, and returns the valid length.
    fn read_segment(&mut self, number: u64, end: End) -> Result<u64, RecoverError> {
        let disk = self.disk;
        let name = LOG.name(number);
        let failed = |doing, error| io_error(disk, doing, &name, error);

        let file = disk.open(&name).map_err(|error| failed("open", error))?;
        let file_len = file.len().map_err(|error| failed("read", error))?;
        let bytes = disk::read(&*file, 0, file_len as usize).map_err(|error| failed("read", error))?;
        let head = file_head(disk, LOG, number, &bytes)?;

        let valid_len = frame::scan(&bytes, head.salt, end, |frame| self.replay_frame(number, frame))
            .map_err(|damage| damaged(disk, &name, damage.offset, damage.what))?;
        if end == End::Open && valid_len < file_len {
            file.set_len(valid_len).map_err(|error| failed("truncate", error))?;
        }

        self.state.set_last_segment_len(valid_len);
        self.files.insert(number, file);
        Ok(valid_len)
    }

    fn replay_frame(&mut self, segment: u64, frame: Frame<'_>) -> Decoded<()> {
        self.newest_ms = self.newest_ms.max(frame.at_ms);
        self.clean = false;

        let mut input = Input(frame.payload);
        if frame.is_first() {
            self.begin_segment(segment, &decode_snapshot(&mut input)?)?;
        }
        self.state.now_ms = frame.at_ms;

        while !input.is_empty() {
            let offset = frame.offset_of(input);
            let record = decode::decode(&mut input)?;
            // The log is clean only if nothing follows that record.
            self.clean = record == Record::Closed;

            match record {
                Record::Append(append) => self.replay_append(append, offset, frame.at_ms)?,
                Record::Note { version, slot, change } => self.notes.replay(version, slot, change)?,
                other => self.state.apply(other)?,
            }
        }
        Ok(())
    }

    /// The oldest segment's snapshot gives the state to start from. Every later one must agree with the replay.
    fn begin_segment(&mut self, number: u64, snapshot: &Snapshot) -> Decoded<()> {
        if self.state.segments().is_empty() {
            self.state = State::new(snapshot)?;
        } else {
            self.state.adopt_queue_starts(snapshot);
            if self.state.snapshot(snapshot.previous) != *snapshot {
                return Err(Corrupt(NOT_CONTINUOUS));
            }
        }

        self.state.begin_segment(number);
        Ok(())
    }

    fn replay_append(&mut self, append: Append, offset: u64, at_ms: u64) -> Decoded<()> {
        let offset = u32::try_from(offset).map_err(|_| Corrupt("the file is too long"))?;
        self.state.append(&append, offset, at_ms)?;

        if let Some(KeyDigests { scope, body }) = append.key {
            self.keys.insert(scope, Key::new(append.sequence, body, at_ms));
        }
        if let Some(spooled) = append.spooled {
            self.bodies.insert(append.sequence, spooled);
        }
        Ok(())
    }

    /// Finishes the trims that a crash has interrupted. A failed removal is retried at the next open.
    fn remove_trimmed(&mut self, leftovers: &[u64]) {
        for number in leftovers {
            let _ = self.disk.remove(&LOG.name(*number));
        }
        for segment in self.state.forget() {
            self.files.remove(&segment.number);
            let _ = self.disk.remove(&LOG.name(segment.number));
        }
        self.bodies = self.bodies.split_off(&self.state.first());
    }
}

/// Splits off the last run of consecutive numbers. A crash may undo the deletion of any trimmed segments, so those
/// before a gap are leftovers.
fn split_at_last_gap(numbers: &[u64]) -> (&[u64], &[u64]) {
    let last_gap = numbers.windows(2).rposition(|pair| pair[1] != pair[0] + 1);
    numbers.split_at(last_gap.map_or(0, |index| index + 1))
}

fn decode_snapshot(input: &mut Input<'_>) -> Decoded<Snapshot> {
    match decode::decode(input)? {
        Record::Snapshot(snapshot) => Ok(snapshot),
        _ => Err(Corrupt("the file does not begin with a snapshot")),
    }
}
