//! Paths inside the data directory.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::{fmt, io};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A path of plain names: not absolute, and without `.` or `..`. The empty one is the directory itself.
///
/// Paths sort name by name, so that a directory is followed by everything in it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RelativePath(Box<Path>);

impl RelativePath {
    /// The data directory itself.
    pub fn root() -> Self {
        Self(Path::new("").into())
    }

    /// `None` unless it consists of plain names.
    pub fn new(bytes: &[u8]) -> Option<Self> {
        let is_plain = |name: &[u8]| !matches!(name, b"" | b"." | b"..") && !name.contains(&0);
        let valid = bytes.is_empty() || bytes.split(|byte| *byte == b'/').all(is_plain);
        valid.then(|| Self(Path::new(OsStr::from_bytes(bytes)).into()))
    }

    /// `name` comes from the kernel, which passes only plain names.
    pub(crate) fn join(&self, name: &OsStr) -> Self {
        Self(self.0.join(name).into())
    }

    /// The parent and the last name. The root has neither.
    pub(crate) fn split(&self) -> io::Result<(Self, &OsStr)> {
        let (parent, name) = self.0.parent().zip(self.0.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
        Ok((Self(parent.into()), name))
    }

    /// The directory that it is in. The root has none.
    pub fn parent(&self) -> Option<Self> {
        self.0.parent().map(|parent| Self(parent.into()))
    }

    /// Whether this is `other` or lies below it.
    pub fn is_within(&self, other: &Self) -> bool {
        let rest = self.as_bytes().strip_prefix(other.as_bytes());
        other.as_bytes().is_empty() || matches!(rest, Some([] | [b'/', ..]))
    }

    /// Its path after `from` was renamed. `None` unless it lies within `from`.
    pub fn moved(&self, from: &Self, to: &Self) -> Option<Self> {
        let rest = self.0.strip_prefix(&from.0).ok()?;
        Some(Self(to.0.iter().chain(rest).collect::<PathBuf>().into()))
    }

    /// Itself, and each directory above it.
    pub fn ancestors(&self) -> impl Iterator<Item = &Path> {
        self.0.ancestors()
    }

    /// Its names, with slashes between them.
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_os_str().as_bytes()
    }

    /// Adds this path to an error's message.
    pub(crate) fn blame(&self, error: io::Error) -> io::Error {
        io::Error::new(error.kind(), format!("{self}: {error}"))
    }
}

/// The order of [`Path`], without its cost of parsing the names.
impl Ord for RelativePath {
    fn cmp(&self, other: &Self) -> Ordering {
        let (ours, theirs) = (self.as_bytes(), other.as_bytes());
        let common = ours.iter().zip(theirs).take_while(|(our, their)| our == their).count();

        // The end of a name sorts before any byte of a longer one.
        let rank = |path: &[u8]| path.get(common).map(|byte| if *byte == b'/' { 0 } else { *byte });
        rank(ours).cmp(&rank(theirs))
    }
}

impl PartialOrd for RelativePath {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Borrow<Path> for RelativePath {
    fn borrow(&self) -> &Path {
        &self.0
    }
}

impl fmt::Display for RelativePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "./{}", self.0.display())
    }
}

impl Serialize for RelativePath {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.as_bytes())
    }
}

impl<'de> Deserialize<'de> for RelativePath {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(<&[u8]>::deserialize(deserializer)?)
            .ok_or_else(|| serde::de::Error::custom("a path leaves the data directory"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_sort_as_those_of_the_standard_library() {
        let texts =
            ["", "a", "a/b", "a/b/c", "a/bc", "a b", "a-b", "a.b/c", "a0", "ab", "ab/a", "b", "ä", "\u{1}"];
        let path = |text: &str| RelativePath::new(text.as_bytes()).unwrap();

        for one in texts {
            for other in texts {
                assert_eq!(
                    path(one).cmp(&path(other)),
                    Path::new(one).cmp(Path::new(other)),
                    "{one}, {other}"
                );
            }
        }
    }
}
