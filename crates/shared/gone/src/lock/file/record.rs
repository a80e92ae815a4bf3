//! Stores the record, or a register, as a JSON file.
//!
//! **The file is replaced atomically and durably.** A reader needs no lock, and a power cut cannot bring back an older
//! token.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};

use crate::error::LockError;
use crate::lease::rules::{Kept, Record};

use super::RUN;
use super::files::{LeaseFiles, file_error};

/// Format version of the record file; other versions are rejected.
pub(super) const FORMAT: u32 = 1;
/// Stands in for [`RUN`] in a lease whose lock file is gone.
const RUN_OF_DELETED_LOCK: &str = "deleted";

/// A [`Record`] as it is stored. The run id is left out, because it is always [`RUN`].
#[derive(serde::Serialize, serde::Deserialize)]
struct RecordFile {
    format: u32,
    token: u64,
    owner: String,
    address: String,
    expiry_ms: u64,
    end_us: u64,
    written_us: u64,
    released: bool,
    /// The inode of the file that the writer had locked. Versions before 0.5.0 neither write nor read it.
    #[serde(default)]
    lock_inode: Option<u64>,
}

impl RecordFile {
    fn of(record: &Record, lock_inode: u64) -> Self {
        let Record { token, owner, address, expiry_ms, end_us, written_us, released, .. } = record.clone();
        let lock_inode = Some(lock_inode);
        Self { format: FORMAT, token, owner, address, expiry_ms, end_us, written_us, released, lock_inode }
    }

    fn into_record(self) -> Record {
        let Self { token, owner, address, expiry_ms, end_us, written_us, released, .. } = self;
        Record { token, owner, address, expiry_ms, end_us, written_us, released, run: RUN.to_owned() }
    }
}

impl LeaseFiles {
    pub(super) fn load_record(&self) -> Result<Option<Record>, LockError> {
        Ok(self.read_json(|stored: &RecordFile| stored.format)?.map(RecordFile::into_record))
    }

    /// Reads the record for a contender that has just locked this file.
    ///
    /// Its lock shows that the last holder is gone only if that holder had locked the same file. Otherwise the lease
    /// counts as one from another server, for which the rules demand a quarantine. The numbers cannot be equal by
    /// chance, because a deleted file keeps its inode while the holder has it open.
    pub(super) fn load_record_under(&self, lock: &File) -> Result<Option<Record>, LockError> {
        let Some(stored) = self.read_json(|stored: &RecordFile| stored.format)? else { return Ok(None) };
        let own_inode = self.inode_of(lock)?;
        let is_of_other_lock = stored.lock_inode.is_some_and(|inode| inode != own_inode);

        let mut record = stored.into_record();
        if is_of_other_lock && record.has_owner() && !record.released {
            RUN_OF_DELETED_LOCK.clone_into(&mut record.run);
        }
        Ok(Some(record))
    }

    /// Writes the record, for a caller that has locked this file.
    pub(super) fn save_record(&self, kept: &Kept, lock: &File) -> Result<(), LockError> {
        let Some(record) = &kept.record else { return Ok(()) };
        self.write_json(&RecordFile::of(record, self.inode_of(lock)?))
    }

    fn inode_of(&self, lock: &File) -> Result<u64, LockError> {
        let metadata = lock.metadata().map_err(|error| file_error("reading", &self.lock, error))?;
        Ok(metadata.ino())
    }

    /// Reads the file; `None` if there is none. `format_of` finds the format version in its content.
    pub(super) fn read_json<T: serde::de::DeserializeOwned>(
        &self,
        format_of: fn(&T) -> u32,
    ) -> Result<Option<T>, LockError> {
        let read_error = |error: io::Error| file_error("reading", &self.record, error);

        let json = match fs::read(&self.record) {
            Ok(json) => json,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(read_error(error)),
        };
        let stored = serde_json::from_slice(&json).map_err(|error| read_error(io::Error::other(error)))?;

        let format = format_of(&stored);
        if format != FORMAT {
            let why = format!("unsupported format {format}, expected {FORMAT}");
            return Err(read_error(io::Error::other(why)));
        }
        Ok(Some(stored))
    }

    /// Replaces the file. The caller must hold the lock, because all writers use the same temporary file.
    pub(super) fn write_json(&self, stored: &impl serde::Serialize) -> Result<(), LockError> {
        let write_error = |error: io::Error| file_error("writing", &self.record, error);

        let json = serde_json::to_vec(stored).map_err(|error| write_error(io::Error::other(error)))?;
        self.replace_durably(&json).map_err(write_error)
    }

    fn replace_durably(&self, content: &[u8]) -> io::Result<()> {
        let temporary = self.record.with_extension("new");

        let mut file =
            OpenOptions::new().create(true).truncate(true).write(true).mode(0o600).open(&temporary)?;
        file.write_all(content)?;
        file.sync_all()?;

        fs::rename(&temporary, &self.record)?;
        File::open(&self.folder)?.sync_all()
    }
}
