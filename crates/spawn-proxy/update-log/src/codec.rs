//! Encodes varints and length-prefixed byte strings for records. Pure.

/// Why stored bytes cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Corrupt(pub(crate) &'static str);

/// Result of decoding.
pub(crate) type Decoded<T> = Result<T, Corrupt>;

/// Appends a varint: seven bits per byte, least significant first.
pub(crate) fn put_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Appends length-prefixed bytes.
pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_number(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// The length of the checksum with which a small file begins.
const FILE_CRC_BYTES: usize = 4;

/// Begins a small file with space for its checksum, which [`seal_file`] fills in.
pub(crate) fn begin_file() -> Vec<u8> {
    vec![0; FILE_CRC_BYTES]
}

pub(crate) fn seal_file(mut bytes: Vec<u8>) -> Vec<u8> {
    let crc = crc32c::crc32c(&bytes[FILE_CRC_BYTES..]);
    bytes[..FILE_CRC_BYTES].copy_from_slice(&crc.to_le_bytes());
    bytes
}

/// Reads what the functions above wrote.
#[derive(Clone, Copy)]
pub(crate) struct Input<'a>(pub(crate) &'a [u8]);

impl<'a> Input<'a> {
    /// Whether everything was read.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The next `len` bytes.
    pub(crate) fn take(&mut self, len: usize) -> Decoded<&'a [u8]> {
        let (head, rest) = self.0.split_at_checked(len).ok_or(Corrupt("a record is truncated"))?;
        self.0 = rest;
        Ok(head)
    }

    /// The next `N` bytes.
    pub(crate) fn array<const N: usize>(&mut self) -> Decoded<[u8; N]> {
        let (head, rest) = self.0.split_first_chunk::<N>().ok_or(Corrupt("a record is truncated"))?;
        self.0 = rest;
        Ok(*head)
    }

    pub(crate) fn byte(&mut self) -> Decoded<u8> {
        Ok(self.array::<1>()?[0])
    }

    pub(crate) fn number(&mut self) -> Decoded<u64> {
        let mut number = 0u64;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            let bits = u64::from(byte & 0x7f);

            // The tenth byte has room for one bit.
            if shift == 63 && bits > 1 {
                break;
            }

            number |= bits << shift;
            if byte & 0x80 == 0 {
                return Ok(number);
            }
        }
        Err(Corrupt("a number is too large"))
    }

    /// A number that fits a smaller type.
    pub(crate) fn small<T: TryFrom<u64>>(&mut self) -> Decoded<T> {
        T::try_from(self.number()?).map_err(|_| Corrupt("a number is too large"))
    }

    /// Length-prefixed bytes.
    pub(crate) fn bytes(&mut self) -> Decoded<&'a [u8]> {
        let len = self.small::<usize>()?;
        self.take(len)
    }

    /// Length-prefixed bytes that do not keep the input alive.
    pub(crate) fn owned(&mut self) -> Decoded<bytes::Bytes> {
        self.bytes().map(bytes::Bytes::copy_from_slice)
    }

    /// A length-prefixed UTF-8 string.
    pub(crate) fn text(&mut self) -> Decoded<&'a str> {
        std::str::from_utf8(self.bytes()?).map_err(|_| Corrupt("a string is not UTF-8"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn numbers_and_bytes_come_back(number in any::<u64>(), bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let mut out = Vec::new();
            put_number(&mut out, number);
            put_bytes(&mut out, &bytes);
            let mut input = Input(&out);
            prop_assert_eq!(input.number().unwrap(), number);
            prop_assert_eq!(input.bytes().unwrap(), &bytes[..]);
            prop_assert!(input.is_empty());
        }

        #[test]
        fn any_bytes_decode_or_err(bytes in proptest::collection::vec(any::<u8>(), 0..40)) {
            let mut input = Input(&bytes);
            while !input.is_empty() && input.number().is_ok() && input.text().is_ok() {}
        }
    }
}
