//! Quotes untrusted text in messages.

/// Maximum number of characters quoted.
const QUOTED: usize = 80;

/// Quotes `text`, truncating it if it is long.
pub(crate) fn quoted(text: &str) -> String {
    match text.char_indices().nth(QUOTED) {
        Some((end, _)) => format!("{:?}...", &text[..end]),
        None => format!("{text:?}"),
    }
}
