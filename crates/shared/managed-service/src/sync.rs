//! Puts on disk what other programs have written, such as the links of `systemctl enable`.

use std::fs::File;
use std::io;
use std::path::Path;

use anyhow::Context;
use rustix::io::retry_on_intr;

/// Syncs the whole file system that has this path.
///
/// # Errors
/// If the path cannot be opened, or the disk has failed a write.
pub fn sync_file_system(path: &Path) -> anyhow::Result<()> {
    let sync = || {
        let file = File::open(path)?;
        // A file system in user space can report an interruption here, for example after a writer was killed.
        retry_on_intr(|| rustix::fs::syncfs(&file)).map_err(io::Error::from)
    };
    sync().with_context(|| format!("cannot sync the file system of {}: check its disk", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_names_the_path() {
        sync_file_system(Path::new("/proc")).unwrap();

        let error = sync_file_system(Path::new("/proc/missing")).unwrap_err();
        assert!(error.to_string().contains("file system of /proc/missing"), "{error}");
    }
}
