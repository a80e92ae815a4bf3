//! Tags, by which readers select some instances of a service.
//!
//! They are kept in one attribute, with commas between them. So every store has room for them, older readers
//! pass them on, and the services that other tools register in Consul look the same as ours.

use std::fmt;

use crate::error::Error;
use crate::service::Service;

/// The attribute that holds the tags.
pub(crate) const ATTRIBUTE: &str = "tags";

/// The longest tag, in bytes.
const LONGEST: usize = 255;
/// The most tags that an instance is registered with.
const MOST: usize = 64;

/// A tag: 1 to 255 bytes, without commas, control characters, and white space at its ends. Case matters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tag(String);

impl Tag {
    /// Validates a tag.
    ///
    /// # Errors
    /// [`Error::Illegal`], with the rules.
    pub fn new(text: &str) -> Result<Self, Error> {
        if is_tag(text) {
            return Ok(Self(text.to_owned()));
        }

        let shown: String = text.chars().take(40).collect();
        Err(Error::Illegal(format!(
            "the tag {shown:?} cannot be used: it must be 1 to {LONGEST} bytes long, without commas, control \
             characters, or spaces at its ends; give each tag separately"
        )))
    }
}

impl fmt::Display for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn is_tag(text: &str) -> bool {
    let is_plain = !text.chars().any(|c| c == ',' || c.is_control());
    is_plain && (1..=LONGEST).contains(&text.len()) && text.trim() == text
}

impl Service {
    /// Adds the tags that it does not have yet. Call it after [`Self::with_attributes`], which replaces them.
    ///
    /// # Errors
    /// [`Error::Illegal`] for more than 64 tags, or if the attributes become too large.
    pub fn with_tags(self, added: &[Tag]) -> Result<Self, Error> {
        if added.is_empty() {
            return Ok(self);
        }

        let mut tags: Vec<&str> = self.tags().collect();
        for Tag(tag) in added {
            if !tags.contains(&tag.as_str()) {
                tags.push(tag);
            }
            if tags.len() > MOST {
                return Err(Error::Illegal(format!("an instance can have {MOST} tags at most")));
            }
        }

        let mut attributes = self.attributes.clone();
        attributes.insert(ATTRIBUTE.to_owned(), tags.join(","));
        self.with_attributes(attributes)
    }

    /// Its tags. What another tool has stored is left out if it is no valid [`Tag`].
    pub fn tags(&self) -> impl Iterator<Item = &str> {
        let listed = self.attributes.get(ATTRIBUTE).into_iter().flat_map(|tags| tags.split(','));
        listed.map(str::trim).filter(|tag| is_tag(tag))
    }

    /// Whether it has all of these tags.
    pub fn has_tags(&self, required: &[Tag]) -> bool {
        required.iter().all(|Tag(required)| self.tags().any(|tag| tag == required))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tags(texts: &[&str]) -> Vec<Tag> {
        texts.iter().map(|text| Tag::new(text).unwrap()).collect()
    }

    fn with_attribute(tags: &str) -> Service {
        Service::new("web", "h", 80).unwrap().with_attributes([("tags".into(), tags.into())].into()).unwrap()
    }

    #[test]
    fn tags_join_those_of_the_attribute_and_match_whole() {
        let service =
            with_attribute("blue, v2,,a\nb").with_tags(&tags(&["v2", "urlprefix-/a strip=/a"])).unwrap();
        assert_eq!(service.attributes["tags"], "blue,v2,urlprefix-/a strip=/a");

        assert!(service.has_tags(&[]) && service.has_tags(&tags(&["v2", "blue"])));
        for missing in [&["blu"][..], &["Blue"], &["blue", "green"]] {
            assert!(!service.has_tags(&tags(missing)), "{missing:?}");
        }
    }

    #[test]
    fn tags_are_bounded_and_plain() {
        for bad in ["", "a,b", " a", "a\n", "a\u{1b}b", &"x".repeat(256)] {
            assert!(Tag::new(bad).is_err(), "{bad:?}");
        }

        let many: Vec<Tag> = (0..65).map(|number| Tag(number.to_string())).collect();
        assert!(with_attribute("").with_tags(&many[..64]).is_ok());
        assert!(with_attribute("").with_tags(&many).is_err());
    }
}
