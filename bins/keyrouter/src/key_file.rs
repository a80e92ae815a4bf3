//! Reads keys from a file or standard input, one per line, for `lookup` and `diff`.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read, Write as _};

use daemon::Failure;

/// The longest line, in bytes.
const LONGEST: usize = 1 << 20;

/// A stream of keys. Any number of them takes the memory of one.
pub struct KeyFile<'a> {
    name: String,
    reader: BufReader<Box<dyn Read + 'a>>,
    line: Vec<u8>,
    /// The number of the line that was read last.
    number: u64,
    /// That line ended with CR, so an LF that follows belongs to it.
    after_cr: bool,
    has_warned: bool,
}

impl<'a> KeyFile<'a> {
    /// Opens `path`; `-` is standard input.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub fn open(path: &str) -> Result<Self, Failure> {
        if path == "-" {
            return Ok(Self::new("standard input", io::stdin()));
        }
        let file = File::open(path)
            .map_err(|error| Failure::usage(format!("cannot read the keys in {path}: {error}")))?;
        Ok(Self::new(path, file))
    }

    /// Reads from `reader`, which is called `name` in messages.
    pub fn new(name: &str, reader: impl Read + 'a) -> Self {
        let reader = BufReader::new(Box::new(reader) as Box<dyn Read>);
        Self { name: name.into(), reader, line: Vec::new(), number: 0, after_cr: false, has_warned: false }
    }

    /// The next key: the bytes of a line without its LF, CRLF or CR. Skips empty lines and a byte-order mark.
    ///
    /// # Errors
    /// Reading failed, the file is UTF-16, or a line is too long.
    pub fn next_key(&mut self) -> Result<Option<&[u8]>, Failure> {
        const MARK: &[u8] = "\u{feff}".as_bytes();
        loop {
            self.number += 1;
            if !self.read_line().map_err(|error| self.problem(&format!("cannot read the keys: {error}")))? {
                return Ok(None);
            }
            if self.line.len() >= LONGEST {
                return Err(self.problem("the line is longer than 1 MiB: give one key per line"));
            }
            if self.number == 1 && text_file::is_utf16(&self.line) {
                return Err(self.problem("this is UTF-16 text: save the keys as UTF-8"));
            }
            if self.number == 1 && self.line.starts_with(MARK) {
                self.line.drain(..MARK.len());
            }
            if !self.line.is_empty() {
                self.warn_of_spaces();
                return Ok(Some(&self.line));
            }
        }
    }

    /// Reads a line without its end, but not much beyond [`LONGEST`]. Returns whether there was one.
    fn read_line(&mut self) -> io::Result<bool> {
        self.line.clear();
        if std::mem::take(&mut self.after_cr) && self.reader.fill_buf()?.starts_with(b"\n") {
            self.reader.consume(1);
        }
        while self.line.len() < LONGEST {
            let buffer = self.reader.fill_buf()?;
            let end = buffer.iter().position(is_line_end);
            let length = end.unwrap_or(buffer.len());
            self.line.extend_from_slice(&buffer[..length]);
            self.after_cr = end.is_some_and(|end| buffer[end] == b'\r');
            self.reader.consume(length + usize::from(end.is_some()));
            if end.is_some() || length == 0 {
                return Ok(end.is_some() || !self.line.is_empty());
            }
        }
        Ok(true)
    }

    /// A key may have a space at either end, so it is kept. But mostly it is the padding of an export.
    fn warn_of_spaces(&mut self) {
        let is_plain = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_graphic);
        if self.has_warned || is_plain(self.line.first()) && is_plain(self.line.last()) {
            return;
        }
        let key = String::from_utf8_lossy(&self.line);
        self.has_warned = key.trim() != key;
        if self.has_warned {
            let _ = writeln!(
                io::stderr(),
                "keyrouter: warning: {}:{}: the key {:?} begins or ends with white space, which counts and gives \
                 it another owner; if it is padding, remove it from every line",
                self.name,
                self.number,
                key.chars().take(80).collect::<String>()
            );
        }
    }

    /// Whether the next key may have to be waited for.
    #[must_use]
    pub fn may_block(&self) -> bool {
        // Empty lines are skipped, so they do not count.
        !self.reader.buffer().trim_ascii_start().iter().any(is_line_end)
    }

    /// A failure at the line that was read last.
    #[must_use]
    pub fn problem(&self, what: &str) -> Failure {
        Failure::running(format!("{}:{}: {what}", self.name, self.number))
    }
}

fn is_line_end(byte: &u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(content: &[u8]) -> Result<Vec<Vec<u8>>, String> {
        let (mut file, mut keys) = (KeyFile::new("f", content), Vec::new());
        while let Some(key) = file.next_key().map_err(|failure| failure.to_string())? {
            keys.push(key.to_vec());
        }
        Ok(keys)
    }

    #[test]
    fn keys_are_the_bytes_of_lines_however_an_editor_saved_them() {
        assert_eq!(
            keys(b"\xef\xbb\xbfa\r\n\r\n b\t \n\n\xff\nlast").unwrap(),
            [&b"a"[..], b" b\t ", b"\xff", b"last"]
        );
        assert_eq!(keys(b"a\rb\r\r\nc\r").unwrap(), [b"a", b"b", b"c"]);
        assert_eq!(keys(&b"a\r".repeat(LONGEST)).unwrap().len(), LONGEST);
        assert_eq!(keys(b""), Ok(Vec::new()));
    }

    #[test]
    fn utf16_and_overlong_lines_are_refused_with_their_place() {
        assert_eq!(keys(b"\xff\xfea\0\n\0").unwrap_err(), "f:1: this is UTF-16 text: save the keys as UTF-8");
        let long = [&b"a\r\n"[..], &vec![b'x'; LONGEST + 1]].concat();
        assert!(keys(&long).unwrap_err().starts_with("f:2: the line is longer than 1 MiB"));
    }
}
