//! Reads XML into the shape of JSON, so that one set of rules serves both.

use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::{BytesStart, Event};
use serde_json::{Map, Value as Json};

/// Maximum nesting of elements, as for JSON.
const DEEPEST: usize = 128;

/// Each element becomes an object, with its text under its own name and its attributes under `@NAME`. Elements of
/// one name become a list. Names of elements lose their namespace prefix. `None` if the tags do not balance.
pub(crate) fn parse(xml: &str) -> Option<Json> {
    let mut reader = Reader::from_str(xml);
    let config = reader.config_mut();
    config.expand_empty_elements = true;
    // Pages and hand-made responses are often not quite XML, and their ids have to be learnt all the same.
    config.allow_dangling_amp = true;
    config.check_end_names = false;

    let mut open = vec![Element::default()];
    loop {
        let innermost = open.last_mut()?;
        match reader.read_event().ok()? {
            Event::Text(text) => innermost.text.push_str(&text),
            Event::CData(text) => innermost.text.push_str(&text),
            Event::GeneralRef(name) => innermost.text.push_str(&unescaped(&format!("&{};", &*name))),
            Event::Start(tag) => {
                innermost.end_text();
                open.push(Element::of(&tag));
            }
            Event::End(_) => {
                let mut element = open.pop()?;
                element.end_text();
                add(&mut open.last_mut()?.fields, &element.name, element.fields.into());
            }
            Event::Eof => return open.pop().filter(|_| open.is_empty()).map(|root| root.fields.into()),
            Event::Empty(_) | Event::Comment(_) | Event::Decl(_) | Event::PI(_) | Event::DocType(_) => {}
        }

        if open.len() > DEEPEST {
            return None;
        }
    }
}

/// An element whose end tag is still to come.
#[derive(Default)]
struct Element {
    name: String,
    fields: Map<String, Json>,
    /// The text since the last tag. Comments, entities and CDATA sections do not split it.
    text: String,
}

impl Element {
    fn of(tag: &BytesStart<'_>) -> Self {
        let mut attributes = tag.html_attributes();
        let fields = attributes
            .with_checks(false)
            .flatten()
            .filter(|attribute| attribute.key.as_namespace_binding().is_none())
            .map(|attribute| (format!("@{}", attribute.key), unescaped(&attribute.value).into()))
            .collect();

        Self { name: tag.local_name().to_string(), fields, text: String::new() }
    }

    fn end_text(&mut self) {
        let text = self.text.trim();
        if !text.is_empty() {
            add(&mut self.fields, &self.name, text.into());
        }
        self.text.clear();
    }
}

fn add(fields: &mut Map<String, Json>, name: &str, value: Json) {
    match fields.entry(name).or_insert(Json::Null) {
        none @ Json::Null => *none = value,
        Json::Array(items) => items.push(value),
        first => *first = vec![first.take(), value].into(),
    }
}

/// Resolves character references and XML's five entities. Any other entity stays as it is written, so a document
/// can neither grow nor name a file.
fn unescaped(text: &str) -> String {
    let mut resolved = String::new();
    for part in text.split_inclusive(';') {
        let (plain, reference) = part.split_at(part.rfind('&').unwrap_or(part.len()));
        resolved.push_str(plain);
        resolved.push_str(&unescape(reference).unwrap_or(reference.into()));
    }
    resolved
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn comments_entities_and_cdata_do_not_split_a_value() {
        let tree = parse("<id>\n a<!-- <b> -->b&amp;&#x63;<![CDATA[<d>&amp;]]>&nbsp;e & f </id>");
        assert_eq!(tree, Some(json!({ "id": { "id": "ab&c<d>&amp;&nbsp;e & f" } })));
    }

    #[test]
    fn attributes_may_contain_quotes_brackets_and_entities() {
        let tree = parse(r#"<a title="it's > 1" href = 'x?a&b&amp;c=&quot;'/>"#);
        assert_eq!(tree, Some(json!({ "a": { "@title": "it's > 1", "@href": "x?a&b&c=\"" } })));
    }

    #[test]
    fn prefixes_and_declarations_are_not_data() {
        let prefixed = r#"<?xml version="1.0"?><!DOCTYPE r [<!ENTITY e "<x>">]>
            <D:r xmlns:D="DAV:"><D:id>1</D:id><D:id>2</D:id></D:r>"#;
        let expected = Some(json!({ "r": { "id": [{ "id": "1" }, { "id": "2" }] } }));

        assert_eq!(parse(prefixed), expected);
        assert_eq!(parse(r#"<r xmlns="DAV:"><id>1</id><id>2</id></r>"#), expected);
    }

    #[test]
    fn unbalanced_or_too_deep_documents_are_refused() {
        let nested = |depth| parse(&("<a>".repeat(depth) + &"</a>".repeat(depth)));
        assert!(nested(DEEPEST - 1).is_some());
        assert_eq!(nested(DEEPEST), None);

        for broken in ["<a><b></a>", "<a/></a>", "<a", "<a><![CDATA[</a>"] {
            assert_eq!(parse(broken), None, "{broken}");
        }
    }
}
