//! Reads and writes the escapes of URLs, JSON and XML.

use percent_encoding::percent_encode_byte;

use crate::Content;

/// The length of the longest escape, a surrogate pair in JSON.
const LONGEST: usize = 12;
const ENTITIES: [(&str, u8); 5] =
    [("&amp;", b'&'), ("&lt;", b'<'), ("&gt;", b'>'), ("&quot;", b'"'), ("&apos;", b'\'')];

/// The bytes for which the escape at the start of `text` stands, and its length.
pub(crate) fn unescape(text: &[u8]) -> Option<(Vec<u8>, usize)> {
    let number = |digits, radix| u32::from_str_radix(str::from_utf8(digits).ok()?, radix).ok();
    match text {
        [b'%', ..] => Some((vec![number(text.get(1..3)?, 16)? as u8], 3)),
        [b'\\', ..] => [2, 6, LONGEST].into_iter().find_map(|length| {
            let quoted = [b"\"", text.get(..length)?, b"\""].concat();
            Some((serde_json::from_slice::<String>(&quoted).ok()?.into(), length))
        }),
        [b'&', b'#', ..] => {
            let end = text.iter().take(LONGEST).position(|byte| *byte == b';')?;
            let code = if text[2] == b'x' { number(&text[3..end], 16) } else { number(&text[2..end], 10) };
            Some((char::from_u32(code?)?.to_string().into(), end + 1))
        }
        [b'&', ..] => {
            let (name, byte) = ENTITIES.iter().find(|(name, _)| text.starts_with(name.as_bytes()))?;
            Some((vec![*byte], name.len()))
        }
        _ => None,
    }
}

/// Whether this byte always stands for itself. In a form, a plus stands for a space.
pub(crate) fn is_literal(byte: u8) -> bool {
    !b"%\\&+".contains(&byte)
}

/// Whether more input is needed to tell which character `text` begins with.
pub(crate) fn is_incomplete(text: &[u8]) -> bool {
    let [first, rest @ ..] = text else { return true };
    b"%\\&".contains(first)
        && text.len() < LONGEST
        && rest.iter().all(|byte| byte.is_ascii_alphanumeric() || b"#\\".contains(byte))
}

/// Appends `value` as it is written in such content, or for `None` in a header. A URL leaves the characters
/// unescaped that are so in the text that is `replaced`, such as the slashes of a path.
pub(crate) fn escape(value: &[u8], content: Option<Content>, replaced: &[u8], out: &mut Vec<u8>) {
    for &byte in value {
        let is_kept = || {
            byte.is_ascii_alphanumeric()
                || b"-_.~".contains(&byte)
                || !b"%+".contains(&byte) && replaced.contains(&byte)
        };
        match (content, ENTITIES.iter().find(|(_, plain)| *plain == byte)) {
            (Some(Content::Form), _) if !is_kept() => out.extend(percent_encode_byte(byte).bytes()),
            (None, _) if byte.is_ascii_control() => out.extend(percent_encode_byte(byte).bytes()),
            (Some(Content::Json), _) if byte.is_ascii_control() => {
                out.extend(format!("\\u{byte:04x}").bytes())
            }
            (Some(Content::Json), _) if b"\"\\".contains(&byte) => out.extend([b'\\', byte]),
            (Some(Content::Xml | Content::Html), Some((name, _))) => out.extend(name.bytes()),
            _ => out.push(byte),
        }
    }
}
