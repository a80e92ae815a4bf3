//! Tags: a few `KEY=VALUE` pairs with which a node describes itself to its peers.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;

/// Maximum size of all tags of a node, written as `KEY=VALUE` with one more byte each. Every ping carries them.
pub(crate) const LARGEST: usize = 1024;
/// Maximum length of a key, in bytes.
const LONGEST_KEY: usize = 64;

/// Why tags cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TagError {
    /// The text is not a tag. Holds its beginning.
    #[error(
        "{0:?} is not a tag: write KEY=VALUE, with a key of 1 to {LONGEST_KEY} letters, digits, '-', '_' or '.', \
         and a value without control characters"
    )]
    Invalid(String),
    /// Two tags have this key.
    #[error("the tag {0} is given twice: keep one")]
    Twice(String),
    /// Together they have this many bytes.
    #[error("the tags take {0} bytes; the limit is {LARGEST}")]
    TooLarge(usize),
}

/// The tags of a node, or those that a node is required to have.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tags(BTreeMap<String, String>);

impl Tags {
    /// Reads tags that are each written as `KEY=VALUE`.
    ///
    /// # Errors
    ///
    /// [`TagError`].
    pub fn parse<T: AsRef<str>>(pairs: impl IntoIterator<Item = T>) -> Result<Self, TagError> {
        let mut tags = BTreeMap::new();
        let mut size = 0;
        for pair in pairs {
            let pair = pair.as_ref();
            let valid =
                pair.split_once('=').filter(|(key, value)| is_key(key) && !value.contains(char::is_control));
            let (key, value) = valid.ok_or_else(|| TagError::Invalid(pair.chars().take(40).collect()))?;

            if tags.insert(key.to_owned(), value.to_owned()).is_some() {
                return Err(TagError::Twice(key.to_owned()));
            }
            size += pair.len() + 1;
        }

        if size > LARGEST { Err(TagError::TooLarge(size)) } else { Ok(Self(tags)) }
    }

    /// The keys and their values, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether each of `required` is among these, with the same value.
    pub fn includes(&self, required: &Self) -> bool {
        required.0.iter().all(|(key, value)| self.0.get(key) == Some(value))
    }

    /// A line for each tag.
    pub(crate) fn encode(&self) -> Bytes {
        self.iter().map(|(key, value)| format!("{key}={value}\n")).collect::<String>().into()
    }

    /// `None` if a peer has sent what is no valid tags.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        Self::parse(std::str::from_utf8(bytes).ok()?.lines()).ok()
    }
}

fn is_key(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    (1..=LONGEST_KEY).contains(&text.len()) && text.bytes().all(is_allowed)
}

/// `a=1 b=2`.
impl fmt::Display for Tags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs: Vec<_> = self.iter().map(|(key, value)| format!("{key}={value}")).collect();
        f.write_str(&pairs.join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_survive_the_wire_and_match_by_key_and_value() {
        let tags = Tags::parse(["role=db", "note= a=b \u{e9} ", "empty="]).unwrap();
        assert_eq!(Tags::decode(&tags.encode()), Some(tags.clone()));

        let includes = |required: &[&str]| tags.includes(&Tags::parse(required).unwrap());
        assert!(includes(&[]) && includes(&["empty=", "role=db"]));
        assert!(!includes(&["role=d"]) && !includes(&["role=db", "zone="]));
    }

    #[test]
    fn invalid_tags_are_refused_also_from_a_peer() {
        for bad in ["role", "=db", "a b=c", "a=\u{1b}[2J", "a=b\nc=d"] {
            assert!(matches!(Tags::parse([bad]), Err(TagError::Invalid(_))), "{bad:?}");
        }
        assert_eq!(Tags::parse(["a=1", "a=1"]), Err(TagError::Twice("a".into())));
        assert!(Tags::parse([format!("a={}", "x".repeat(1021))]).is_ok());
        assert_eq!(Tags::parse([format!("a={}", "x".repeat(1022))]), Err(TagError::TooLarge(1025)));

        assert_eq!(Tags::decode(b"a=\x1b\n"), None);
    }
}
