//! Reads keys from a file or standard input, one per line, for `lookup` and `diff`.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read};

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
        Self { name: name.into(), reader: BufReader::new(Box::new(reader)), line: Vec::new(), number: 0 }
    }

    /// The next key: the bytes of a line without its LF or CRLF. Skips empty lines and a byte-order mark.
    ///
    /// # Errors
    /// Reading failed, the file is UTF-16, or a line is too long.
    pub fn next_key(&mut self) -> Result<Option<&[u8]>, Failure> {
        const MARK: &[u8] = "\u{feff}".as_bytes();
        loop {
            self.line.clear();
            self.number += 1;
            let read = (&mut self.reader).take(LONGEST as u64 + 1).read_until(b'\n', &mut self.line);
            match read.map_err(|error| self.problem(&format!("cannot read the keys: {error}")))? {
                0 => return Ok(None),
                1..=LONGEST => {}
                _ => return Err(self.problem("the line is longer than 1 MiB: give one key per line")),
            }
            if self.number == 1 && text_file::is_utf16(&self.line) {
                return Err(self.problem("this is UTF-16 text: save the keys as UTF-8"));
            }
            if self.number == 1 && self.line.starts_with(MARK) {
                self.line.drain(..MARK.len());
            }
            self.line.pop_if(|last| *last == b'\n');
            self.line.pop_if(|last| *last == b'\r');
            if !self.line.is_empty() {
                return Ok(Some(&self.line));
            }
        }
    }

    /// Whether the next key may have to be waited for.
    #[must_use]
    pub fn may_block(&self) -> bool {
        // Empty lines are skipped, so they do not count.
        !self.reader.buffer().trim_ascii_start().contains(&b'\n')
    }

    /// A failure at the line that was read last.
    #[must_use]
    pub fn problem(&self, what: &str) -> Failure {
        Failure::running(format!("{}:{}: {what}", self.name, self.number))
    }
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
        assert_eq!(keys(b""), Ok(Vec::new()));
    }

    #[test]
    fn utf16_and_overlong_lines_are_refused_with_their_place() {
        assert_eq!(keys(b"\xff\xfea\0\n\0").unwrap_err(), "f:1: this is UTF-16 text: save the keys as UTF-8");
        let long = [&b"a\n"[..], &vec![b'x'; LONGEST + 1]].concat();
        assert!(keys(&long).unwrap_err().starts_with("f:2: the line is longer than 1 MiB"));
    }
}
