//! Translates targets, headers and whole texts.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, percent_encode};

use crate::tokens::after_equals;
use crate::{Content, Direction, Rewriter, SHORTEST_TOKEN, Table, without_origin};

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

impl Table {
    /// Translates the values in a text, and escapes them as such content needs.
    pub fn escaped<'a>(
        &self,
        direction: Direction,
        content: Option<Content>,
        text: &'a [u8],
    ) -> Cow<'a, [u8]> {
        if self.is_empty() || text.len() < SHORTEST_TOKEN {
            return Cow::Borrowed(text);
        }
        let mut out = Vec::new();
        Rewriter::new(direction, content).feed(self, text, true, &mut out);
        if out == text { Cow::Borrowed(text) } else { Cow::Owned(out) }
    }

    /// Translates a URL or a target: its tokens, values of its query that were learnt whole, or all of it if it was.
    pub fn url<'a>(&self, direction: Direction, url: &'a [u8]) -> Cow<'a, [u8]> {
        let (origin, target) = url.split_at(url.len() - without_origin(url).len());
        let is_target = |whole: &&[u8]| whole.starts_with(b"/") && whole.iter().all(u8::is_ascii_graphic);
        if let Some(whole) = self.get(direction, target).filter(is_target) {
            return Cow::Owned([origin, whole].concat());
        }

        let form = Some(Content::Form);
        let Some(mark) = url.iter().position(|byte| *byte == b'?') else {
            return self.escaped(direction, form, url);
        };
        let parameter = |parameter: &[u8]| {
            let (name, value) = parameter.split_at(after_equals(parameter));
            match self.get(direction, &Cow::from(percent_decode(value))) {
                Some(whole) => [name, percent_encode(whole, RESERVED).to_string().as_bytes()].concat(),
                None => self.escaped(direction, form, parameter).into_owned(),
            }
        };
        let query =
            url[mark + 1..].split(|byte| *byte == b'&').map(parameter).collect::<Vec<_>>().join(&b'&');
        Cow::Owned([&self.escaped(direction, form, &url[..=mark])[..], &query].concat())
    }

    /// Translates the value of a header field.
    pub fn header<'a>(&self, direction: Direction, name: &[u8], value: &'a [u8]) -> Cow<'a, [u8]> {
        let is = |known: &str| name.eq_ignore_ascii_case(known.as_bytes());
        // An id from a body may have a line break, which must not get into a header.
        let get =
            |value: &[u8]| self.get(direction, value).filter(|whole| !whole.iter().any(u8::is_ascii_control));
        if is("location") || is("content-location") {
            self.url(direction, value)
        } else if is("cookie") || is("set-cookie") {
            let cookie = |cookie: &[u8]| {
                let space = cookie.len() - cookie.trim_ascii_start().len();
                match get(cookie.trim_ascii()) {
                    Some(whole) => [&cookie[..space], whole].concat(),
                    None => self.text(direction, cookie).into_owned(),
                }
            };
            Cow::Owned(value.split(|byte| *byte == b';').map(cookie).collect::<Vec<_>>().join(&b';'))
        } else if let Some(translated) = is("authorization").then(|| self.basic(direction, value)).flatten() {
            Cow::Owned(translated)
        } else if is("host") {
            Cow::Borrowed(value)
        } else {
            // A token with `+` or `/` was learnt whole, and comes back alone or after a word such as Bearer.
            let (scheme, last) =
                value.split_at(value.iter().rposition(|byte| *byte == b' ').map_or(0, |at| at + 1));
            match get(last) {
                Some(whole) => Cow::Owned([scheme, whole].concat()),
                None => self.text(direction, value),
            }
        }
    }

    /// `None` unless these are Basic credentials with something to translate.
    fn basic(&self, direction: Direction, value: &[u8]) -> Option<Vec<u8>> {
        let (scheme, encoded) =
            value.split_at_checked(6).filter(|(scheme, _)| scheme.eq_ignore_ascii_case(b"basic "))?;
        let credentials = STANDARD.decode(encoded.trim_ascii()).ok()?;
        let Cow::Owned(translated) = self.text(direction, &credentials) else { return None };
        Some([scheme, STANDARD.encode(translated).as_bytes()].concat())
    }
}

/// WebDAV's `If` (RFC 4918, 10.4) with its lock tokens, but without ETags. `None` if no condition is left.
pub fn without_validators(conditions: &str) -> Option<String> {
    let (mut kept, mut tag) = (Vec::new(), None);
    let mut rest = conditions.trim_start();
    while let Some(close) = rest.chars().next().map(|open| if open == '<' { '>' } else { ')' }) {
        let (item, after) = rest.split_at(rest.find(close)? + 1);
        rest = after.trim_start();
        if close == '>' {
            tag = Some(item);
            continue;
        }
        let list = item.strip_prefix('(')?.strip_suffix(')')?;
        let tokens = list.split_inclusive(['>', ']']).filter(|condition| condition.ends_with('>'));
        let tokens: Vec<&str> = tokens.map(str::trim).collect();
        if !tokens.is_empty() {
            kept.extend(tag.take().map(str::to_owned));
            kept.push(format!("({})", tokens.join(" ")));
        }
    }
    (!kept.is_empty()).then(|| kept.join(" "))
}
