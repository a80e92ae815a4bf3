//! What is a cache by a published convention, and so need not follow a service.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rustix::fs::OFlags;

/// The names in Python's PEP 3147, and in the XDG Base Directory Specification.
const NAMES: [&str; 2] = ["__pycache__", ".cache"];
/// As the Cache Directory Tagging Specification has them.
const TAG: &str = "CACHEDIR.TAG";
const SIGNATURE: &[u8; 43] = b"Signature: 8a477f597d28d172789f06886806bc55";

/// Whether the name of this path, or of a directory above it, says that it is a cache. No I/O.
pub fn has_name_of_cache(path: &Path) -> bool {
    path.iter().any(|part| NAMES.iter().any(|name| part == *name))
}

/// Whether this very directory is marked as a cache. It blocks.
pub fn is_tagged(directory: &Path) -> bool {
    // The service may have put a pipe or a link there.
    let flags = OFlags::NONBLOCK | OFlags::NOFOLLOW;
    let tag = File::options().read(true).custom_flags(flags.bits().cast_signed()).open(directory.join(TAG));

    let mut start = [0; SIGNATURE.len()];
    tag.and_then(|mut tag| tag.read_exact(&mut start)).is_ok() && start == *SIGNATURE
}

/// Whether this path is a cache, or lies in one. It blocks.
pub fn is_in_cache(path: &Path) -> bool {
    has_name_of_cache(path) || path.ancestors().any(is_tagged)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_convention_makes_a_cache() {
        let top = testkit::TempDir::new();
        for directory in ["thumbnails", "cache"] {
            std::fs::create_dir(top.join(directory)).unwrap();
        }
        top.write("thumbnails/CACHEDIR.TAG", [&SIGNATURE[..], b"\n# A comment"].concat());
        top.write("cache/CACHEDIR.TAG", "The name alone is not enough, however long the file is.");

        assert!(is_in_cache(&top.join("thumbnails/2027/a.png")));
        assert!(is_in_cache(&top.join("app/__pycache__/views.pyc")));
        assert!(!is_in_cache(&top.join("cache/zone")));
    }
}
