//! Decodes the values of format 1. Pure.

use crate::codec::{Corrupt, Decoded, Input};
use crate::{DeliveryState, Progress};

/// Number of writes per string of entries or cells.
pub(super) const CHUNK: u64 = 1024;
/// An entry describes a write, and a cell its progress on one node.
const ENTRY_BYTES: usize = 23;
const CELL_BYTES: usize = 21;
/// Where an entry has its flags.
const FLAGS_AT: usize = 10;
/// In the flags of an entry: the write was rejected, or its key makes another one.
const REFUSED: u8 = 8;

fn big_endian(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// A write's entry or cell, of `len` bytes, in its chunk.
fn item(chunk: &[u8], sequence: u64, len: usize) -> Option<&[u8]> {
    chunk.get((sequence % CHUNK) as usize * len..)?.get(..len)
}

/// Whether a write's entry says that no node is to get it again.
pub(super) fn is_refused(entries: &[u8], sequence: u64) -> bool {
    item(entries, sequence, ENTRY_BYTES).is_some_and(|entry| entry[FLAGS_AT] & REFUSED != 0)
}

/// What a node has done with a write, as far as it was recorded.
pub(super) fn cell(cells: &[u8], sequence: u64) -> Progress {
    let Some(cell) = item(cells, sequence, CELL_BYTES) else { return Progress::default() };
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
        let mut input = Input(bytes);
        let mut values = Vec::new();

        while !input.is_empty() {
            match input.byte()? {
                // An unsigned number, in the tag or in 1, 2, 4 or 8 bytes.
                tag @ 0x00..=0x7f => values.push(tag.to_string()),
                tag @ 0xcc..=0xcf => values.push(take_number(&mut input, 1 << (tag - 0xcc))?.to_string()),

                // An array. Its length, in the tag or in 2 or 4 bytes, is not needed.
                0x90..=0x9f => {}
                tag @ (0xdc | 0xdd) => {
                    input.take(2 << (tag - 0xdc))?;
                }

                // A string, with its length in the tag or in 1, 2 or 4 bytes.
                tag @ 0xa0..=0xbf => values.push(take_text(&mut input, u64::from(tag - 0xa0))?),
                tag @ 0xd9..=0xdb => {
                    let len = take_number(&mut input, 1 << (tag - 0xd9))?;
                    values.push(take_text(&mut input, len)?);
                }

                _ => return Err(Corrupt("a value has an unknown type")),
            }
        }
        Ok(Self(values))
    }

    /// The value at an index; `None` if it is missing or of another type.
    pub(super) fn get<T: std::str::FromStr>(&self, index: usize) -> Option<T> {
        self.0.get(index)?.parse().ok()
    }
}

fn take_number(input: &mut Input<'_>, len: usize) -> Decoded<u64> {
    input.take(len).map(big_endian)
}

fn take_text(input: &mut Input<'_>, len: u64) -> Decoded<String> {
    Ok(String::from_utf8_lossy(input.take(len as usize)?).into_owned())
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
