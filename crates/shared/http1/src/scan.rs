//! Finds the ends of tokens and of printable text, several bytes at a time. Does no I/O.

/// The bytes of names and methods (RFC 9110, 5.6.2).
const TOKEN: [bool; 256] = {
    let (mut table, mut byte) = ([false; 256], 0u8);
    while byte < 128 {
        table[byte as usize] = byte.is_ascii_alphanumeric()
            || matches!(byte, b'!' | b'#'..=b'\'' | b'*' | b'+' | b'-' | b'.' | b'^'..=b'`' | b'|' | b'~');
        byte += 1;
    }
    table
};

/// The length of the token at the start of `input`.
#[inline]
pub(crate) fn token(input: &[u8]) -> usize {
    let is_other = |byte: &u8| !TOKEN[usize::from(*byte)];
    // Four bytes for each check of the length.
    let (fours, rest) = input.as_chunks::<4>();
    for (number, four) in fours.iter().enumerate() {
        if let Some(at) = four.iter().position(is_other) {
            return number * 4 + at;
        }
    }
    fours.len() * 4 + rest.iter().position(is_other).unwrap_or(rest.len())
}

/// Zero if all eight bytes are from `least` to `~`. Otherwise the lowest bit that is set is in the first that is not.
#[inline(always)]
fn marks(word: [u8; 8], least: u8) -> u64 {
    const EACH: u64 = u64::from_le_bytes([1; 8]);
    let word = u64::from_le_bytes(word);
    // Only a byte out of range carries into the next one.
    (word.wrapping_sub(EACH * u64::from(least)) | word.wrapping_add(EACH)) & (EACH * 0x80)
}

/// How many bytes at the start of `input` are from `least` to `~`.
#[inline]
pub(crate) fn printable(input: &[u8], least: u8) -> usize {
    let mut rest = input;
    while let Some((word, after)) = rest.split_first_chunk() {
        match marks(*word, least) {
            0 => rest = after,
            marks => return input.len() - rest.len() + marks.trailing_zeros() as usize / 8,
        }
    }
    input.len() - rest.len() + rest.iter().take_while(|byte| (least..=b'~').contains(byte)).count()
}

/// Whether all bytes are printable ASCII.
#[inline]
pub(crate) fn is_printable(value: &[u8]) -> bool {
    let is_fine = |word: &[u8; 8]| marks(*word, b' ') == 0;
    match value.last_chunk() {
        Some(last) => is_fine(last) && value.as_chunks().0.iter().all(is_fine),
        None => value.iter().all(|byte| (b' '..=b'~').contains(byte)),
    }
}
