//! The file in the state directory with the last record that the runner has seen. It decides nothing. While the store
//! is away, commands find the other machines by it, and show what this one was to the group.

use std::path::Path;
use std::{fs, io};

use anyhow::Context;
use standby::Record;

pub(crate) const FILE_NAME: &str = "record.json";

pub(crate) fn write(state_dir: &Path, record: &Record) -> io::Result<()> {
    daemon::durable::write(&state_dir.join(FILE_NAME), &serde_json::to_vec(record)?, 0o600)
}

/// `None` in a directory of version 0.4, which has no such file.
pub(crate) fn read(state_dir: &Path) -> anyhow::Result<Option<Record>> {
    let path = state_dir.join(FILE_NAME);
    let failed = || format!("cannot read {}: delete that file to continue without it", path.display());

    match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        bytes => serde_json::from_slice(&bytes.with_context(failed)?).map(Some).with_context(failed),
    }
}
