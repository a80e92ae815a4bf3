//! Parses and encodes request and response heads (start line and headers). Does no I/O.

mod plain;

use std::mem::MaybeUninit;
use std::sync::Arc;

use http::{Method, StatusCode};

use crate::fields::Fields;
use crate::odd_fields;

/// Hard limit on the fields of a head, regardless of the configured limits.
pub const MOST_FIELDS: usize = 256;

/// The HTTP version of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// HTTP/1.0.
    Http10,
    /// HTTP/1.1.
    Http11,
    /// HTTP/2, for a request that was converted from it.
    Http2,
}

/// The head of a request.
#[derive(Debug, Clone, PartialEq)]
pub struct RequestHead {
    /// The method.
    pub method: Method,
    /// The request target, exactly as received.
    pub target: Arc<str>,
    /// The version.
    pub version: Version,
    /// The header fields.
    pub fields: Fields,
}

/// The head of a response.
#[derive(Debug, Clone, PartialEq)]
pub struct AnswerHead {
    /// The status.
    pub status: StatusCode,
    /// The reason phrase, if it differs from the canonical one.
    pub reason: Option<Box<str>>,
    /// The version.
    pub version: Version,
    /// The header fields.
    pub fields: Fields,
}

/// Size limits for a head.
#[derive(Debug, Clone, Copy)]
pub struct HeadLimits {
    /// Maximum size in bytes.
    pub bytes: usize,
    /// Maximum number of fields, capped at [`MOST_FIELDS`].
    pub fields: usize,
}

/// Why a head cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadHead {
    /// More bytes than the limit.
    #[error("the head is larger than {0} bytes")]
    TooLarge(usize),
    /// More fields than the limit.
    #[error("the head has more than {0} fields")]
    TooManyFields(usize),
    /// It is not valid HTTP/1.
    #[error("the head is not HTTP/1: {0}")]
    Malformed(httparse::Error),
}

impl BadHead {
    fn of(error: httparse::Error, limits: HeadLimits) -> Self {
        match error {
            httparse::Error::TooManyHeaders => Self::TooManyFields(limits.fields),
            error => Self::Malformed(error),
        }
    }
}

/// A head and its length in bytes, or `None` if more input is needed.
type Parsed<T> = Result<Option<(T, usize)>, BadHead>;

type HeaderBuffer<'a> = [MaybeUninit<httparse::Header<'a>>; MOST_FIELDS];

fn version(minor: Option<u8>) -> Version {
    if minor == Some(0) { Version::Http10 } else { Version::Http11 }
}

fn whole<T>(head: T, used: usize, limits: HeadLimits) -> Parsed<T> {
    if used > limits.bytes { Err(BadHead::TooLarge(limits.bytes)) } else { Ok(Some((head, used))) }
}

fn more<T>(input: &[u8], limits: HeadLimits) -> Parsed<T> {
    if input.len() >= limits.bytes { Err(BadHead::TooLarge(limits.bytes)) } else { Ok(None) }
}

impl RequestHead {
    /// Parses the head at the start of `input`.
    ///
    /// # Errors
    /// If the head is malformed or exceeds the limits.
    pub fn parse(input: &[u8], limits: HeadLimits) -> Parsed<Self> {
        match plain::request(input, limits) {
            Some((head, used)) => whole(head, used, limits),
            None => Self::parse_unusual(input, limits),
        }
    }

    #[cold]
    fn parse_unusual(input: &[u8], limits: HeadLimits) -> Parsed<Self> {
        let mut buffer: HeaderBuffer<'_> = [MaybeUninit::uninit(); MOST_FIELDS];
        let mut request = httparse::Request::new(&mut []);
        let buffer = &mut buffer[..limits.fields.min(MOST_FIELDS)];
        let parsed = request.parse_with_uninit_headers(input, buffer);
        let httparse::Status::Complete(used) = parsed.map_err(|error| BadHead::of(error, limits))? else {
            return more(input, limits);
        };
        let malformed = |_| BadHead::Malformed(httparse::Error::Token);
        let head = Self {
            method: Method::from_bytes(request.method.unwrap_or_default().as_bytes()).map_err(malformed)?,
            target: request.path.unwrap_or_default().into(),
            version: version(request.version),
            fields: Fields::of_parsed(request.headers, used),
        };
        whole(head, used, limits)
    }

    /// Appends the start line and the fields, but not the final empty line, so that more fields can follow.
    pub fn encode(method: &Method, target: &str, fields: &Fields, out: &mut Vec<u8>) {
        out.extend_from_slice(method.as_str().as_bytes());
        out.push(b' ');
        out.extend_from_slice(target.as_bytes());
        out.extend_from_slice(b" HTTP/1.1\r\n");
        fields.encode(out);
    }
}

impl AnswerHead {
    /// An HTTP/1.1 response head without fields.
    pub fn new(status: StatusCode) -> Self {
        Self { status, reason: None, version: Version::Http11, fields: Fields::default() }
    }

    /// Parses the head at the start of `input`. Tolerates spaces before a colon, extra spaces around the
    /// status, folded fields, and forbidden bytes in fields that do not affect the framing.
    ///
    /// # Errors
    /// If the head is malformed or exceeds the limits.
    pub fn parse(input: &[u8], limits: HeadLimits) -> Parsed<Self> {
        match plain::answer(input, limits) {
            Some((head, used)) => whole(head, used, limits),
            None => Self::parse_unusual(input, limits),
        }
    }

    #[cold]
    fn parse_unusual(input: &[u8], limits: HeadLimits) -> Parsed<Self> {
        use httparse::Error::{HeaderName, HeaderValue};
        match Self::parse_as_it_is(input, limits) {
            Err(error @ BadHead::Malformed(HeaderName | HeaderValue)) => {
                let input = &input[..input.len().min(limits.bytes)];
                let Some(used) = odd_fields::head_length(input) else { return more(input, limits) };
                let cleaned = odd_fields::clean(&input[..used]).ok_or(error)?;
                let parsed = Self::parse_as_it_is(&cleaned, HeadLimits { bytes: usize::MAX, ..limits })?;
                Ok(Some((parsed.ok_or(error)?.0, used)))
            }
            parsed => parsed,
        }
    }

    fn parse_as_it_is(input: &[u8], limits: HeadLimits) -> Parsed<Self> {
        let mut buffer: HeaderBuffer<'_> = [MaybeUninit::uninit(); MOST_FIELDS];
        let mut answer = httparse::Response::new(&mut []);
        let buffer = &mut buffer[..limits.fields.min(MOST_FIELDS)];
        let parsed = lenient().parse_response_with_uninit_headers(&mut answer, input, buffer);
        let httparse::Status::Complete(used) = parsed.map_err(|error| BadHead::of(error, limits))? else {
            return more(input, limits);
        };
        let malformed = |_| BadHead::Malformed(httparse::Error::Status);
        let status = StatusCode::from_u16(answer.code.unwrap_or_default()).map_err(malformed)?;
        let own = answer.reason.filter(|reason| status.canonical_reason() != Some(reason));
        let head = Self {
            status,
            reason: own.map(Into::into),
            version: version(answer.version),
            fields: Fields::of_parsed(answer.headers, used),
        };
        whole(head, used, limits)
    }

    /// The final status of a response whose head cannot be parsed completely.
    pub fn status_of(input: &[u8]) -> Option<StatusCode> {
        let mut answer = httparse::Response::new(&mut []);
        // Parsing fails, but may get as far as the status.
        let _ = lenient().parse_response(&mut answer, input);
        StatusCode::from_u16(answer.code?).ok().filter(|status| !status.is_informational())
    }

    /// Appends the start line and the fields, but not the final empty line, so that more fields can follow.
    pub fn encode(&self, out: &mut Vec<u8>) {
        if self.status == StatusCode::OK && self.reason.is_none() {
            out.extend_from_slice(b"HTTP/1.1 200 OK\r\n");
        } else {
            let reason = self.reason.as_deref().or(self.status.canonical_reason()).unwrap_or_default();
            for part in ["HTTP/1.1 ", self.status.as_str(), " ", reason, "\r\n"] {
                out.extend_from_slice(part.as_bytes());
            }
        }
        self.fields.encode(out);
    }
}

/// Tolerates those deviations in responses that are unambiguous.
fn lenient() -> httparse::ParserConfig {
    let mut config = httparse::ParserConfig::default();
    config
        .allow_multiple_spaces_in_response_status_delimiters(true)
        .allow_spaces_after_header_name_in_responses(true)
        .allow_obsolete_multiline_headers_in_responses(true);
    config
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every head that differs from this one in one byte, lacks one, or ends early.
    fn near(head: &[u8]) -> impl Iterator<Item = Vec<u8>> {
        (0..head.len()).flat_map(move |at| {
            let (before, after) = (&head[..at], &head[at + 1..]);
            let changed = (0..=255).map(move |byte| [before, &[byte], after].concat());
            changed.chain([[before, after].concat(), before.to_vec()])
        })
    }

    #[test]
    fn the_single_pass_reads_what_httparse_reads() {
        let fields = "Host: h\r\nA: \r\nContent-Length: 12\r\nx-b: a long value, of words\r\nC: 1\r\n\r\n";
        let request = format!("GET /a/long/target?b HTTP/1.1\r\n{fields}").into_bytes();
        let answer = format!("HTTP/1.0 404 Not Found\r\n{fields}body").into_bytes();
        let wide = HeadLimits { bytes: 1024, fields: 5 };
        assert!(plain::request(&request, wide).is_some() && plain::answer(&answer, wide).is_some());
        for limits in [wide, HeadLimits { fields: 4, ..wide }, HeadLimits { bytes: 90, ..wide }] {
            for head in near(&request) {
                let expected = RequestHead::parse_unusual(&head, limits);
                assert_eq!(RequestHead::parse(&head, limits), expected, "{}", head.escape_ascii());
            }
            for head in near(&answer).chain(near(b"HTTP/1.1 200 OK\r\n\r\n")) {
                let expected = AnswerHead::parse_unusual(&head, limits);
                assert_eq!(AnswerHead::parse(&head, limits), expected, "{}", head.escape_ascii());
            }
        }
    }

    #[test]
    fn an_odd_byte_costs_at_most_its_field_unless_that_frames_the_body() {
        let limits = HeadLimits { bytes: 1024, fields: 9 };
        for (field, kept) in [
            ("A: x\u{1}y\u{7f}z", Some("A: x y z\r\n")),
            ("A: x\0y\rz", Some("A: x y z\r\n")),
            ("a b: c\r\n d", Some("")),
            ("Gr\u{f6}sse: 1", Some("")),
            ("Content-Length: 1\u{1}", None),
            ("Transfer\u{b}-Encoding: chunked", None),
            ("A: x\rContent-Length: 1", None),
            ("no field", None),
        ] {
            let head = format!("HTTP/1.1 200 OK\r\n{field}\r\nB: 1\r\n\r\n");
            let parsed = AnswerHead::parse(format!("{head}body").as_bytes(), limits).ok().flatten();
            let found = parsed.map(|(answer, used)| {
                let mut fields = Vec::new();
                answer.fields.encode(&mut fields);
                (String::from_utf8(fields).unwrap(), used)
            });
            assert_eq!(found, kept.map(|kept| (format!("{kept}B: 1\r\n"), head.len())), "{field:?}");
            assert_eq!(AnswerHead::parse(&head.as_bytes()[..head.len() - 1], limits), Ok(None), "{field:?}");
        }
    }

    #[test]
    fn odd_answers_with_one_meaning_are_taken() {
        let limits = HeadLimits { bytes: 1024, fields: 9 };
        for (head, reason, field) in [
            ("HTTP/1.1 200 OK\r\nA: 1\r\n\r\n", None, "1"),
            ("HTTP/1.1  200  OK\r\nA: 1\r\n\r\n", None, "1"),
            ("HTTP/1.0 200\r\nA:1\r\n\r\n", Some(""), "1"),
            ("HTTP/1.1 200 Fine\nA : 1\n\n", Some("Fine"), "1"),
            ("HTTP/1.1 200 OK\r\nA: 1,\r\n 2,\r\n\t3\r\nB: 4\r\n\r\n", None, "1,   2,  \t3"),
        ] {
            let (answer, used) = AnswerHead::parse(head.as_bytes(), limits).unwrap().unwrap();
            assert_eq!((answer.status, used), (StatusCode::OK, head.len()), "{head:?}");
            assert_eq!(
                (answer.reason.as_deref(), answer.fields.text("a")),
                (reason, Some(field)),
                "{head:?}"
            );
        }
    }
}
