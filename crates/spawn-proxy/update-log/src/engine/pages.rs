//! The files of the notes: pages of entries, of which later ones count, and an index that lists them.
//!
//! A save writes new pages with what has changed, and then replaces the index, so its cost does not grow with the
//! number of notes. It also takes over what still counts of the oldest pages, once half of all entries are outdated.
//!
//! **A page is durable before an index lists it, and is deleted only when the durable index no longer does.** So a
//! crash leaves the notes of one version or the next, and perhaps pages that nothing lists.

use std::io;

use super::files::{RecoverError, damaged, read_file};
use super::notes::{Entry, Notes};
use super::shared::Shared;
use crate::codec::{Corrupt, Decoded, Input, begin_file, put_bytes, put_number, seal_file};
use crate::disk::{self, Disk};

/// The index. Up to format 3 it held the notes themselves.
pub(crate) const FILE: &str = "notes";
/// Stands where the index of format 3 has a slot, and is none.
const HAS_PAGES: u64 = u64::MAX;
const PAGE_PREFIX: &str = "notes-";
/// A page ends after this size.
const FULL_PAGE_BYTES: u64 = 512 << 10;
/// A smaller last page is written again with the next, so that frequent saves do not leave countless files.
const SMALL_PAGE_BYTES: u64 = 64 << 10;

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
    /// The version of the notes that they hold.
    version: u64,
    /// While the index on disk may still be an earlier one: the pages that only it needs.
    replaced: Option<Vec<Page>>,
}

/// Which of the listed pages a save keeps, and which it replaces.
struct Compaction {
    kept: Vec<Page>,
    replaced: Vec<Page>,
}

impl Pages {
    /// Reads the notes.
    pub(crate) fn load(disk: &dyn Disk) -> Result<(Self, Notes), RecoverError> {
        let mut notes = Notes::default();
        // There is no index before the first trim. If it was lost later, the replay notices a gap in the versions.
        let numbers = match read_checked(disk, FILE, |input| decode_index(input, &mut notes)) {
            Err(error) if is_not_found(&error) => Vec::new(),
            other => other?,
        };

        let mut listed = Vec::new();
        for number in numbers {
            let entries = match read_page(disk, number) {
                Err(error) if is_not_found(&error) => {
                    return Err(damaged(disk, &name(number), 0, "the file is missing"));
                }
                other => other?,
            };
            listed.push(Page { number, bytes: entries.iter().map(Entry::size).sum() });
            entries.into_iter().for_each(|entry| notes.put(entry));
        }
        Ok((Self { listed, version: notes.version, replaced: None }, notes))
    }

    /// Removes the pages that a crash has left. Only once the replay has shown that the index is the newest.
    pub(crate) fn remove_unlisted(&self, disk: &dyn Disk) {
        let files = disk.list("").unwrap_or_default();
        for number in files.iter().filter_map(|file| file.strip_prefix(PAGE_PREFIX)?.parse().ok()) {
            let is_listed = self.listed.binary_search_by_key(&number, |page| page.number).is_ok();
            if !is_listed {
                let _ = disk.remove(&name(number));
            }
        }
    }

    /// Makes the notes durable as they are now. They are not locked during an access to the disk.
    pub(crate) fn save(&mut self, shared: &Shared) -> io::Result<()> {
        let disk = &*shared.disk;
        // The last save may have failed at its last step.
        self.write_index(disk)?;

        let core = shared.core();
        let changes = core.notes.unsaved.len();
        let live_bytes = core.notes.bytes;
        if core.notes.version == self.version && changes == 0 {
            return Ok(());
        }
        drop(core);

        let Compaction { mut kept, replaced } = self.compact(shared, changes, live_bytes)?;

        // Under one lock, so that the entries are exactly those of this version.
        let mut core = shared.core();
        let version = core.notes.version;
        let entries = core.notes.take_unsaved();
        drop(core);

        let first_number = self.listed.last().map_or(0, |last| last.number + 1);
        let mut new_pages = Vec::new();
        if let Err(error) = write_pages(disk, &entries, first_number, &mut new_pages) {
            remove_pages(disk, &new_pages);
            shared.core().notes.unsaved.extend(entries.into_iter().map(|entry| (entry.slot, entry.key)));
            return Err(error);
        }

        kept.extend(new_pages);
        self.listed = kept;
        self.version = version;
        self.replaced = Some(replaced);
        self.write_index(disk)
    }

    /// Chooses the pages to replace, and marks what still counts of them as unsaved.
    fn compact(&self, shared: &Shared, changes: usize, live_bytes: u64) -> io::Result<Compaction> {
        let mut kept = self.listed.clone();
        let mut replaced = Vec::new();

        if let Some(last) = kept.pop_if(|last| last.bytes < SMALL_PAGE_BYTES) {
            take_over(shared, last, &kept)?;
            replaced.push(last);
        }

        // In proportion to the changes, so that no save takes long, and outdated entries go faster than they come.
        let mut allowance = 2 * FULL_PAGE_BYTES + 1024 * changes as u64;
        while allowance > 0 && kept.iter().map(|page| page.bytes).sum::<u64>() > 2 * live_bytes {
            let oldest = kept.remove(0);
            take_over(shared, oldest, &[])?;
            replaced.push(oldest);
            allowance = allowance.saturating_sub(oldest.bytes);
        }
        Ok(Compaction { kept, replaced })
    }

    /// Brings the index on disk up to date, unless it is, and then removes the pages that it no longer lists.
    fn write_index(&mut self, disk: &dyn Disk) -> io::Result<()> {
        let Some(replaced) = &self.replaced else { return Ok(()) };

        let mut index = begin_file();
        put_number(&mut index, self.version);
        put_number(&mut index, HAS_PAGES);
        for page in &self.listed {
            put_number(&mut index, page.number);
        }
        disk::replace(disk, FILE, &seal_file(index))?;

        remove_pages(disk, replaced);
        self.replaced = None;
        Ok(())
    }
}

/// Has the entries of a page saved again, so that it can be deleted. The `older` pages stay.
fn take_over(shared: &Shared, page: Page, older: &[Page]) -> io::Result<()> {
    let mut entries = read_page(&*shared.disk, page.number).map_err(into_io)?;
    // A removal is needed only while an older page may have the note.
    entries.retain(|entry| entry.value.is_some() || !older.is_empty());
    shared.core().notes.save_again(entries);
    Ok(())
}

/// What stays is removed when the log is opened.
fn remove_pages(disk: &dyn Disk, pages: &[Page]) {
    for page in pages {
        let _ = disk.remove(&name(page.number));
    }
}

/// Writes durable pages. Each is added to `pages` before it is created, so that the caller can clean up.
fn write_pages(
    disk: &dyn Disk,
    entries: &[Entry],
    first_number: u64,
    pages: &mut Vec<Page>,
) -> io::Result<()> {
    let mut remaining = entries.iter().peekable();
    let mut number = first_number;

    while remaining.peek().is_some() {
        let mut content = begin_file();
        put_number(&mut content, number);
        let mut bytes = 0;
        while let Some(entry) = remaining.next_if(|_| bytes < FULL_PAGE_BYTES) {
            bytes += entry.size();
            encode_entry(&mut content, entry);
        }

        pages.push(Page { number, bytes });
        let file = disk.create(&name(number))?;
        disk::write_all(&*file, &seal_file(content), 0)?;
        file.sync()?;
        number += 1;
    }
    disk.sync_folder("")
}

/// The slot, with a lowest bit that says whether there is a value; the key; and the value.
fn encode_entry(out: &mut Vec<u8>, entry: &Entry) {
    put_number(out, u64::from(entry.slot) << 1 | u64::from(entry.value.is_some()));
    put_bytes(out, &entry.key);
    if let Some(value) = &entry.value {
        put_bytes(out, value);
    }
}

fn decode_entry(input: &mut Input<'_>) -> Decoded<Entry> {
    let tag = input.number()?;
    let slot = (tag >> 1).try_into().map_err(|_| Corrupt("a slot is too large"))?;
    let key = input.owned()?;
    let value = if tag & 1 == 1 { Some(input.owned()?) } else { None };
    Ok(Entry { slot, key, value })
}

/// Reads and decodes a file that begins with the checksum of the rest.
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
            entries.push(decode_entry(input)?);
        }
        Ok(entries)
    })
}

fn is_not_found(error: &RecoverError) -> bool {
    matches!(error, RecoverError::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
}

fn into_io(error: RecoverError) -> io::Error {
    match error {
        RecoverError::Io { source, .. } => source,
        RecoverError::Newer { path, .. } | RecoverError::Damaged { path, .. } => {
            io::Error::other(format!("{} is damaged", path.display()))
        }
    }
}
