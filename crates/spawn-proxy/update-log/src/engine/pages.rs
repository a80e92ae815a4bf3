//! The files of the notes: pages of entries, of which later ones count, and an index that lists them.
//!
//! A save writes new pages with what has changed, and then replaces the index, so its cost does not grow with the
//! number of notes. After a clone, or once a third of all entries are outdated, it writes all notes in place of the old
//! pages. It goes in short steps, between which the writer serves requests.
//!
//! **A page is durable before an index lists it, and is deleted only when the durable index no longer does.** So a
//! crash leaves the notes of one version or the next, and perhaps pages that nothing lists.

use std::io;
use std::iter::Peekable;

use super::files::{RecoverError, damaged, read_file};
use super::notes::{Entries, Entry, Loader, Mark, Notes};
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
/// A step of a save removes so many obsolete pages.
const REMOVALS_PER_STEP: usize = 16;

#[derive(Debug, Clone, Copy)]
struct Page {
    number: u64,
    bytes: u64,
}

fn name(number: u64) -> String {
    format!("{PAGE_PREFIX}{number}")
}

/// The pages that the index lists, and the save that is under way.
#[derive(Default)]
pub(crate) struct Pages {
    /// Oldest first.
    listed: Vec<Page>,
    save: Option<Save>,
    /// The last save could not write its pages, perhaps for lack of room. The next one then writes as little as it can.
    has_failed: bool,
}

/// Where a step has left a save.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Saved {
    /// It needs more steps.
    NotYet,
    /// The pages have the notes of all segments below this number.
    Before(u64),
}

struct Save {
    /// The state of the notes that it saves.
    mark: Mark,
    /// The segment that was open in that state.
    open_segment: u64,
    /// The listed pages that it makes obsolete.
    replaced: Vec<Page>,
    stage: Stage,
}

enum Stage {
    Writing(NewPages),
    /// The new pages are durable. The index on disk may still be the earlier one.
    Listing,
    Removing,
}

struct NewPages {
    /// The entries of a small page, encoded, with which the first new one begins.
    carried_over: Vec<u8>,
    entries: Peekable<Entries>,
    next_number: u64,
    /// Each is added before it is created, so that a failure can be cleaned up.
    written: Vec<Page>,
    /// It writes all notes only to get rid of outdated entries.
    is_optional: bool,
}

impl Pages {
    /// Reads the notes.
    pub(crate) fn load(disk: &dyn Disk) -> Result<(Self, Notes), RecoverError> {
        let mut loader = Loader::default();
        // There is no index before the first trim. If it was lost later, the replay notices a gap in the versions.
        let index = match read_checked(disk, FILE, |input| decode_index(input, &mut loader)) {
            Err(error) if is_not_found(&error) => Index::default(),
            other => other?,
        };

        let mut listed = Vec::new();
        for &number in index.pages.iter().flatten() {
            let bytes = match read_page(disk, number, |entries| decode_entries(entries, &mut loader)) {
                Err(error) if is_not_found(&error) => {
                    return Err(damaged(disk, &name(number), 0, "the file is missing"));
                }
                other => other?,
            };
            listed.push(Page { number, bytes });
        }

        let notes = loader.finish(index.version, index.pages.is_some());
        Ok((Self { listed, ..Self::default() }, notes))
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

    /// Whether the next step of a save should follow at once. One that has failed waits for the next maintenance.
    pub(crate) fn is_saving(&self) -> bool {
        self.save.as_ref().is_some_and(|save| !matches!(save.stage, Stage::Listing))
    }

    /// Takes the next step of a save, or the first of a new one. The notes are not locked during an access to the disk.
    pub(crate) fn save_step(&mut self, shared: &Shared) -> io::Result<Saved> {
        let disk = &*shared.disk;
        let save = match self.save.take() {
            Some(save) => save,
            None => self.plan(shared)?,
        };
        let save = self.save.insert(save);

        if let Stage::Writing(new_pages) = &mut save.stage {
            match new_pages.write_next(disk) {
                Ok(false) => return Ok(Saved::NotYet),
                Ok(true) => {}
                Err(error) => {
                    remove_pages(disk, &new_pages.written);
                    self.save = None;
                    self.has_failed = true;
                    return Err(error);
                }
            }

            self.listed.truncate(self.listed.len() - save.replaced.len());
            self.listed.append(&mut new_pages.written);
            self.has_failed = false;
            save.stage = Stage::Listing;
        }

        if let Stage::Listing = save.stage {
            write_index(disk, save.mark.version, &self.listed)?;
            shared.core().notes.set_saved(save.mark.clone());
            save.stage = Stage::Removing;
        }

        let removed_now = save.replaced.split_off(save.replaced.len().saturating_sub(REMOVALS_PER_STEP));
        remove_pages(disk, &removed_now);

        let finished = self.save.take_if(|save| save.replaced.is_empty());
        Ok(finished.map_or(Saved::NotYet, |save| Saved::Before(save.open_segment)))
    }

    /// Begins to save the notes as they are now.
    fn plan(&self, shared: &Shared) -> io::Result<Save> {
        let may_compact = !self.has_failed && shared.disk.shortage().is_none();

        // Under one lock, so that the entries are exactly those of the mark.
        let core = shared.core();
        let notes = &core.notes;
        let mark = notes.mark();
        let open_segment = core.state.last_segment().map_or(0, |segment| segment.number);
        if notes.is_saved() {
            return Ok(Save { mark, open_segment, replaced: Vec::new(), stage: Stage::Removing });
        }

        let is_optional = notes.can_extend_pages() && may_compact && self.is_wasteful(notes.bytes());
        let writes_all = is_optional || !notes.can_extend_pages();
        let entries = if writes_all { notes.all_entries() } else { notes.unsaved_entries() };
        drop(core);

        let small_page =
            self.listed.last().copied().filter(|last| !writes_all && last.bytes < SMALL_PAGE_BYTES);
        let carried_over = match small_page {
            Some(page) => {
                read_page(&*shared.disk, page.number, |entries| Ok(entries.0.to_vec())).map_err(into_io)?
            }
            None => Vec::new(),
        };

        let replaced = if writes_all { self.listed.clone() } else { Vec::from_iter(small_page) };
        let new_pages = NewPages {
            carried_over,
            entries: entries.peekable(),
            next_number: self.listed.last().map_or(0, |last| last.number + 1),
            written: Vec::new(),
            is_optional,
        };
        Ok(Save { mark, open_segment, replaced, stage: Stage::Writing(new_pages) })
    }

    fn is_wasteful(&self, needed_bytes: u64) -> bool {
        self.listed.iter().map(|page| page.bytes).sum::<u64>() > needed_bytes + needed_bytes / 2
    }
}

impl NewPages {
    /// Writes one page. Returns whether all are durable now.
    fn write_next(&mut self, disk: &dyn Disk) -> io::Result<bool> {
        // The room is needed for writes.
        if self.is_optional && disk.shortage().is_some() {
            return Err(io::ErrorKind::StorageFull.into());
        }

        let mut entries = std::mem::take(&mut self.carried_over);
        while let Some(entry) = self.entries.next_if(|_| (entries.len() as u64) < FULL_PAGE_BYTES) {
            encode_entry(&mut entries, &entry);
        }

        let page = Page { number: self.next_number, bytes: entries.len() as u64 };
        self.next_number += 1;
        self.written.push(page);
        write_page(disk, page.number, &entries)?;

        let is_last = self.entries.peek().is_none();
        if is_last {
            disk.sync_folder("")?;
        }
        Ok(is_last)
    }
}

fn write_index(disk: &dyn Disk, version: u64, pages: &[Page]) -> io::Result<()> {
    let mut index = begin_file();
    put_number(&mut index, version);
    put_number(&mut index, HAS_PAGES);
    for page in pages {
        put_number(&mut index, page.number);
    }
    disk::replace(disk, FILE, &seal_file(index))
}

/// What stays is removed when the log is opened.
fn remove_pages(disk: &dyn Disk, pages: &[Page]) {
    for page in pages {
        let _ = disk.remove(&name(page.number));
    }
}

fn write_page(disk: &dyn Disk, number: u64, entries: &[u8]) -> io::Result<()> {
    let mut content = begin_file();
    put_number(&mut content, number);
    content.extend_from_slice(entries);

    let file = disk.create(&name(number))?;
    disk::write_all(&*file, &seal_file(content), 0)?;
    file.sync()
}

/// The slot, with a lowest bit that says whether there is a value; the key; and the value.
fn encode_entry(out: &mut Vec<u8>, entry: &Entry) {
    put_number(out, u64::from(entry.slot) << 1 | u64::from(entry.value.is_some()));
    put_bytes(out, &entry.key);
    if let Some(value) = &entry.value {
        put_bytes(out, value);
    }
}

/// Returns how many bytes they take.
fn decode_entries(mut input: Input<'_>, loader: &mut Loader) -> Decoded<u64> {
    let bytes = input.0.len() as u64;

    while !input.is_empty() {
        let tag = input.number()?;
        let slot = (tag >> 1).try_into().map_err(|_| Corrupt("a slot is too large"))?;
        let key = input.bytes()?;
        let value = if tag & 1 == 1 { Some(input.bytes()?) } else { None };
        loader.put(slot, key, value);
    }
    Ok(bytes)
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

#[derive(Default)]
struct Index {
    version: u64,
    /// Their numbers. An index of format 3 has the notes instead.
    pages: Option<Vec<u64>>,
}

fn decode_index(input: &mut Input<'_>, loader: &mut Loader) -> Decoded<Index> {
    let mut index = Index { version: input.number()?, pages: None };

    while !input.is_empty() {
        match input.number()? {
            HAS_PAGES => {
                let pages = index.pages.insert(Vec::new());
                while !input.is_empty() {
                    pages.push(input.number()?);
                }
            }
            slot => {
                let slot = slot.try_into().map_err(|_| Corrupt("a slot is too large"))?;
                for _ in 0..input.number()? {
                    loader.put(slot, input.bytes()?, Some(input.bytes()?));
                }
            }
        }
    }
    Ok(index)
}

fn read_page<T>(
    disk: &dyn Disk,
    number: u64,
    decode_entries: impl FnOnce(Input<'_>) -> Decoded<T>,
) -> Result<T, RecoverError> {
    read_checked(disk, &name(number), |input| {
        if input.number()? != number {
            return Err(Corrupt("the number in the file does not match its name"));
        }
        decode_entries(*input)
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
