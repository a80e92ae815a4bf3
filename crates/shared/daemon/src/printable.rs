//! Escapes untrusted text for terminals. Characters that could control or reorder the line are shown as JSON
//! escapes, such as `\u009b`.
use std::borrow::Cow;

/// Escapes every control character.
pub(crate) fn printable(text: &str) -> Cow<'_, str> {
    escape(text, |c| c.is_control() || is_hidden(c))
}

/// Escapes the characters that JSON leaves unescaped. Keeps the line's ANSI colours.
pub(crate) fn printable_line(line: &[u8]) -> Cow<'_, [u8]> {
    if line.iter().all(|byte| *byte < 0x7f) {
        return Cow::Borrowed(line);
    }
    let Ok(text) = std::str::from_utf8(line) else { return Cow::Borrowed(line) };
    match escape(text, |c| c >= '\u{7f}' && c.is_control() || is_hidden(c)) {
        Cow::Borrowed(_) => Cow::Borrowed(line),
        Cow::Owned(text) => Cow::Owned(text.into_bytes()),
    }
}

/// Line and paragraph separators, bidirectional controls, and the byte-order mark.
fn is_hidden(c: char) -> bool {
    matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
}

fn escape(text: &str, is_bad: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(&is_bad) {
        return Cow::Borrowed(text);
    }
    let mut shown = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        if is_bad(c) {
            shown.push_str(&format!("\\u{:04x}", u32::from(c)));
        } else {
            shown.push(c);
        }
    }
    Cow::Owned(shown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(printable("a\u{9b}2J\u{1b}[2J\nb\u{202e}c"), "a\\u009b2J\\u001b[2J\\u000ab\\u202ec");
        assert_eq!(printable("größe 日本"), "größe 日本");
        let line = "\u{1b}[2m12:00\u{1b}[0m /ä\u{9b}2J\u{2028}\n";
        assert_eq!(
            &*printable_line(line.as_bytes()),
            "\u{1b}[2m12:00\u{1b}[0m /ä\\u009b2J\\u2028\n".as_bytes()
        );
    }
}
