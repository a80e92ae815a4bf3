//! The file in a copy that has a checksum of each of its files. Without it, damage in a copy would be restored.
//!
//! Each line has the checksum in hexadecimal, a space and the path, and ends with a zero byte. The first is that of
//! `point.json`.

use std::fs::File;
use std::hash::Hasher;
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::iter::Peekable;
use std::path::Path;

use mirror::{ContentReader, RelativePath, Scope, Tree};
use twox_hash::XxHash3_64;

use crate::disk;

pub(crate) const CHECKSUMS: &str = "checksums";
/// Stands in for them until they are made. If a copy has neither, its checksums were lost.
pub(crate) const UNCHECKED: &str = "unchecked";
/// In a copy: the service's files, and what they are a copy of.
pub(crate) const FILES: &str = "files";
pub(crate) const POINT: &str = "point.json";

/// With more flaws, a copy counts as lost as a whole.
const MOST_FLAWS: usize = 100_000;
const MOST_NAMED: usize = 3;

/// A path at which a tree is not as its checksums say.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Flaw {
    pub(crate) path: RelativePath,
    /// `None` if there should be nothing.
    pub(crate) expected: Option<u128>,
    how: &'static str,
}

/// Names the first few.
pub(crate) fn flaws_in_words(flaws: &[Flaw]) -> String {
    let mut clauses: Vec<String> =
        flaws.iter().take(MOST_NAMED).map(|flaw| format!("{} {}", flaw.path, flaw.how)).collect();
    if flaws.len() > MOST_NAMED {
        clauses.push(format!("and {} more paths differ", flaws.len() - MOST_NAMED));
    }
    clauses.join(", ")
}

fn line_of_point(copy: &Path) -> io::Result<Vec<u8>> {
    let mut point = BufReader::new(File::open(copy.join(POINT))?);
    let mut checksum = XxHash3_64::new();
    loop {
        let bytes = point.fill_buf()?;
        if bytes.is_empty() {
            return Ok(format!("{:032x} {POINT}", checksum.finish()).into());
        }
        checksum.write(bytes);

        let length = bytes.len();
        point.consume(length);
    }
}

/// Notes that a copy is still to get its checksums.
pub(crate) fn postpone(copy: &Path) -> io::Result<()> {
    disk::write_durably(&copy.join(UNCHECKED), &[])
}

/// Reads all files of a copy, and writes their checksums beside them.
pub(crate) fn write(copy: &Path, reader: &mut ContentReader<'_>) -> io::Result<()> {
    let write = |file: &mut File| {
        let mut lines = BufWriter::new(file);
        lines.write_all(&line_of_point(copy)?)?;
        lines.write_all(&[0])?;

        reader.visit(&Tree::open(&copy.join(FILES))?, Scope::everything(), |path, checksum| {
            let checksum =
                checksum.ok_or_else(|| io::Error::other(format!("the disk cannot read {path}")))?;
            write!(lines, "{checksum:032x} ")?;
            lines.write_all(path.as_bytes())?;
            lines.write_all(&[0])
        })?;
        lines.flush()
    };
    disk::write_with(&copy.join(CHECKSUMS), write).map(drop)
}

/// The checksums of one copy, which can be compared with one tree.
pub(crate) struct Checksums(io::Split<BufReader<File>>);

impl Checksums {
    /// `None` if the copy has none. It fails if `point.json` is not as it was.
    pub(crate) fn of(copy: &Path) -> io::Result<Option<Self>> {
        let file = match File::open(copy.join(CHECKSUMS)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };

        let mut lines = BufReader::new(file).split(0);
        if lines.next().transpose()? != Some(line_of_point(copy)?) {
            return Err(io::Error::other(format!("its file `{CHECKSUMS}` or {POINT} is not as it was")));
        }
        Ok(Some(Self(lines)))
    }

    /// Where the tree differs within the scope, in the order of the paths.
    pub(crate) fn compare(
        self,
        tree: &Tree,
        scope: &Scope,
        reader: &mut ContentReader<'_>,
    ) -> io::Result<Vec<Flaw>> {
        let lines = self.0.map(|line| parse(&line?));
        let is_compared =
            |line: &io::Result<Line>| line.as_ref().map_or(true, |(path, _)| scope.has_path(path));
        let mut merge = Merge { expected: lines.filter(is_compared).peekable(), flaws: Vec::new() };

        reader.visit(tree, scope.clone(), |path, checksum| merge.meet(path, checksum))?;
        merge.note_missing_before(None)?;
        Ok(merge.flaws)
    }
}

type Line = (RelativePath, u128);

fn parse(line: &[u8]) -> io::Result<Line> {
    let parts = || {
        let (checksum, path) = line.split_at_checked(32)?;
        let checksum = u128::from_str_radix(str::from_utf8(checksum).ok()?, 16).ok()?;
        Some((RelativePath::new(path.strip_prefix(b" ")?)?, checksum))
    };
    parts().ok_or_else(|| io::Error::other(format!("its file `{CHECKSUMS}` is not as it was")))
}

struct Merge<I: Iterator> {
    expected: Peekable<I>,
    flaws: Vec<Flaw>,
}

impl<I: Iterator<Item = io::Result<Line>>> Merge<I> {
    fn meet(&mut self, path: RelativePath, found: Option<u128>) -> io::Result<()> {
        self.note_missing_before(Some(&path))?;

        let line = self.expected.next_if(|line| line.as_ref().is_ok_and(|(expected, _)| *expected == path));
        let expected = line.transpose()?.map(|(_, checksum)| checksum);
        match (expected, found) {
            (None, _) => self.note(Flaw { path, expected, how: "was added" }),
            (_, None) => self.note(Flaw { path, expected, how: "cannot be read" }),
            _ if expected != found => self.note(Flaw { path, expected, how: "is not as it was" }),
            _ => Ok(()),
        }
    }

    fn note_missing_before(&mut self, limit: Option<&RelativePath>) -> io::Result<()> {
        let is_before = |line: &io::Result<Line>| match (line, limit) {
            (Ok((path, _)), Some(limit)) => path < limit,
            _ => true,
        };

        while let Some((path, checksum)) = self.expected.next_if(is_before).transpose()? {
            self.note(Flaw { path, expected: Some(checksum), how: "is missing" })?;
        }
        Ok(())
    }

    fn note(&mut self, flaw: Flaw) -> io::Result<()> {
        self.flaws.push(flaw);
        if self.flaws.len() < MOST_FLAWS {
            Ok(())
        } else {
            Err(io::Error::other(flaws_in_words(&self.flaws)))
        }
    }
}
