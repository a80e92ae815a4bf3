//! The file in the state directory with the addresses of the group's machines, one on each line. With it, commands
//! find the other machines while this one cannot reach the store.

use std::path::Path;
use std::{fs, io};

use anyhow::Context;

pub(crate) const FILE_NAME: &str = "machines";

pub(crate) fn write(state_dir: &Path, addresses: &[String]) -> io::Result<()> {
    let lines: String = addresses.iter().map(|address| format!("{address}\n")).collect();
    daemon::durable::write(&state_dir.join(FILE_NAME), lines.as_bytes(), 0o600)
}

/// Empty in a directory of version 0.4, which has no such file.
pub(crate) fn read(state_dir: &Path) -> anyhow::Result<Vec<String>> {
    let path = state_dir.join(FILE_NAME);
    match fs::read_to_string(&path) {
        Ok(text) => Ok(text.lines().map(str::to_owned).collect()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => {
            Err(error).with_context(|| format!("cannot read {}: delete it to go on without", path.display()))
        }
    }
}
