//! Reads the answers files into the index of keys. Of two entries for a write, the later one counts.
//!
//! The first frame of a file has no entries. It says where the previous file ends, if the same process wrote that.
//! Files are deleted in any order, so a gap in their numbers is no damage.

use super::Replay;
use crate::codec::{Decoded, Input, put_number};
use crate::engine::files::{ANSWERS, RecoverError, damaged, decode_first_frame, file_head, read_file};
use crate::engine::frame::{self, End, Frame};
use crate::engine::keys::{Key, ResponseLocation};
use crate::format::record::FileEnd;
use crate::format::responses::{self, SavedResponse};

/// The first frame of an answers file.
pub(crate) fn answers_beginning(previous: Option<FileEnd>) -> Vec<u8> {
    let mut frame = frame::begin();
    if let Some(FileEnd { number, len }) = previous {
        put_number(&mut frame, number);
        put_number(&mut frame, len);
    }
    frame
}

fn decode_beginning(payload: &[u8]) -> Decoded<Option<FileEnd>> {
    let mut input = Input(payload);
    if input.is_empty() {
        return Ok(None);
    }
    Ok(Some(FileEnd { number: input.number()?, len: input.number()? }))
}

impl Replay<'_> {
    /// Reads these files; returns the number for the next one.
    pub(super) fn read_answers_files(&mut self, numbers: &[u64]) -> Result<u64, RecoverError> {
        for (index, &number) in numbers.iter().enumerate() {
            self.read_answers_file(number, numbers.get(index + 1).copied())?;
        }
        Ok(numbers.last().map_or(1, |last| last + 1))
    }

    fn read_answers_file(&mut self, number: u64, next: Option<u64>) -> Result<(), RecoverError> {
        let name = ANSWERS.name(number);
        let bytes = read_file(self.disk, &name)?;
        let head = file_head(self.disk, ANSWERS, number, &bytes)?;
        let end = self.answers_end(number, next)?;

        self.keys.add_file(number as u32, bytes.len() as u64);
        frame::scan(&bytes, head.salt, end, |frame| self.read_entries(number as u32, frame))
            .map_err(|damage| damaged(self.disk, &name, damage.offset, damage.what))?;
        Ok(())
    }

    /// Where a file ends, if the `next` one says so.
    fn answers_end(&self, number: u64, next: Option<u64>) -> Result<End, RecoverError> {
        let Some(next) = next else { return Ok(End::Open) };

        Ok(match decode_first_frame(self.disk, ANSWERS, next, decode_beginning)? {
            Some(previous) if previous.number == number => End::Exactly(previous.len),
            _ => End::Open,
        })
    }

    fn read_entries(&mut self, file: u32, frame: Frame<'_>) -> Decoded<()> {
        if frame.is_first() {
            return Ok(());
        }
        self.newest_ms = self.newest_ms.max(frame.at_ms);

        let mut input = Input(frame.payload);
        while !input.is_empty() {
            let start = frame.offset_of(input);
            let SavedResponse { scope, body, sequence, at_ms, rank, response } =
                responses::decode(&mut input)?;
            let len = frame.offset_of(input) - start;

            let place = Some(ResponseLocation { file, offset: start as u32, len: len as u32 });
            self.keys
                .insert(scope, Key { sequence, body, at_ms, place, has_response: response.is_some(), rank });
        }
        Ok(())
    }
}
