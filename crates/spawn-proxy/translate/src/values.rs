//! Finds the values in an answer that its node may have generated, each with its place.

use std::collections::BTreeMap;

use bytes::Bytes;
use foldhash::{HashMap, HashSet};
use serde_json::Value as Json;

use crate::id_sums::NamedIds;
use crate::location::decoded;
use crate::masking::{is_volatile, without_times};
use crate::names::{is_among, is_handle, is_id};
use crate::place::Place;
use crate::tokens::{LONGEST_TOKEN, after_equals, base64_words, words};
use crate::{Content, Direction, Kind, Table, legacy, xml};

mod stored;

/// Maximum number of fields in one answer that are watched although they are not translated.
const MAX_UNLISTED: usize = 64;
/// Maximum number of entries for one body, which bounds what the log keeps of it.
const MAX_ENTRIES: usize = 1 << 18;

/// Which values are learnt.
#[derive(Debug, Clone)]
pub struct Selection {
    /// Fields and headers, besides ids, tokens and keys.
    pub fields: Vec<String>,
    /// Fields that may differ between two copies of an item.
    pub ignored_fields: Vec<String>,
    /// Cookies that are left alone.
    pub ignored_cookies: Vec<String>,
    /// The length of the shortest token.
    pub shortest: usize,
}

/// A node's answer to a write.
pub struct Answer<'a> {
    /// The names and values of its header fields.
    pub headers: Vec<(&'a [u8], &'a [u8])>,
    /// Empty if it cannot be read.
    pub body: &'a [u8],
}

impl Answer<'_> {
    /// The `Location` without its origin.
    pub(crate) fn location(&self) -> Option<&[u8]> {
        let (_, url) = self.headers.iter().find(|(name, _)| name.eq_ignore_ascii_case(b"location"))?;
        Some(without_origin(url))
    }
}

/// How the values at one place of two answers are paired, or what an entry says of the item around them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pairing {
    /// Token by token.
    Tokens(Kind),
    /// As a whole.
    Whole(Kind),
    /// Not at all: the text is the name of a field that is not selected, and a hash of its tokens.
    Unlisted,
    /// As ids: token by token, and whole if that does not turn one value into the other.
    Field,
    /// An item of a list begins. The place is a hash of the plain values in it, which must agree.
    ItemStart,
    /// The item has a value that may be generated, and that counts only if both answers have it. The place is its hash.
    Evidence,
    /// The item ends.
    ItemEnd,
    /// The text is the whole `Location` without its origin, as the client got it.
    Spelling,
    /// The text is the name of a field or header with ids. The place is their [sum](crate::id_sums).
    IdSum,
    /// The hashes in these values are of [`base64_words`]. Up to release 0.6.0 they were of [`words`].
    Base64Hashes,
}

/// The candidates in one answer.
#[derive(Default, Clone, PartialEq, Eq)]
pub struct Values(pub(crate) Vec<(Place, Pairing, Bytes)>);

struct Finder<'a> {
    selection: &'a Selection,
    /// Gives the public form of what is compared.
    table: &'a Table,
    found: Values,
    /// Where the start of the current item is in `found`.
    item: Option<usize>,
    /// A hash of the tokens of each field that is not selected. What no setting can select has an empty name.
    unlisted: BTreeMap<String, Place>,
    ids: NamedIds,
    /// See [`Pairing::Base64Hashes`]. Two answers can only be compared if they were hashed alike.
    has_base64_hashes: bool,
}

impl Values {
    /// The candidates in the answer that a client gets. A body that is neither JSON nor XML has none.
    pub fn of(answer: &Answer<'_>, selection: &Selection) -> Self {
        let no_table = Table::default();
        let mut finder = Finder::new(selection, &no_table, true);
        finder.body(answer);
        finder.headers(answer);
        let (mut values, ids) = finder.finish();

        // These come last, because a proxy of release 0.6.0 that takes over stops reading at them.
        if let Some(location) = answer.location().filter(|location| location.len() <= LONGEST_TOKEN) {
            values.0.push((Place::ROOT, Pairing::Spelling, Bytes::copy_from_slice(location)));
        }
        for (sum, name) in ids.sums() {
            values.0.push((sum, Pairing::IdSum, name.to_owned().into()));
        }
        if !values.is_empty() {
            values.0.push((Place::ROOT, Pairing::Base64Hashes, Bytes::new()));
        }
        values
    }

    /// The candidates and the ids in an answer of the node with this table, in a form that can be compared with `public`.
    pub(crate) fn of_node(
        answer: &Answer<'_>,
        selection: &Selection,
        table: &Table,
        public: &Self,
    ) -> (Self, NamedIds) {
        let has_base64_hashes = public.has(Pairing::Base64Hashes);
        let mut finder = Finder::new(selection, table, has_base64_hashes);
        finder.body(answer);

        let may_be_legacy = !has_base64_hashes && !public.has(Pairing::Field);
        if may_be_legacy && finder.found.has(Pairing::Field) {
            legacy::fields(answer.body, &mut |place, name, text| {
                if finder.is_selected(name) {
                    finder.field(place, text.as_bytes());
                }
            });
        }

        finder.headers(answer);
        finder.finish()
    }

    /// The places and texts of one kind of entry.
    pub(crate) fn entries(&self, kind: Pairing) -> impl Iterator<Item = (Place, &Bytes)> {
        self.0.iter().filter(move |(_, pairing, _)| *pairing == kind).map(|(place, _, text)| (*place, text))
    }

    fn has(&self, kind: Pairing) -> bool {
        self.entries(kind).next().is_some()
    }

    /// The values, each at a place that includes what the items around it say. Two values have the same place
    /// here and in `other` only if those items agree, whatever their order.
    pub(crate) fn placed(&self, other: &Self) -> Vec<(Place, Pairing, &Bytes)> {
        let evidence = other.0.iter().filter(|(_, pairing, _)| *pairing == Pairing::Evidence);
        let shared: HashSet<Place> = evidence.map(|(hash, ..)| *hash).collect();
        let (mut values, mut open) = (Vec::<(Place, _, _)>::new(), Vec::new());
        for (place, pairing, text) in &self.0 {
            let said = match pairing {
                Pairing::Evidence => shared.get(place).copied(),
                Pairing::ItemEnd => open.pop().map(|(Place(item), first): (_, usize)| {
                    values[first..].iter_mut().for_each(|(place, ..)| *place = place.and(item));
                    Place(item)
                }),
                Pairing::ItemStart => {
                    open.push((*place, values.len()));
                    None
                }
                Pairing::Spelling | Pairing::IdSum | Pairing::Base64Hashes => None,
                _ => {
                    values.push((*place, *pairing, text));
                    None
                }
            };
            if let (Some((item, _)), Some(said)) = (open.last_mut(), said) {
                item.include(said);
            }
        }
        values
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<'a> Finder<'a> {
    fn new(selection: &'a Selection, table: &'a Table, has_base64_hashes: bool) -> Self {
        Self {
            selection,
            table,
            found: Values::default(),
            item: None,
            unlisted: BTreeMap::new(),
            ids: NamedIds::default(),
            has_base64_hashes,
        }
    }

    fn finish(mut self) -> (Values, NamedIds) {
        for (name, Place(hash)) in self.unlisted {
            let text = format!("{name}={hash:x}");
            self.found.0.push((Place::ROOT.then("?").then(&name), Pairing::Unlisted, text.into()));
        }
        (self.found, self.ids)
    }

    /// Adds a candidate, whatever its characters are. Only its counterpart shows which part of it was generated.
    fn add(&mut self, place: Place, pairing: Pairing, text: &[u8]) {
        let is_cookie = pairing == Pairing::Whole(Kind::Cookie);
        if text.len() <= LONGEST_TOKEN && (is_cookie || text.len() >= self.selection.shortest) {
            self.found.0.push((place, pairing, Bytes::copy_from_slice(text)));
        }
    }

    /// Notes a value that clients may send back, whether or not it can be paired.
    fn note_id(&mut self, name: &str, text: &[u8]) {
        if !is_among(name, &self.selection.ignored_fields) {
            self.ids.add(name, text);
        }
    }

    /// The parts of a text that look generated.
    fn generated_parts(&self, text: &[u8]) -> Vec<Vec<u8>> {
        if self.has_base64_hashes {
            return base64_words(&decoded(text), self.selection.shortest);
        }
        words(text, self.selection.shortest)
    }

    fn is_selected(&self, name: &str) -> bool {
        is_handle(name) && !name.starts_with('@') || is_among(name, &self.selection.fields)
    }

    fn body(&mut self, answer: &Answer<'_>) {
        let body = answer.body.trim_ascii_start();
        let is_page = answer.headers.iter().any(|(name, value)| {
            name.eq_ignore_ascii_case(b"content-type") && Content::of(value) == Some(Content::Html)
        });
        let tree = match body.first() {
            Some(b'<') => xml::parse(&String::from_utf8_lossy(body)),
            Some(b'{' | b'[') => serde_json::from_slice(body).ok(),
            _ => None,
        };
        match tree {
            Some(tree) => self.json(Place::ROOT, "", &tree),
            None if is_page => {}
            None => self.watch("", &self.comparable(body)),
        }
        if self.found.0.len() > MAX_ENTRIES {
            self.found.0.clear();
            self.watch("", &self.comparable(body));
        }
        // The tags of a page are no fields that a setting should name.
        if is_page && body.starts_with(b"<") {
            self.unlisted.clear();
        }
    }

    /// A text as every equal node has it: with public values, and without times.
    fn comparable(&self, text: &[u8]) -> Vec<u8> {
        let public = self.table.text(Direction::ToClient, text);
        let public = if self.has_base64_hashes { decoded(&public) } else { public };

        let mut kept = Vec::new();
        without_times(&public, |part| kept.extend_from_slice(part));
        kept
    }

    fn watch(&mut self, name: &str, text: &[u8]) {
        let words = self.generated_parts(text);
        let has_capacity = self.unlisted.len() < MAX_UNLISTED || self.unlisted.contains_key(name);
        if !words.is_empty() && name.len() <= 64 && has_capacity {
            self.unlisted
                .entry(name.to_owned())
                .or_insert(Place::ROOT)
                .include(words.iter().fold(Place::ROOT, Place::then));
        }
    }

    /// Adds the value of a selected field.
    fn field(&mut self, place: Place, text: &[u8]) {
        if text.len() > LONGEST_TOKEN {
            let hash = Place::ROOT.then(self.comparable(text));
            self.unlisted.entry(String::new()).or_insert(Place::ROOT).include(hash);
        } else {
            self.add(place, Pairing::Field, text);
        }
    }

    fn scalar(&mut self, place: Place, name: &str, text: &str) {
        let is_selected = self.is_selected(name);
        if is_among(name, &self.selection.ignored_fields) || !is_selected && is_volatile(name) {
            return;
        }
        let (comparable, shortest) = (self.comparable(text.as_bytes()), self.selection.shortest);
        if !is_selected {
            self.watch(name, &comparable);
        }
        let Some(start) = self.item else { return };
        if is_selected && text.len() >= shortest || !self.generated_parts(text.as_bytes()).is_empty() {
            self.found.0.push((place.then(comparable), Pairing::Evidence, Bytes::new()));
        } else {
            self.found.0[start].0.include(place.then(comparable));
        }
    }

    fn json(&mut self, place: Place, name: &str, json: &Json) {
        if json.is_number() && self.is_selected(name) {
            self.note_id(name, json.to_string().as_bytes());
        }

        match json {
            Json::Array(items) => items.iter().for_each(|item| self.item(place, name, item)),
            Json::Object(fields) => {
                // Objects of one shape side by side are a list too, whose keys may be mere positions.
                let mut shapes = HashMap::<Place, usize>::default();
                fields.values().filter_map(shape).for_each(|shape| *shapes.entry(shape).or_default() += 1);
                for (name, value) in fields {
                    let key = self.table.text(Direction::ToClient, name.as_bytes());
                    if shape(value).is_some_and(|shape| shapes[&shape] > 1) {
                        self.watch("", &key);
                        self.item(place.then(key), name, value);
                    } else {
                        self.json(place.then(key), name, value);
                    }
                }
            }
            Json::String(text) => {
                if self.is_selected(name) {
                    self.note_id(name, text.as_bytes());
                    self.field(place, text.as_bytes());
                }
                self.scalar(place, name, text);
            }
            other if self.item.is_some() => self.scalar(place, name, &other.to_string()),
            _ => {}
        }
    }

    fn item(&mut self, place: Place, name: &str, json: &Json) {
        let start = self.found.0.len();
        let outer = self.item.replace(start);
        self.found.0.push((place, Pairing::ItemStart, Bytes::new()));
        self.json(place, name, json);
        self.item = outer;
        // An item without ids matters only to the item around it, so long lists of data cost the log little.
        match (outer, &self.found.0[start..]) {
            (Some(outer), &[(plain, ..)]) => self.found.0[outer].0.include(plain),
            (None, entries) if entries.iter().all(|(_, pairing, _)| *pairing != Pairing::Field) => {}
            _ => return self.found.0.push((place, Pairing::ItemEnd, Bytes::new())),
        }
        self.found.0.truncate(start);
    }

    fn headers(&mut self, answer: &Answer<'_>) {
        for (name, value) in &answer.headers {
            self.header(&String::from_utf8_lossy(name).to_ascii_lowercase(), value);
        }
    }

    fn header(&mut self, name: &str, value: &[u8]) {
        let place = Place::ROOT.then(":").then(name);
        match name {
            "location" | "content-location" => self.url(place, name, value),
            // A time. With its quotes it is no token, so it is replaced only as a whole header, and never in data.
            "etag" if is_long_number(value, self.selection.shortest) => {
                self.found.0.push((place, Pairing::Whole(Kind::Validator), Bytes::copy_from_slice(value)));
            }
            "etag" | "lock-token" => self.add(place, Pairing::Tokens(Kind::Validator), value),
            "set-cookie" => {
                let cookie = value.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
                let (name, value) = cookie.split_at(after_equals(cookie));
                let name = String::from_utf8_lossy(name.strip_suffix(b"=").unwrap_or(name));
                if !matches!(value, b"" | b"\"\"") && !is_among(&name, &self.selection.ignored_cookies) {
                    // A client keeps the last cookie of a name.
                    let place = place.then(&*name);
                    self.found.0.retain(|(earlier, ..)| *earlier != place);
                    self.add(place, Pairing::Whole(Kind::Cookie), cookie);
                }
            }
            _ if self.is_selected(name) => {
                self.note_id(name, value);
                self.field(place, value);
            }
            _ => {}
        }
    }

    fn url(&mut self, place: Place, header: &str, url: &[u8]) {
        let mut parts = without_origin(url).splitn(2, |byte| *byte == b'?');
        let path = parts.next().unwrap_or_default();
        self.note_id(header, path);
        self.add(place, Pairing::Tokens(Kind::Id), path);

        let query = parts.next().unwrap_or_default();
        for parameter in query.split(|byte| *byte == b'&').filter(|parameter| !parameter.is_empty()) {
            self.parameter(place, header, parameter);
        }
    }

    fn parameter(&mut self, url_place: Place, header: &str, parameter: &[u8]) {
        let (name, value) = parameter.split_at(after_equals(parameter));
        let place = url_place.then(name);
        let text_name = String::from_utf8_lossy(name);
        let value = decoded(value);

        if value.is_empty() {
            // A query may be nothing but an id.
            return self.note_id(header, name);
        }
        if is_id(&text_name) {
            self.note_id(header, &value);
            return self.field(place, &value);
        }

        if !is_volatile(&text_name) && !is_only_a_time(&value) {
            self.note_id(header, &value);
        }
        let is_whole = is_signed(&value) && !words(&value, self.selection.shortest).is_empty();
        let pairing = if is_whole { Pairing::Whole(Kind::Validator) } else { Pairing::Tokens(Kind::Id) };
        self.add(place, pairing, &value);
    }
}

fn is_only_a_time(text: &[u8]) -> bool {
    let mut rest = 0;
    without_times(text, |part| rest += part.len());
    rest == 0
}

/// A hash of the keys of an object.
fn shape(json: &Json) -> Option<Place> {
    let mut shape = Place::ROOT;
    json.as_object()?.keys().for_each(|key| shape.include(Place::ROOT.then(key)));
    Some(shape)
}

fn is_long_number(etag: &[u8], shortest: usize) -> bool {
    let digits = etag
        .strip_prefix(b"W/")
        .unwrap_or(etag)
        .strip_prefix(b"\"")
        .and_then(|rest| rest.strip_suffix(b"\""));
    digits.is_some_and(|digits| {
        (shortest..=LONGEST_TOKEN).contains(&digits.len()) && digits.iter().all(u8::is_ascii_digit)
    })
}

/// Whether it looks like base64, or like parts of it with dots between them, and not like a path.
fn is_signed(value: &[u8]) -> bool {
    !value.starts_with(b"/")
        && value.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_+/=.".contains(byte))
}

/// A URL without its scheme and host, which may be the node's own address.
pub fn without_origin(url: &[u8]) -> &[u8] {
    let after = |scheme: &[u8]| {
        url.split_at_checked(scheme.len()).filter(|(start, _)| start.eq_ignore_ascii_case(scheme))
    };
    let Some((_, rest)) = [&b"http://"[..], b"https://", b"//"].into_iter().find_map(after) else {
        return url;
    };
    &rest[rest.iter().position(|byte| b"/?".contains(byte)).unwrap_or(rest.len())..]
}
