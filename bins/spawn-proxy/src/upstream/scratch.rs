//! Files without a name, for data that is too large for memory and need not outlive the process.

use std::fs::File;
use std::io;
use std::path::Path;

use rand::RngExt;

/// Creates a file on the disk of `dir`. Its space is freed when it is closed.
pub(crate) fn file(dir: &Path) -> io::Result<File> {
    let path = dir.join(format!("scratch-{:016x}", rand::rng().random::<u64>()));
    let file = daemon::private::file_options().read(true).write(true).create_new(true).open(&path)?;
    std::fs::remove_file(path).map(|()| file)
}
