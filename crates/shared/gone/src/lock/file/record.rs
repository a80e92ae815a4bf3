//! Stores the record as a JSON file.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;

use crate::error::LockError;
use crate::lease::rules::{Kept, Record};

use super::{LeaseFiles, RUN, file_error};

/// Format version of the record file; other versions are rejected.
pub(super) const FORMAT: u32 = 1;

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
}

impl RecordFile {
    fn of(record: &Record) -> Self {
        let Record { token, owner, address, expiry_ms, end_us, written_us, released, .. } = record.clone();
        Self { format: FORMAT, token, owner, address, expiry_ms, end_us, written_us, released }
    }

    fn into_record(self) -> Record {
        let Self { token, owner, address, expiry_ms, end_us, written_us, released, .. } = self;
        Record { token, owner, address, expiry_ms, end_us, written_us, released, run: RUN.to_owned() }
    }
}

impl LeaseFiles {
    pub(super) fn load(&self) -> Result<Option<Record>, LockError> {
        Ok(self.read_json(|stored: &RecordFile| stored.format)?.map(RecordFile::into_record))
    }

    pub(super) fn read_json<T: serde::de::DeserializeOwned>(
        &self,
        format: fn(&T) -> u32,
    ) -> Result<Option<T>, LockError> {
        let text = match fs::read(&self.record) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(file_error("reading", &self.record, error)),
        };
        let stored = serde_json::from_slice(&text)
            .map_err(|error| file_error("reading", &self.record, io::Error::other(error)))?;
        if format(&stored) != FORMAT {
            let what = format!("unsupported format {}, expected {FORMAT}", format(&stored));
            return Err(file_error("reading", &self.record, io::Error::other(what)));
        }
        Ok(Some(stored))
    }

    pub(super) fn save(&self, kept: &Kept) -> Result<(), LockError> {
        let Some(record) = &kept.record else { return Ok(()) };
        self.write_json(&RecordFile::of(record))
    }

    /// Replaces the file atomically and durably. The caller holds the lock.
    pub(super) fn write_json(&self, stored: &impl serde::Serialize) -> Result<(), LockError> {
        let text = serde_json::to_vec(stored)
            .map_err(|error| file_error("writing", &self.record, io::Error::other(error)))?;
        let fresh = self.record.with_extension("new");
        let write = || -> io::Result<()> {
            let mut file =
                OpenOptions::new().create(true).truncate(true).write(true).mode(0o600).open(&fresh)?;
            file.write_all(&text)?;
            file.sync_all()?;
            fs::rename(&fresh, &self.record)?;
            File::open(&self.folder)?.sync_all()
        };
        write().map_err(|error| file_error("writing", &self.record, error))
    }
}
