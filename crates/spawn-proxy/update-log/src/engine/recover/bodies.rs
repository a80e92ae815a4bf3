//! Compares the spool folder with the writes that refer to it.
//!
//! A body is durable before its write is appended. So a missing body is damage if a node still needs it, and a body
//! without a write is left from an upload that was interrupted or refused, or from a trim.

use std::collections::{BTreeMap, HashSet};
use std::io;
use std::sync::Arc;

use crate::SpooledBody;
use crate::disk::Disk;
use crate::engine::files::{RecoverError, damaged, io_error};
use crate::engine::spool;
use crate::engine::state::State;
use crate::format::record::SpoolRef;

/// The bodies to which the records refer, each with a guard that keeps its file.
pub(super) fn keep_all(
    disk: &Arc<dyn Disk>,
    references: BTreeMap<u64, SpoolRef>,
) -> BTreeMap<u64, SpooledBody> {
    references
        .into_iter()
        .map(|(sequence, reference)| (sequence, spool::kept_body(disk, &reference)))
        .collect()
}

/// Checks that every spooled body that a node still needs exists, and then removes those of no write.
pub(super) fn check_and_remove_orphans(
    disk: &dyn Disk,
    bodies: &BTreeMap<u64, SpooledBody>,
    state: &State,
) -> Result<(), RecoverError> {
    let mut referenced = HashSet::new();
    for (sequence, body) in bodies {
        let Some(name) = body.guard.as_ref().map(|guard| guard.name()) else { continue };
        referenced.insert(name);
        if state.is_open(*sequence) {
            check_len(disk, name, body.len)?;
        }
    }

    let files = disk.list(spool::FOLDER).map_err(|error| io_error(disk, "read", spool::FOLDER, error))?;
    for name in files.iter().map(|file| format!("{}/{file}", spool::FOLDER)) {
        if !referenced.contains(name.as_str()) {
            let _ = disk.remove(&name);
        }
    }
    Ok(())
}

fn check_len(disk: &dyn Disk, name: &str, expected: u64) -> Result<(), RecoverError> {
    match disk.open(name).and_then(|file| file.len()) {
        Ok(len) if len == expected => Ok(()),
        Ok(len) => Err(damaged(disk, name, len.min(expected), "the body has the wrong length")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            Err(damaged(disk, name, 0, "the body of an undelivered write is missing"))
        }
        Err(error) => Err(io_error(disk, "open", name, error)),
    }
}
