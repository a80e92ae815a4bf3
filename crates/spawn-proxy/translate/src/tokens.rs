//! Finds tokens in bytes that arrive in any pieces, and replaces some of them.

use std::borrow::Cow;

/// Shorter tokens are never looked up.
pub const SHORTEST_TOKEN: usize = 8;
/// Longer runs are data, not names. They pass through unheld.
pub(crate) const LONGEST_TOKEN: usize = 4096;

pub(crate) fn is_in_token(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-'
}

pub(crate) fn is_token(value: &[u8]) -> bool {
    // Without an early end, many bytes are checked at once. A start checks every stored id.
    value.iter().fold(true, |so_far, byte| so_far & is_in_token(*byte))
}

pub(crate) fn is_in_base64(byte: u8) -> bool {
    is_in_token(byte) || b"+/=".contains(&byte)
}

/// What the next bytes belong to.
#[derive(Debug, Clone, Copy, Default)]
enum Place {
    /// A token, or what lies between two.
    #[default]
    Text,
    /// The letter after a backslash.
    Escaped,
    /// So many more characters of `%2F` or `\u002F`, which are no part of the token that follows.
    Code(u8),
    /// The rest of a run that is too long.
    Data,
}

/// Replaces tokens, which are runs of `[A-Za-z0-9_-]`. It holds back at most one token, and gives the same
/// bytes however its input is split.
#[derive(Debug, Default)]
pub(crate) struct Tokenizer {
    token: Vec<u8>,
    place: Place,
}

impl Tokenizer {
    /// Whether the next byte continues neither a token nor an escape.
    pub(crate) fn is_between_tokens(&self) -> bool {
        matches!(self.place, Place::Text) && self.token.is_empty()
    }

    /// Appends `input` to `out`, each token replaced by what `replace` gives for it.
    pub(crate) fn feed<'a>(
        &mut self,
        input: &[u8],
        out: &mut Vec<u8>,
        mut replace: impl FnMut(&[u8]) -> Option<&'a [u8]>,
    ) {
        out.reserve(input.len());
        for &byte in input {
            self.place = match (self.place, is_in_token(byte)) {
                (Place::Text, true) if self.token.len() < LONGEST_TOKEN => {
                    self.token.push(byte);
                    continue;
                }
                (Place::Text | Place::Data, true) => {
                    out.append(&mut self.token);
                    Place::Data
                }
                (Place::Escaped, _) if byte == b'u' => Place::Code(4),
                (Place::Escaped, _) | (Place::Code(1), true) => Place::Text,
                (Place::Code(left), true) => Place::Code(left - 1),
                (_, false) => {
                    self.finish(out, &mut replace);
                    match byte {
                        b'%' => Place::Code(2),
                        b'\\' => Place::Escaped,
                        _ => Place::Text,
                    }
                }
            };
            out.push(byte);
        }
    }

    /// Appends what was held back, at the end of the input.
    pub(crate) fn finish<'a>(
        &mut self,
        out: &mut Vec<u8>,
        mut replace: impl FnMut(&[u8]) -> Option<&'a [u8]>,
    ) {
        let replaced = if self.token.len() >= SHORTEST_TOKEN { replace(&self.token) } else { None };
        out.extend_from_slice(replaced.unwrap_or(&self.token));
        self.token.clear();
    }
}

/// Rewrites all of `input` at once.
pub(crate) fn rewrite<'a, 'b>(
    input: &'b [u8],
    mut replace: impl FnMut(&[u8]) -> Option<&'a [u8]>,
) -> Cow<'b, [u8]> {
    if input.len() < SHORTEST_TOKEN {
        return Cow::Borrowed(input);
    }
    let (mut tokenizer, mut out) = (Tokenizer::default(), Vec::new());
    tokenizer.feed(input, &mut out, &mut replace);
    tokenizer.finish(&mut out, replace);
    if out == input { Cow::Borrowed(input) } else { Cow::Owned(out) }
}

/// The tokens of `input` that have at least `shortest` characters.
pub(crate) fn tokens(input: &[u8], shortest: usize) -> Vec<Vec<u8>> {
    let mut found = Vec::new();
    rewrite(input, |token| {
        if token.len() >= shortest {
            found.push(token.to_vec());
        }
        None
    });
    found
}

/// The [`tokens`] that are no numbers, and so look generated.
pub(crate) fn words(input: &[u8], shortest: usize) -> Vec<Vec<u8>> {
    let mut found = tokens(input, shortest);
    found.retain(|token| !is_number(token));
    found
}

/// Like [`words`], but the `+`, `/` and `=` of base64 do not cut a run into pieces that are too short.
pub(crate) fn base64_words(input: &[u8], shortest: usize) -> Vec<Vec<u8>> {
    let runs = input.split(|byte| !is_in_base64(*byte));
    let is_word = |run: &&[u8]| run.len() >= shortest && run.iter().any(u8::is_ascii_alphabetic);
    runs.filter(is_word).map(<[u8]>::to_vec).collect()
}

/// Whether it may be a counter or a date.
pub(crate) fn is_number(token: &[u8]) -> bool {
    token.iter().all(|byte| byte.is_ascii_digit() || *byte == b'-')
}

/// Where the value of `NAME=VALUE` begins; at the end if there is none.
pub(crate) fn after_equals(pair: &[u8]) -> usize {
    pair.iter().position(|byte| *byte == b'=').map_or(pair.len(), |at| at + 1)
}
