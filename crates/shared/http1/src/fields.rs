//! Header fields that preserve their order and case. Does no I/O.

use std::fmt;

use http::header::{HeaderMap, HeaderName, HeaderValue};

use crate::names::Class;
pub use crate::names::{Names, is};
use crate::scan;

/// Spare capacity for what a proxy adds to a message: fields and bytes.
const SPARE: (usize, usize) = (8, 256);
const BETWEEN: &[u8] = b": ";
const END: &[u8] = b"\r\n";

/// The header fields of a message: one buffer in wire format, and the offsets of each field.
#[derive(Clone, Default)]
pub struct Fields {
    text: Vec<u8>,
    lines: Vec<Line>,
    /// The set of the lines' classes. Most names that a proxy looks up are
    /// absent, and this detects that without a scan.
    classes: u64,
}

/// One field: `text[start..end]` is `Name: value`, and a line end follows.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Line {
    class: Class,
    start: u32,
    /// The start of the value.
    value: u32,
    end: u32,
}

// Methods that take a name are always inlined, so that the class of a literal is a constant.
impl Fields {
    /// An empty list with capacity for `fields` fields of `bytes` bytes in total.
    pub fn with_capacity(fields: usize, bytes: usize) -> Self {
        Self { text: Vec::with_capacity(bytes), lines: Vec::with_capacity(fields), classes: 0 }
    }

    /// The fields that `lines` locate in `wire`, with spare capacity.
    #[inline]
    pub(crate) fn of_lines(wire: &[u8], lines: Vec<Line>) -> Self {
        let mut text = Vec::with_capacity(wire.len() + SPARE.1);
        text.extend_from_slice(wire);
        Self { text, classes: lines.iter().fold(0, |all, line| all | line.class.bit()), lines }
    }

    /// The fields that httparse found in a head of `bytes` bytes, with spare capacity. Joins folded values.
    pub(crate) fn of_parsed(parsed: &[httparse::Header<'_>], bytes: usize) -> Self {
        let mut fields = Self::with_capacity(parsed.len() + SPARE.0, bytes + SPARE.1);
        parsed.iter().for_each(|field| fields.push(field.name, field.value));
        fields
    }

    /// A copy of the fields whose names `keep` accepts, with spare capacity.
    #[must_use]
    pub fn copy(&self, keep: impl Fn(&[u8]) -> bool) -> Self {
        let mut copy = Self::with_capacity(self.len() + SPARE.0, self.text.len() + SPARE.1);
        let kept = self.iter().filter(|(name, _)| keep(name));
        kept.for_each(|(name, value)| copy.put(name, value));
        copy
    }

    /// Appends a field. CR, LF and NUL in the value become spaces, which prevents header injection.
    #[inline(always)]
    pub fn push(&mut self, name: &str, value: impl AsRef<[u8]>) {
        let value = value.as_ref();
        self.add_line(name.as_bytes(), value.len(), |text| put_on_one_line(value, text));
    }

    /// Appends a field with the first value of the field `from`, if there is one.
    #[inline(always)]
    pub fn push_copy(&mut self, name: &str, from: &str) {
        if let Some(value) = self.lines_of(from).next().map(|line| line.value as usize..line.end as usize) {
            self.add_line(name.as_bytes(), value.len(), |text| text.extend_from_within(value));
        }
    }

    /// Validates and appends a field; `None` if the name or the value is invalid.
    pub fn take(&mut self, name: &[u8], value: &[u8]) -> Option<()> {
        let text = |byte: &u8| matches!(byte, b'\t' | b' '..=b'~' | 0x80..);
        let good = !name.is_empty() && scan::token(name) == name.len() && value.iter().all(text);
        good.then(|| self.put(name, value))
    }

    /// Appends a field without validation. The value must not contain a line end.
    pub(crate) fn put(&mut self, name: &[u8], value: &[u8]) {
        self.add_line(name, value.len(), |text| text.extend_from_slice(value));
    }

    /// Appends a field whose value of `length` bytes `value` writes.
    #[inline(always)]
    fn add_line(&mut self, name: &[u8], length: usize, value: impl FnOnce(&mut Vec<u8>)) {
        let line = Line::new(name, self.text.len(), length);
        self.text.reserve(name.len() + length + BETWEEN.len() + END.len());
        self.text.extend_from_slice(name);
        self.text.extend_from_slice(BETWEEN);
        value(&mut self.text);
        self.text.extend_from_slice(END);
        self.classes |= line.class.bit();
        self.lines.push(line);
    }

    /// Adds a field, replacing all fields with that name.
    #[inline(always)]
    pub fn set(&mut self, name: &str, value: impl AsRef<[u8]>) {
        self.remove(name);
        self.push(name, value);
    }

    /// The first value of a field.
    #[inline(always)]
    pub fn get(&self, name: &str) -> Option<&[u8]> {
        self.lines_of(name).next().map(|line| line.value(&self.text))
    }

    /// The first value of a field, if it is UTF-8.
    pub fn text(&self, name: &str) -> Option<&str> {
        std::str::from_utf8(self.get(name)?).ok()
    }

    /// All values of a field, line by line.
    #[inline(always)]
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a [u8]> {
        Values(self.lines_of(name))
    }

    #[inline(always)]
    fn lines_of<'a, 'n>(&'a self, name: &'n str) -> Lines<'a, 'n> {
        let class = Class::of(name.as_bytes());
        let rest: &[Line] = if self.classes & class.bit() == 0 { &[] } else { &self.lines };
        Lines { rest: rest.iter(), text: &self.text, class, name }
    }

    /// The items of a comma-separated list field.
    pub fn list<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let lines = self.all(name).filter_map(|value| std::str::from_utf8(value).ok());
        lines.flat_map(|line| line.split(',')).map(str::trim).filter(|member| !member.is_empty())
    }

    /// Whether there is such a field.
    #[inline(always)]
    pub fn has(&self, name: &str) -> bool {
        self.lines_of(name).next().is_some()
    }

    /// Removes all fields with this name.
    #[inline(always)]
    pub fn remove(&mut self, name: &str) {
        let class = Class::of(name.as_bytes());
        if self.classes & class.bit() != 0 {
            self.remove_lines(|line, text| line.is(class, name, text));
        }
    }

    /// Removes all fields with one of these names.
    #[inline]
    pub fn remove_all<const N: usize>(&mut self, names: &Names<N>) {
        if self.classes & names.classes != 0 {
            self.remove_lines(|line, text| names.has_of(line.class, || line.name(text)));
        }
    }

    /// Keeps only the fields for whose name and value `keep` returns true.
    pub fn retain(&mut self, mut keep: impl FnMut(&[u8], &[u8]) -> bool) {
        self.remove_lines(|line, text| !keep(line.name(text), line.value(text)));
    }

    #[inline(always)]
    fn remove_lines(&mut self, mut goes: impl FnMut(&Line, &[u8]) -> bool) {
        let (lines, mut kept, mut classes) = (&mut self.lines[..], 0, 0);
        for at in 0..lines.len() {
            let line = lines[at];
            if !goes(&line, &self.text) {
                lines[kept] = line;
                (kept, classes) = (kept + 1, classes | line.class.bit());
            }
        }
        self.lines.truncate(kept);
        self.classes = classes;
    }

    /// The fields, as names and values.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.lines.iter().map(|line| (line.name(&self.text), line.value(&self.text)))
    }

    /// How many fields there are.
    pub fn len(&self) -> usize {
        self.lines.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// Appends the fields in wire format, without the empty line that ends a head.
    pub fn encode(&self, out: &mut Vec<u8>) {
        // Copy adjacent lines in one piece.
        let mut piece = 0..0;
        for line in &self.lines {
            if line.start as usize != piece.end {
                out.extend_from_slice(&self.text[piece]);
                piece = line.start as usize..0;
            }
            piece.end = line.end as usize + END.len();
        }
        out.extend_from_slice(&self.text[piece]);
    }

    /// Appends an item to a list field, and merges its lines into one.
    #[inline(always)]
    pub fn append(&mut self, name: &str, member: &[u8]) {
        if self.has(name) { self.merge(name, member) } else { self.push(name, member) }
    }

    fn merge(&mut self, name: &str, member: &[u8]) {
        let joined = self.all(name).chain([member]).collect::<Vec<_>>().join(&b", "[..]);
        self.set(name, joined);
    }

    /// Converts to a `HeaderMap`, as used by HTTP/2 and the update log. Skips fields that it cannot
    /// represent.
    pub fn to_map(&self) -> HeaderMap {
        let mut map = HeaderMap::with_capacity(self.len());
        for (name, value) in self.iter() {
            if let (Ok(name), Ok(value)) = (HeaderName::from_bytes(name), HeaderValue::from_bytes(value)) {
                map.append(name, value);
            }
        }
        map
    }
}

/// Appends a value, with spaces for CR, LF and NUL.
#[inline(always)]
fn put_on_one_line(value: &[u8], text: &mut Vec<u8>) {
    if scan::is_printable(value) {
        text.extend_from_slice(value);
    } else {
        text.extend(value.iter().map(|byte| if matches!(byte, b'\r' | b'\n' | 0) { b' ' } else { *byte }));
    }
}

impl Line {
    /// The line that begins at `start`, with a value of `length` bytes.
    #[inline(always)]
    pub(crate) fn new(name: &[u8], start: usize, length: usize) -> Self {
        let value = start + name.len() + BETWEEN.len();
        let end = u32::try_from(value + length).expect("a head is limited to far less than 4 GiB");
        Self { class: Class::of(name), start: start as u32, value: value as u32, end }
    }

    #[inline]
    fn name<'a>(&self, text: &'a [u8]) -> &'a [u8] {
        &text[self.start as usize..self.value as usize - BETWEEN.len()]
    }

    #[inline]
    fn value<'a>(&self, text: &'a [u8]) -> &'a [u8] {
        &text[self.value as usize..self.end as usize]
    }

    /// Whether it has this name, which is of this class.
    #[inline(always)]
    fn is(&self, class: Class, name: &str, text: &[u8]) -> bool {
        self.class == class && (class.is_exact() || is(self.name(text), name))
    }
}

/// The lines with one name. The adapters of `std` are not inlined reliably, and then cost more than the search.
struct Lines<'a, 'n> {
    rest: std::slice::Iter<'a, Line>,
    text: &'a [u8],
    class: Class,
    name: &'n str,
}

impl<'a> Lines<'a, '_> {
    #[inline(always)]
    fn next(&mut self) -> Option<&'a Line> {
        loop {
            let line = self.rest.next()?;
            if line.is(self.class, self.name, self.text) {
                return Some(line);
            }
        }
    }
}

/// Their values.
struct Values<'a>(Lines<'a, 'a>);

impl<'a> Iterator for Values<'a> {
    type Item = &'a [u8];

    #[inline(always)]
    fn next(&mut self) -> Option<&'a [u8]> {
        Some(self.0.next()?.value(self.0.text))
    }
}

impl From<&HeaderMap> for Fields {
    fn from(map: &HeaderMap) -> Self {
        let mut fields = Self::with_capacity(map.len(), 32 * map.len());
        map.iter().for_each(|(name, value)| fields.put(name.as_str().as_bytes(), value.as_bytes()));
        fields
    }
}

impl fmt::Debug for Fields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = String::from_utf8_lossy;
        f.debug_map().entries(self.iter().map(|(name, value)| (text(name), text(value)))).finish()
    }
}

impl PartialEq for Fields {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(fields: &Fields) -> String {
        let mut out = Vec::new();
        fields.encode(&mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn fields_keep_their_order_and_spelling() {
        let mut fields = Fields::default();
        fields.push("X-Ab", "1");
        fields.push("Cookie", "a=1");
        fields.push("x-ab", "2, 3 ,");
        assert_eq!(encoded(&fields), "X-Ab: 1\r\nCookie: a=1\r\nx-ab: 2, 3 ,\r\n");
        assert_eq!(fields.list("X-AB").collect::<Vec<_>>(), ["1", "2", "3"]);
        assert_eq!((fields.get("cookie"), fields.get("cook")), (Some(&b"a=1"[..]), None));
        fields.set("x-AB", "4");
        assert_eq!(encoded(&fields), "Cookie: a=1\r\nx-AB: 4\r\n");
        assert_eq!(Fields::from(&fields.to_map()).to_map(), fields.to_map());
        fields.append("via", b"1");
        fields.append("Via", b"2");
        assert_eq!(fields.all("via").collect::<Vec<_>>(), [b"1, 2"]);
    }

    #[test]
    fn a_parsed_head_keeps_its_lines_however_they_are_written() {
        for (head, expected) in [
            ("GET / HTTP/1.1\r\nA: 1\r\nbc:  \r\nD: x y\r\n\r\n", "A: 1\r\nbc: \r\nD: x y\r\n"),
            ("GET / HTTP/1.1\r\nA: 1\r\nB: 2\r\n\r\n", "A: 1\r\nB: 2\r\n"),
            ("GET / HTTP/1.1\r\nA:1\r\nB: 2 \r\nC:\r\n\r\n", "A: 1\r\nB: 2\r\nC: \r\n"),
            ("GET / HTTP/1.1\nA: 1\nB: 2\n\n", "A: 1\r\nB: 2\r\n"),
            ("GET / HTTP/1.1\r\n\r\n", ""),
        ] {
            let limits = crate::HeadLimits { bytes: 1024, fields: 8 };
            let mut fields = crate::RequestHead::parse(head.as_bytes(), limits).unwrap().unwrap().0.fields;
            assert_eq!(encoded(&fields), expected, "{head:?}");
            fields.remove("b");
            assert_eq!(encoded(&fields), expected.replace("B: 2\r\n", ""), "{head:?}");
        }
    }

    #[test]
    fn no_value_ends_its_line() {
        let mut fields = Fields::default();
        fields.push("a", "1\r\nb: 2\0");
        assert_eq!(encoded(&fields), "a: 1  b: 2 \r\n");
        for (length, at) in (1..26).flat_map(|length| (0..length).map(move |at| (length, at))) {
            let with = |byte| [&b"x".repeat(at)[..], &[byte], &b"x".repeat(length - at - 1)].concat();
            fields.set("a", with(b'\n'));
            assert_eq!(fields.get("a").unwrap(), with(b' '));
        }
    }
}
