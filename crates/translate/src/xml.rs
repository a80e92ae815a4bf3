//! Reads XML into the shape of JSON, so that one set of rules serves both.

use serde_json::{Map, Value as Json};

use crate::escapes::unescape;

/// Maximum nesting of elements, as for JSON.
const DEEPEST: usize = 128;

/// Each element becomes an object, with its text under its own name and its attributes under `@NAME`. Elements of
/// one name become a list. `None` if the tags do not balance.
pub(crate) fn parse(xml: &str) -> Option<Json> {
    let (mut open, mut rest) = (vec![("", Map::new())], xml);
    while let Some((text, after)) = rest.split_once('<') {
        let (element, fields) = open.last_mut()?;
        if !text.trim().is_empty() {
            add(fields, element, decoded(text.trim()));
        }
        let end =
            [("![CDATA[", "]]>"), ("!--", "-->")].into_iter().find(|(start, _)| after.starts_with(start));
        let tag;
        (tag, rest) = after.split_once(end.map_or(">", |(_, end)| end))?;
        if let Some(text) = tag.strip_prefix("![CDATA[") {
            add(fields, element, text.into());
        }
        if tag.starts_with(['?', '!']) {
            continue;
        }
        if !tag.starts_with('/') {
            let (name, attributes) = tag.split_once([' ', '\t', '\r', '\n', '/']).unwrap_or((tag, ""));
            let mut parts = attributes.split(['"', '\'']);
            let attribute =
                || Some((format!("@{}", parts.next()?.trim().trim_end_matches('=')), decoded(parts.next()?)));
            open.push((name.rsplit(':').next()?, std::iter::from_fn(attribute).collect()));
        }
        if tag.starts_with('/') || tag.ends_with('/') {
            let (name, fields) = open.pop()?;
            add(&mut open.last_mut()?.1, name, fields.into());
        } else if open.len() > DEEPEST {
            return None;
        }
    }
    open.pop().filter(|_| open.is_empty()).map(|(_, root)| root.into())
}

fn add(fields: &mut Map<String, Json>, name: &str, value: Json) {
    match fields.entry(name).or_insert(Json::Null) {
        none @ Json::Null => *none = value,
        Json::Array(items) => items.push(value),
        first => *first = vec![first.take(), value].into(),
    }
}

fn decoded(text: &str) -> Json {
    let (mut out, mut rest) = (Vec::new(), text.as_bytes());
    while let Some(&byte) = rest.first() {
        let entity = if byte == b'&' { unescape(rest) } else { None };
        out.extend(entity.as_ref().map_or(&rest[..1], |(bytes, _)| bytes));
        rest = &rest[entity.map_or(1, |(_, length)| length)..];
    }
    String::from_utf8_lossy(&out).into()
}
