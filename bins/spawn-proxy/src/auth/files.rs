//! Reads credential files, and checks that only their owner can write them.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use zeroize::Zeroizing;

/// Maximum file size, in bytes.
const LARGEST: u64 = 16 * 1024 * 1024;

/// The text of a file, with a warning if every user of this host may read it.
#[derive(Debug)]
pub(super) struct ProtectedFile {
    pub(super) text: Zeroizing<String>,
    /// A warning for the operator.
    pub(super) warning: Option<String>,
}

/// Reads a file that only its owner may write.
///
/// # Errors
/// If it cannot be read, is too large, or is writable by others.
pub(super) fn read(path: &Path) -> Result<ProtectedFile, String> {
    let failed = |source| text_file::Error::Read { path: path.to_owned(), source }.to_string();
    // Check the mode of the open file, so that it cannot be swapped in between.
    let file = File::open(path).map_err(failed)?;
    let mode = file.metadata().map_err(failed)?.mode() & 0o777;
    if mode & 0o022 != 0 {
        return Err(format!("{}: others may write it (mode {mode:03o}): chmod go-w it", path.display()));
    }
    let text = text_file::text_of(Ok(file), path, LARGEST).map_err(|error| error.to_string())?;
    let warning = (mode & 0o004 != 0)
        .then(|| format!("everybody on this host may read it (mode {mode:03o}): chmod o-r it"));
    Ok(ProtectedFile { text, warning })
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_file_that_others_may_write_is_refused_and_one_that_they_may_read_gives_a_warning() {
        let dir = testkit::TempDir::new();
        let path = dir.write("users.toml", "\u{feff}text");
        let read = |mode| {
            std::fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
            super::read(&path)
        };
        for mode in [0o600, 0o640, 0o400] {
            let good = read(mode).unwrap();
            assert!(good.text.as_str() == "text" && good.warning.is_none(), "{mode:o}");
        }
        assert!(read(0o644).unwrap().warning.is_some_and(|warning| warning.contains("mode 644")));
        for mode in [0o620, 0o602, 0o666] {
            assert!(read(mode).unwrap_err().contains("others may write it"), "{mode:o}");
        }
        assert!(super::read(&dir.join("none")).unwrap_err().contains("cannot be read"));
    }
}
