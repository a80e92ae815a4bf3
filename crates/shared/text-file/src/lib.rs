//! Reads hand-edited text files: UTF-8 with or without a byte-order mark, up to a size limit.

pub mod secret;

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use terminal_text::operand;
use zeroize::Zeroizing;

/// Why a file was rejected. Names the file, but never shows its content.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An I/O error, or invalid content.
    #[error("{}: cannot be read: {}", path.display(), plain(source))]
    Read {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The file exceeds the size limit.
    #[error("{}: is larger than {largest} bytes", path.display())]
    TooBig {
        /// The file.
        path: PathBuf,
        /// The limit.
        largest: u64,
    },
    /// Users other than its owner can read or change it.
    #[error("{0}: can be read or changed by others (mode {mode:04o}): run  chmod 600 {1}", path.display(), operand(path))]
    Exposed {
        /// The file.
        path: PathBuf,
        /// Its permissions.
        mode: u32,
    },
}

/// Reads a file of at most `largest` bytes, and strips its byte-order mark.
///
/// # Errors
/// [`Error::Read`], also for invalid UTF-8, and [`Error::TooBig`].
pub fn read(path: &Path, largest: u64) -> Result<String, Error> {
    text_of(File::open(path), path, largest).map(|mut text| std::mem::take(&mut *text))
}

/// Whether this looks like UTF-16, as some Windows editors save it, with or without a byte-order mark.
pub fn is_utf16(bytes: &[u8]) -> bool {
    matches!(
        bytes,
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [1..=255, 0, 1..=255, 0, ..] | [0, 1..=255, 0, 1..=255, ..]
    )
}

/// Describes the first look-alike character in a line, as pasted from word processors and web pages. This
/// explains syntax errors that are otherwise invisible.
pub fn look_alike(line: &str) -> Option<&'static str> {
    line.chars().find_map(|c| match c {
        '\u{2018}'..='\u{201f}' => Some("a curly quote instead of \" or '"),
        '\u{2010}'..='\u{2015}' | '\u{2212}' => Some("a typographic dash instead of -"),
        _ => unseen_character(c),
    })
}

/// Describes the first invisible or space-like character in a text. No valid address contains one.
pub fn unseen(text: &str) -> Option<&'static str> {
    text.chars().find_map(unseen_character)
}

fn unseen_character(c: char) -> Option<&'static str> {
    Some(match c {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => "a no-break space, which only looks like a space",
        '\u{ad}' => "a soft hyphen, which is invisible",
        '\u{200b}' | '\u{feff}' => "a zero-width space, which is invisible",
        '\u{200c}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' => {
            "an invisible character"
        }
        _ => return None,
    })
}

/// The OS error message without its `(os error N)` suffix.
fn plain(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or(&text).to_owned()
}

/// Like [`read`], for the result of opening `path`. The text is zeroed on drop.
///
/// # Errors
/// As [`read`].
pub fn text_of(file: io::Result<File>, path: &Path, largest: u64) -> Result<Zeroizing<String>, Error> {
    let failed = |source| Error::Read { path: path.to_owned(), source };
    let mut bytes = Zeroizing::new(Vec::new());
    file.and_then(|file| file.take(largest + 1).read_to_end(&mut bytes)).map_err(failed)?;
    if bytes.len() as u64 > largest {
        return Err(Error::TooBig { path: path.to_owned(), largest });
    }
    if is_utf16(&bytes) {
        return Err(invalid(path, "it is UTF-16 text: save it as UTF-8"));
    }
    let text = std::str::from_utf8(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&bytes));
    text.map(|text| Zeroizing::new(text.to_owned())).map_err(|_| invalid(path, "it is not UTF-8 text"))
}

fn invalid(path: &Path, what: &'static str) -> Error {
    Error::Read { path: path.to_owned(), source: io::Error::new(io::ErrorKind::InvalidData, what) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_as_editors_save_it_and_refused_with_its_name() {
        let dir = testkit::TempDir::new();
        let path = dir.join("file");
        let read = |bytes: &[u8]| {
            std::fs::write(&path, bytes).unwrap();
            super::read(&path, 8).map_err(|error| error.to_string().replace(path.to_str().unwrap(), "FILE"))
        };
        assert_eq!(read("\u{feff}a\r\n".as_bytes()).unwrap(), "a\r\n");
        assert_eq!(
            read(b"\xff\xfea\0").unwrap_err(),
            "FILE: cannot be read: it is UTF-16 text: save it as UTF-8"
        );
        assert!(
            read(b"a\0=\0").unwrap_err().contains("UTF-16")
                && read(b"\0a\0=").unwrap_err().contains("UTF-16")
        );
        assert_eq!(read(b"\xe4").unwrap_err(), "FILE: cannot be read: it is not UTF-8 text");
        assert!(read(b"12345678").is_ok());
        assert_eq!(read(b"123456789").unwrap_err(), "FILE: is larger than 8 bytes");
        let none = super::read(&dir.join("none"), 8).unwrap_err().to_string();
        assert!(none.ends_with("none: cannot be read: No such file or directory"), "{none}");
    }

    #[test]
    fn a_character_that_looks_like_another_is_named() {
        assert!(look_alike("a\u{a0}= 1").is_some_and(|what| what.contains("no-break space")));
        assert!(look_alike("a = \u{201c}b\u{201d}").is_some_and(|what| what.contains("curly quote")));
        assert!(look_alike("a\u{ad}b").is_some_and(|what| what.contains("soft hyphen")));
        assert_eq!(look_alike("a = 'größe'"), None);
        assert!(unseen("a\u{200b}:1").is_some_and(|what| what.contains("zero-width space")));
        assert_eq!(unseen("a–b"), None);
    }
}
