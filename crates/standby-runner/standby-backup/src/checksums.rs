//! The file in a copy that has a checksum of each of its files. Without it, damage in a copy would be restored.
//!
//! Each line has the checksum in hexadecimal, a space and the path, and ends with a zero byte.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::path::PathBuf;

use anyhow::Context;
use mirror::{RelativePath, Tree};

use crate::archive::Copy;
use crate::disk;

const FILE_NAME: &str = "checksums";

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

    /// It reads all files, so the copy gets its name first, and this a while later.
    pub(crate) fn add_checksums(&self) -> io::Result<()> {
        if self.checksums().exists() {
            return Ok(());
        }

        let write = |file: &mut File| {
            let mut lines = BufWriter::new(file);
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
        let file = match File::open(self.checksums()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            file => file.with_context(|| format!("cannot read {}", self.checksums().display()))?,
        };
        let mut expected = BufReader::new(file).split(0);
        let changed = |path: RelativePath| io::Error::other(format!("{path} is not as it was"));

        let compared = mirror::visit_contents(tree, |path, checksum| match expected.next().transpose()? {
            Some(wanted) if wanted == line(&path, checksum) => Ok(()),
            // Whichever sorts first is the one that the other side lacks.
            wanted => Err(changed(
                wanted.as_deref().and_then(path_in).filter(|wanted| *wanted < path).unwrap_or(path),
            )),
        });
        let compared = compared.and_then(|()| match expected.next().transpose()? {
            Some(missing) => Err(changed(path_in(&missing).unwrap_or_else(RelativePath::root))),
            None => Ok(()),
        });

        compared.map_err(|error| {
            anyhow::anyhow!(
                "the copy {} is damaged, since {error}: choose a time of another day, or delete {} to restore it all the same",
                self.files().display(),
                self.checksums().display()
            )
        })
    }
}
