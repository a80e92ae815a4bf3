//! Reads a head in one pass if it is written as we would write it, which nearly all are. Does no I/O.
//!
//! Whatever is incomplete, unusual or wrong gives `None`, and httparse decides. So nothing is refused here, and
//! nothing is taken that httparse would read differently.

use http::{Method, StatusCode};

use super::{AnswerHead, HeadLimits, MOST_FIELDS, RequestHead, Version};
use crate::fields::{Fields, Line};
use crate::scan::{printable, token};

/// Fields that there is room for at first: those of a small head, and what a proxy adds.
const LINES: usize = 16;

/// The head of a request, and its length.
#[inline]
pub(super) fn request(input: &[u8], limits: HeadLimits) -> Option<(RequestHead, usize)> {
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
pub(super) fn answer(input: &[u8], limits: HeadLimits) -> Option<(AnswerHead, usize)> {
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
