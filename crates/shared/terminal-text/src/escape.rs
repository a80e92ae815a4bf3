//! Shows the characters that could control or reorder a line as JSON escapes, such as `\u009b`. So a line of JSON
//! keeps its meaning.

use std::borrow::Cow;

/// The text as one line: every control character is escaped, also a newline.
pub fn printable(text: &str) -> Cow<'_, str> {
    escape(text, is_unprintable)
}

/// Like [`printable`], but keeps newlines. It is for the output of other programs, and for a layout whose names cannot
/// contain a newline.
pub fn printable_lines(text: &str) -> Cow<'_, str> {
    escape(text, |c| c != '\n' && is_unprintable(c))
}

/// Escapes only the characters that JSON leaves unescaped, and so keeps the ANSI colours of a finished log line.
pub fn printable_log_line(line: &[u8]) -> Cow<'_, [u8]> {
    if line.iter().all(|byte| *byte < 0x7f) {
        return Cow::Borrowed(line);
    }
    let Ok(text) = std::str::from_utf8(line) else { return Cow::Borrowed(line) };
    match escape(text, |c| c >= '\u{7f}' && is_unprintable(c)) {
        Cow::Borrowed(_) => Cow::Borrowed(line),
        Cow::Owned(text) => Cow::Owned(text.into_bytes()),
    }
}

/// C0, DEL and C1, line and paragraph separators, bidirectional controls, and the byte-order mark.
pub(crate) fn is_unprintable(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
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
        assert_eq!(printable_lines("a\r\nb\u{7f}"), "a\\u000d\nb\\u007f");

        let line = "\u{1b}[2m12:00\u{1b}[0m /ä\u{9b}2J\u{2028}\n";
        assert_eq!(
            &*printable_log_line(line.as_bytes()),
            "\u{1b}[2m12:00\u{1b}[0m /ä\\u009b2J\\u2028\n".as_bytes()
        );
    }
}
