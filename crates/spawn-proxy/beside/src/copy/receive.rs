//! The target's side of a copy.

use std::fs::{self, File, Permissions};
use std::io::{self, BufReader, ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, lchown, symlink};
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, bail, ensure};
use rustix::fs::{AtFlags, CWD, Mode, Timespec, Timestamps, XattrFlags};
use tar::{Archive, Entry, Header};

use super::{Attributes, CHANGE, Change, extended_names};
use crate::directory::listing;

const WRITE_SIZE: usize = 1 << 20;

/// Applies one pass to the copy in `root`. `on_begin` is told how much room the source's files take.
pub(crate) fn receive(
    archive: impl Read,
    root: &Path,
    is_last_pass: bool,
    on_begin: impl Fn(u64) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    // Each change inside a directory changes its time, and its mode may forbid them.
    let mut directories = Vec::new();

    for entry in Archive::new(archive).entries()? {
        let mut entry = entry?;
        let path = below(root, &entry.path()?)?;

        match change_of(&mut entry)? {
            Change::Begin { bytes } => on_begin(bytes)?,
            Change::Directory(attributes) => {
                fs::create_dir_all(&path)?;
                directories.extend(is_last_pass.then(|| (path, entry.header().clone(), attributes)));
            }
            Change::End { failure: Some(failure) } => bail!("the source says: {failure}"),
            Change::End { failure: None } => {
                let mut deepest_first = directories.iter().rev();
                return deepest_first
                    .try_for_each(|(path, header, attributes)| set_attributes(path, header, attributes));
            }
            change => apply(&mut entry, &change, root, &path)
                .with_context(|| format!("cannot write {}", path.display()))?,
        }
    }
    bail!("the source has broken the copy off")
}

fn change_of(entry: &mut Entry<'_, impl Read>) -> anyhow::Result<Change> {
    let mut extensions = entry.pax_extensions()?.into_iter().flatten().flatten();
    let change =
        extensions.find(|extension| extension.key() == Ok(CHANGE)).context("the archive is not a copy")?;
    Ok(serde_json::from_slice(change.value_bytes())?)
}

fn below(root: &Path, path: &Path) -> anyhow::Result<PathBuf> {
    let is_plain = path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
    ensure!(is_plain, "the archive names {}, which is outside the directory", path.display());
    Ok(root.join(path).components().collect())
}

fn apply(entry: &mut Entry<'_, impl Read>, change: &Change, root: &Path, path: &Path) -> anyhow::Result<()> {
    let link_target = entry.link_name()?.unwrap_or_default().into_owned();

    match change {
        Change::Remove => listing::remove(path)?,
        Change::Blocks { offset } => {
            let mut file = open_to_write(path)?;
            file.seek(SeekFrom::Start(*offset))?;

            let size = usize::try_from(entry.size())?.min(WRITE_SIZE);
            io::copy(&mut BufReader::with_capacity(size, entry), &mut file)?;
        }
        Change::File { size, attributes } => {
            open_to_write(path)?.set_len(*size)?;
            set_attributes(path, entry.header(), attributes)?;
        }
        Change::Symlink => {
            symlink(link_target, path)?;
            set_owner(path, entry.header())?;
        }
        Change::HardLink => fs::hard_link(below(root, &link_target)?, path)?,
        Change::Fifo(attributes) => {
            rustix::fs::mkfifoat(CWD, path, Mode::RUSR | Mode::WUSR)?;
            set_attributes(path, entry.header(), attributes)?;
        }
        Change::Begin { .. } | Change::Directory(_) | Change::End { .. } => {}
    }
    Ok(())
}

/// The first pass may have made the file read-only.
fn open_to_write(path: &Path) -> io::Result<File> {
    let open = || File::options().write(true).create(true).truncate(false).mode(0o600).open(path);

    match open() {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            fs::set_permissions(path, Permissions::from_mode(0o600))?;
            open()
        }
        opened => opened,
    }
}

fn set_attributes(path: &Path, header: &Header, attributes: &Attributes) -> anyhow::Result<()> {
    // Others are from the first pass, or inherited from a directory.
    let is_unwanted = |name: &Vec<u8>| attributes.extended.iter().all(|(wanted, _)| wanted != name);
    for name in extended_names(path)?.into_iter().filter(is_unwanted) {
        rustix::fs::lremovexattr(path, &name[..])?;
    }

    for (name, value) in &attributes.extended {
        rustix::fs::lsetxattr(path, &name[..], value, XattrFlags::empty())
            .with_context(|| format!("cannot set the attribute {}", String::from_utf8_lossy(name)))?;
    }

    // A new owner clears the bit for setuid, so the mode follows.
    set_owner(path, header)?;
    fs::set_permissions(path, Permissions::from_mode(header.mode()?))?;

    let time = Timespec { tv_sec: attributes.modified.0, tv_nsec: attributes.modified.1 };
    let times = Timestamps { last_access: time, last_modification: time };
    Ok(rustix::fs::utimensat(CWD, path, &times, AtFlags::empty())?)
}

/// Without privileges, the files belong to the wrapper's user, who also runs the service.
fn set_owner(path: &Path, header: &Header) -> anyhow::Result<()> {
    match lchown(path, Some(header.uid()?.try_into()?), Some(header.gid()?.try_into()?)) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
        changed => Ok(changed?),
    }
}
