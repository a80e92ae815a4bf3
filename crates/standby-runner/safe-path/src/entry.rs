//! One name in an open directory.

use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{self, AtFlags, Mode, OFlags, RenameFlags};
use rustix::io::Errno;
use rustix::process::geteuid;

use crate::handle::Handle;

/// A name in an open directory. If it is a link, each method works on the link itself, or fails.
#[derive(Clone, Debug)]
pub struct Entry {
    directory: Handle,
    name: OsString,
}

impl Handle {
    /// One name in this directory, which need not exist.
    pub fn entry(&self, name: impl AsRef<OsStr>) -> Entry {
        Entry::new(self.clone(), name.as_ref())
    }
}

impl Entry {
    /// Opens the directory that has this path's last name.
    pub fn at(path: &Path) -> io::Result<Self> {
        match path.parent().zip(path.file_name()) {
            Some((parent, name)) => Ok(Handle::directory(parent)?.entry(name)),
            None => Ok(Handle::directory(path)?.entry(".")),
        }
    }

    fn new(directory: Handle, name: &OsStr) -> Self {
        debug_assert!(!name.as_encoded_bytes().contains(&b'/'), "{name:?} is a path");
        Self { directory, name: name.to_owned() }
    }

    /// The directory that it is in.
    pub fn directory(&self) -> &Handle {
        &self.directory
    }

    /// Its name in that directory.
    pub fn name(&self) -> &OsStr {
        &self.name
    }

    /// Opens whatever has this name now.
    pub fn open(&self) -> io::Result<Handle> {
        self.directory.open_entry(&self.name, OFlags::empty())
    }

    /// Describes whatever has this name now.
    pub fn metadata(&self) -> io::Result<Metadata> {
        self.alias().symlink_metadata()
    }

    /// Creates a directory that only its creator can enter. So nobody can interfere with what is built in it, until it
    /// gets another owner or mode.
    pub fn create_private_directory(&self) -> io::Result<Handle> {
        fs::mkdirat(&self.directory, &self.name, Mode::RWXU)?;
        let created = self.directory.open_directory(&self.name)?;

        let is_of_another_user = geteuid().is_root() && created.metadata()?.uid() != 0;
        if is_of_another_user || !created.names()?.is_empty() {
            return Err(replaced());
        }
        Ok(created)
    }

    /// Creates a file that only its creator can read, and fails if the name is taken.
    pub fn create_writer(&self) -> io::Result<File> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        Ok(fs::openat(&self.directory, &self.name, flags, Mode::RUSR | Mode::WUSR)?.into())
    }

    /// Like [`Self::create_writer`], and fills the file.
    pub fn create_file(&self, content: &[u8]) -> io::Result<Handle> {
        let mut file = self.create_writer()?;
        file.write_all(content)?;
        Ok(Handle::of_file(file))
    }

    /// Creates a symbolic link, and opens it.
    pub fn create_link(&self, target: &Path) -> io::Result<Handle> {
        fs::symlinkat(target, &self.directory, &self.name)?;

        let created = self.open()?;
        if created.metadata()?.is_symlink() { Ok(created) } else { Err(replaced()) }
    }

    /// Fails if `to` exists.
    pub fn rename(&self, to: &Self) -> io::Result<()> {
        match fs::renameat_with(&self.directory, &self.name, &to.directory, &to.name, RenameFlags::NOREPLACE)
        {
            // Some file systems lack that flag.
            Err(Errno::INVAL) if to.open().is_ok() => Err(Errno::EXIST.into()),
            Err(Errno::INVAL) => self.replace(to),
            renamed => Ok(renamed?),
        }
    }

    /// Takes the place of a file, or of an empty directory.
    pub fn replace(&self, old: &Self) -> io::Result<()> {
        Ok(fs::renameat(&self.directory, &self.name, &old.directory, &old.name)?)
    }

    /// Removes a file or a whole directory, if it exists.
    pub fn remove(&self) -> io::Result<()> {
        match fs::unlinkat(&self.directory, &self.name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => Ok(()),
            // This works on open directories too, and follows no link.
            Err(Errno::ISDIR) => std::fs::remove_dir_all(self.alias()),
            Err(error) => Err(error.into()),
        }
    }

    /// A path for calls that take no descriptor. Only use it with those that do not follow a link at its end.
    pub fn alias(&self) -> PathBuf {
        self.directory.alias().join(&self.name)
    }
}

fn replaced() -> io::Error {
    io::Error::other("another program has replaced it just now")
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use testkit::{TempDir, snapshot};

    use super::*;

    #[test]
    fn nothing_that_is_done_to_a_link_reaches_its_target() {
        let top = TempDir::new();
        let outside = TempDir::new();
        outside.write("file", "kept");
        let before = snapshot(&outside);

        for target in [outside.to_path_buf(), outside.join("file"), outside.join("missing")] {
            symlink(&target, top.join("link")).unwrap();
            let entry = Entry::at(&top.join("link")).unwrap();
            let link = entry.open().unwrap();

            assert!(entry.create_file(b"").is_err() && entry.create_private_directory().is_err());
            assert!(link.reader().is_err() && link.names().is_err());
            assert!(entry.directory().below(Path::new("link/file")).is_err());
            link.set_mode(0o777).unwrap();
            let _ = link.set_extended_attribute(b"user.mark", b"1");

            entry.remove().unwrap();
            assert_eq!(snapshot(&outside), before);
        }
    }

    #[test]
    fn an_entry_stays_in_its_directory_when_a_link_takes_that_name() {
        let top = TempDir::new();
        let outside = TempDir::new();
        fs::create_dir(top.join("directory")).unwrap();
        let entry = Entry::at(&top.join("directory/new")).unwrap();

        fs::rename(top.join("directory"), top.join("moved")).unwrap();
        symlink(&*outside, top.join("directory")).unwrap();
        entry.create_file(b"").unwrap();

        assert!(top.join("moved/new").exists() && !outside.join("new").exists());
    }

    #[test]
    fn a_rename_overwrites_nothing() {
        let top = TempDir::new();
        let [from, to] = ["from", "to"].map(|name| Entry::at(&top.write(name, name)).unwrap());

        assert_eq!(from.rename(&to).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read_to_string(top.join("to")).unwrap(), "to");
    }
}
