//! Reads a head in one pass if it is written as we would write it, which nearly all are. Does no I/O.
//!
//! Whatever is incomplete, unusual or wrong gives `None`, and httparse decides. So nothing is refused here, and
//! nothing is taken that httparse would read differently.

use http::{Method, StatusCode};

use crate::fields::{Fields, Line};
use crate::head::{AnswerHead, HeadLimits, MOST_FIELDS, RequestHead, Version};

/// Fields that there is room for at first: those of a small head, and what a proxy adds.
const LINES: usize = 16;

/// The bytes of names and methods (RFC 9110, 5.6.2).
const TOKEN: [bool; 256] = {
    let (mut table, mut byte) = ([false; 256], 0u8);
    while byte < 128 {
        table[byte as usize] = byte.is_ascii_alphanumeric()
            || matches!(byte, b'!' | b'#'..=b'\'' | b'*' | b'+' | b'-' | b'.' | b'^'..=b'`' | b'|' | b'~');
        byte += 1;
    }
    table
};

/// The length of the token at the start of `input`.
#[inline]
pub(crate) fn token(input: &[u8]) -> usize {
    let is_other = |byte: &u8| !TOKEN[usize::from(*byte)];
    // Four bytes for each check of the length.
    let (fours, rest) = input.as_chunks::<4>();
    for (number, four) in fours.iter().enumerate() {
        if let Some(at) = four.iter().position(is_other) {
            return number * 4 + at;
        }
    }
    fours.len() * 4 + rest.iter().position(is_other).unwrap_or(rest.len())
}

/// Zero if all eight bytes are from `least` to `~`. Otherwise the lowest bit that is set is in the first that is not.
#[inline(always)]
fn marks(word: [u8; 8], least: u8) -> u64 {
    const EACH: u64 = u64::from_le_bytes([1; 8]);
    let word = u64::from_le_bytes(word);
    // Only a byte out of range carries into the next one.
    (word.wrapping_sub(EACH * u64::from(least)) | word.wrapping_add(EACH)) & (EACH * 0x80)
}

/// How many bytes at the start of `input` are from `least` to `~`.
#[inline]
fn printable(input: &[u8], least: u8) -> usize {
    let mut rest = input;
    while let Some((word, after)) = rest.split_first_chunk() {
        match marks(*word, least) {
            0 => rest = after,
            marks => return input.len() - rest.len() + marks.trailing_zeros() as usize / 8,
        }
    }
    input.len() - rest.len() + rest.iter().take_while(|byte| (least..=b'~').contains(byte)).count()
}

/// Whether all bytes are printable ASCII.
#[inline]
pub(crate) fn is_printable(value: &[u8]) -> bool {
    let is_fine = |word: &[u8; 8]| marks(*word, b' ') == 0;
    match value.last_chunk() {
        Some(last) => is_fine(last) && value.as_chunks().0.iter().all(is_fine),
        None => value.iter().all(|byte| (b' '..=b'~').contains(byte)),
    }
}

/// The head of a request, and its length.
#[inline]
pub(crate) fn request(input: &[u8], limits: HeadLimits) -> Option<(RequestHead, usize)> {
    let (method, rest) = input.split_at(token(input));
    let rest = rest.strip_prefix(b" ")?;
    let (target, rest) = rest.split_at(printable(rest, b'!'));
    let (version, rest) = version(rest.strip_prefix(b" ").filter(|_| !target.is_empty())?)?;
    let (method, target) = (Method::from_bytes(method).ok()?, std::str::from_utf8(target).ok()?);
    let (fields, rest) = fields(rest.strip_prefix(b"\r\n")?, limits)?;
    Some((RequestHead { method, target: target.into(), version, fields }, input.len() - rest.len()))
}

/// The head of a response with the usual reason phrase, and its length.
#[inline]
pub(crate) fn answer(input: &[u8], limits: HeadLimits) -> Option<(AnswerHead, usize)> {
    let (version, rest) = version(input)?;
    let (status, rest) = match rest.strip_prefix(b" 200 OK") {
        Some(rest) => (StatusCode::OK, rest),
        None => status(rest)?,
    };
    let (fields, rest) = fields(rest.strip_prefix(b"\r\n")?, limits)?;
    Some((AnswerHead { status, reason: None, version, fields }, input.len() - rest.len()))
}

fn status(input: &[u8]) -> Option<(StatusCode, &[u8])> {
    let ([b' ', code @ .., b' '], rest) = input.split_first_chunk::<5>()? else { return None };
    let status = StatusCode::from_bytes(code).ok()?;
    Some((status, rest.strip_prefix(status.canonical_reason()?.as_bytes())?))
}

#[inline]
fn version(input: &[u8]) -> Option<(Version, &[u8])> {
    let (word, rest) = input.split_first_chunk::<8>()?;
    match word {
        _ if word == b"HTTP/1.1" => Some((Version::Http11, rest)),
        _ if word == b"HTTP/1.0" => Some((Version::Http10, rest)),
        _ => None,
    }
}

/// The fields up to the empty line, and what follows that.
fn fields(input: &[u8], limits: HeadLimits) -> Option<(Fields, &[u8])> {
    let (mut lines, mut rest) = (Vec::with_capacity(LINES), input);
    let most = limits.fields.min(MOST_FIELDS);
    loop {
        let start = input.len() - rest.len();
        let (name, after) = rest.split_at(token(rest));
        if name.is_empty() {
            let body = rest.strip_prefix(b"\r\n")?;
            return Some((Fields::of_lines(&input[..start], lines), body));
        }
        let after = after.strip_prefix(b": ")?;
        let (value, after) = after.split_at(printable(after, b' '));
        rest = after.strip_prefix(b"\r\n")?;
        if value.first() == Some(&b' ') || value.last() == Some(&b' ') || lines.len() == most {
            return None;
        }
        lines.push(Line::new(name, start, value.len()));
    }
}
