//! The file that says how far a copy had come at least, for when its runner was killed and its position is unknown.
//!
//! It is written before each acknowledgement. A copy that loses the page cache is no longer intact, and may then lead
//! only as the last primary. So only a primary syncs it, before it raises the floor.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::Context;
use parking_lot::Mutex;
use standby::Position;

pub(crate) const FILE_NAME: &str = "reached";

pub(crate) struct Reached {
    file: Mutex<File>,
    /// What the file holds. It has a lock of its own, so that asking never waits for the disk.
    noted: Mutex<Option<Position>>,
    /// What a power cut would leave at least.
    synced: Mutex<Option<Position>>,
}

impl Reached {
    /// A file that is missing, as in a directory of version 0.3, or that a power cut has damaged, says nothing.
    /// One that cannot be read is an error, because it may say that the copy was rolled back.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
        let noted = parse(&String::from_utf8_lossy(&std::fs::read(path)?));
        Ok(Self { file: Mutex::new(file), noted: Mutex::new(noted), synced: Mutex::default() })
    }

    pub(crate) fn get(&self) -> Option<Position> {
        *self.noted.lock()
    }

    pub(crate) fn note(&self, position: Position) -> io::Result<()> {
        let file = self.file.lock();
        // The width is fixed, so that each line overwrites the last one in place.
        let line = format!("{:20} {:20}\n", position.epoch, position.number);
        file.write_all_at(line.as_bytes(), 0)?;

        *self.noted.lock() = Some(position);
        Ok(())
    }

    pub(crate) fn synced(&self) -> Option<Position> {
        *self.synced.lock()
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        let file = self.file.lock();
        file.sync_data()?;

        *self.synced.lock() = self.get();
        Ok(())
    }
}

/// What the file says in a directory that a runner may be using.
pub(crate) fn peek(state_dir: &Path) -> anyhow::Result<Option<Position>> {
    let path = state_dir.join(FILE_NAME);
    match std::fs::read(&path) {
        Ok(bytes) => Ok(parse(&String::from_utf8_lossy(&bytes))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| {
            format!("cannot read {}: delete that file to continue without it", path.display())
        }),
    }
}

fn parse(text: &str) -> Option<Position> {
    let (epoch, number) = text.trim().split_once(' ')?;
    Some(Position { epoch: epoch.parse().ok()?, number: number.trim().parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_note_outlives_the_runner_and_damage_says_nothing() {
        let dir = testkit::TempDir::new();
        let path = dir.join(FILE_NAME);
        let reached = Reached::open(&path).unwrap();
        assert_eq!(reached.get(), None);

        reached.note(Position { epoch: 7, number: u64::MAX }).unwrap();
        reached.note(Position { epoch: 8, number: 0 }).unwrap();
        assert_eq!(Reached::open(&path).unwrap().get(), Some(Position { epoch: 8, number: 0 }));

        std::fs::write(&path, [0; 42]).unwrap();
        assert_eq!(Reached::open(&path).unwrap().get(), None);
    }
}
