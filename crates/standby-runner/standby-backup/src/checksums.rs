//! The file in a copy that has a checksum of each of its files. Without it, damage in a copy would be restored.
//!
//! Each line has the checksum in hexadecimal, a space and the path, and ends with a zero byte. The first is that of
//! `point.json`.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::path::PathBuf;

use anyhow::{Context, anyhow};
use mirror::{RelativePath, Tree};
use twox_hash::XxHash3_64;

use crate::archive::{Copy, POINT};
use crate::disk;

const FILE_NAME: &str = "checksums";
/// Exists in a copy that has differed from the primary's files, and says where.
const CONDEMNED: &str = "damaged";

fn line(path: &RelativePath, checksum: u128) -> Vec<u8> {
    [format!("{checksum:032x} ").as_bytes(), path.as_bytes()].concat()
}

fn path_in(line: &[u8]) -> Option<RelativePath> {
    RelativePath::new(line.splitn(2, |byte| *byte == b' ').nth(1)?)
}

impl Copy {
    fn checksums(&self) -> PathBuf {
        self.path.join(FILE_NAME)
    }

    fn line_of_point(&self) -> io::Result<Vec<u8>> {
        let checksum = XxHash3_64::oneshot(&fs::read(self.path.join(POINT))?);
        Ok(format!("{checksum:032x} {POINT}").into())
    }

    /// Without them, a restore cannot notice damage in this copy.
    pub(crate) fn has_checksums(&self) -> bool {
        self.checksums().exists()
    }

    pub(crate) fn is_condemned(&self) -> bool {
        self.path.join(CONDEMNED).exists()
    }

    /// Keeps it from being restored unasked. Its checksums may be those of the damaged files.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn condemn(&self, path: &RelativePath) -> io::Result<()> {
        disk::write_durably(
            &self.path.join(CONDEMNED),
            format!("{path} has differed from the primary's").as_bytes(),
        )
    }

    /// It reads all files, so the copy gets its name first, and this a while later.
    pub(crate) fn add_checksums(&self) -> io::Result<()> {
        if self.has_checksums() {
            return Ok(());
        }

        let write = |file: &mut File| {
            let mut lines = BufWriter::new(file);
            lines.write_all(&self.line_of_point()?)?;
            lines.write_all(&[0])?;

            mirror::visit_contents(&Tree::open(&self.files())?, |path, checksum| {
                lines.write_all(&line(&path, checksum))?;
                lines.write_all(&[0])
            })?;
            lines.flush()
        };
        disk::write_with(&self.checksums(), write).map(drop)
    }

    /// Fails unless `tree` has exactly the files that this copy had at first.
    pub(crate) fn check_contents(&self, tree: &Tree) -> anyhow::Result<()> {
        let damaged = |what: String, evidence: PathBuf| {
            anyhow!(
                "the copy {} is damaged, since {what}: choose a time of another copy, or delete {} to restore it all the same",
                self.path.display(),
                evidence.display()
            )
        };

        let verdict = self.path.join(CONDEMNED);
        if let Ok(what) = fs::read_to_string(&verdict) {
            return Err(damaged(what, verdict));
        }

        let file = match File::open(self.checksums()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            file => file.with_context(|| format!("cannot read {}", self.checksums().display()))?,
        };
        self.compare(file, tree).map_err(|error| damaged(error.to_string(), self.checksums()))
    }

    fn compare(&self, checksums: File, tree: &Tree) -> io::Result<()> {
        let mut expected = BufReader::new(checksums).split(0);
        let changed = |name: &dyn fmt::Display| io::Error::other(format!("{name} is not as it was"));

        if expected.next().transpose()? != Some(self.line_of_point()?) {
            return Err(changed(&POINT));
        }

        mirror::visit_contents(tree, |path, checksum| match expected.next().transpose()? {
            Some(wanted) if wanted == line(&path, checksum) => Ok(()),
            // Whichever sorts first is the one that the other side lacks.
            wanted => Err(changed(
                &wanted.as_deref().and_then(path_in).filter(|wanted| *wanted < path).unwrap_or(path),
            )),
        })?;

        match expected.next().transpose()? {
            Some(missing) => Err(changed(&path_in(&missing).unwrap_or_else(RelativePath::root))),
            None => Ok(()),
        }
    }
}
