//! Skips the sequences of writes that the store has lost, because nodes and clients may have seen them.

use bytes::Bytes;
use http::Method;
use http1::Fields;

use super::frame::{self, FRAME_HEADER};
use super::writer::{SyncMode, Writer};
use crate::format::encode::{self, WriteFields};
use crate::format::record::{Append, Record};
use crate::{LogError, WriteBody};

const PER_FRAME: usize = 4096;

/// The record that takes the place of a lost write, without its sequence.
pub(super) fn stand_in(received_ms: u64) -> Vec<u8> {
    let (method, headers, body) = (&Method::POST, &Fields::default(), &WriteBody::Memory(Bytes::new()));
    let parts = WriteFields { id: "lost", key: None, received_ms, method, target: "(lost)", headers, body };
    encode::encode_append(&parts).unwrap_or_default()
}

impl Writer {
    /// Fills the log up to `next` with rejected writes, which no node ever gets. Returns their number. Only before the
    /// first append.
    pub(super) fn skip_to(&mut self, next: u64) -> Result<u64, LogError> {
        let (first, received_ms) = (self.shared.core().state.next(), self.clock.now_ms());
        if first < next {
            self.stop_awaiting_all()?;
        }

        let mut encoded = stand_in(received_ms);
        for from in (first..next).step_by(PER_FRAME) {
            let (mut frame, mut places) = (frame::begin(), Vec::new());
            for sequence in (from..next).take(PER_FRAME) {
                encode::set_sequence(&mut encoded, sequence);
                places.push((sequence, (frame.len() - FRAME_HEADER) as u64));
                frame.extend_from_slice(&encoded);
                encode::encode(&mut frame, &Record::Rejected { sequence, status: 0 });
            }
            let payload_at = self.write(&mut frame, Vec::new(), SyncMode::Now)?;
            for (sequence, at) in places {
                let len = encoded.len() as u32;
                let append = Append { sequence, received_ms, key: None, spooled: None, delete: false, len };
                let appended =
                    self.shared.core().state.append(&append, (payload_at + at) as u32, received_ms);
                debug_assert!(appended.is_ok(), "the state takes write {sequence}");
                self.apply(Record::Rejected { sequence, status: 0 });
            }
        }
        let mut core = self.shared.core();
        let next = core.state.next();
        core.cache.begin_at(next);
        self.shared.tail.send_replace(common::queue::Sequence(next));
        Ok(next - first)
    }
}
