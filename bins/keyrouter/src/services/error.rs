//! Errors from loading the services file.

use std::io;

use common::ring::RosterError;
use daemon::settings::format_size;

/// Why a services file cannot be loaded. The message does not name the file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The file is missing or unreadable.
    #[error("cannot be read: {0}")]
    Read(#[from] io::Error),
    /// A directory, a pipe, a device or a socket.
    #[error("is {0}, not a file: specify a regular file or a symlink to one")]
    NotAFile(&'static str),
    /// The file exceeds the size limit. Reading stopped there.
    #[error("{}, more than --max-services-size allows ({})", grown(*size), format_size(*max))]
    TooLarge {
        /// Its size in bytes, if known.
        size: Option<u64>,
        /// The limit, in bytes.
        max: u64,
    },
    /// Only a part of the file may have been written.
    #[error("is still being written: it is loaded as soon as its writer has closed it")]
    BeingWritten,
    /// The kernel cannot say whether the file is being written.
    #[error("cannot be watched for writers: {0}; raise fs.inotify.max_user_instances and max_user_watches")]
    Watch(io::Error),
    /// The file is empty, or has only comments and defaults.
    #[error("lists no services, so it may have been cut off: if there really are none, write Services = []")]
    NoServices,
    /// The last service has nodes now, and no list of them in the file.
    #[error(
        "ends before the nodes of {0:?}, so it may have been cut off: if there really are none, write Nodes = []"
    )]
    EndsBeforeNodes(Box<str>),
    /// A ring cannot be built from a service's nodes.
    #[error("service {service:?}: {source}")]
    Roster {
        /// The service's name.
        service: Box<str>,
        /// What is wrong with its nodes.
        source: RosterError,
    },
}

fn grown(size: Option<u64>) -> String {
    size.map_or_else(|| "is too large".to_owned(), |size| format!("has {size} bytes"))
}
