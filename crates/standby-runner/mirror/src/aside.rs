//! Keeps a version of a file that a refill is about to overwrite, in case it was the good one.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use twox_hash::XxHash3_128;

use crate::path::RelativePath;
use crate::ranges::BLOCK;
use crate::tree::{Tree, is_unreadable, read_at};

/// The limits of the directory. Nothing is removed to stay within them, since any file may be the last good one.
pub(crate) const MOST_BYTES: u64 = 1 << 30;
const MOST_FILES: usize = 1000;
/// Of a larger file, only the blocks that differ are kept.
pub(crate) const LARGEST_WHOLE_FILE: u64 = 256 << 20;
/// Leaves space for the checksum in a name of 255 bytes.
const LONGEST_NAME: usize = 200;
/// The name of a copy that is being made, or was interrupted. Its original is still in place.
pub const UNFINISHED: &str = "unfinished";

/// Copies a file into `directory`, which is on the same disk, and returns the copy's path. `None` if it is not a
/// regular file.
///
/// If the whole file does not fit, the copy has only `blocks`, at their offsets, and its name ends in `.blocks`. The
/// name has a checksum of the content, so the same version is never there twice. Only one thread may call it at once.
pub fn keep_aside(
    tree: &Tree,
    path: &RelativePath,
    blocks: &[u64],
    directory: &Path,
) -> io::Result<Option<PathBuf>> {
    let Some(inode) = tree.find(path)?.filter(|inode| inode.kind().is_file()) else { return Ok(None) };
    let size = inode.metadata()?.len();
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;

    // Half of the disk's room stays for the service.
    let used = used_by(directory)?;
    let room = MOST_BYTES.saturating_sub(used).min(tree.room()?.bytes / 2);

    // A refill may depend on keeping some blocks, as after a power cut, so whole files must leave room for that.
    let is_whole = size < room.min(LARGEST_WHOLE_FILE) && used + size <= MOST_BYTES / 2;
    let blocks = if is_whole { (0..size.div_ceil(BLOCK)).collect() } else { blocks.to_vec() };
    if !is_whole && (blocks.is_empty() || blocks.len() as u64 * BLOCK > room) {
        return Err(io::Error::new(io::ErrorKind::StorageFull, "it does not fit"));
    }

    let unfinished = directory.join(UNFINISHED);
    let copied = copy_blocks(&inode.open(false)?, &blocks, &unfinished);
    let checksum = copied.inspect_err(|_| drop(fs::remove_file(&unfinished)))?;

    let mut name = flat_name(path);
    name.extend(format!(".{checksum:016x}{}", if is_whole { "" } else { ".blocks" }).bytes());
    let kept = directory.join(OsStr::from_bytes(&name));
    fs::rename(&unfinished, &kept)?;
    File::open(directory)?.sync_all()?;
    Ok(Some(kept))
}

/// Too many files count as all of the bytes.
fn used_by(directory: &Path) -> io::Result<u64> {
    let mut used = 0;
    for (count, entry) in directory.read_dir()?.enumerate() {
        if count + 1 >= MOST_FILES {
            return Ok(MOST_BYTES);
        }
        used += entry?.metadata()?.blocks() * 512;
    }
    Ok(used)
}

/// Leaves a hole for a block that cannot be read. Returns a checksum of what it has copied.
fn copy_blocks(from: &File, blocks: &[u64], to: &Path) -> io::Result<u64> {
    let copy = File::create(to)?;
    let mut checksum = XxHash3_128::new();
    for offset in blocks.iter().map(|block| block.saturating_mul(BLOCK)) {
        let data = match read_at(from, offset, BLOCK as usize) {
            Err(error) if is_unreadable(&error) => continue,
            read => read?,
        };
        copy.write_all_at(&data, offset)?;
        checksum.write(&offset.to_le_bytes());
        checksum.write(&data);
    }

    copy.sync_all()?;
    Ok(checksum.finish_128() as u64)
}

/// The end of the path, with `%` for each slash.
fn flat_name(path: &RelativePath) -> Vec<u8> {
    let bytes = path.as_bytes();
    let end = &bytes[bytes.len().saturating_sub(LONGEST_NAME)..];
    end.iter().map(|byte| if *byte == b'/' { b'%' } else { *byte }).collect()
}
