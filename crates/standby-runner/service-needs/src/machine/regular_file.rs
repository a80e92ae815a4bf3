//! Reads a file that the service may replace at any moment, for example with a pipe, which would block for ever.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use rustix::fs::{Mode, OFlags};

/// Returns at most `limit` bytes. It fails for a link, and for anything else that is not a regular file.
pub fn read(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOFOLLOW | OFlags::NOCTTY | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }

    let mut content = Vec::new();
    file.take(limit).read_to_end(&mut content)?;
    Ok(content)
}

#[cfg(test)]
mod tests {
    use rustix::fs::{CWD, mkfifoat};

    use super::*;

    #[test]
    fn a_pipe_and_a_link_are_refused_and_a_long_file_is_cut() {
        let directory = testkit::TempDir::new();
        let file = directory.write("file", "settings");
        mkfifoat(CWD, directory.join("pipe"), Mode::RUSR).unwrap();
        std::os::unix::fs::symlink(&file, directory.join("link")).unwrap();

        assert_eq!(read(&file, 3).unwrap(), b"set");
        assert!(read(&directory.join("pipe"), 3).is_err());
        assert!(read(&directory.join("link"), 3).is_err());
    }
}
