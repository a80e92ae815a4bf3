//! Decodes an incoming body with any framing. Does no I/O.

use bytes::BytesMut;

use crate::chunks::{BadChunks, Chunks, Piece};
use crate::framing::Length;

/// Why the rest of a body cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadBody {
    /// The connection ended before the body did.
    #[error("the connection ended before the body did")]
    EndedEarly,
    /// The body has invalid chunks.
    #[error(transparent)]
    Chunks(#[from] BadChunks),
}

/// Decoder state: what remains of a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reading {
    /// This many bytes.
    Bytes(u64),
    /// The rest of a chunked body.
    Chunks(Chunks),
    /// Everything until the connection closes.
    UntilClose,
}

impl Reading {
    /// An empty or fully read body.
    pub const NONE: Self = Self::Bytes(0);

    /// Whether the whole body has been read.
    pub fn is_done(&self) -> bool {
        matches!(self, Self::Bytes(0) | Self::Chunks(Chunks::Done))
    }

    /// The number of remaining bytes, if known.
    pub fn left(&self) -> Option<u64> {
        match self {
            Self::Bytes(left) => Some(*left),
            Self::Chunks(Chunks::Done) => Some(0),
            Self::Chunks(_) | Self::UntilClose => None,
        }
    }

    /// Takes the next piece from the front of `input`; `None` if more input is needed or the body is
    /// complete.
    ///
    /// # Errors
    /// If the chunked encoding is invalid.
    pub fn next(&mut self, input: &mut BytesMut) -> Result<Option<Piece>, BadBody> {
        match self {
            Self::Chunks(chunks) => Ok(chunks.next(input)?),
            _ if input.is_empty() => Ok(None),
            Self::UntilClose => Ok(Some(Piece::Data(input.split().freeze()))),
            Self::Bytes(0) => Ok(None),
            Self::Bytes(left) => {
                let take = usize::try_from(*left).unwrap_or(usize::MAX).min(input.len());
                *left -= take as u64;
                // Splitting allocates, which a body that ends with the input does not need.
                let is_rest = *left == 0 && take == input.len();
                let data = if is_rest { std::mem::take(input) } else { input.split_to(take) };
                Ok(Some(Piece::Data(data.freeze())))
            }
        }
    }

    /// Handles the end of the connection, after all input has been consumed.
    ///
    /// # Errors
    /// If the body is incomplete.
    pub fn end(&mut self) -> Result<(), BadBody> {
        if *self == Self::UntilClose {
            *self = Self::NONE;
        }
        if self.is_done() { Ok(()) } else { Err(BadBody::EndedEarly) }
    }
}

impl From<Length> for Reading {
    fn from(length: Length) -> Self {
        match length {
            Length::Exact(bytes) => Self::Bytes(bytes),
            Length::Chunked => Self::Chunks(Chunks::Size),
            Length::UntilClose => Self::UntilClose,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_takes_what_is_its_own_and_knows_when_it_is_whole() {
        let read = |length: Length, input: &str| {
            let (mut reading, mut input) = (Reading::from(length), BytesMut::from(input));
            let mut data = Vec::new();
            while let Some(Piece::Data(part)) = reading.next(&mut input).unwrap() {
                data.extend_from_slice(&part);
            }
            (String::from_utf8(data).unwrap(), input.len(), reading.end())
        };
        assert_eq!(read(Length::Exact(3), "abcGET"), ("abc".into(), 3, Ok(())));
        assert_eq!(read(Length::Exact(9), "abc"), ("abc".into(), 0, Err(BadBody::EndedEarly)));
        assert_eq!(read(Length::Exact(0), "abc"), (String::new(), 3, Ok(())));
        assert_eq!(read(Length::UntilClose, "abc"), ("abc".into(), 0, Ok(())));
        assert_eq!(read(Length::Chunked, "3\r\nabc\r\n0\r\n\r\nx"), ("abc".into(), 1, Ok(())));
        assert_eq!(read(Length::Chunked, "3\r\nabc\r\n"), ("abc".into(), 0, Err(BadBody::EndedEarly)));
    }
}
