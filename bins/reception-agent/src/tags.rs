//! Reads tags from the settings.

use daemon::settings::{Key, Problems, Values, read_as};
use reception::Tag;

/// The tags in the setting `key`. Returns `None` after reporting to `problems`.
pub fn read(values: &Values, key: Key<read_as::Texts>, problems: &mut Problems) -> Option<Vec<Tag>> {
    let tags: Result<_, _> = values.texts(key).iter().map(|text| Tag::new(text)).collect();
    tags.inspect_err(|error| problems.report(values, key.untyped(), error.to_string())).ok()
}

/// For messages: `the tag "a"`, or `the tags "a" and "b"`.
pub fn describe(tags: &[Tag]) -> String {
    let quoted: Vec<String> = tags.iter().map(|tag| format!("{:?}", tag.to_string())).collect();
    let noun = if tags.len() == 1 { "tag" } else { "tags" };
    format!("the {noun} {}", quoted.join(" and "))
}
