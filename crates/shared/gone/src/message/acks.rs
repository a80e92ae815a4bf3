//! Parses acknowledgements that the child writes to descriptor 3: lines `ack N`.

/// Maximum line length, in bytes.
const LONGEST: usize = 64;

/// Reads lines `ack N` from chunks of any size. N counts the child's messages from 1 and acknowledges all up
/// to it.
#[derive(Debug, Default)]
pub struct AckLines {
    line: Vec<u8>,
    /// Skipping the rest of a line that is too long.
    skipping: bool,
    highest: u64,
    /// The highest number before the last chunk.
    before: u64,
    /// The numbers of the last chunk.
    numbers: Vec<u64>,
}

/// A line that is not an acknowledgement. It is skipped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AckError {
    /// Not `ack N`.
    #[error("the command wrote {0:?} on descriptor 3, which accepts only `ack N` lines")]
    NotAnAck(String),
    /// More than 64 bytes.
    #[error("the command wrote a line of more than {LONGEST} bytes on descriptor 3, beginning with {0:?}")]
    TooLong(String),
}

impl AckLines {
    /// Reads the next chunk. Returns the highest number so far if this chunk raised it, and up to eight
    /// errors.
    pub fn feed(&mut self, piece: &[u8]) -> (Option<u64>, Vec<AckError>) {
        let mut errors = Vec::new();
        self.before = self.highest;
        self.numbers.clear();
        let mut report = |error| {
            if errors.len() < 8 {
                errors.push(error);
            }
        };
        for part in piece.split_inclusive(|byte| *byte == b'\n') {
            let (text, ended) = part.strip_suffix(b"\n").map_or((part, false), |text| (text, true));
            if !self.skipping {
                let remaining = LONGEST + 1 - self.line.len();
                self.line.extend_from_slice(&text[..text.len().min(remaining)]);
                if self.line.len() > LONGEST {
                    report(AckError::TooLong(String::from_utf8_lossy(&self.line[..20]).into_owned()));
                    self.skipping = true;
                }
            }
            if ended {
                match number(&self.line) {
                    _ if self.skipping => {}
                    Some(number) => self.numbers.push(number),
                    None => report(AckError::NotAnAck(String::from_utf8_lossy(&self.line).into_owned())),
                }
                self.line.clear();
                self.skipping = false;
            }
        }
        (self.refuse_beyond(u64::MAX), errors)
    }

    /// Discards the last chunk's acknowledgements beyond `given`, the last message that the child was given.
    /// Returns the highest of the others, if it raises the number before that chunk.
    pub fn refuse_beyond(&mut self, given: u64) -> Option<u64> {
        let highest = self.numbers.iter().copied().filter(|number| *number <= given).max();
        self.highest = highest.unwrap_or_default().max(self.before);
        (self.highest > self.before).then_some(self.highest)
    }
}

fn number(line: &[u8]) -> Option<u64> {
    let line = std::str::from_utf8(line).ok()?;
    let digits = line.strip_suffix('\r').unwrap_or(line).strip_prefix("ack ")?;
    digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_does_not_matter_how_the_bytes_are_cut() {
        let text = b"ack 1\nack 12\r\nack 7\nack 13\n";
        for size in 1..text.len() {
            let mut lines = AckLines::default();
            let acknowledged: Vec<_> = text
                .chunks(size)
                .filter_map(|piece| {
                    let (number, errors) = lines.feed(piece);
                    assert_eq!(errors, []);
                    number
                })
                .collect();
            assert_eq!(acknowledged.last(), Some(&13));
            assert!(acknowledged.is_sorted());
        }
    }

    #[test]
    fn a_number_that_was_refused_does_not_hide_those_that_follow() {
        let mut lines = AckLines::default();
        assert_eq!(lines.feed(b"ack 1\nack 50\n").0, Some(50));
        assert_eq!(lines.refuse_beyond(1), Some(1));
        assert_eq!(lines.feed(b"ack 2\n").0, Some(2));
        // The child was given ten by now, and has processed fewer.
        assert_eq!(lines.feed(b"ack 50\n").0, Some(50));
        assert_eq!(lines.refuse_beyond(10), None);
        assert_eq!(lines.feed(b"ack 3\n").0, Some(3));
        assert_eq!(lines.feed(b"ack 50\nack 5\n").0, Some(50));
        assert_eq!(lines.refuse_beyond(10), Some(5));
        assert_eq!(lines.feed(b"ack 4\n").0, None);
    }

    #[test]
    fn invalid_lines_are_reported_and_skipped() {
        let mut lines = AckLines::default();
        let (number, errors) = lines.feed(b"ack\nack -1\nack 99999999999999999999\nack 1 \n\nack 2\n");
        assert_eq!((number, errors.len()), (Some(2), 5));
        assert_eq!(errors[0], AckError::NotAnAck("ack".into()));
        let (number, errors) = lines.feed(&[b'x'; 10_000]);
        assert_eq!((number, errors), (None, vec![AckError::TooLong("x".repeat(20))]));
        assert_eq!(lines.feed(b"still that line\nack 3\n"), (Some(3), vec![]));
        let (_, errors) = lines.feed(&b"bad\n".repeat(1000));
        assert_eq!(errors.len(), 8, "the number of errors is bounded");
    }
}
