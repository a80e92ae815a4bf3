//! Message framing: determines the body length (RFC 9112, 6.3), and rejects ambiguities that would allow
//! request smuggling. Does no I/O.

use http::{Method, StatusCode};

use crate::fields::{Fields, is};
use crate::head::{AnswerHead, RequestHead, Version};
use crate::names::is_keep_alive;

/// The name of the `Content-Length` header.
pub const LENGTH: &str = "content-length";
/// The name of the `Transfer-Encoding` header.
pub const CODING: &str = "transfer-encoding";

/// How the end of a body is determined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Length {
    /// It has this many bytes.
    Exact(u64),
    /// It is chunked, and ends with the last chunk.
    Chunked,
    /// It ends when the connection closes.
    UntilClose,
}

/// Why the framing of a message is ambiguous or invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Unclear {
    /// Both framing headers are present, so two parsers could disagree.
    #[error("Content-Length and Transfer-Encoding were both sent")]
    Both,
    /// `Content-Length` is invalid or repeated.
    #[error("Content-Length is not a single number")]
    Length,
    /// An HTTP/1.0 request has `Transfer-Encoding`.
    #[error("Transfer-Encoding is not allowed in HTTP/1.0")]
    Version,
    /// Anything other than a single `chunked`.
    #[error("unsupported Transfer-Encoding: only a single chunked is allowed")]
    Coding,
}

/// The framing of a request body.
///
/// # Errors
/// [`Unclear`]: what follows the head must not be read.
pub fn of_request(head: &RequestHead) -> Result<Length, Unclear> {
    match (is_chunked(&head.fields)?, length(&head.fields, false)?) {
        (true, Some(_)) => Err(Unclear::Both),
        (true, None) if head.version == Version::Http10 => Err(Unclear::Version),
        (true, None) => Ok(Length::Chunked),
        (false, length) => Ok(Length::Exact(length.unwrap_or(0))),
    }
}

/// The framing of the response to a request with this method.
///
/// # Errors
/// [`Unclear`]: only the head of the response is usable.
pub fn of_answer(head: &AnswerHead, method: &Method) -> Result<Length, Unclear> {
    if has_no_body(head.status, method) {
        return Ok(Length::Exact(0));
    }
    if is_chunked(&head.fields)? {
        return Ok(Length::Chunked);
    }
    Ok(length(&head.fields, true)?.map_or(Length::UntilClose, Length::Exact))
}

/// Reduces a response to at most one `Content-Length`, and only a correct one, because the next hop may rely
/// on it.
pub fn normalize_length(head: &mut AnswerHead) {
    let fields = &mut head.fields;
    if fields.has(CODING) || head.status.is_informational() || head.status == StatusCode::NO_CONTENT {
        return fields.remove(LENGTH);
    }
    let mut lines = fields.all(LENGTH);
    let Some(first) = lines.next() else { return };
    if lines.next().is_some() || first.is_empty() || !first.iter().all(u8::is_ascii_digit) {
        drop(lines);
        let number = length(fields, true).ok().flatten();
        fields.remove(LENGTH);
        number.into_iter().for_each(|number| fields.push(LENGTH, number.to_string()));
    }
}

/// Whether a response has no body, regardless of its headers.
pub fn has_no_body(status: StatusCode, method: &Method) -> bool {
    *method == Method::HEAD
        || status.is_informational()
        || status == StatusCode::NO_CONTENT
        || status == StatusCode::NOT_MODIFIED
}

#[inline(always)]
fn is_chunked(fields: &Fields) -> Result<bool, Unclear> {
    let mut codings = fields.all(CODING);
    match (codings.next(), codings.next()) {
        (None, _) => Ok(false),
        (Some(coding), None) if coding.trim_ascii().eq_ignore_ascii_case(b"chunked") => Ok(true),
        _ => Err(Unclear::Coding),
    }
}

/// The declared length. `repeated` allows the same number to appear more than once.
#[inline(always)]
fn length(fields: &Fields, repeated: bool) -> Result<Option<u64>, Unclear> {
    let mut lines = fields.all(LENGTH);
    match (lines.next().map(number), lines.next()) {
        (None, _) => Ok(None),
        (Some(Some(number)), None) => Ok(Some(number)),
        _ => unusual_length(fields, repeated),
    }
}

#[cold]
fn unusual_length(fields: &Fields, repeated: bool) -> Result<Option<u64>, Unclear> {
    let mut found = None;
    for line in fields.all(LENGTH) {
        for member in line.split(|byte| *byte == b',') {
            let number = number(member.trim_ascii()).ok_or(Unclear::Length)?;
            if found.is_some_and(|known| !repeated || known != number) {
                return Err(Unclear::Length);
            }
            found = Some(number);
        }
    }
    Ok(found)
}

/// The value of decimal digits; `None` if there are none, there is anything else, or it is too large.
#[inline]
pub fn number(digits: &[u8]) -> Option<u64> {
    let next =
        |number: u64, byte: &u8| number.checked_mul(10)?.checked_add(char::from(*byte).to_digit(10)?.into());
    digits.iter().try_fold(0, next).filter(|_| !digits.is_empty())
}

/// What the `Connection` fields of a message list.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Options {
    /// `close`.
    pub close: bool,
    /// `keep-alive`.
    pub keep_alive: bool,
    /// Anything but `keep-alive`.
    pub others: bool,
}

impl Options {
    /// The options in these fields.
    #[inline(always)]
    pub fn of(fields: &Fields) -> Self {
        let mut options = Self::default();
        for line in fields.all("connection") {
            if is_keep_alive(line) {
                options.keep_alive = true;
            } else {
                options.add(line);
            }
        }
        options
    }

    #[cold]
    fn add(&mut self, line: &[u8]) {
        for option in line.split(|byte| *byte == b',').map(<[u8]>::trim_ascii) {
            self.close |= is(option, "close");
            self.keep_alive |= is(option, "keep-alive");
            self.others |= !is(option, "keep-alive");
        }
    }
}

/// Whether the sender of a message wants to keep the connection alive.
pub fn keeps_connection(version: Version, fields: &Fields) -> bool {
    let options = Options::of(fields);
    !options.close && (options.keep_alive || version != Version::Http10)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(version: Version, fields: &[(&str, &str)]) -> Result<Length, Unclear> {
        let mut head =
            RequestHead { method: Method::POST, target: "/".into(), version, fields: Fields::default() };
        fields.iter().for_each(|(name, value)| head.fields.push(name, value));
        of_request(&head)
    }

    #[test]
    fn a_request_ends_where_everybody_sees_it_end() {
        use Version::{Http10, Http11};
        assert_eq!(request(Http11, &[]), Ok(Length::Exact(0)));
        assert_eq!(request(Http11, &[("Content-Length", "7")]), Ok(Length::Exact(7)));
        assert_eq!(request(Http11, &[("transfer-encoding", " Chunked")]), Ok(Length::Chunked));
        for bad in ["+7", "7, 7", "", "0x7", "-1", "7 7", "18446744073709551616"] {
            assert_eq!(request(Http11, &[("content-length", bad)]), Err(Unclear::Length), "{bad}");
        }
        assert_eq!(
            request(Http11, &[("content-length", "7"), ("content-length", "7")]),
            Err(Unclear::Length)
        );
        for bad in ["gzip, chunked", "identity", "chunked, chunked", "\u{b}chunked", ""] {
            assert_eq!(request(Http11, &[("transfer-encoding", bad)]), Err(Unclear::Coding), "{bad}");
        }
        let both = [("content-length", "7"), ("transfer-encoding", "chunked")];
        assert_eq!(request(Http11, &both), Err(Unclear::Both));
        assert_eq!(request(Http10, &[("transfer-encoding", "chunked")]), Err(Unclear::Version));
    }

    #[test]
    fn an_answer_ends_by_status_method_chunks_length_or_close() {
        let answer = |status: u16, method: Method, fields: &[(&str, &str)]| {
            let mut head = AnswerHead::new(StatusCode::from_u16(status).unwrap());
            fields.iter().for_each(|(name, value)| head.fields.push(name, value));
            of_answer(&head, &method)
        };
        let five = [("content-length", "5")];
        assert_eq!(answer(200, Method::GET, &five), Ok(Length::Exact(5)));
        assert_eq!(answer(200, Method::GET, &[five[0], five[0]]), Ok(Length::Exact(5)));
        assert_eq!(answer(200, Method::GET, &[]), Ok(Length::UntilClose));
        assert_eq!(
            answer(200, Method::GET, &[five[0], ("transfer-encoding", "chunked")]),
            Ok(Length::Chunked)
        );
        assert_eq!(answer(200, Method::GET, &[("content-length", "5, 6")]), Err(Unclear::Length));
        for (status, method) in
            [(200, Method::HEAD), (204, Method::GET), (304, Method::GET), (103, Method::GET)]
        {
            assert_eq!(answer(status, method, &five), Ok(Length::Exact(0)), "{status}");
        }
    }

    #[test]
    fn an_answer_keeps_one_true_length_or_none() {
        let (five, chunked) = (("Content-Length", "5"), ("transfer-encoding", "chunked"));
        for (status, fields, kept) in [
            (200, &[five][..], &["5"][..]),
            (200, &[five, ("content-length", "5")], &["5"]),
            (200, &[("content-length", "5, 5")], &["5"]),
            (200, &[five, chunked], &[]),
            // This applies to HEAD too, where only the head is read.
            (200, &[five, ("content-length", "6")], &[]),
            (200, &[("content-length", "nonsense")], &[]),
            (304, &[five], &["5"]),
            (204, &[five], &[]),
            (103, &[five], &[]),
        ] {
            let mut head = AnswerHead::new(StatusCode::from_u16(status).unwrap());
            fields.iter().for_each(|(name, value)| head.fields.push(name, value));
            normalize_length(&mut head);
            assert_eq!(head.fields.list(LENGTH).collect::<Vec<_>>(), kept, "{status}: {fields:?}");
        }
    }
}
