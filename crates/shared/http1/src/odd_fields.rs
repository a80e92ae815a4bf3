//! Cleans a response head that has bytes which HTTP forbids in a field. Does no I/O.

/// The length of the head at the start of `input`, with its empty line; `None` if more input is needed.
pub(crate) fn head_length(input: &[u8]) -> Option<usize> {
    // Empty lines before the status line do not end the head.
    let start = input.iter().position(|byte| !b"\r\n".contains(byte))?;
    memchr::memchr_iter(b'\n', input).filter(|at| *at > start).find_map(|at| match &input[at + 1..] {
        [b'\n', ..] => Some(at + 2),
        [b'\r', b'\n', ..] => Some(at + 3),
        _ => None,
    })
}

/// A copy of a complete head in which control bytes of values are spaces (RFC 9110, 5.5), and fields with an
/// invalid name are left out. `None` if such a field might be about the framing, or a line is no field at all:
/// then nobody knows where the response ends.
pub(crate) fn clean(head: &[u8]) -> Option<Vec<u8>> {
    let is_control = |byte: &u8| byte.is_ascii_control() && *byte != b'\t';
    let is_token = |byte: &u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(byte);
    // A line that begins with white space continues the field above it.
    let mut fields: Vec<Vec<u8>> = Vec::new();
    let lines = head.split(|byte| *byte == b'\n').map(|line| line.strip_suffix(b"\r").unwrap_or(line));
    let mut lines = lines.filter(|line| !line.is_empty());
    let mut out = [lines.next()?, b"\r\n"].concat();
    for line in lines {
        match fields.last_mut().filter(|_| matches!(line[0], b' ' | b'\t')) {
            Some(field) => field.extend_from_slice(line),
            None => fields.push(line.to_vec()),
        }
    }
    for field in fields {
        let name = field[..memchr::memchr(b':', &field)?].trim_ascii_end();
        let has_name = !name.is_empty() && name.iter().all(is_token);
        if (!has_name || field.iter().any(is_control)) && mentions_framing(&field) {
            return None;
        }
        if has_name {
            out.extend(field.iter().map(|byte| if is_control(byte) { b' ' } else { *byte }));
            out.extend_from_slice(b"\r\n");
        }
    }
    out.extend_from_slice(b"\r\n");
    Some(out)
}

fn mentions_framing(field: &[u8]) -> bool {
    let letters = field.iter().filter(|byte| byte.is_ascii_alphabetic());
    let letters: String = letters.map(|byte| char::from(byte.to_ascii_lowercase())).collect();
    letters.contains("contentlength") || letters.contains("transferencoding")
}
