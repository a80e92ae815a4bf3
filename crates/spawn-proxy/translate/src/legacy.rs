//! The places of values in references that earlier versions stored. Those say nothing of an item but its
//! position, and a node that is behind during an upgrade still has to learn from them.

use serde_json::Value as Json;

use crate::place::Place;

/// Calls `found` with the place, the name and the text of each field.
pub(crate) fn fields(body: &[u8], found: &mut impl FnMut(Place, &str, &str)) {
    if let Ok(root) = serde_json::from_slice(body) {
        return json(Place::ROOT, "", &root, found);
    }
    let xml = String::from_utf8_lossy(body);
    let texts = xml.split('<').filter_map(|element| {
        let (tag, text) = element.split_once('>').filter(|(tag, _)| !tag.starts_with(['/', '?', '!']))?;
        let name = tag.split_whitespace().next()?.rsplit(':').next()?;
        Some((name, text.trim())).filter(|(_, text)| !text.is_empty())
    });
    let count = texts.clone().count();
    for (index, (name, text)) in texts.enumerate() {
        found(Place::ROOT.then(name).and(index as u64).and(count as u64), name, text);
    }
}

fn json(place: Place, name: &str, value: &Json, found: &mut impl FnMut(Place, &str, &str)) {
    match value {
        Json::String(text) => found(place, name, text),
        Json::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                json(place.and(index as u64).and(items.len() as u64), name, item, found);
            }
        }
        Json::Object(fields) => {
            fields.iter().for_each(|(name, value)| json(place.then(name), name, value, found))
        }
        _ => {}
    }
}
