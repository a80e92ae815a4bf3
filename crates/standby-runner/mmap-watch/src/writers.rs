//! Whether a file is still open for writing.

use std::fs::File;
use std::os::fd::AsRawFd;

/// The crate `libc` lacks it. It is the same on all architectures that Muster supports.
const F_SETSIG: i32 = 10;

/// Whether any process may have this file open for writing. A shared mapping counts, even if its descriptor is closed.
///
/// `file` must be open for reading only. A caller that does not own the file always gets `true`.
pub fn has_writer(file: &File) -> bool {
    // SAFETY: these commands take an integer, and touch no memory of this process.
    let succeeds = |command, value: i32| unsafe { libc::fcntl(file.as_raw_fd(), command, value) } == 0;

    // The kernel grants a read lease only if nobody can write. A writer that comes before the lease is given back
    // causes a signal, so that is set to one which is ignored by default.
    let is_granted = succeeds(F_SETSIG, libc::SIGURG) && succeeds(libc::F_SETLEASE, libc::F_RDLCK);
    if is_granted {
        succeeds(libc::F_SETLEASE, libc::F_UNLCK);
    }
    !is_granted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mapping_counts_after_its_descriptor_is_closed() {
        let (writer, path) = tempfile::NamedTempFile::new().unwrap().into_parts();
        writer.set_len(1).unwrap();
        let reader = File::open(&path).unwrap();

        let mapping = memmap2::MmapRaw::map_raw(&writer).unwrap();
        drop(writer);
        assert!(has_writer(&reader));

        drop(mapping);
        assert!(!has_writer(&reader));
    }
}
