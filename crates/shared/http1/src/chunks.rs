//! Chunked transfer coding (RFC 9112, 7.1). The decoder follows the chunk sizes and never scans data for a
//! terminator. Does no I/O.

use bytes::{Buf, Bytes, BytesMut};
use http::header::HeaderMap;
use http_body::Frame;

use crate::fields::Fields;

/// Maximum length of a chunk size line in bytes, including extensions.
const MOST_SIZE_LINE: usize = 4096;
/// Maximum size of all trailers together, in bytes.
const MOST_TRAILERS: usize = 16 * 1024;
const MOST_TRAILER_FIELDS: usize = 64;

/// Invalid chunked encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct BadChunks(&'static str);

/// A decoded piece of a body.
#[derive(Debug, Clone, PartialEq)]
pub enum Piece {
    /// Body data.
    Data(Bytes),
    /// The fields that follow the last chunk.
    Trailers(HeaderMap),
}

impl From<Piece> for Frame<Bytes> {
    fn from(piece: Piece) -> Self {
        match piece {
            Piece::Data(data) => Self::data(data),
            Piece::Trailers(fields) => Self::trailers(fields),
        }
    }
}

/// State of the chunk decoder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Chunks {
    /// Before the line with a chunk's size.
    #[default]
    Size,
    /// Inside a chunk, with this many bytes remaining.
    Data(u64),
    /// After a chunk's data, before its CRLF.
    DataEnd,
    /// After the last chunk.
    Trailers,
    /// The body is complete.
    Done,
    /// The chunks were invalid: the end of the body is unknown.
    Broken,
}

impl Chunks {
    /// Takes the next piece from the front of `input`; `None` if more input is needed or the body is
    /// complete.
    ///
    /// # Errors
    /// [`BadChunks`]: nothing more can be read on this connection.
    pub fn next(&mut self, input: &mut BytesMut) -> Result<Option<Piece>, BadChunks> {
        let next = self.take(input);
        if next.is_err() {
            *self = Self::Broken;
        }
        next
    }

    fn take(&mut self, input: &mut BytesMut) -> Result<Option<Piece>, BadChunks> {
        loop {
            match *self {
                Self::Size => {
                    let Some(line) = line(input, MOST_SIZE_LINE, "a chunk's size line is too long")? else {
                        return Ok(None);
                    };
                    let size = size(&line)?;
                    *self = if size == 0 { Self::Trailers } else { Self::Data(size) };
                }
                Self::Data(left) => {
                    let take = usize::try_from(left).unwrap_or(usize::MAX).min(input.len());
                    if take == 0 {
                        return Ok(None);
                    }
                    let left = left - take as u64;
                    *self = if left == 0 { Self::DataEnd } else { Self::Data(left) };
                    return Ok(Some(Piece::Data(input.split_to(take).freeze())));
                }
                Self::DataEnd => match &input[..input.len().min(2)] {
                    b"\r\n" => {
                        input.advance(2);
                        *self = Self::Size;
                    }
                    b"\r" | b"" => return Ok(None),
                    _ => return Err(BadChunks("a chunk is longer than its size")),
                },
                Self::Trailers => {
                    let Some(trailers) = trailers(input)? else { return Ok(None) };
                    *self = Self::Done;
                    return Ok((!trailers.is_empty()).then(|| Piece::Trailers(trailers.to_map())));
                }
                Self::Done => return Ok(None),
                Self::Broken => return Err(BadChunks("an earlier chunk was malformed")),
            }
        }
    }
}

const NO_CR: BadChunks = BadChunks("a line of the chunked body ends without a CR");

/// Takes a line from `input`, without its terminator, which must be CRLF.
fn line(input: &mut BytesMut, most: usize, too_long: &'static str) -> Result<Option<BytesMut>, BadChunks> {
    match memchr::memchr(b'\n', input) {
        Some(0) => Err(NO_CR),
        Some(end) if input[end - 1] != b'\r' => Err(NO_CR),
        Some(end) if end <= most => {
            let mut line = input.split_to(end + 1);
            line.truncate(end - 1);
            Ok(Some(line))
        }
        None if input.len() <= most => Ok(None),
        _ => Err(BadChunks(too_long)),
    }
}

/// Parses a chunk size line: hex digits only, then optional extensions.
fn size(line: &[u8]) -> Result<u64, BadChunks> {
    const BAD: BadChunks = BadChunks("a chunk's size is not a hexadecimal number");
    let digits = line.iter().position(|byte| !byte.is_ascii_hexdigit()).unwrap_or(line.len());
    let extension = line[digits..].iter().find(|byte| !b" \t".contains(byte));
    if extension.is_some_and(|first| *first != b';') || memchr::memchr(b'\r', line).is_some() {
        return Err(BAD);
    }
    let number =
        std::str::from_utf8(&line[..digits]).ok().and_then(|text| u64::from_str_radix(text, 16).ok());
    number.ok_or(BAD)
}

/// Takes the trailers from `input`, including the empty line that ends them.
fn trailers(input: &mut BytesMut) -> Result<Option<Fields>, BadChunks> {
    if input.starts_with(b"\r\n") {
        input.advance(2);
        return Ok(Some(Fields::default()));
    }
    let mut buffer = [httparse::EMPTY_HEADER; MOST_TRAILER_FIELDS];
    let parsed = httparse::parse_headers(input, &mut buffer);
    let bad = |error| match error {
        httparse::Error::TooManyHeaders => BadChunks("there are more than 64 trailers"),
        _ => BadChunks("a trailer is malformed"),
    };
    match parsed.map_err(bad)? {
        httparse::Status::Complete((used, found)) if used <= MOST_TRAILERS => {
            if memchr::memchr_iter(b'\n', &input[..used]).any(|end| end == 0 || input[end - 1] != b'\r') {
                return Err(NO_CR);
            }
            let mut fields = Fields::default();
            found.iter().for_each(|field| fields.push(field.name, field.value));
            input.advance(used);
            Ok(Some(fields))
        }
        httparse::Status::Partial if input.len() <= MOST_TRAILERS => Ok(None),
        _ => Err(BadChunks("the trailers are larger than 16 KiB")),
    }
}

/// Appends a chunk.
pub fn encode(data: &[u8], out: &mut Vec<u8>) {
    if !data.is_empty() {
        begin(data.len(), out);
        out.extend_from_slice(data);
        out.extend_from_slice(b"\r\n");
    }
}

/// Appends the size line for a chunk of `length` bytes.
pub fn begin(length: usize, out: &mut Vec<u8>) {
    let digits = (usize::BITS - length.leading_zeros()).div_ceil(4).max(1);
    for place in (0..digits).rev() {
        out.push(b"0123456789abcdef"[length >> (4 * place) & 15]);
    }
    out.extend_from_slice(b"\r\n");
}

/// Appends the last chunk and the trailers.
pub fn end(trailers: Option<&HeaderMap>, out: &mut Vec<u8>) {
    out.extend_from_slice(b"0\r\n");
    if let Some(trailers) = trailers {
        Fields::from(trailers).encode(out);
    }
    out.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::{HeaderName, HeaderValue};
    use proptest::prelude::*;

    /// Body, trailers, and the bytes that follow.
    type Read = (Vec<u8>, HeaderMap, Vec<u8>);

    /// Decodes `bytes` in reads of these sizes; `None` if they end early.
    fn read(bytes: &[u8], steps: &[usize]) -> Result<Option<Read>, BadChunks> {
        let (mut chunks, mut input, mut rest) = (Chunks::default(), BytesMut::new(), bytes);
        let (mut data, mut trailers) = (Vec::new(), HeaderMap::new());
        let mut steps = steps.iter().cycle();
        loop {
            while let Some(piece) = chunks.next(&mut input)? {
                match piece {
                    Piece::Data(part) => data.extend_from_slice(&part),
                    Piece::Trailers(found) => trailers = found,
                }
            }
            if chunks == Chunks::Done || rest.is_empty() {
                let behind = [&input[..], rest].concat();
                return Ok((chunks == Chunks::Done).then_some((data, trailers, behind)));
            }
            let (now, later) = rest.split_at(steps.next().map_or(1, |step| *step).min(rest.len()));
            input.extend_from_slice(now);
            rest = later;
        }
    }

    /// A reference decoder that follows the grammar (RFC 9112, 7.1) on the complete input.
    fn reference(mut rest: &[u8]) -> Result<Option<Read>, ()> {
        let (mut data, mut trailers) = (Vec::new(), HeaderMap::new());
        loop {
            let Some(line) = whole_line(&mut rest)? else { return Ok(None) };
            let size = std::str::from_utf8(line.split(|byte| *byte == b';').next().unwrap()).map_err(drop)?;
            let digits = size.trim_end_matches([' ', '\t']).chars();
            let digits = digits
                .map(|digit| digit.to_digit(16).map(u64::from).ok_or(()))
                .collect::<Result<Vec<_>, _>>()?;
            let add = |sum: u64, digit: &u64| sum.checked_mul(16)?.checked_add(*digit);
            let size = digits.iter().try_fold(0, add).filter(|_| !digits.is_empty()).ok_or(())?;
            if size == 0 {
                break;
            }
            let Some((part, behind)) = rest.split_at_checked(usize::try_from(size).unwrap()) else {
                return Ok(None);
            };
            data.extend_from_slice(part);
            rest = match behind {
                [b'\r', b'\n', rest @ ..] => rest,
                [] | [b'\r'] => return Ok(None),
                _ => return Err(()),
            };
        }
        loop {
            match whole_line(&mut rest)? {
                None => return Ok(None),
                Some(b"") => return Ok(Some((data, trailers, rest.to_vec()))),
                Some(line) => {
                    let (name, value) = line.split_at(line.iter().position(|byte| *byte == b':').ok_or(())?);
                    let name = HeaderName::from_bytes(name).map_err(drop)?;
                    let value = HeaderValue::from_bytes(&value[1..]).map_err(drop)?;
                    trailers.append(name, HeaderValue::from_bytes(value.as_bytes().trim_ascii()).unwrap());
                }
            }
        }
    }

    /// Takes a line from `rest`, without its terminator; `None` if it is incomplete.
    fn whole_line<'a>(rest: &mut &'a [u8]) -> Result<Option<&'a [u8]>, ()> {
        let Some(end) = rest.iter().position(|byte| *byte == b'\n') else { return Ok(None) };
        let line = rest[..end].strip_suffix(b"\r").filter(|line| !line.contains(&b'\r')).ok_or(())?;
        *rest = &rest[end + 1..];
        Ok(Some(line))
    }

    /// A chunk as other implementations may write it: with leading zeros, upper-case digits or extensions.
    fn chunk(data: impl Strategy<Value = Vec<u8>>) -> impl Strategy<Value = Vec<u8>> {
        let extension = prop::sample::select(vec!["", ";a", ";a=b;c=\"d;e\"", " ; a", "\t"]);
        (data, 0usize..5, any::<bool>(), extension).prop_map(|(data, zeros, capitals, extension)| {
            let size = format!("{:01$x}", data.len(), zeros);
            let size = if capitals { size.to_uppercase() } else { size };
            let end = if data.is_empty() { "" } else { "\r\n" };
            [format!("{size}{extension}\r\n").as_bytes(), &data, end.as_bytes()].concat()
        })
    }

    /// A body of such chunks, followed by trailers and the next request.
    fn body() -> impl Strategy<Value = Vec<u8>> {
        let trailer = prop::sample::select(vec!["X-Sum: 7\r\n", "x-sum:\t8 \r\n", "a:\r\n", "b: c: d\r\n"]);
        let chunks = prop::collection::vec(chunk(prop::collection::vec(any::<u8>(), 1..40)), 0..6);
        (chunks, chunk(Just(Vec::new())), prop::collection::vec(trailer, 0..4)).prop_map(
            |(chunks, last, trailers)| {
                let end = format!("{}\r\nGET / HTTP/1.1\r\n\r\n", trailers.concat());
                [chunks.concat(), last, end.into_bytes()].concat()
            },
        )
    }

    proptest! {
        #[test]
        fn chunks_of_others_are_read_as_the_grammar_says(
            mut bytes in body(),
            damage in prop::collection::vec(
                (any::<prop::sample::Index>(), prop_oneof![any::<u8>(), prop::sample::select(b"\r\n\t 01aF;:".to_vec())]),
                0..4,
            ),
            steps in prop::collection::vec(1usize..70, 1..9),
        ) {
            for (place, byte) in damage {
                *place.get_mut(&mut bytes) = byte;
            }
            // The reference judges only whole lines, but the decoder may refuse a trailer before its end.
            bytes.extend_from_slice(b"\r\n\r\n");
            prop_assert_eq!(read(&bytes, &steps).map_err(drop), reference(&bytes));
        }

        #[test]
        fn chunks_are_parsed_however_they_are_split(
            parts in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..300), 0..9),
            steps in proptest::collection::vec(1usize..70, 1..9),
            named: bool,
        ) {
            let trailers = named.then(|| HeaderMap::from_iter([("x-sum".parse().unwrap(), HeaderValue::from_static("7"))]));
            let mut bytes = Vec::new();
            parts.iter().for_each(|part| encode(part, &mut bytes));
            end(trailers.as_ref(), &mut bytes);
            bytes.extend_from_slice(b"GET /");
            let expected = (parts.concat(), trailers.unwrap_or_default(), b"GET /".to_vec());
            prop_assert_eq!(read(&bytes, &steps), Ok(Some(expected)));
        }

        #[test]
        fn damage_is_noticed_alike_however_it_is_split(
            place in 0usize..40, byte: u8, steps in proptest::collection::vec(1usize..70, 1..9),
        ) {
            let mut bytes = b"5;a=b\r\nhello\r\n1F\r\n0123456789012345678901234567890\r\n0\r\nx: 1\r\n\r\n".to_vec();
            bytes[place] = byte;
            prop_assert_eq!(read(&bytes, &[bytes.len()]), read(&bytes, &steps));
        }
    }

    #[test]
    fn nothing_is_repaired() {
        for bad in [
            "5\nhello\r\n0\r\n\r\n",
            "0x5\r\nhello\r\n0\r\n\r\n",
            "+5\r\nhello\r\n0\r\n\r\n",
            "\r\nhello",
            " 5\r\nhello\r\n0\r\n\r\n",
            "5 x\r\nhello\r\n0\r\n\r\n",
            "5;a\rb\r\nhello\r\n0\r\n\r\n",
            "5;a\nb\r\nhello\r\n0\r\n\r\n",
            "4\r\nhello\r\n0\r\n\r\n",
            "5\r\nhello0\r\n\r\n",
            "5\r\nhello\n0\r\n\r\n",
            "fffffffffffffffff\r\n",
            "0\r\nx y\r\n\r\n",
            "0\r\nx: 1\n\r\n",
            "0\r\nx: 1\r\n\n",
        ] {
            assert!(read(bad.as_bytes(), &[bad.len()]).is_err(), "{bad:?}");
        }
        assert!(read(&[b'1'; 5000], &[100]).is_err());
        let good = read(b"5 ; a=\"b\"\r\nhello\r\n000\r\n\r\n", &[1]).unwrap();
        assert_eq!(good.unwrap().0, b"hello");
    }
}
