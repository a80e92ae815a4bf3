//! Compares a copy with its original, byte by byte.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::Context;
use mirror::next_data;
use safe_path::{Entry, Handle};

const CHUNK: u64 = 1 << 20;

/// A path in `copy` that differs. Times do not count, since file systems round them differently.
pub(super) fn difference(original: &Path, copy: &Path) -> anyhow::Result<Option<PathBuf>> {
    let failed = |path: &Path| format!("cannot compare {} with {}", path.display(), original.display());
    let entry_at = |path: &Path| Entry::at(path).with_context(|| failed(copy));

    let mut pending = vec![(copy.to_owned(), entry_at(original)?, entry_at(copy)?)];
    while let Some((path, original, copy)) = pending.pop() {
        let original = original.open().with_context(|| failed(&path))?;
        let copy = copy.open().with_context(|| failed(&path))?;
        if !are_equal(&original, &copy).with_context(|| failed(&path))? {
            return Ok(Some(path));
        }

        if original.metadata().with_context(|| failed(&path))?.is_dir() {
            let names = original.names().with_context(|| failed(&path))?;
            pending
                .extend(names.iter().map(|name| (path.join(name), original.entry(name), copy.entry(name))));
        }
    }
    Ok(None)
}

/// Of a directory, this compares only the names of the entries.
fn are_equal(original: &Handle, copy: &Handle) -> io::Result<bool> {
    let expected = original.metadata()?;
    let found = copy.metadata()?;
    if expected.dev() == found.dev() && expected.ino() == found.ino() {
        return Ok(true);
    }

    let attributes = |file: &Metadata| (file.mode(), file.uid(), file.gid(), file.rdev());
    if attributes(&expected) != attributes(&found) || !has_extended_attributes_of(original, copy)? {
        return Ok(false);
    }

    match expected.file_type() {
        kind if kind.is_dir() => Ok(original.names()? == copy.names()?),
        kind if kind.is_symlink() => Ok(original.link_target()? == copy.link_target()?),
        kind if kind.is_file() => {
            Ok(expected.len() == found.len() && have_same_bytes(original, copy, found.len())?)
        }
        _ => Ok(true),
    }
}

/// The copy may have more, which it has inherited from its directory.
fn has_extended_attributes_of(original: &Handle, copy: &Handle) -> io::Result<bool> {
    let found = copy.extended_attributes()?;
    Ok(original.extended_attributes()?.iter().all(|(name, value)| found.get(name) == Some(value)))
}

/// Both have this length. What is a hole in both is not read.
fn have_same_bytes(original: &Handle, copy: &Handle, length: u64) -> io::Result<bool> {
    let original = original.reader()?;
    let copy = copy.reader()?;
    let mut expected = vec![0; CHUNK.min(length) as usize];
    let mut found = expected.clone();

    let mut offset = 0;
    loop {
        let data = [next_data(&original, offset..length)?, next_data(&copy, offset..length)?];
        let Some(data) = data.into_iter().flatten().min_by_key(|data| data.start) else { return Ok(true) };

        for start in data.clone().step_by(CHUNK as usize) {
            let count = CHUNK.min(data.end - start) as usize;
            original.read_exact_at(&mut expected[..count], start)?;
            copy.read_exact_at(&mut found[..count], start)?;

            if expected[..count] != found[..count] {
                return Ok(false);
            }
        }
        offset = data.end;
    }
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
            ("dd if=/dev/zero of=d/large bs=1K seek=1500 count=8 conv=notrunc status=none", None),
            ("truncate -s 0 d/large; truncate -s 1T d/large", Some("d/large")),
            ("chmod u+x d/large", Some("d/large")),
            ("rm d/large", Some("d")),
            ("touch d/more", Some("d")),
            ("ln -sfn elsewhere link", Some("link")),
            ("rm link; mkdir link", Some("link")),
        ] {
            let top = testkit::TempDir::new();
            let line = format!(
                "mkdir -p a/d; echo data >a/d/large; truncate -s 1T a/d/large; ln -s d a/link; cp -a a b; cd b; {change}"
            );
            assert!(Command::new("sh").args(["-ec", &line]).current_dir(&*top).status().unwrap().success());

            let found = difference(&top.join("a"), &top.join("b")).unwrap();
            assert_eq!(found, differs_at.map(|path| top.join("b").join(path)), "{change}");
        }
    }
}
