//! `--id-file`: an id that lasts as long as the data beside it, and not as long as a process or a container.

use std::path::Path;

use daemon::{Failure, durable};
use reception::Service;

/// Far more than the longest id.
const LARGEST: u64 = 4096;
/// An id is public, and the service or its operator may want to read it.
const MODE: u32 = 0o644;
/// How much of the service's name a new id begins with.
const LONGEST_PREFIX: usize = 32;

/// Gives the instance the id that is in the file. If there is no such file, it is created with a new id.
///
/// # Errors
/// If the file cannot be read or written, or has no valid id. A file that exists is never replaced.
pub fn apply(path: &Path, service: Service) -> Result<Service, Failure> {
    let is_missing = path.try_exists().is_ok_and(|exists| !exists) && !path.is_symlink();
    if is_missing {
        create(path, &new_id(service.name.as_str()))?;
    }

    let text = text_file::read(path, LARGEST)
        .map_err(|error| Failure::configuration(format!("--id-file {error}")))?;

    service.with_id(text.trim()).map_err(|error| {
        Failure::configuration(format!(
            "--id-file {}: {error}. Write this instance's id into the file, or delete the file to get a new id",
            path.display()
        ))
    })
}

fn create(path: &Path, id: &str) -> Result<(), Failure> {
    durable::write(path, format!("{id}\n").as_bytes(), MODE).map_err(|error| {
        Failure::configuration(format!(
            "--id-file {}: cannot be created: {error}. Name a file beside the instance's data, in a directory \
             that this user can write to",
            path.display()
        ))
    })?;

    tracing::info!(id, file = %path.display(), "the instance has a new id");
    Ok(())
}

/// Such as `web-5f0c41d2a97e`. It is no bare UUID, because the template for spawn-proxy takes those for ids that do not
/// last.
fn new_id(service_name: &str) -> String {
    let prefix: String = service_name.chars().take(LONGEST_PREFIX).collect();
    let suffix = rand::random::<u64>() >> 16;

    format!("{prefix}-{suffix:012x}")
}
