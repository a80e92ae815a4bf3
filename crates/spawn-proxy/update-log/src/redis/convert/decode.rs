//! Decodes the values of format 1. Pure.

use crate::codec::{Corrupt, Decoded, Input};
use crate::{DeliveryState, Progress};

/// Number of writes per string of entries or cells.
pub(super) const CHUNK: u64 = 1024;
const ENTRY: usize = 23;
const CELL: usize = 21;
/// In the flags of an entry: the write was rejected, or its key makes another one.
const REFUSED: u8 = 8;

fn big_endian(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

fn at(chunk: &[u8], sequence: u64, len: usize) -> Option<&[u8]> {
    chunk.get((sequence % CHUNK) as usize * len..)?.get(..len)
}

/// Whether a write's entry says that no node is to get it again.
pub(super) fn is_refused(entries: &[u8], sequence: u64) -> bool {
    at(entries, sequence, ENTRY).is_some_and(|entry| entry[10] & REFUSED != 0)
}

/// What a node has done with a write, as far as it was recorded.
pub(super) fn cell(cells: &[u8], sequence: u64) -> Progress {
    let Some(cell) = at(cells, sequence, CELL) else { return Progress::default() };
    Progress {
        state: match cell[0] {
            1 => DeliveryState::Delivered,
            2 => DeliveryState::Dead,
            3 => DeliveryState::Discarded,
            4 => DeliveryState::Rejected,
            _ => DeliveryState::Pending,
        },
        attempts: big_endian(&cell[1..5]) as u32,
        failures: big_endian(&cell[5..9]) as u32,
        first_status: big_endian(&cell[9..11]) as u16,
        status: big_endian(&cell[11..13]) as u16,
        digest: big_endian(&cell[13..]),
        ..Progress::default()
    }
}

/// The strings and whole numbers of a MessagePack array, those of inner arrays included.
pub(super) struct Packed(pub(super) Vec<String>);

impl Packed {
    pub(super) fn new(bytes: &[u8]) -> Decoded<Self> {
        let (mut input, mut values) = (Input(bytes), Vec::new());
        while !input.is_empty() {
            let tag = input.byte()?;
            let mut number = |len| input.take(len).map(big_endian);
            let len = match tag {
                0x00..=0x7f => {
                    values.push(tag.to_string());
                    continue;
                }
                0xcc..=0xcf => {
                    values.push(number(1 << (tag - 0xcc))?.to_string());
                    continue;
                }
                0x90..=0x9f => continue,
                0xdc | 0xdd => {
                    number(2 << (tag - 0xdc))?;
                    continue;
                }
                0xa0..=0xbf => u64::from(tag - 0xa0),
                0xd9..=0xdb => number(1 << (tag - 0xd9))?,
                _ => return Err(Corrupt("a value has an unknown type")),
            };
            values.push(String::from_utf8_lossy(input.take(len as usize)?).into_owned());
        }
        Ok(Self(values))
    }

    /// The value at an index; `None` if it is missing or of another type.
    pub(super) fn get<T: std::str::FromStr>(&self, index: usize) -> Option<T> {
        self.0.get(index)?.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packed_values_are_read_in_order_and_a_cut_one_is_an_error() {
        let bytes = b"\x94\xa2ab\x07\xcd\x01\xf7\xdc\x00\x02\xd9\x01c\xcf\x00\x00\x01\x00\x00\x00\x00\x00";
        assert_eq!(Packed::new(bytes).unwrap().0, ["ab", "7", "503", "c", "1099511627776"]);
        assert!(Packed::new(&bytes[..bytes.len() - 1]).is_err());
    }
}
