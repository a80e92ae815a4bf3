//! Finds the values in an answer that its node may have invented, each with its place.

use std::borrow::Cow;

use bytes::Bytes;
use percent_encoding::percent_decode;
use serde_json::Value as Json;

use crate::Kind;
use crate::headers::after_equals;
use crate::names::{is_among, is_handle, is_id, is_of_the_request};
use crate::tokens::{LONGEST_TOKEN, tokens};

/// Maximum number of fields in one answer that are watched although they are not translated.
const MAX_UNLISTED: usize = 8;

/// Which values are learnt.
#[derive(Debug, Clone)]
pub struct Selection {
    /// Fields and headers, besides ids, tokens and keys.
    pub fields: Vec<String>,
    /// Cookies that are left alone.
    pub ignored_cookies: Vec<String>,
    /// The length of the shortest token.
    pub shortest: usize,
}

/// How the values at one place of two answers are paired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pairing {
    /// Token by token.
    Tokens(Kind),
    /// As a whole.
    Whole(Kind),
    /// Not at all: the text is the name of a field that is not selected, and a hash of its tokens.
    Unlisted,
}

/// The candidates in one answer.
#[derive(Default, Clone, PartialEq, Eq)]
pub struct Values(pub(crate) Vec<(Place, Pairing, Bytes)>);

/// A hash of the way to a value. It is stored, so it must never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Place(u64);

impl Place {
    const ROOT: Self = Self(0xcbf2_9ce4_8422_2325);

    /// FNV-1a.
    fn then(self, step: impl AsRef<[u8]>) -> Self {
        let bytes = step.as_ref().iter().chain(&[0xff]);
        Self(bytes.fold(self.0, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)))
    }

    /// Items of lists are at the same place only if the lists are equally long.
    fn item(self, index: usize, of: usize) -> Self {
        self.then((index as u64).to_le_bytes()).then((of as u64).to_le_bytes())
    }
}

struct Finder<'a> {
    selection: &'a Selection,
    found: Values,
    unlisted: usize,
}

impl Values {
    /// The candidates in an answer. A body that is neither JSON nor XML has none.
    pub fn of<'a>(
        headers: impl Iterator<Item = (&'a [u8], &'a [u8])>,
        body: &[u8],
        selection: &Selection,
    ) -> Self {
        let mut finder = Finder { selection, found: Self::default(), unlisted: 0 };
        let body = body.trim_ascii_start();
        if body.starts_with(b"<") {
            finder.xml(&String::from_utf8_lossy(body));
        } else if let Some(Ok(json)) =
            matches!(body.first(), Some(b'{' | b'[')).then(|| serde_json::from_slice(body))
        {
            finder.json(Place::ROOT, "", &json);
        }
        headers.for_each(|(name, value)| {
            finder.header(&String::from_utf8_lossy(name).to_ascii_lowercase(), value)
        });
        finder.found
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The bytes to store.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        for (place, pairing, text) in &self.0 {
            out.extend_from_slice(&place.0.to_le_bytes());
            out.push(match pairing {
                Pairing::Tokens(kind) => *kind as u8,
                Pairing::Whole(kind) => 0x10 | *kind as u8,
                Pairing::Unlisted => 0x20,
            });
            out.extend_from_slice(&(text.len() as u16).to_le_bytes());
            out.extend_from_slice(text);
        }
        out.into()
    }

    /// The inverse of [`encode`](Self::encode); stops at what it cannot read.
    pub fn decode(stored: &Bytes) -> Self {
        let mut rest = &stored[..];
        let next = || {
            let (place, after) = rest.split_first_chunk()?;
            let ([code, low, high], after) = after.split_first_chunk()?;
            let (text, after) = after.split_at_checked(u16::from_le_bytes([*low, *high]).into())?;
            rest = after;
            let kind = Kind::of_code(code & 0xf)?;
            let pairing = *[Pairing::Tokens(kind), Pairing::Whole(kind), Pairing::Unlisted]
                .get(usize::from(code >> 4))?;
            Some((Place(u64::from_le_bytes(*place)), pairing, stored.slice_ref(text)))
        };
        Self(std::iter::from_fn(next).collect())
    }
}

impl Finder<'_> {
    fn add(&mut self, place: Place, pairing: Pairing, text: &[u8]) {
        let is_cookie = pairing == Pairing::Whole(Kind::Cookie);
        if text.len() <= LONGEST_TOKEN && (is_cookie || !tokens(text, self.selection.shortest).is_empty()) {
            self.found.0.push((place, pairing, Bytes::copy_from_slice(text)));
        }
    }

    fn is_selected(&self, name: &str) -> bool {
        is_handle(name) || is_among(name, &self.selection.fields)
    }

    fn field(&mut self, place: Place, name: &str, text: &str) {
        if self.is_selected(name) {
            // Base64 with `+` or `/` falls into other tokens on each node.
            let is_base64 = text.contains(['+', '=']) && is_signed(text.as_bytes());
            let pairing = if is_base64 { Pairing::Whole(Kind::Id) } else { Pairing::Tokens(Kind::Id) };
            return self.add(place, pairing, text.as_bytes());
        }
        if self.unlisted == MAX_UNLISTED || name.len() > 64 || is_of_the_request(name) {
            return;
        }
        let tokens = tokens(text.as_bytes(), self.selection.shortest);
        // Words and times are no handles: a handle has letters and digits, and a time only a T between them.
        let is_random = |token: &Vec<u8>| {
            token.iter().any(u8::is_ascii_digit)
                && token.iter().any(|byte| byte.is_ascii_alphabetic() && !b"TZ".contains(byte))
        };
        if tokens.iter().any(is_random) {
            self.unlisted += 1;
            let hash = tokens.iter().fold(Place::ROOT, Place::then).0;
            self.found.0.push((place, Pairing::Unlisted, format!("{name}={hash:x}").into()));
        }
    }

    fn json(&mut self, place: Place, name: &str, json: &Json) {
        match json {
            Json::String(text) => self.field(place, name, text),
            Json::Array(items) => {
                items
                    .iter()
                    .enumerate()
                    .for_each(|(index, item)| self.json(place.item(index, items.len()), name, item));
            }
            Json::Object(fields) => {
                fields.iter().for_each(|(name, value)| self.json(place.then(name), name, value))
            }
            Json::Null | Json::Bool(_) | Json::Number(_) => {}
        }
    }

    /// The texts that directly follow an opening tag.
    fn xml(&mut self, xml: &str) {
        let texts = xml.split('<').filter_map(|element| {
            let (tag, text) = element.split_once('>').filter(|(tag, _)| !tag.starts_with(['/', '?', '!']))?;
            let name = tag.split_whitespace().next()?.rsplit(':').next()?;
            Some((name, text.trim())).filter(|(_, text)| !text.is_empty())
        });
        let texts: Vec<_> = texts.collect();
        for (index, (name, text)) in
            texts.iter().enumerate().filter(|(_, (name, _))| self.is_selected(name)).collect::<Vec<_>>()
        {
            self.field(Place::ROOT.then(name).item(index, texts.len()), name, text);
        }
    }

    fn header(&mut self, name: &str, value: &[u8]) {
        let place = Place::ROOT.then(":").then(name);
        match name {
            "location" | "content-location" => self.url(place, value),
            // A time. With its quotes it is no token, so it is replaced only as a whole header, and never in data.
            "etag" if is_long_number(value, self.selection.shortest) => {
                self.found.0.push((place, Pairing::Whole(Kind::Validator), Bytes::copy_from_slice(value)));
            }
            "etag" | "lock-token" => self.add(place, Pairing::Tokens(Kind::Validator), value),
            "set-cookie" => {
                let cookie = value.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
                let (name, value) = cookie.split_at(after_equals(cookie));
                let name = String::from_utf8_lossy(name.strip_suffix(b"=").unwrap_or(name));
                if !matches!(value, b"" | b"\"\"") && !is_among(&name, &self.selection.ignored_cookies) {
                    self.add(place.then(&*name), Pairing::Whole(Kind::Cookie), cookie);
                }
            }
            _ if self.is_selected(name) => self.field(place, name, &String::from_utf8_lossy(value)),
            _ => {}
        }
    }

    fn url(&mut self, place: Place, url: &[u8]) {
        let mut parts = without_origin(url).splitn(2, |byte| *byte == b'?');
        self.add(place, Pairing::Tokens(Kind::Id), parts.next().unwrap_or_default());
        for parameter in parts.next().unwrap_or_default().split(|byte| *byte == b'&') {
            let (name, value) = parameter.split_at(after_equals(parameter));
            let value = Cow::from(percent_decode(value));
            let is_whole = is_signed(&value) && !is_id(&String::from_utf8_lossy(name));
            let pairing = if is_whole { Pairing::Whole(Kind::Validator) } else { Pairing::Tokens(Kind::Id) };
            self.add(place.then(name), pairing, &value);
        }
    }
}

fn is_long_number(etag: &[u8], shortest: usize) -> bool {
    let digits = etag
        .strip_prefix(b"W/")
        .unwrap_or(etag)
        .strip_prefix(b"\"")
        .and_then(|rest| rest.strip_suffix(b"\""));
    digits.is_some_and(|digits| {
        (shortest..=LONGEST_TOKEN).contains(&digits.len()) && digits.iter().all(u8::is_ascii_digit)
    })
}

/// Whether it looks like base64, or like parts of it with dots between them, and not like a path.
fn is_signed(value: &[u8]) -> bool {
    !value.starts_with(b"/")
        && value.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_+/=.".contains(byte))
}

/// A URL without its scheme and host, which may be the node's own address.
pub fn without_origin(url: &[u8]) -> &[u8] {
    let after = |scheme: &[u8]| {
        url.split_at_checked(scheme.len()).filter(|(start, _)| start.eq_ignore_ascii_case(scheme))
    };
    let Some((_, rest)) = [&b"http://"[..], b"https://", b"//"].into_iter().find_map(after) else {
        return url;
    };
    &rest[rest.iter().position(|byte| b"/?".contains(byte)).unwrap_or(rest.len())..]
}
