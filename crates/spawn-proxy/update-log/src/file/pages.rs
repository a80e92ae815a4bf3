//! The files of the notes: pages of entries, of which later ones count, and an index that lists them.
//!
//! A save writes new pages with what has changed, and then replaces the index, so its cost does not grow with the
//! number of notes. It also takes over what still counts of the oldest pages, once half of all entries are outdated.

use std::io;

use super::files::{RecoverError, damaged, read_file};
use super::notes::{Entry, Notes};
use super::shared::Shared;
use crate::codec::{Corrupt, Decoded, Input, put_bytes, put_number};
use crate::disk::{self, Disk};

/// The index. Up to format 3 it held the notes themselves.
pub(crate) const FILE: &str = "notes";
/// Stands where the index of format 3 has a slot, and is none.
const HAS_PAGES: u64 = u64::MAX;
const PAGE_PREFIX: &str = "notes-";
/// A page ends after this size.
const FULL: u64 = 512 << 10;
/// A smaller last page is written again with the next, so that frequent saves do not leave countless files.
const SMALL: u64 = 64 << 10;

#[derive(Debug, Clone, Copy)]
struct Page {
    number: u64,
    bytes: u64,
}

fn name(number: u64) -> String {
    format!("{PAGE_PREFIX}{number}")
}

/// The pages that the index lists, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Pages {
    listed: Vec<Page>,
    /// That of the notes which they hold.
    version: u64,
    /// While the index on disk may still be an earlier one: the pages that only it needs.
    replaced: Option<Vec<Page>>,
}

impl Pages {
    /// Reads the notes.
    pub(crate) fn load(disk: &dyn Disk) -> Result<(Self, Notes), RecoverError> {
        let (mut notes, mut listed) = (Notes::default(), Vec::new());
        let numbers = match read_checked(disk, FILE, |input| decode_index(input, &mut notes)) {
            Err(RecoverError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => Vec::new(),
            numbers => numbers?,
        };
        for number in numbers {
            let entries = match read_page(disk, number) {
                Err(RecoverError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                    return Err(damaged(disk, &name(number), 0, "the file is missing"));
                }
                entries => entries?,
            };
            listed.push(Page { number, bytes: entries.iter().map(Entry::size).sum() });
            entries.into_iter().for_each(|entry| notes.put(entry));
        }
        Ok((Self { listed, version: notes.version, replaced: None }, notes))
    }

    /// Removes the pages that a crash has left. Only once the replay has shown that the index is the newest.
    pub(crate) fn remove_unlisted(&self, disk: &dyn Disk) {
        let files = disk.list("").unwrap_or_default();
        let found = files.iter().filter_map(|file| file.strip_prefix(PAGE_PREFIX)?.parse().ok());
        for left in
            found.filter(|number| self.listed.binary_search_by_key(number, |page| page.number).is_err())
        {
            let _ = disk.remove(&name(left));
        }
    }

    /// Makes the notes durable as they are now. They are not locked during an access to the disk.
    pub(crate) fn save(&mut self, shared: &Shared) -> io::Result<()> {
        let disk = &*shared.disk;
        self.write_index(disk)?;
        let (version, unsaved, live) = {
            let notes = &shared.core().notes;
            (notes.version, notes.unsaved.len(), notes.bytes)
        };
        if (version, unsaved) == (self.version, 0) {
            return Ok(());
        }
        let (mut kept, mut replaced) = (self.listed.clone(), Vec::new());
        let mut take_over = |page: Page, is_oldest: bool| {
            let mut entries = read_page(disk, page.number).map_err(into_io)?;
            // Before the oldest page there is nothing to remove.
            entries.retain(|entry| entry.value.is_some() || !is_oldest);
            shared.core().notes.save_again(entries);
            replaced.push(page);
            io::Result::Ok(())
        };
        if let Some(last) = kept.pop_if(|last| last.bytes < SMALL) {
            take_over(last, kept.is_empty())?;
        }
        // In proportion to the changes, so that no save takes long, and outdated entries go faster than they come.
        let mut allowance = 2 * FULL + 1024 * unsaved as u64;
        while allowance > 0 && kept.iter().map(|page| page.bytes).sum::<u64>() > 2 * live {
            let oldest = kept.remove(0);
            take_over(oldest, true)?;
            allowance = allowance.saturating_sub(oldest.bytes);
        }
        let (version, entries) = {
            let notes = &mut shared.core().notes;
            (notes.version, notes.take_unsaved())
        };
        let (old, first) = (kept.len(), self.listed.last().map_or(0, |last| last.number + 1));
        if let Err(error) = write_pages(disk, &entries, first, &mut kept) {
            kept[old..].iter().for_each(|page| drop(disk.remove(&name(page.number))));
            shared.core().notes.unsaved.extend(entries.into_iter().map(|entry| (entry.slot, entry.key)));
            return Err(error);
        }
        (self.listed, self.version, self.replaced) = (kept, version, Some(replaced));
        self.write_index(disk)
    }

    fn write_index(&mut self, disk: &dyn Disk) -> io::Result<()> {
        let Some(replaced) = &self.replaced else { return Ok(()) };
        let (mut index, numbers) = (vec![0; 4], self.listed.iter().map(|page| page.number));
        [self.version, HAS_PAGES]
            .into_iter()
            .chain(numbers)
            .for_each(|number| put_number(&mut index, number));
        disk::replace(disk, FILE, &sealed(index))?;
        // What stays is removed when the log is opened.
        replaced.iter().for_each(|page| drop(disk.remove(&name(page.number))));
        self.replaced = None;
        Ok(())
    }
}

/// Adds each page to `pages` before it is created.
fn write_pages(disk: &dyn Disk, entries: &[Entry], mut number: u64, pages: &mut Vec<Page>) -> io::Result<()> {
    let mut entries = entries.iter().peekable();
    while entries.peek().is_some() {
        let (mut bytes, mut out) = (0, vec![0; 4]);
        put_number(&mut out, number);
        while let Some(entry) = entries.next_if(|_| bytes < FULL) {
            bytes += entry.size();
            put_number(&mut out, u64::from(entry.slot) << 1 | u64::from(entry.value.is_some()));
            [&entry.key].into_iter().chain(&entry.value).for_each(|part| put_bytes(&mut out, part));
        }
        pages.push(Page { number, bytes });
        let file = disk.create(&name(number))?;
        disk::write_all(&*file, &sealed(out), 0)?;
        file.sync()?;
        number += 1;
    }
    disk.sync_folder("")
}

/// Fills the first four bytes with the checksum of the rest.
fn sealed(mut bytes: Vec<u8>) -> Vec<u8> {
    let crc = crc32c::crc32c(&bytes[4..]);
    bytes[..4].copy_from_slice(&crc.to_le_bytes());
    bytes
}

fn read_checked<T>(
    disk: &dyn Disk,
    name: &str,
    decode: impl FnOnce(&mut Input<'_>) -> Decoded<T>,
) -> Result<T, RecoverError> {
    let bytes = read_file(disk, name)?;
    let mut input = Input(&bytes);
    let is_whole = input.array().is_ok_and(|crc| u32::from_le_bytes(crc) == crc32c::crc32c(input.0));
    let decoded = if is_whole { decode(&mut input) } else { Err(Corrupt("checksum mismatch")) };
    decoded.map_err(|corrupt| damaged(disk, name, 0, corrupt.0))
}

/// Returns the numbers of the pages. The notes in an index of format 3 get theirs at the next save.
fn decode_index(input: &mut Input<'_>, notes: &mut Notes) -> Decoded<Vec<u64>> {
    notes.version = input.number()?;
    let mut numbers = Vec::new();
    while !input.is_empty() {
        match input.number()? {
            HAS_PAGES => {
                while !input.is_empty() {
                    numbers.push(input.number()?);
                }
            }
            slot => {
                let slot = slot.try_into().map_err(|_| Corrupt("a slot is too large"))?;
                for _ in 0..input.number()? {
                    notes.set(slot, input.owned()?, Some(input.owned()?));
                }
            }
        }
    }
    Ok(numbers)
}

fn read_page(disk: &dyn Disk, number: u64) -> Result<Vec<Entry>, RecoverError> {
    read_checked(disk, &name(number), |input| {
        if input.number()? != number {
            return Err(Corrupt("the number in the file does not match its name"));
        }
        let mut entries = Vec::new();
        while !input.is_empty() {
            let tag = input.number()?;
            let slot = (tag >> 1).try_into().map_err(|_| Corrupt("a slot is too large"))?;
            let key = input.owned()?;
            entries.push(Entry { slot, key, value: (tag & 1 == 1).then(|| input.owned()).transpose()? });
        }
        Ok(entries)
    })
}

fn into_io(error: RecoverError) -> io::Error {
    match error {
        RecoverError::Io { source, .. } => source,
        RecoverError::Newer { path, .. } | RecoverError::Damaged { path, .. } => {
            io::Error::other(format!("{} is damaged", path.display()))
        }
    }
}
