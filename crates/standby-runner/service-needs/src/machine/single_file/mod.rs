//! A file that lies in a shared directory, such as `/etc/vsftpd.conf`. It cannot be mirrored, because editors replace
//! it by renaming. So each machine has its own, and `join` and `protect` make them equal.

mod access;

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use managed_service::Service;
use safe_path::{Entry, Handle};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use standby_backup::sha256_of;

use self::access::{Access, Owner, accesses_from, create_directories, missing_directories, owners_for};
use crate::machine::accounts::AccountKind;

/// Where a machine keeps the files that were replaced, under their whole paths. Beside the original, a second file
/// might be read too, as in `/etc/cron.d`.
pub const REPLACED_FILES: &str = "/var/lib/standby-runner/replaced.files";
/// Enough for a program that was installed by hand.
pub const LARGEST_SINGLE_FILE: u64 = 256 << 20;
/// Holds only what is whole elsewhere: a copy in the making, or files that are being deleted.
pub const UNFINISHED: &str = ".standby-runner-unfinished";
const MOST_REPLACED_VERSIONS: usize = 1000;
const PREFIX_OF_FILE: &str = "file ";
/// A multiple of three, so that the pieces in Base64 add up to the whole.
const PIECE_BYTES: u64 = 3 << 16;

/// A file or a symbolic link, as it travels to another machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SingleFile {
    /// Its place on every machine.
    pub path: PathBuf,
    content: Content,
    access: Access,
    /// The owners and modes of the directories above it, beginning with its own, for a machine that lacks them.
    parents: Vec<Access>,
}

/// A directory without its files, as it travels to another machine.
#[derive(Debug, Serialize, Deserialize)]
pub struct EmptyDirectory {
    /// Its place on every machine.
    pub path: PathBuf,
    /// Its own, and then those of the directories above it.
    accesses: Vec<Access>,
}

/// All of a [`SingleFile`] but its content, which may be secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// Its place on every machine.
    pub path: PathBuf,
    checksum: String,
    access: Access,
    parents: Vec<Access>,
}

/// What a [`SingleFile`] has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// The bytes of a regular file.
    Base64(String),
    /// The target of a link.
    Link(PathBuf),
}

impl Content {
    /// That of a regular file.
    pub fn of(bytes: &[u8]) -> Self {
        Self::Base64(BASE64_STANDARD.encode(bytes))
    }

    fn checksum(&self) -> String {
        let digest = match self {
            Self::Base64(text) => Sha256::new_with_prefix(PREFIX_OF_FILE).chain_update(text),
            Self::Link(target) => {
                Sha256::new_with_prefix("link ").chain_update(target.as_os_str().as_encoded_bytes())
            }
        };
        BASE64_STANDARD.encode(digest.finalize())
    }
}

impl Summary {
    /// Like [`SingleFile::read_for`], but it never has the content in memory.
    pub fn read_for(service: &Service, path: &Path) -> anyhow::Result<Option<Self>> {
        Self::read_with(path, owners_for(service))
    }

    fn read_with(path: &Path, owner: fn(AccountKind, u32) -> Owner) -> anyhow::Result<Option<Self>> {
        let summarize =
            |(checksum, access, parents)| Self { path: path.to_owned(), checksum, access, parents };
        Ok(read_parts(path, owner, read_checksum)?.map(summarize))
    }

    /// The file with this content, whether or not that has the right checksum.
    pub fn with_content(&self, content: Content) -> SingleFile {
        SingleFile {
            path: self.path.clone(),
            content,
            access: self.access.clone(),
            parents: self.parents.clone(),
        }
    }

    /// Whether this machine has the file already, with the same content, mode and owners. It blocks.
    pub fn is_here(&self) -> anyhow::Result<bool> {
        let own = Self::read_with(&self.path, Owner::by_id)?;
        Ok(own.is_some_and(|own| {
            own.checksum == self.checksum && own.access.as_numbers() == self.access.as_numbers()
        }))
    }

    /// The accounts that this machine needs for the file, and for the directories that it lacks.
    pub fn owners(&self) -> Vec<(AccountKind, String)> {
        let missing = missing_directories(parent(&self.path), &self.parents).map(|(_, access)| access);
        missing.chain([&self.access]).flat_map(Access::names).collect()
    }
}

impl EmptyDirectory {
    /// It blocks.
    ///
    /// # Errors
    /// If there is no directory at this path.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        let accesses =
            accesses_from(path, Owner::by_name).with_context(|| format!("cannot read {}", path.display()))?;
        Ok(Self { path: path.to_owned(), accesses })
    }

    /// The accounts that this machine needs for it.
    pub fn owners(&self) -> Vec<(AccountKind, String)> {
        missing_directories(&self.path, &self.accesses).flat_map(|(_, access)| access.names()).collect()
    }

    /// Creates it, and the directories above it that this machine lacks. It blocks.
    ///
    /// # Errors
    /// If one of those cannot be created.
    pub fn create(&self) -> anyhow::Result<()> {
        create_directories(&self.path, &self.accesses)?;
        managed_service::sync_file_system(&self.path)
    }
}

impl SingleFile {
    /// `None` if there is nothing at this path. It blocks.
    ///
    /// # Errors
    /// If it cannot be read, is too large, or is neither a file nor a link.
    pub fn read(path: &Path) -> anyhow::Result<Option<Self>> {
        Self::read_with(path, Owner::by_name)
    }

    /// Like [`Self::read`], with its owners as this service knows them.
    ///
    /// # Errors
    /// The same.
    pub fn read_for(service: &Service, path: &Path) -> anyhow::Result<Option<Self>> {
        Self::read_with(path, owners_for(service))
    }

    /// Like [`Self::read`], but its owners keep their numbers on another machine.
    fn read_with_ids(path: &Path) -> anyhow::Result<Option<Self>> {
        Self::read_with(path, Owner::by_id)
    }

    fn read_with(path: &Path, owner: fn(AccountKind, u32) -> Owner) -> anyhow::Result<Option<Self>> {
        let assemble = |(content, access, parents)| Self { path: path.to_owned(), content, access, parents };
        Ok(read_parts(path, owner, read_content)?.map(assemble))
    }

    /// It and the directories above it as a backup lists them, with the content of a regular file. `id_of` knows the
    /// owners that go by name.
    pub fn into_listed(
        self,
        id_of: &dyn Fn(AccountKind, &str) -> u32,
    ) -> anyhow::Result<(Vec<standby_backup::SingleFile>, Vec<u8>)> {
        let (kind, content) = match self.content {
            Content::Link(target) => (standby_backup::Kind::Link(target), Vec::new()),
            Content::Base64(text) => {
                let content = BASE64_STANDARD.decode(text)?;
                (standby_backup::Kind::File { sha256: sha256_of(&content[..], |_| Ok(()))? }, content)
            }
        };
        Ok((listed(&self.path, (kind, self.access, self.parents), id_of), content))
    }

    /// Whether this machine has it already, with the same content, mode and owners. It blocks.
    ///
    /// # Errors
    /// If this machine's file cannot be read.
    pub fn is_here(&self) -> anyhow::Result<bool> {
        self.summary().is_here()
    }

    /// All but its content.
    pub fn summary(&self) -> Summary {
        Summary {
            path: self.path.clone(),
            checksum: self.content.checksum(),
            access: self.access.clone(),
            parents: self.parents.clone(),
        }
    }

    /// Puts it in its place, durably. A file that is there and differs is first kept below `replaced`, and the path of
    /// that copy is returned. It blocks, and can be repeated.
    ///
    /// # Errors
    /// If a file cannot be read or written. This machine's own is then still in its place.
    pub fn install(&self, replaced: &Path) -> anyhow::Result<Option<PathBuf>> {
        if self.is_here()? {
            return Ok(None);
        }

        let kept = Self::read(&self.path)?.map(|own| own.keep_below(replaced)).transpose()?;
        let written =
            create_directories(parent(&self.path), &self.parents).and_then(|()| self.write_to(&self.path));
        written.with_context(|| format!("cannot write {}", self.path.display()))?;
        Ok(kept)
    }

    /// The accounts that this machine needs for it.
    pub fn owners(&self) -> Vec<(AccountKind, String)> {
        self.summary().owners()
    }

    /// Moves this machine's file below `replaced`, and returns where it is now. `None` if there is none. It blocks.
    ///
    /// # Errors
    /// If it cannot be kept. It is then still in its place.
    pub fn take_away(path: &Path, replaced: &Path) -> anyhow::Result<Option<PathBuf>> {
        let Some(own) = Self::read(path)? else { return Ok(None) };
        let kept = own.keep_below(replaced)?;

        let entry = Entry::at(path)?;
        entry.remove()?;
        entry.directory().reader()?.sync_all()?;
        Ok(Some(kept))
    }

    /// Undoes [`Self::install`] or [`Self::take_away`], which has returned `kept`. It blocks.
    ///
    /// # Errors
    /// If a file cannot be read or written.
    pub fn put_back(path: &Path, kept: Option<&Path>) -> anyhow::Result<()> {
        let Some(kept) = kept else { return Ok(Entry::at(path)?.remove()?) };

        let own = Self::read_with_ids(kept)?.with_context(|| format!("{} is gone", kept.display()))?;
        own.write_to(path)?;
        Ok(Entry::at(kept)?.remove()?)
    }

    fn keep_below(&self, replaced: &Path) -> anyhow::Result<PathBuf> {
        let first = replaced.join(self.path.strip_prefix("/").unwrap_or(&self.path));
        let mut places =
            (1..=MOST_REPLACED_VERSIONS).map(|number| first.with_added_extension(number.to_string()));
        let place = places.find(|place| place.symlink_metadata().is_err());
        let place =
            place.with_context(|| format!("{} has too many versions: delete some", first.display()))?;

        let keep = || {
            // The directories above the original may have been what kept other users out.
            Handle::create_directories(replaced, 0o755)?.set_mode(0o700)?;
            Handle::create_directories(parent(&place), 0o755)?;
            self.write_to(&place)
        };
        keep().with_context(|| format!("cannot keep {} as {}", self.path.display(), place.display()))?;
        Ok(place)
    }

    fn write_to(&self, place: &Path) -> anyhow::Result<()> {
        let place = Entry::at(place)?;
        let directory = place.directory();
        let unfinished = directory.entry(UNFINISHED);
        // It may be left from an attempt that was interrupted.
        unfinished.remove()?;

        let created = match &self.content {
            Content::Link(target) => unfinished.create_link(target)?,
            Content::Base64(text) => unfinished.create_file(&BASE64_STANDARD.decode(text)?)?,
        };
        self.access.give_to(&created).inspect_err(|_| drop(unfinished.remove()))?;

        directory.sync_file_system()?;
        unfinished.replace(&place)?;
        Ok(directory.reader()?.sync_all()?)
    }
}

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

/// What was made of a file's content, its access, and that of the directories above it.
type Parts<T> = (T, Access, Vec<Access>);

/// `None` if there is nothing at this path.
fn read_parts<T>(
    path: &Path,
    owner: fn(AccountKind, u32) -> Owner,
    read: impl FnOnce(&Handle) -> anyhow::Result<T>,
) -> anyhow::Result<Option<Parts<T>>> {
    let file = match Entry::at(path).and_then(|entry| entry.open()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file.map_err(anyhow::Error::from),
    };

    let read = |file: Handle| {
        let parents = accesses_from(parent(path), owner)?;
        Ok((read(&file)?, Access::of(&file.metadata()?, owner), parents))
    };
    file.and_then(read).map(Some).with_context(|| format!("cannot read {}", path.display()))
}

/// A file of this machine and the directories above it, as a backup lists them. It blocks.
pub fn list_for_backup(path: &Path) -> anyhow::Result<Vec<standby_backup::SingleFile>> {
    let kind_of = |file: &Handle| match file.metadata()?.is_symlink() {
        true => Ok(standby_backup::Kind::Link(file.link_target()?)),
        false => Ok(standby_backup::Kind::File { sha256: sha256_of(open_content(file)?, |_| Ok(()))? }),
    };
    let parts = read_parts(path, Owner::by_id, kind_of)?;
    Ok(listed(path, parts.with_context(|| format!("{} has just gone", path.display()))?, &|_, _| 0))
}

fn listed(
    path: &Path,
    (kind, access, parents): Parts<standby_backup::Kind>,
    id_of: &dyn Fn(AccountKind, &str) -> u32,
) -> Vec<standby_backup::SingleFile> {
    let number = |kind, owner: Owner| match owner {
        Owner::Name(name) => id_of(kind, &name),
        Owner::Id(id) => id,
    };
    let entry =
        |(path, (kind, access)): (&Path, (standby_backup::Kind, Access))| standby_backup::SingleFile {
            path: path.to_owned(),
            mode: access.mode,
            uid: number(AccountKind::User, access.user),
            gid: number(AccountKind::Group, access.group),
            kind,
        };

    let directories = parents.into_iter().map(|access| (standby_backup::Kind::Directory, access));
    path.ancestors().zip(std::iter::once((kind, access)).chain(directories)).map(entry).collect()
}

/// Fails unless it is a regular file that is small enough to be copied.
pub fn open_content(file: &Handle) -> anyhow::Result<impl Read + use<>> {
    let found = file.metadata()?;
    ensure!(found.is_file(), "it is not a regular file");
    ensure!(
        found.len() <= LARGEST_SINGLE_FILE,
        "it is too large to be copied: move it into a mirrored directory"
    );
    Ok(file.reader()?.take(LARGEST_SINGLE_FILE))
}

fn read_content(file: &Handle) -> anyhow::Result<Content> {
    if file.metadata()?.is_symlink() {
        return Ok(Content::Link(file.link_target()?));
    }

    let mut bytes = Vec::new();
    open_content(file)?.read_to_end(&mut bytes)?;
    Ok(Content::of(&bytes))
}

/// What [`Content::checksum`] gives.
fn read_checksum(file: &Handle) -> anyhow::Result<String> {
    if file.metadata()?.is_symlink() {
        return Ok(Content::Link(file.link_target()?).checksum());
    }

    let mut content = open_content(file)?;
    let mut digest = Sha256::new_with_prefix(PREFIX_OF_FILE);
    let mut piece = Vec::new();
    while content.by_ref().take(PIECE_BYTES).read_to_end(&mut piece)? > 0 {
        digest.update(BASE64_STANDARD.encode(&piece));
        piece.clear();
    }
    Ok(BASE64_STANDARD.encode(digest.finalize()))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

    use testkit::TempDir;

    use super::*;

    #[test]
    fn each_version_that_is_replaced_is_kept() {
        let top = TempDir::new();
        let replaced = top.join("replaced");
        let path = top.write("wiki.conf", b"\xff theirs");
        fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
        let theirs = SingleFile::read(&path).unwrap().unwrap();

        let kept = ["ours", "ours again"].map(|text| {
            fs::write(&path, text).unwrap();
            theirs.install(&replaced).unwrap().unwrap()
        });

        assert_eq!(kept.map(|kept| fs::read_to_string(kept).unwrap()), ["ours", "ours again"]);
        assert_eq!(fs::read(&path).unwrap(), b"\xff theirs");
        assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o640);
        assert_eq!(theirs.install(&replaced).unwrap(), None);
    }

    #[test]
    fn a_summary_that_is_read_in_pieces_equals_that_of_the_whole_file() {
        let top = TempDir::new();
        for length in [0, 1, PIECE_BYTES, 2 * PIECE_BYTES + 1] {
            let path = top.write("program", testkit::Rng::new(1).bytes(length as usize));
            let whole = SingleFile::read(&path).unwrap().unwrap();
            assert_eq!(Summary::read_with(&path, Owner::by_name).unwrap(), Some(whole.summary()));
        }
    }

    #[test]
    fn a_link_is_copied_as_a_link_and_missing_directories_get_their_modes() {
        let top = TempDir::new();
        let private = top.join("private");
        fs::create_dir(&private).unwrap();
        fs::set_permissions(&private, Permissions::from_mode(0o710)).unwrap();
        symlink("nowhere", private.join("key")).unwrap();
        let link = SingleFile::read(&private.join("key")).unwrap().unwrap();

        fs::remove_dir_all(&private).unwrap();
        assert_eq!(SingleFile::read(&link.path).unwrap(), None);
        assert_eq!(link.install(&top.join("replaced")).unwrap(), None);

        assert_eq!(link.path.read_link().unwrap(), Path::new("nowhere"));
        assert_eq!(private.metadata().unwrap().mode() & 0o777, 0o710);
        assert!(SingleFile::read(&private).is_err());
    }
}
