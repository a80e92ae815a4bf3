//! An abstract Unix socket that marks a lease as held. Unlike the lease's files, it cannot be deleted.
//!
//! It lets a runner that finds an empty directory tell a new id from one whose files were deleted under a holder.

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::path::Path;

use sha2::{Digest, Sha256};

use crate::lock::Id;

/// An abstract socket that is bound while the lease is held. Nobody connects to it. It is visible in the same network
/// namespace.
#[derive(Debug)]
pub(super) struct HolderSocket {
    _listener: UnixListener,
}

/// Another process has bound the socket.
#[derive(Debug)]
pub(super) struct AlreadyHeld;

impl HolderSocket {
    /// Binds the socket for an id of this directory; `None` if this host does not support it.
    pub(super) fn bind(folder: &Path, id: &Id) -> Result<Option<Self>, AlreadyHeld> {
        let bound = SocketAddr::from_abstract_name(socket_name(folder, id))
            .and_then(|address| UnixListener::bind_addr(&address));

        match bound {
            Ok(listener) => Ok(Some(Self { _listener: listener })),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => Err(AlreadyHeld),
            Err(_) => Ok(None),
        }
    }
}

/// The same name for every path to the directory. It is a hash, because a socket's name has only about 100 bytes.
fn socket_name(folder: &Path, id: &Id) -> String {
    let canonical = folder.canonicalize().unwrap_or_else(|_| folder.to_owned());
    let identity = [canonical.as_os_str().as_bytes(), id.as_str().as_bytes()].join(&0);

    let hash = Sha256::digest(identity).iter().take(16).fold(0, |hash, byte| hash << 8 | u128::from(*byte));
    format!("muster-lease-{hash:032x}")
}
