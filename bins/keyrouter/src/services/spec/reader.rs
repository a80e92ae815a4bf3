//! Decodes the file as TOML and maps byte offsets to line numbers.

use std::cell::OnceCell;

use toml::Spanned;
use toml::de::DeTable;

use super::findings::Findings;

/// Larger files report only their first syntax error, because each error takes memory.
const ALL_ERRORS_UP_TO: usize = 1 << 20;

/// Parser state for one file.
pub(super) struct Reader<'a, 'f> {
    pub(super) text: &'a str,
    /// Start offset of each line. Built lazily, to keep it out of the memory peak during parsing.
    lines: OnceCell<Vec<usize>>,
    pub(super) findings: &'f mut Findings,
}

impl<'a, 'f> Reader<'a, 'f> {
    /// Creates a reader; `None` if `content` is not UTF-8 text.
    pub(super) fn new(content: &'a [u8], findings: &'f mut Findings) -> Option<Self> {
        let content = content.strip_prefix("\u{feff}".as_bytes()).unwrap_or(content);
        let line_of = |offset: usize| memchr::memchr_iter(b'\n', &content[..offset]).count() + 1;
        if text_file::is_utf16(content) {
            findings.syntax(1, "this is UTF-16 text: save the file as UTF-8");
            return None;
        }
        // Stop at the first NUL: a file damaged by a crash may contain nothing else.
        if let Some(at) = memchr::memchr(0, content) {
            findings.syntax(line_of(at), "unexpected NUL byte: the file is corrupt");
            return None;
        }
        let text = match std::str::from_utf8(content) {
            Ok(text) => text,
            Err(error) => {
                let (at, byte) = (error.valid_up_to(), content[error.valid_up_to()]);
                findings
                    .syntax(line_of(at), &format!("byte 0x{byte:02x} is not UTF-8: save the file as UTF-8"));
                return None;
            }
        };
        Some(Self::of(text, findings))
    }

    /// Creates a reader for all or part of an already validated text.
    pub(super) fn of(text: &'a str, findings: &'f mut Findings) -> Self {
        Self { text, lines: OnceCell::new(), findings }
    }

    /// The 1-based line number of a byte offset.
    pub(super) fn line_of(&self, offset: usize) -> usize {
        let lines = self.lines.get_or_init(|| {
            let breaks = memchr::memchr_iter(b'\n', self.text.as_bytes());
            std::iter::once(0).chain(breaks.map(|at| at + 1)).collect()
        });
        lines.partition_point(|start| *start <= offset)
    }

    /// Parses the top-level table, recording syntax errors in the findings.
    pub(super) fn parse(&mut self) -> Option<Spanned<DeTable<'a>>> {
        let (table, errors) = if self.text.len() <= ALL_ERRORS_UP_TO {
            let (table, errors) = DeTable::parse_recoverable(self.text);
            (Some(table), errors)
        } else {
            match DeTable::parse(self.text) {
                Ok(table) => (Some(table), Vec::new()),
                Err(error) => (None, vec![error]),
            }
        };
        for error in errors {
            let line = self.line_of(error.span().map_or(0, |span| span.start));
            let odd = self.text.lines().nth(line - 1).and_then(text_file::look_alike);
            let hint = odd.map(|odd| format!("; the line has {odd}")).unwrap_or_default();
            self.findings.syntax(line, &format!("{}{hint}", error.message()));
        }
        table
    }
}
