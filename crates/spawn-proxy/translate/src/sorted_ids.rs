//! Values of an [`IdList`] in their order, to search by prefix. Each costs 8 bytes.

use crate::id_list::IdList;

/// A chunk is split beyond this length, so that an insertion moves few entries.
const CHUNK: usize = 1024;

pub(crate) struct SortedIds {
    /// Which value of each pair it has.
    position: usize,
    /// None is empty.
    chunks: Vec<Vec<Entry>>,
    /// The length of the shortest value.
    shortest: usize,
    /// For each byte, whether any value has it. That spares most text a search.
    alphabet: [bool; 256],
}

#[derive(Clone, Copy)]
struct Entry {
    /// Most comparisons end with this. The values lie all over the memory, so reading one is slow.
    beginning: u32,
    number: u32,
}

/// A number that orders values like their first bytes.
fn beginning(value: &[u8]) -> u32 {
    u32::from_be_bytes(std::array::from_fn(|at| value.get(at).copied().unwrap_or(0)))
}

impl SortedIds {
    pub(crate) fn new(list: &IdList, position: usize, numbers: &[u32]) -> Self {
        let value = |number: u32| list.value(number, position);
        let mut entries: Vec<Entry> =
            numbers.iter().map(|&number| Entry { beginning: beginning(value(number)), number }).collect();
        entries.sort_unstable_by(|one, other| {
            one.beginning.cmp(&other.beginning).then_with(|| value(one.number).cmp(value(other.number)))
        });

        let chunks = entries.chunks(CHUNK).map(<[Entry]>::to_vec);
        let mut sorted =
            Self { position, chunks: chunks.collect(), shortest: usize::MAX, alphabet: [false; 256] };
        numbers.iter().for_each(|number| sorted.note_shape(value(*number)));
        sorted
    }

    fn note_shape(&mut self, value: &[u8]) {
        self.shortest = self.shortest.min(value.len());
        value.iter().for_each(|byte| self.alphabet[usize::from(*byte)] = true);
    }

    pub(crate) fn insert(&mut self, list: &IdList, number: u32) {
        let value = list.value(number, self.position);
        let entry = Entry { beginning: beginning(value), number };
        self.note_shape(value);

        let Some((at, within)) = self.place_of(list, value) else {
            return self.chunks.push(vec![entry]);
        };

        let chunk = &mut self.chunks[at];
        chunk.insert(within, entry);
        if chunk.len() > CHUNK {
            let second_half = chunk.split_off(CHUNK / 2);
            chunk.shrink_to(CHUNK);
            self.chunks.insert(at + 1, second_half);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    pub(crate) fn shortest(&self) -> usize {
        self.shortest
    }

    /// The least value that begins with `prefix`.
    pub(crate) fn first_with<'a>(&self, list: &'a IdList, prefix: &[u8]) -> Option<&'a [u8]> {
        if !prefix.iter().all(|byte| self.alphabet[usize::from(*byte)]) {
            return None;
        }

        let (at, within) = self.place_of(list, prefix)?;
        let value = list.value(self.chunks[at].get(within)?.number, self.position);
        value.starts_with(prefix).then_some(value)
    }

    /// The chunk, and the place in it, of the first value that is not less. Or else the end of the last chunk.
    fn place_of(&self, list: &IdList, value: &[u8]) -> Option<(usize, usize)> {
        let wanted = beginning(value);
        let is_less = |entry: &Entry| {
            let by_value = || list.value(entry.number, self.position).cmp(value);
            entry.beginning.cmp(&wanted).then_with(by_value).is_lt()
        };

        let (_, all_but_last) = self.chunks.split_last()?;
        let at = all_but_last.partition_point(|chunk| chunk.last().is_some_and(is_less));
        Some((at, self.chunks[at].partition_point(is_less)))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::id_list::PUBLIC;

    #[test]
    fn it_finds_what_a_sorted_set_finds_whether_ids_were_loaded_or_added() {
        let values: Vec<String> = (0..10 * CHUNK).map(|n| format!("i/{}", n * 7919 % 100_003)).collect();
        let mut list = IdList::default();
        values.iter().for_each(|value| list.push([value.as_bytes(), b""]));
        let model: BTreeSet<&str> = values.iter().map(String::as_str).collect();

        for loaded in [0, list.len() / 2, list.len()] {
            let mut sorted = SortedIds::new(&list, PUBLIC, &Vec::from_iter(0..loaded));
            (loaded..list.len()).for_each(|number| sorted.insert(&list, number));

            for prefix in (0..20_000).map(|n| format!("i/{n}")).chain(["", "a", "z"].map(String::from)) {
                let expected =
                    model.range(prefix.as_str()..).next().filter(|value| value.starts_with(&prefix));
                assert_eq!(
                    sorted.first_with(&list, prefix.as_bytes()),
                    expected.map(|value| value.as_bytes())
                );
            }
        }
    }
}
