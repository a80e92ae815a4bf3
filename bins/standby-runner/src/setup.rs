//! What the machines of a group must have in common, or one of them would lose writes as the primary.

use managed_service::Service;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use crate::layout::Layout;

/// Where a machine runs the service, and on which files.
#[derive(Debug, Serialize, Deserialize)]
pub struct Setup {
    address: String,
    mount: String,
    /// A checksum, since the command may contain secrets.
    command: u64,
    /// A paused primary of release 0.6.0 refuses a standby that does not say so. Nothing else reads it.
    #[serde(default)]
    knows_pause: bool,
    /// It has `directories` in place of `mount`, and so expects another layout of the files.
    has_directories: bool,
}

impl Setup {
    pub(crate) fn new(address: &str, layout: &Layout, service: &Service) -> Self {
        let words = match service {
            Service::Command(words) | Service::Units(words) => words.join("\0"),
            Service::Compose(project) => project.file.display().to_string(),
        };
        Self {
            address: address.to_owned(),
            mount: layout.mount.display().to_string(),
            command: XxHash3_64::oneshot(words.as_bytes()),
            knows_pause: true,
            has_directories: layout.has_directories(),
        }
    }

    /// Why the other machine may not follow this one.
    ///
    /// The same command writes to the same place, so on one of the two it would miss the mount. If that is the
    /// primary, it gets no standby and so answers nobody. Runners that share a host have to differ.
    pub(crate) fn conflict(&self, other: &Self) -> Option<String> {
        if self.has_directories != other.has_directories {
            let (ours, theirs) = (&self.address, &other.address);
            return Some(format!(
                "of {ours} and {theirs}, one has --mount and the other --dir: give all the same"
            ));
        }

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
