//! Everything that can go wrong.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use zmq_link::{KeyError, LinkError};

/// Why a node could not be started or does not listen.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// ZeroMQ or the system refused.
    #[error(transparent)]
    Link(#[from] LinkError),
    /// No key could be made.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The secrets cannot be used.
    #[error(transparent)]
    Keyring(#[from] KeyringError),
    /// A node cannot be configured.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// Settings that contradict each other.
    #[error("{}", .0.join("; "))]
    Settings(Vec<String>),
    /// Neither a secret nor a key was given.
    #[error("node {0} has neither a secret nor a key: it needs one to authenticate to its peers")]
    NoIdentity(Arc<str>),
    /// It listens already.
    #[error("this node is already listening on {0}")]
    Listening(String),
    /// The system gave no thread.
    #[error("cannot start the cluster thread: {0}")]
    Thread(io::Error),
    /// The node was shut down.
    #[error("this node was shut down")]
    Closed,
}

/// Why a node cannot be configured.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NodeError {
    /// No name for a node.
    #[error(
        "{0:?} is not a valid node name: use 1 to 128 characters, without white space, control characters, \
         '/' or '*'"
    )]
    Name(String),
    /// Its own name.
    #[error("{0} is this node's own name")]
    Own(Arc<str>),
    /// One name for two peers.
    #[error("node {0} is listed twice")]
    Twice(Arc<str>),
    /// No address.
    #[error("invalid address {address:?} for node {name}: expected tcp://HOST:PORT or ipc://PATH")]
    Address {
        /// The node.
        name: Arc<str>,
        /// What was given.
        address: String,
    },
    /// With a key per node, each peer's is needed.
    #[error("node {0} has no public key, and this node has no secret to derive it from: give its key")]
    NoKey(Arc<str>),
    /// The key of another node.
    #[error("the public key given for node {name} belongs to node {other}: each node needs its own key")]
    KeyTwice {
        /// The node.
        name: Arc<str>,
        /// Whose key it is.
        other: Arc<str>,
    },
    /// Not configured.
    #[error("no node {0} is configured")]
    Unknown(Arc<str>),
    /// No key could be made for it.
    #[error("cannot derive a key for node {name}: {reason}")]
    Derivation {
        /// The node.
        name: Arc<str>,
        /// Why.
        reason: String,
    },
}

/// Why secrets cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KeyringError {
    /// The system refused the reading.
    #[error("cannot read the secret file {}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// Others may read it.
    #[error("the secret file {0} can be read or changed by others (mode {mode:04o}): run  chmod 600 {0}", path.display())]
    Exposed {
        /// The file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// Too big to be one.
    #[error("the secret file {} is larger than 64 KiB", path.display())]
    TooBig {
        /// The file.
        path: PathBuf,
    },
    /// A secret that can be guessed.
    #[error(
        "the secret on line {line} is too short: {bytes} bytes; use at least 16, ideally 32 random bytes"
    )]
    Short {
        /// Counted from 1.
        line: usize,
        /// Its length.
        bytes: usize,
    },
    /// The same one twice.
    #[error("the secret on line {line} duplicates the one on line {first}")]
    Twice {
        /// Counted from 1.
        line: usize,
        /// Where it was first.
        first: usize,
    },
    /// No secret at all.
    #[error(
        "no secret found: write one per line, not starting with #; the first is used and all are accepted"
    )]
    Empty,
    /// More than are of use.
    #[error("more than {0} secrets, and each one grants access: remove the old ones")]
    TooMany(usize),
    /// The derivation refused.
    #[error("cannot derive a key from the secret on line {line}: {reason}")]
    Derivation {
        /// Counted from 1.
        line: usize,
        /// Why.
        reason: String,
    },
}

impl From<text_file::Error> for KeyringError {
    fn from(error: text_file::Error) -> Self {
        match error {
            text_file::Error::Read { path, source } => Self::Read { path, source },
            text_file::Error::Exposed { path, mode } => Self::Exposed { path, mode },
            text_file::Error::TooBig { path, .. } => Self::TooBig { path },
        }
    }
}

/// Why a message was not taken.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The window of a peer that acknowledges is full; try again in a moment.
    #[error(
        "the window of {0} is full: it acknowledges messages more slowly than they are sent; try again in a \
         moment"
    )]
    Full(Arc<str>),
    /// The node is unreachable for longer than messages are kept.
    #[error("node {0} has been unreachable for longer than messages are kept for it")]
    Gone(Arc<str>),
    /// Not configured.
    #[error("no node {0} is configured")]
    Unknown(Arc<str>),
    /// Larger than a message may be.
    #[error("the message is too large: {bytes} bytes; the limit is {limit}")]
    TooLarge {
        /// Its bytes.
        bytes: usize,
        /// The most.
        limit: usize,
    },
    /// The text that says what it is, or which action is requested.
    #[error("the content type or action name is longer than 255 bytes")]
    ContentType,
    /// The node was shut down.
    #[error("this node was shut down")]
    Closed,
}
