//! Header fields that preserve their order and case. Does no I/O.

use std::fmt;

use http::header::{HeaderMap, HeaderName, HeaderValue};

/// Spare capacity for what a proxy adds to a message: fields and bytes.
const SPARE: (usize, usize) = (8, 256);
const BETWEEN: &[u8] = b": ";
const END: &[u8] = b"\r\n";

/// The header fields of a message: one buffer in wire format, and the offsets of each field.
#[derive(Clone, Default)]
pub struct Fields {
    text: Vec<u8>,
    lines: Vec<Line>,
    /// The union of the [`name_bit`]s of all added names: a Bloom filter. Most names that a proxy looks up
    /// are absent, and this detects that without a scan.
    name_bits: u64,
}

/// One field: `text[start..end]` is `Name: value`, and a line end follows.
#[derive(Debug, Clone, Copy)]
struct Line {
    name_bit: u64,
    start: u32,
    /// The length of the name.
    name: u32,
    end: u32,
}

/// A hash of a field's name with one of 64 bits set. Upper and lower case give the same bit. The factors are chosen so
/// that names that a proxy looks for differ from those that browsers and servers send.
const fn name_bit(name: &[u8]) -> u64 {
    let (Some(first), Some(last)) = (name.first(), name.last()) else { return 1 };
    let sum = name.len() * 13 + (*first | 0x20) as usize * 57 + (*last | 0x20) as usize;
    1 << (sum % 64)
}

/// A set of field names, for fast case-insensitive lookup.
#[derive(Debug)]
pub struct Names<const N: usize> {
    names: [&'static str; N],
    name_bits: u64,
}

impl<const N: usize> Names<N> {
    /// Builds the set, at compile time if need be.
    pub const fn new(names: [&'static str; N]) -> Self {
        let (mut name_bits, mut at) = (0, 0);
        while at < N {
            name_bits |= name_bit(names[at].as_bytes());
            at += 1;
        }
        Self { names, name_bits }
    }

    /// Whether `name` is in the set, ignoring case.
    pub fn has(&self, name: &[u8]) -> bool {
        self.name_bits & name_bit(name) != 0 && self.names.iter().any(|known| is(name, known))
    }
}

impl Fields {
    /// An empty list with capacity for `fields` fields of `bytes` bytes in total.
    pub fn with_capacity(fields: usize, bytes: usize) -> Self {
        Self { text: Vec::with_capacity(bytes), lines: Vec::with_capacity(fields), name_bits: 0 }
    }

    /// The fields of a parsed `head`, with spare capacity. `parsed` borrows from `head`. The fields are
    /// nearly always in our wire format already, and are then copied in one piece.
    pub(crate) fn of_head(head: &[u8], parsed: &[httparse::Header<'_>]) -> Self {
        let mut fields = Self::with_capacity(parsed.len() + SPARE.0, head.len() + SPARE.1);
        if fields.copy_lines(head, parsed).is_none() {
            fields.lines.clear();
            parsed.iter().for_each(|field| fields.push(field.name, field.value));
        }
        fields
    }

    fn copy_lines(&mut self, head: &[u8], parsed: &[httparse::Header<'_>]) -> Option<()> {
        let place = |part: &[u8]| part.as_ptr().addr().wrapping_sub(head.as_ptr().addr());
        let begin = parsed.first().map_or(0, |field| place(field.name.as_bytes()));
        let mut next = begin;
        for field in parsed {
            let (start, value) = (place(field.name.as_bytes()), place(field.value));
            let end = value.checked_add(field.value.len())?;
            let is_plain = start == next
                && value == start + field.name.len() + BETWEEN.len()
                && head.get(value - BETWEEN.len()..value)? == BETWEEN
                && head.get(end..end + END.len())? == END;
            if !is_plain {
                return None;
            }
            self.add_line(field.name.as_bytes(), start - begin, end - begin);
            next = end + END.len();
        }
        let text = &head[begin..next];
        // Folded values take the slow path, which joins their lines.
        (memchr::memchr_iter(b'\n', text).count() == parsed.len()).then(|| self.text.extend_from_slice(text))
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
    pub fn push(&mut self, name: &str, value: impl AsRef<[u8]>) {
        let value = value.as_ref();
        if memchr::memchr3(b'\r', b'\n', 0, value).is_none() {
            return self.put(name.as_bytes(), value);
        }
        let line = |byte: &u8| if matches!(byte, b'\r' | b'\n' | 0) { b' ' } else { *byte };
        self.put(name.as_bytes(), &value.iter().map(line).collect::<Vec<u8>>());
    }

    /// Validates and appends a field; `None` if the name or the value is invalid.
    pub fn take(&mut self, name: &[u8], value: &[u8]) -> Option<()> {
        let token = |byte: &u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(byte);
        let text = |byte: &u8| matches!(byte, b'\t' | b' '..=b'~' | 0x80..);
        let good = !name.is_empty() && name.iter().all(token) && value.iter().all(text);
        good.then(|| self.put(name, value))
    }

    /// Appends a field without validation. The value must not contain a line end.
    pub(crate) fn put(&mut self, name: &[u8], value: &[u8]) {
        let start = self.text.len();
        self.text.reserve(name.len() + value.len() + BETWEEN.len() + END.len());
        self.text.extend_from_slice(name);
        self.text.extend_from_slice(BETWEEN);
        self.text.extend_from_slice(value);
        self.add_line(name, start, self.text.len());
        self.text.extend_from_slice(END);
    }

    fn add_line(&mut self, name: &[u8], start: usize, end: usize) {
        let place = |at: usize| u32::try_from(at).expect("a head is limited to far less than 4 GiB");
        let name_bit = name_bit(name);
        self.name_bits |= name_bit;
        self.lines.push(Line { name_bit, start: place(start), name: place(name.len()), end: place(end) });
    }

    /// Adds a field, replacing all fields with that name.
    pub fn set(&mut self, name: &str, value: impl AsRef<[u8]>) {
        self.remove(name);
        self.push(name, value);
    }

    /// The first value of a field.
    #[inline]
    pub fn get(&self, name: &str) -> Option<&[u8]> {
        self.with_name_bit(name_bit(name.as_bytes())).find(|(own, _)| is(own, name)).map(|(_, value)| value)
    }

    /// The first value of a field, if it is UTF-8.
    pub fn text(&self, name: &str) -> Option<&str> {
        std::str::from_utf8(self.get(name)?).ok()
    }

    /// All values of a field, line by line.
    #[inline]
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a [u8]> {
        self.with_name_bit(name_bit(name.as_bytes()))
            .filter(move |(own, _)| is(own, name))
            .map(|(_, value)| value)
    }

    /// The fields whose names have this [`name_bit`].
    #[inline]
    fn with_name_bit(&self, name_bit: u64) -> impl Iterator<Item = (&[u8], &[u8])> {
        let lines: &[Line] = if self.name_bits & name_bit == 0 { &[] } else { &self.lines };
        lines.iter().filter(move |line| line.name_bit == name_bit).map(|line| line.of(&self.text))
    }

    /// The items of a comma-separated list field.
    pub fn list<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let lines = self.all(name).filter_map(|value| std::str::from_utf8(value).ok());
        lines.flat_map(|line| line.split(',')).map(str::trim).filter(|member| !member.is_empty())
    }

    /// Whether there is such a field.
    pub fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// Removes all fields with this name.
    pub fn remove(&mut self, name: &str) {
        if self.name_bits & name_bit(name.as_bytes()) != 0 {
            self.retain(|own, _| !is(own, name));
        }
    }

    /// Keeps only the fields for whose name and value `keep` returns true.
    pub fn retain(&mut self, mut keep: impl FnMut(&[u8], &[u8]) -> bool) {
        let text = &self.text;
        self.lines.retain(|line| {
            let (name, value) = line.of(text);
            keep(name, value)
        });
    }

    /// The fields, as names and values.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.lines.iter().map(|line| line.of(&self.text))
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
    pub fn append(&mut self, name: &str, member: &[u8]) {
        let mut lines = self.all(name);
        let Some(first) = lines.next() else {
            drop(lines);
            return self.push(name, member);
        };
        let joined = std::iter::once(first).chain(lines).chain([member]).collect::<Vec<_>>().join(&b", "[..]);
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

impl Line {
    fn of(self, text: &[u8]) -> (&[u8], &[u8]) {
        let value = self.start as usize + self.name as usize;
        (&text[self.start as usize..value], &text[value + BETWEEN.len()..self.end as usize])
    }
}

/// Whether a field has this name, ignoring case.
pub fn is(own: &[u8], name: &str) -> bool {
    own.eq_ignore_ascii_case(name.as_bytes())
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
            let mut buffer = [httparse::EMPTY_HEADER; 8];
            let mut request = httparse::Request::new(&mut buffer);
            assert!(request.parse(head.as_bytes()).unwrap().is_complete());
            let mut fields = Fields::of_head(head.as_bytes(), request.headers);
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
    }
}
