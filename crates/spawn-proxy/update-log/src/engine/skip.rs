//! Skips the sequences of writes that the store has lost, because nodes and clients may have seen them.
//!
//! Sequences have no gaps, so each lost write gets a stand-in. It is rejected in the same frame, so no node ever
//! gets it, wherever a crash comes.

use std::ops::Range;

use bytes::Bytes;
use common::queue::Sequence;
use http::Method;
use http1::Fields;

use super::frame::{self, FRAME_HEADER};
use super::writer::{SyncMode, Writer};
use crate::format::encode::{self, WriteFields};
use crate::format::record::{Append, Record};
use crate::{LogError, WriteBody};

const STAND_INS_PER_FRAME: usize = 4096;

/// The record that takes the place of a lost write, without its sequence.
pub(super) fn stand_in(received_ms: u64) -> Vec<u8> {
    let fields = WriteFields {
        id: "lost",
        key: None,
        received_ms,
        method: &Method::POST,
        target: "(lost)",
        headers: &Fields::default(),
        body: &WriteBody::Memory(Bytes::new()),
    };
    encode::encode_append(&fields).unwrap_or_default()
}

impl Writer {
    /// Fills the log up to `next` with stand-ins, and returns their number. Only before the first append.
    pub(super) fn skip_to(&mut self, next: u64) -> Result<u64, LogError> {
        let first_lost = self.shared.core().state.next();
        let received_ms = self.clock.now_ms();
        // Before the stand-ins: after a crash, nothing else would show that they stand for real writes.
        if first_lost < next {
            self.stop_awaiting_all()?;
        }

        for start in (first_lost..next).step_by(STAND_INS_PER_FRAME) {
            let end = next.min(start.saturating_add(STAND_INS_PER_FRAME as u64));
            self.append_stand_ins(start..end, received_ms)?;
        }

        let mut core = self.shared.core();
        let tail = core.state.next();
        core.cache.begin_at(tail);
        self.shared.tail.send_replace(Sequence(tail));
        Ok(tail - first_lost)
    }

    fn append_stand_ins(&mut self, sequences: Range<u64>, received_ms: u64) -> Result<(), LogError> {
        let mut record = stand_in(received_ms);
        let mut frame = frame::begin();
        let mut offsets = Vec::new();
        for sequence in sequences.clone() {
            offsets.push((frame.len() - FRAME_HEADER) as u64);
            encode::set_sequence(&mut record, sequence);
            frame.extend_from_slice(&record);
            encode::encode(&mut frame, &Record::Rejected { sequence, status: 0 });
        }

        let payload_at = self.write(&mut frame, Vec::new(), SyncMode::Now)?;

        let len = record.len() as u32;
        for (sequence, offset) in sequences.zip(offsets) {
            let append = Append { sequence, received_ms, key: None, spooled: None, delete: false, len };
            let appended =
                self.shared.core().state.append(&append, (payload_at + offset) as u32, received_ms);
            debug_assert!(appended.is_ok(), "the state takes write {sequence}");
            self.apply(Record::Rejected { sequence, status: 0 });
        }
        Ok(())
    }
}
