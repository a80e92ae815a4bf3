//! Substitutes a table's values in bytes that arrive in any pieces: tokens, and ids of any other alphabet.

use std::task::Poll;

use crate::escapes::{escape, is_incomplete, is_literal, unescape};
use crate::ids::WholeIds;
use crate::tokens::{Tokenizer, is_in_token};
use crate::{Content, Direction, Table};

/// Translates one text. It holds back at most one value, and gives the same bytes however its input is split.
pub struct Rewriter {
    direction: Direction,
    content: Option<Content>,
    tokenizer: Tokenizer,
    /// Input that may be the beginning of a whole id.
    held: Vec<u8>,
    is_after_quote: bool,
    string_start: StringStart,
}

/// The first bytes since the last quote or angle bracket, which tell whether a string or an element is a link.
#[derive(Default)]
struct StringStart(Vec<u8>);

impl StringStart {
    const OF_LINKS: [&str; 4] = ["/", "\\/", "http:", "https:"];
    const LONGEST: usize = 6;

    fn advance(&mut self, text: &[u8]) {
        if matches!(text, b"\"" | b"<" | b">") {
            self.0.clear();
        } else {
            self.0.extend(text.iter().take(Self::LONGEST - self.0.len()));
        }
    }

    /// Whether the counterpart of an `id` that is written as `text` must be escaped as in a URL.
    fn needs_url_escapes(&self, id: &[u8], text: &[u8]) -> bool {
        if text.contains(&b'%') {
            return !id.contains(&b'%');
        }

        // An id that happens to need no escapes does not show them, but its counterpart may have a slash.
        let is_link = Self::OF_LINKS.iter().any(|start| self.0.starts_with(start.as_bytes()));
        is_link && id.iter().all(|byte| is_in_token(*byte))
    }
}

impl Rewriter {
    /// A rewriter for such content, or for `None` for text without escapes.
    pub fn new(direction: Direction, content: Option<Content>) -> Self {
        Self {
            direction,
            content,
            tokenizer: Tokenizer::default(),
            held: Vec::new(),
            is_after_quote: false,
            string_start: StringStart::default(),
        }
    }

    /// Appends the translation of `input` to `out`, and after the last input also what was held back.
    pub fn feed(&mut self, table: &Table, input: &[u8], is_last: bool, out: &mut Vec<u8>) {
        let (direction, ids) = (self.direction, table.whole_ids(self.direction));
        let replace = |value: &[u8]| table.get(direction, value);
        if ids.is_empty() && self.held.is_empty() {
            self.tokenizer.feed(input, out, replace);
        } else {
            self.held.extend_from_slice(input);
            let mut rest = &self.held[..];
            while !rest.is_empty() {
                let found = if self.tokenizer.is_between_tokens() {
                    longest(ids, rest, is_last)
                } else {
                    Poll::Ready(None)
                };
                let Poll::Ready(found) = found else { break };
                let (text, after) = rest.split_at(found.map_or(1, |(_, length)| length));
                if let Some((id, _)) = found {
                    let content = match self.content {
                        _ if self.string_start.needs_url_escapes(id, text) => Some(Content::Form),
                        // No form has a bare quote: `curl -d` calls JSON a form.
                        Some(Content::Form) if self.is_after_quote => Some(Content::Json),
                        content => content,
                    };
                    escape(replace(id).unwrap_or(id), content, text, out);
                } else {
                    self.tokenizer.feed(text, out, replace);
                }
                self.string_start.advance(text);
                self.is_after_quote = text == b"\"";
                rest = after;
            }
            self.held = rest.to_vec();
        }
        if is_last {
            self.tokenizer.finish(out, replace);
        }
    }
}

/// The longest of the `ids` that `text` begins with, escaped or not, and its length there.
fn longest<'a>(ids: WholeIds<'a>, text: &[u8], is_last: bool) -> Poll<Option<(&'a [u8], usize)>> {
    // No id ends within the first bytes, so one search takes all of those that need no reading.
    let start = text.iter().take(ids.shortest()).take_while(|byte| is_literal(**byte)).count();
    let first = if start == 0 { Some(&[][..]) } else { ids.first_with(&text[..start]) };
    let Some(first) = first else { return Poll::Ready(None) };

    // `id` is the first that begins with what has been read, which is `matched` bytes of it.
    let (mut id, mut matched, mut at, mut found) = (first, start, start, None);
    loop {
        let rest = &text[at..];
        if !is_last && is_incomplete(rest) {
            return Poll::Pending;
        }
        if at > 0 && matched == id.len() && !rest.first().is_some_and(|byte| is_in_token(*byte)) {
            found = Some((id, at));
        }
        let step = |bytes: &[u8], length: usize| {
            if id[matched..].starts_with(bytes) {
                return Some((id, matched + bytes.len(), at + length));
            }
            let prefix = [&id[..matched], bytes].concat();
            Some((ids.first_with(&prefix)?, prefix.len(), at + length))
        };
        let next = (unescape(rest).and_then(|(bytes, length)| step(&bytes, length)))
            .or_else(|| step(rest.get(..1)?, 1))
            .or_else(|| rest.strip_prefix(b"+").and_then(|_| step(b" ", 1)));
        let Some(next) = next else { return Poll::Ready(found) };
        (id, matched, at) = next;
    }
}
