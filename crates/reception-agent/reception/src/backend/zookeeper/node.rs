//! Node names of records, in the legacy format `_c_<guid>-<id>-<sequence>`, and escaping of characters that
//! ZooKeeper rejects.

use std::borrow::Cow;

/// A parsed node name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NodeName<'a> {
    /// Random id chosen by the creator, which uses it to find nodes created by unanswered requests.
    pub(super) guid: &'a str,
    /// The instance id, [`escaped`].
    pub(super) id: &'a str,
    /// Assigned by the server; follows creation order until it overflows.
    pub(super) sequence: i64,
}

const MARK: &str = "_c_";
const GUID: usize = 32;
/// Width of a sequence number: the minimum, including the sign, and the width on servers that count past 31
/// bits.
const SEQUENCE: (usize, usize) = (10, 19);
/// The largest ten-digit sequence number. Later ones are negative or have 19 digits.
const LARGEST: i64 = i32::MAX as i64;

impl<'a> NodeName<'a> {
    /// None for a node that is not a record: `^_c_[A-Za-z0-9]{32}-.+-SEQUENCE$`.
    pub(super) fn parse(name: &'a str) -> Option<Self> {
        let rest = name.strip_prefix(MARK)?;
        let (guid, rest) = rest.split_at_checked(GUID)?;
        let (id, sequence) = numbered(rest.strip_prefix('-')?)?;
        let sound = guid.bytes().all(|byte| byte.is_ascii_alphanumeric()) && !id.is_empty();
        sound.then_some(Self { guid, id, sequence })
    }
}

/// Splits off the sequence number after the id. After 2^31 nodes under one parent, a server either continues
/// with 19 digits or wraps to -2^31. If the text is ambiguous, the reading whose id does not end in a dash
/// wins.
fn numbered(text: &str) -> Option<(&str, i64)> {
    let split = |digits: usize| {
        let (id, number) = text.split_at_checked(text.len().checked_sub(digits)?)?;
        let sound =
            number.bytes().enumerate().all(|(at, byte)| byte.is_ascii_digit() || at == 0 && byte == b'-');
        sound.then_some((id.strip_suffix('-')?, number.parse::<i64>().ok()?))
    };
    let (least, long) = SEQUENCE;
    if let Some(found) = split(long).filter(|(_, number)| *number > LARGEST) {
        return Some(found);
    }
    let negative = split(least + 1).filter(|(_, number)| *number <= -1_000_000_000);
    negative.or_else(|| split(least).filter(|(_, number)| *number <= LARGEST))
}

/// A new guid: 32 random hexadecimal digits.
pub(super) fn random_guid() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// The name to which the server appends a sequence number. The id must be [`escaped`].
pub(super) fn stem(guid: &str, id: &str) -> String {
    format!("{MARK}{guid}-{id}-")
}

/// Whether the server, which uses UTF-16, rejects the character in paths. It also rejects control characters.
fn is_refused(c: char) -> bool {
    matches!(c, '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..)
}

/// Escapes a name or id for use in a path. Rejected characters become `%{HEX}`, and so does a percent sign
/// before a brace, which keeps the encoding unambiguous. All other characters are unchanged, as in the legacy
/// library.
pub(super) fn escaped(text: &str) -> Cow<'_, str> {
    if !text.contains(is_refused) && !text.contains("%{") {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::new();
    let mut rest = text.chars().peekable();
    while let Some(c) = rest.next() {
        if is_refused(c) || (c == '%' && rest.peek() == Some(&'{')) {
            escaped.push_str(&format!("%{{{:X}}}", u32::from(c)));
        } else {
            escaped.push(c);
        }
    }
    Cow::Owned(escaped)
}

/// Reverses `escaped`.
pub(super) fn unescaped(mut text: &str) -> Cow<'_, str> {
    if !text.contains("%{") {
        return Cow::Borrowed(text);
    }
    let mut plain = String::new();
    while let Some((before, after)) = text.split_once("%{") {
        plain.push_str(before);
        let (hex, rest) = after.split_once('}').unwrap_or(("", after));
        let c = u32::from_str_radix(hex, 16).ok().and_then(char::from_u32);
        match c.filter(|c| is_refused(*c) || *c == '%') {
            Some(c) => {
                plain.push(c);
                text = rest;
            }
            None => {
                plain.push_str("%{");
                text = after;
            }
        }
    }
    plain.push_str(text);
    Cow::Owned(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    const G: &str = "0123456789abcdefABCDEF0123456789";

    #[test]
    fn records_are_distinguished_from_other_nodes() {
        let name = format!("_c_{G}-web-1-0000000042");
        assert_eq!(NodeName::parse(&name), Some(NodeName { guid: G, id: "web-1", sequence: 42 }));
        let name = format!("{}0000000001", stem(&random_guid(), "ä-"));
        assert_eq!(NodeName::parse(&name).map(|node| (node.id, node.sequence)), Some(("ä-", 1)));
        // Sequence numbers after the 31-bit counter overflows.
        for (text, sequence) in [
            ("-2147483648", -2_147_483_648),
            ("-1000000000", -1_000_000_000),
            ("-999999999", -999_999_999),
            ("-000000001", -1),
            ("2147483647", 2_147_483_647),
            ("0000000002147483648", 2_147_483_648),
        ] {
            let name = format!("_c_{G}-web-{text}");
            assert_eq!(NodeName::parse(&name), Some(NodeName { guid: G, id: "web", sequence }), "{name}");
        }
        for other in [
            String::new(),
            "_c_".to_owned(),
            "lock".to_owned(),
            format!("_c_{G}-web-000000042"),
            format!("_c_{G}--0000000042"),
            format!("_c_{G}-0000000042"),
            format!("_c_{}-web-0000000042", &G[1..]),
            format!("_c_{}ä-web-0000000042", &G[2..]),
            format!("_c_{G}-web-00000000x2"),
            format!("_c_{G}-webä00000042"),
            format!("c_{G}-web-0000000042"),
        ] {
            assert_eq!(NodeName::parse(&other), None, "{other}");
        }
    }

    #[test]
    fn what_the_server_refuses_is_escaped_and_nothing_else() {
        for (plain, form) in [
            ("web-1 ä%2F{}", "web-1 ä%2F{}"),
            ("a\u{1F600}b", "a%{1F600}b"),
            ("\u{e000}\u{f8ff}\u{f900}\u{fff0}", "%{E000}%{F8FF}\u{f900}%{FFF0}"),
            ("%{1F600}", "%{25}{1F600}"),
            ("%{25}{", "%{25}{25}{"),
        ] {
            assert_eq!((escaped(plain), unescaped(form)), (form.into(), plain.into()));
        }
        // Not our escapes: the legacy library may have written these.
        for other in ["%{", "%{41}", "%{}", "%{x}%{110000}", "%%{D800}}"] {
            assert_eq!(unescaped(other), other);
        }
    }

    proptest::proptest! {
        #[test]
        fn every_text_comes_back(text in "(%|\\{|\\}|[0-9A-F]|\u{e000}|\u{1F600}|.){0,30}") {
            assert_eq!(unescaped(&escaped(&text)), text);
            assert!(!escaped(&text).contains(is_refused));
        }

        #[test]
        fn any_text_is_parsed_without_a_panic(name in "(_c_)?[0-9a-zä]{0,40}-?.{0,20}-?[0-9ä]{0,12}") {
            if let Some(NodeName { guid, id, sequence }) = NodeName::parse(&name) {
                let (short, long) = (format!("{sequence:010}"), format!("{sequence:019}"));
                let stem = stem(guid, id);
                assert!(name == format!("{stem}{short}") || name == format!("{stem}{long}"), "{name}");
            }
        }
    }
}
