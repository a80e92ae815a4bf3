//! Mapped files that hold no data. Their programs change them with each read, and build them anew at each start.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

/// The ending of such a file's name, and that of a file beside it which shows that it belongs to this program.
const KNOWN: [(&str, &str); 4] = [
    // SQLite
    ("-shm", "-wal"),
    // LMDB, with and without a directory of its own
    ("lock.mdb", "data.mdb"),
    ("-lock", ""),
    // Prometheus
    ("queries.active", "wal"),
];

/// `is_beside` tells whether the file's directory has a name.
pub(super) fn is_rebuilt(name: &OsStr, is_beside: impl Fn(&OsStr) -> bool) -> bool {
    KNOWN.iter().any(|(ending, other_ending)| {
        let Some(stem) = name.as_bytes().strip_suffix(ending.as_bytes()) else { return false };
        let other = [stem, other_ending.as_bytes()].concat();
        !other.is_empty() && is_beside(OsStr::from_bytes(&other))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_alone_exempts_no_file() {
        let is_rebuilt_beside = |name: &str, other: &str| is_rebuilt(name.as_ref(), |wanted| wanted == other);

        assert!(is_rebuilt_beside("site.db-shm", "site.db-wal"));
        assert!(is_rebuilt_beside("lock.mdb", "data.mdb"));
        assert!(is_rebuilt_beside("users-lock", "users"));
        assert!(!is_rebuilt_beside("counters-shm", "counters"));
        assert!(!is_rebuilt_beside("door-lock", "window-lock"));
    }
}
