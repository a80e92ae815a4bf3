//! Tags, by which readers select some instances of a service.
//!
//! They are kept in one attribute, with commas between them. So every store has room for them, older readers
//! pass them on, and the services that other tools register in Consul look the same as ours. If one of
//! theirs does not fit into that form, a second attribute has all tags as JSON.

use std::borrow::Cow;
use std::fmt;

use crate::error::Error;
use crate::service::{Attributes, Service};

/// The attribute that holds the tags.
const ATTRIBUTE: &str = "tags";
/// The attribute that holds them as a JSON array, if the first cannot hold them all.
const EXACT_ATTRIBUTE: &str = "tags_json";

/// The longest tag, in bytes.
const LONGEST: usize = 255;
/// The most tags that an instance is registered with.
const MOST: usize = 64;

/// A tag: 1 to 255 bytes, without control characters and white space at its ends. Case matters.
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
            "the tag {shown:?} cannot be used: it must be 1 to {LONGEST} bytes long, without control characters \
             or spaces at its ends"
        )))
    }
}

impl fmt::Display for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn is_tag(text: &str) -> bool {
    !text.contains(char::is_control) && (1..=LONGEST).contains(&text.len()) && text.trim() == text
}

/// Whether the tag comes back unchanged from a list with commas.
fn fits_between_commas(text: &str) -> bool {
    is_tag(text) && !text.contains(',')
}

fn tags_in(attributes: &Attributes) -> Vec<Cow<'_, str>> {
    let exact = attributes.get(EXACT_ATTRIBUTE).and_then(|json| serde_json::from_str(json).ok());
    exact.unwrap_or_else(|| {
        let listed = attributes.get(ATTRIBUTE).into_iter().flat_map(|tags| tags.split(','));
        listed.map(str::trim).filter(|tag| is_tag(tag)).map(Cow::from).collect()
    })
}

fn store(attributes: &mut Attributes, tags: &[String]) {
    let fitting: Vec<&str> = tags.iter().map(String::as_str).filter(|tag| fits_between_commas(tag)).collect();
    attributes.insert(ATTRIBUTE.to_owned(), fitting.join(","));

    if fitting.len() < tags.len() || attributes.contains_key(EXACT_ATTRIBUTE) {
        attributes.insert(EXACT_ATTRIBUTE.to_owned(), serde_json::Value::from(tags).to_string());
    }
}

/// Adds the tags that another tool has registered, whatever their text.
pub(crate) fn add_foreign(attributes: &mut Attributes, foreign: &[String]) {
    let mut tags: Vec<String> = tags_in(attributes).into_iter().map(Cow::into_owned).collect();
    let missing: Vec<String> = foreign.iter().filter(|tag| !tags.contains(tag)).cloned().collect();

    if !missing.is_empty() {
        tags.extend(missing);
        store(attributes, &tags);
    }
}

impl Service {
    /// Adds the tags that it does not have yet. Call it after [`Self::with_attributes`], which replaces them.
    ///
    /// # Errors
    /// [`Error::Illegal`] for a tag with a comma, for more than 64 tags, or if the attributes become too large.
    pub fn with_tags(self, added: &[Tag]) -> Result<Self, Error> {
        if added.is_empty() {
            return Ok(self);
        }

        let mut tags: Vec<String> = self.tags().into_iter().map(Cow::into_owned).collect();
        for Tag(tag) in added {
            // Readers of 0.6 would not see it.
            if !fits_between_commas(tag) {
                return Err(Error::Illegal(format!(
                    "the tag {tag:?} cannot be used: it must be without commas; give each tag separately"
                )));
            }
            if !tags.contains(tag) {
                tags.push(tag.clone());
            }
            if tags.len() > MOST {
                return Err(Error::Illegal(format!("an instance can have {MOST} tags at most")));
            }
        }

        let mut attributes = self.attributes.clone();
        store(&mut attributes, &tags);
        self.with_attributes(attributes)
    }

    /// Its tags.
    pub fn tags(&self) -> Vec<Cow<'_, str>> {
        tags_in(&self.attributes)
    }

    /// Whether it has all of these tags.
    pub fn has_tags(&self, required: &[Tag]) -> bool {
        required.iter().all(|Tag(required)| self.tags().iter().any(|tag| tag == required))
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
    fn tags_of_other_tools_stay_whole() {
        let mut service = with_attribute("blue");
        add_foreign(&mut service.attributes, &["blue", "on=a,b", " c"].map(str::to_owned));

        assert_eq!(service.tags(), ["blue", "on=a,b", " c"]);
        assert_eq!(service.attributes["tags"], "blue");
        assert!(service.has_tags(&tags(&["on=a,b", "blue"])) && !service.has_tags(&tags(&["b"])));
    }

    #[test]
    fn tags_are_bounded_and_plain() {
        for bad in ["", " a", "a\n", "a\u{1b}b", &"x".repeat(256)] {
            assert!(Tag::new(bad).is_err(), "{bad:?}");
        }

        assert!(with_attribute("").with_tags(&tags(&["a,b"])).is_err());

        let many: Vec<Tag> = (0..65).map(|number| Tag(number.to_string())).collect();
        assert!(with_attribute("").with_tags(&many[..64]).is_ok());
        assert!(with_attribute("").with_tags(&many).is_err());
    }
}
