//! Compares a copy with its original, byte by byte.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use rustix::buffer::spare_capacity;
use rustix::io::Errno;

const CHUNK: u64 = 1 << 20;
/// The kernel's limit, for a value and for the list of names.
const LARGEST_ATTRIBUTE: usize = 1 << 16;

/// A path in `copy` that differs. Times do not count, since file systems round them differently.
pub(super) fn difference(original: &Path, copy: &Path) -> anyhow::Result<Option<PathBuf>> {
    let mut pending = vec![(original.to_owned(), copy.to_owned())];
    while let Some((original, copy)) = pending.pop() {
        let failed = || format!("cannot compare {} with {}", copy.display(), original.display());
        if !are_equal(&original, &copy).with_context(failed)? {
            return Ok(Some(copy));
        }

        if original.symlink_metadata().with_context(failed)?.is_dir() {
            let names = sorted_names(&original).with_context(failed)?;
            pending.extend(names.iter().map(|name| (original.join(name), copy.join(name))));
        }
    }
    Ok(None)
}

/// Of a directory, this compares only the names of the entries.
fn are_equal(original: &Path, copy: &Path) -> io::Result<bool> {
    let expected = original.symlink_metadata()?;
    let found = copy.symlink_metadata()?;
    if expected.dev() == found.dev() && expected.ino() == found.ino() {
        return Ok(true);
    }

    let attributes = |file: &Metadata| (file.mode(), file.uid(), file.gid(), file.rdev());
    if attributes(&expected) != attributes(&found) || !has_extended_attributes_of(original, copy)? {
        return Ok(false);
    }

    match expected.file_type() {
        kind if kind.is_dir() => Ok(sorted_names(original)? == sorted_names(copy)?),
        kind if kind.is_symlink() => Ok(original.read_link()? == copy.read_link()?),
        kind if kind.is_file() => Ok(expected.len() == found.len() && have_same_bytes(original, copy)?),
        _ => Ok(true),
    }
}

/// The copy may have more, which it has inherited from its directory.
fn has_extended_attributes_of(original: &Path, copy: &Path) -> io::Result<bool> {
    let found = extended_attributes(copy)?;
    Ok(extended_attributes(original)?.iter().all(|(name, value)| found.get(name) == Some(value)))
}

fn have_same_bytes(original: &Path, copy: &Path) -> io::Result<bool> {
    let original = File::open(original)?;
    let copy = File::open(copy)?;
    let mut expected = Vec::new();
    let mut found = Vec::new();

    loop {
        expected.clear();
        found.clear();
        (&original).take(CHUNK).read_to_end(&mut expected)?;
        (&copy).take(CHUNK).read_to_end(&mut found)?;

        if expected != found || expected.is_empty() {
            return Ok(expected == found);
        }
    }
}

pub(super) fn sorted_names(directory: &Path) -> io::Result<Vec<OsString>> {
    let entries = directory.read_dir()?;
    let mut names = entries.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    names.sort();
    Ok(names)
}

/// Without SELinux's label and Btrfs's properties, which belong to the place.
pub(super) fn extended_attributes(path: &Path) -> io::Result<BTreeMap<Vec<u8>, Vec<u8>>> {
    let mut list = Vec::with_capacity(LARGEST_ATTRIBUTE);
    match rustix::fs::llistxattr(path, spare_capacity(&mut list)) {
        Ok(_) | Err(Errno::NOTSUP) => {}
        Err(error) => return Err(error.into()),
    }

    let is_of_file =
        |name: &&[u8]| !matches!(*name, b"" | b"security.selinux") && !name.starts_with(b"btrfs.");
    let with_value = |name: &[u8]| {
        let mut value = Vec::with_capacity(LARGEST_ATTRIBUTE);
        rustix::fs::lgetxattr(path, name, spare_capacity(&mut value))?;
        Ok((name.to_vec(), value))
    };
    list.split(|byte| *byte == 0).filter(is_of_file).map(with_value).collect()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn each_kind_of_difference_is_found() {
        for (change, differs_at) in [
            ("true", None),
            ("printf x | dd of=d/large bs=1K seek=1500 conv=notrunc status=none", Some("d/large")),
            ("truncate -s 1M d/large", Some("d/large")),
            ("chmod u+x d/large", Some("d/large")),
            ("rm d/large", Some("d")),
            ("touch d/more", Some("d")),
            ("ln -sfn elsewhere link", Some("link")),
            ("rm link; mkdir link", Some("link")),
        ] {
            let top = testkit::TempDir::new();
            let line =
                format!("mkdir -p a/d; truncate -s 2M a/d/large; ln -s d a/link; cp -a a b; cd b; {change}");
            assert!(Command::new("sh").args(["-ec", &line]).current_dir(&*top).status().unwrap().success());

            let found = difference(&top.join("a"), &top.join("b")).unwrap();
            assert_eq!(found, differs_at.map(|path| top.join("b").join(path)), "{change}");
        }
    }
}
