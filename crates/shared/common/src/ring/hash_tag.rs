//! Hash tags, with which a client keeps related keys on one node.

/// Two characters that enclose the part of a key that is hashed, as twemproxy's `hash_tag` does.
///
/// With `{}`, the keys `{user-7}.cart` and `{user-7}.name` are both routed like `user-7`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HashTag {
    open: u8,
    close: u8,
}

impl HashTag {
    /// `None` unless `text` is two ASCII characters. They may be the same.
    #[must_use]
    pub fn new(text: &str) -> Option<Self> {
        match *text.as_bytes() {
            [open, close] if text.is_ascii() => Some(Self { open, close }),
            _ => None,
        }
    }

    /// The opening and the closing character.
    #[must_use]
    pub fn characters(self) -> [char; 2] {
        [self.open.into(), self.close.into()]
    }

    /// What stands between the first opening character and the next closing one. If that is missing or empty,
    /// the whole key.
    pub(super) fn hashed_part(self, key: &[u8]) -> &[u8] {
        let Some(start) = key.iter().position(|&byte| byte == self.open) else { return key };
        let rest = &key[start + 1..];

        match rest.iter().position(|&byte| byte == self.close) {
            Some(length @ 1..) => &rest[..length],
            _ => key,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_complete_tag_that_is_not_empty_counts() {
        let braces = HashTag::new("{}").unwrap();
        for (key, part) in
            [("a{b}c{d}", "b"), ("}{b}", "b"), ("{{b}}", "{b"), ("a{}{b}", "a{}{b}"), ("a{b", "a{b")]
        {
            assert_eq!(braces.hashed_part(key.as_bytes()), part.as_bytes(), "{key}");
        }

        assert_eq!(HashTag::new("::").unwrap().hashed_part(b"user:7:cart"), b"7");
    }

    #[test]
    fn a_tag_is_two_ascii_characters() {
        for text in ["", "{", "{}}", "\u{e9}"] {
            assert_eq!(HashTag::new(text), None, "{text}");
        }
    }
}
