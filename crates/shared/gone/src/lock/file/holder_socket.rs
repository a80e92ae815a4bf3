//! An abstract Unix socket that marks a lease as held. Unlike the lease's files, it cannot be deleted.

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
    _bound: UnixListener,
}

/// Another process has bound the socket.
#[derive(Debug)]
pub(super) struct AlreadyHeld;

impl HolderSocket {
    /// Binds the socket for an id of this directory; `None` if this host does not support it.
    pub(super) fn bind(folder: &Path, id: &Id) -> Result<Option<Self>, AlreadyHeld> {
        let folder = folder.canonicalize().unwrap_or_else(|_| folder.to_owned());
        let held = [folder.as_os_str().as_bytes(), id.as_str().as_bytes()].join(&0);
        let hash = Sha256::digest(held).iter().take(16).fold(0, |hash, byte| hash << 8 | u128::from(*byte));
        let name = format!("muster-lease-{hash:032x}");
        let bound = SocketAddr::from_abstract_name(name).and_then(|name| UnixListener::bind_addr(&name));
        match bound {
            Ok(bound) => Ok(Some(Self { _bound: bound })),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => Err(AlreadyHeld),
            Err(_) => Ok(None),
        }
    }
}
