//! The files from which `update-ca-certificates` makes the machine's bundle of authorities.

use std::path::{Path, PathBuf};

use super::trees::walk;

const MADE: &str = "/etc/ssl/certs";
const CHOICE: &str = "/etc/ca-certificates.conf";
const OWN: &str = "/usr/local/share/ca-certificates";
const MOST_OWN: usize = 100;

/// Whether it is the bundle, or one of the authorities in it.
pub(crate) fn is_made_from_sources(file: &Path) -> bool {
    file == Path::new(MADE).join("ca-certificates.crt") || file.starts_with(OWN)
}

/// A machine that had only the bundle would lose an authority when it next makes that.
pub(crate) fn sources() -> Vec<PathBuf> {
    let candidates = [OWN, CHOICE].map(PathBuf::from);
    let files = walk(&candidates).filter(|(_, found)| !found.is_dir()).take(MOST_OWN);
    files.map(|(path, _)| path).collect()
}
