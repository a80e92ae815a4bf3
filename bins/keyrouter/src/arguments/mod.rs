//! Parses the request arguments `key`, `min` and `max`, in every encoding that keyrouter 0.2 accepted.
//!
//! A non-empty JSON body replaces the query entirely. Otherwise the first value of each name wins, in this
//! order: URL-encoded body (POST only), query, multipart body.

pub mod batch;
mod form;
mod json;
mod multipart;

use std::borrow::Cow;

use http::header::{CONTENT_TYPE, HeaderMap};
use http::{Method, Uri};

/// The arguments of a lookup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Arguments<'a> {
    /// Any bytes. `None` if the request has no such argument.
    pub key: Option<Cow<'a, [u8]>>,
    /// The lookup fails if the service has fewer nodes. With 0 or less, an empty result is fine.
    pub min: i64,
    /// Maximum number of nodes to return.
    pub max: i64,
}

/// An invalid argument. The message names the field.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ArgumentError(String);

/// Hint for a body that looks like JSON but has another content type.
pub const JSON_TYPE: &str = "a JSON body requires Content-Type: application/json";

/// Maximum length of an error message, in characters: it may quote arbitrarily long input.
const LONGEST: usize = 300;

impl ArgumentError {
    fn new(sentence: impl Into<String>) -> Self {
        let mut sentence = sentence.into();
        if let Some((end, _)) = sentence.char_indices().nth(LONGEST) {
            sentence.truncate(end);
            sentence.push_str("...");
        }
        Self(sentence)
    }
}

/// The encoding of a request's arguments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Form {
    /// Query only; the body is ignored.
    Query,
    /// A JSON body, which replaces the query.
    Json,
    /// `application/x-www-form-urlencoded`; overrides the query.
    Urlencoded,
    /// `multipart/form-data`, with its boundary if given; the query overrides it.
    Multipart(Option<String>),
}

impl Form {
    /// Selects the encoding by content type, ignoring case and parameters.
    pub fn of(method: &Method, headers: &HeaderMap) -> Self {
        let Some(given) = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()) else {
            return Self::Query;
        };
        let kind = given.split(';').next().unwrap_or_default().trim();
        if kind.eq_ignore_ascii_case("application/json") {
            Self::Json
        } else if kind.eq_ignore_ascii_case("application/x-www-form-urlencoded") && method == Method::POST {
            Self::Urlencoded
        } else if kind.eq_ignore_ascii_case("multipart/form-data") {
            Self::Multipart(multer::parse_boundary(given).ok())
        } else {
            Self::Query
        }
    }

    /// Whether the body must be read.
    pub fn takes_body(&self) -> bool {
        *self != Self::Query
    }
}

/// Parses the query and the body (empty if it was not read). If `lenient`, treats an undecodable key as
/// missing.
///
/// # Errors
/// A field is missing or invalid, or the JSON is malformed.
pub fn parse<'a>(
    uri: &'a Uri,
    form: &Form,
    body: &'a [u8],
    lenient: bool,
) -> Result<Arguments<'a>, ArgumentError> {
    let query = uri.query().unwrap_or_default().as_bytes();
    let mut fields = form::Fields::default();
    let mut broken = None;
    match form {
        Form::Json if !body.is_empty() => return json::parse(body),
        Form::Json | Form::Query => fields.take(query),
        Form::Urlencoded => {
            fields.take(body);
            fields.take(query);
        }
        Form::Multipart(boundary) => {
            fields.take(query);
            broken = multipart::take(boundary.as_deref(), body, &mut fields).err();
        }
    }
    let looks_like_json = body.trim_ascii_start().starts_with(b"{");
    fields.finish(lenient).map_err(|error| match broken {
        Some(reason) => {
            ArgumentError::new(format!("{error}; the multipart body could not be read: {reason}"))
        }
        None if looks_like_json => ArgumentError::new(format!("{error}; {JSON_TYPE}")),
        None => error,
    })
}
