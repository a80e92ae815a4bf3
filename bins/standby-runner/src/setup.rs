//! What the machines of a group must have in common, or one of them would lose writes as the primary.

use std::path::Path;

use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

/// Where a machine runs the service, and on which files.
#[derive(Debug, Serialize, Deserialize)]
pub struct Setup {
    address: String,
    mount: String,
    /// A checksum, since the command may contain secrets.
    command: u64,
    /// Version 0.3 does not, and would start a paused service.
    #[serde(default)]
    pub(crate) knows_pause: bool,
}

impl Setup {
    pub(crate) fn new(address: &str, mount: &Path, command: &[String]) -> Self {
        let command = XxHash3_64::oneshot(command.join("\0").as_bytes());
        Self { address: address.to_owned(), mount: mount.display().to_string(), command, knows_pause: true }
    }

    /// Why the other machine may not follow this one.
    ///
    /// The same command writes to the same place, so on one of the two it would miss the mount. If that is the
    /// primary, it gets no standby and so answers nobody. Runners that share a host have to differ.
    pub(crate) fn conflict(&self, other: &Self) -> Option<String> {
        let is_remote = !other.address.starts_with("127.") && other.host() != self.host();
        (is_remote && other.command == self.command && other.mount != self.mount).then(|| {
            format!(
                "{} mounts {} and {} mounts {}, so the service's writes would reach no copy on one of them: \
                 give all the same --mount",
                self.address, self.mount, other.address, other.mount
            )
        })
    }

    fn host(&self) -> Option<&str> {
        self.address.rsplit_once(':').map(|(host, _)| host)
    }
}
