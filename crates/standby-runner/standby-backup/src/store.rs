//! The contents of single files and images, each once, however many states have it.
//!
//! A file's name is its SHA-256, and an image's has its key after that. They lie among the changes, so that whatever
//! copies `latest` and `changes` has them too.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use mirror::{RelativePath, Tree};
use sha2::{Digest, Sha256};

use crate::archive::Archive;
use crate::description::Description;
use crate::disk;
use crate::faults::Part;
use crate::log::Depth;

const STORED: &str = "single-files";
const UNFINISHED: &str = "unfinished";
const CHUNK_BYTES: usize = 256 << 10;

/// The SHA-256 of all that the reader has, in hexadecimal. `visit` gets each piece.
///
/// # Errors
/// Those of the reader, and of `visit`.
pub fn sha256_of(
    mut content: impl Read,
    mut visit: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<String> {
    let mut checksum = Sha256::new();
    let mut piece = vec![0; CHUNK_BYTES];
    loop {
        let length = content.read(&mut piece)?;
        if length == 0 {
            return Ok(checksum.finalize().iter().map(|byte| format!("{byte:02x}")).collect());
        }
        checksum.update(&piece[..length]);
        visit(&piece[..length])?;
    }
}

/// The checksum in a stored file's name, and its key.
fn parts_of_name(file: &Path) -> Option<(&str, &str)> {
    let name = file.file_name()?.to_str().filter(|name| *name != UNFINISHED)?;
    Some(name.split_once('.').unwrap_or((name, name)))
}

/// The keys that the states of a backup need.
pub(crate) struct Needed {
    pub(crate) keys: BTreeSet<String>,
    /// Damage may have hidden others.
    pub(crate) is_complete: bool,
}

impl Archive {
    fn store(&self) -> PathBuf {
        self.changes().join(STORED)
    }

    fn stored_file(&self, key: &str) -> io::Result<Option<PathBuf>> {
        let has_key = |file: &PathBuf| parts_of_name(file).is_some_and(|(_, own)| own == key);
        Ok(disk::entries(&self.store())?.into_iter().find(has_key))
    }

    /// Whether it has this content, as far as is known without reading it.
    pub fn has_content(&self, key: &str) -> bool {
        !self.has_note(&Part::Stored(key.to_owned()))
            && self.stored_file(key).is_ok_and(|file| file.is_some())
    }

    /// Passes a content to `visit` piece by piece, and returns its file. Damage is noted.
    ///
    /// # Errors
    /// The outer one is that of `visit`. The inner one says how the content is damaged, which may show only at its end.
    pub fn read_content(
        &self,
        key: &str,
        mut visit: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<Result<PathBuf, &'static str>> {
        let mut refusal = None;
        let mut read = |file: PathBuf| {
            let pass_on = |piece: &[u8]| visit(piece).map_err(|error| refusal.insert(error).kind().into());
            match File::open(&file).and_then(|content| sha256_of(content, pass_on)) {
                Ok(found) if parts_of_name(&file).is_some_and(|(expected, _)| expected == found) => Ok(file),
                Ok(_) => Err("it is not as it was"),
                Err(_) => Err("it cannot be read"),
            }
        };
        let verdict = self.stored_file(key)?.ok_or("it is missing").and_then(&mut read);

        if let Some(error) = refusal {
            return Err(error);
        }
        self.note(Part::Stored(key.to_owned()), verdict.as_ref().err().map(ToString::to_string));
        Ok(verdict)
    }

    /// Stores what `fetch` writes. It fails unless a file has the checksum that is its key.
    pub(crate) fn add_content(
        &self,
        key: &str,
        fetch: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<()> {
        // The primary chooses the key, and must not be able to name another file of this machine.
        if key.is_empty() || !key.bytes().all(|sign| sign.is_ascii_alphanumeric() || sign == b'-') {
            return Err(io::ErrorKind::InvalidData.into());
        }

        disk::create_directory(&self.store())?;
        let unfinished = self.store().join(UNFINISHED);
        let disk = Tree::open(&self.store())?;
        let added = disk::write_with(&unfinished, |file| fetch(&mut LeavingRoom { file, disk: &disk }))
            .and_then(|_| self.give_name(&unfinished, key));

        let _ = fs::remove_file(unfinished);
        added.inspect(|()| self.note(Part::Stored(key.to_owned()), None))
    }

    fn give_name(&self, unfinished: &Path, key: &str) -> io::Result<()> {
        let checksum = sha256_of(File::open(unfinished)?, |_| Ok(()))?;
        let name = match key.starts_with("image-") {
            true => format!("{checksum}.{key}"),
            false if checksum == key => checksum,
            false => return Err(io::Error::other("it has just changed")),
        };

        let file = self.store().join(name);
        match self.stored_file(key)? {
            // The copies have links to it, and are repaired with it.
            Some(damaged) if damaged == file => {
                let mut repaired = File::create(damaged)?;
                io::copy(&mut File::open(unfinished)?, &mut repaired)?;
                repaired.sync_all()
            }
            Some(damaged) => fs::remove_file(damaged).and_then(|()| disk::rename(unfinished, &file)),
            None => disk::rename(unfinished, &file),
        }
    }

    /// Gives each single file a name below a copy, so that it can be found without this program.
    pub(crate) fn link_single_files(&self, description: &Description, copy: &Path) -> io::Result<()> {
        for (path, key) in description.regular_files() {
            let (Some(stored), Some(name)) = (self.stored_file(key)?, below_root(path)) else { continue };
            let link = copy.join(STORED).join(OsStr::from_bytes(name.as_bytes()));

            fs::create_dir_all(link.parent().unwrap_or(copy))?;
            let _ = fs::remove_file(&link);
            match fs::hard_link(&stored, &link) {
                Err(error) if error.kind() == io::ErrorKind::TooManyLinks => _ = fs::copy(stored, link)?,
                linked => linked?,
            }
        }
        Ok(())
    }

    pub(crate) fn needed_contents(&self) -> anyhow::Result<Needed> {
        let copies = self.copies()?;
        let mut needed = Needed { keys: BTreeSet::new(), is_complete: copies.unreadable.is_empty() };

        for (index, copy) in copies.usable.iter().enumerate() {
            needed.keys.extend(copy.point.contents.iter().cloned());
            let next = copies.usable.get(index + 1).map(|next| next.point.next_change);
            if self.have_changes_expired(copy, next.is_none())? {
                continue;
            }

            let mut last_read = None;
            let ending = self.walk(copy, next, Depth::Marks, |state| {
                if state.described_at != last_read {
                    last_read = state.described_at;
                    match self.description(state) {
                        Ok(description) => needed.keys.extend(description.iter().flat_map(Description::keys)),
                        Err(_) => needed.is_complete = false,
                    }
                }
            });
            needed.is_complete &= ending.damage.is_none();
        }
        Ok(needed)
    }

    pub(crate) fn delete_contents_except(&self, keys: &BTreeSet<String>) -> io::Result<()> {
        for file in disk::entries(&self.store())? {
            if parts_of_name(&file).is_some_and(|(_, key)| !keys.contains(key)) {
                fs::remove_file(file)?;
            }
        }

        for part in self.notes()?.into_keys() {
            if matches!(&part, Part::Stored(key) if !keys.contains(key)) {
                self.note(part, None);
            }
        }
        Ok(())
    }
}

/// Where a path of the server is in a backup.
pub(crate) fn below_root(path: &Path) -> Option<RelativePath> {
    let names: PathBuf = path.strip_prefix("/").ok()?.components().collect();
    RelativePath::new(names.as_os_str().as_encoded_bytes()).filter(|path| path.parent().is_some())
}

/// Other programs may need the last of the disk.
struct LeavingRoom<'a> {
    file: &'a mut File,
    disk: &'a Tree,
}

impl Write for LeavingRoom<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.disk.has_room() { self.file.write(bytes) } else { Err(io::ErrorKind::StorageFull.into()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
