//! Error types.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use terminal_text::operand;
use zmq_link::{KeyError, LinkError};

/// Why a node could not start, listen or be reconfigured.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// A ZeroMQ or system error.
    #[error(transparent)]
    Link(#[from] LinkError),
    /// A key could not be created.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The secrets cannot be used.
    #[error(transparent)]
    Keyring(#[from] KeyringError),
    /// A node cannot be configured.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// Invalid or conflicting settings.
    #[error("{}", .0.join("; "))]
    Settings(Vec<String>),
    /// Neither a secret nor a key was given.
    #[error("node {0} has neither a secret nor a key: it needs one to authenticate to its peers")]
    NoIdentity(Arc<str>),
    /// The node is already listening, on this address.
    #[error("this node is already listening on {0}")]
    Listening(String),
    /// The driver thread could not be started.
    #[error("cannot start the cluster thread: {0}")]
    Thread(io::Error),
    /// The node was shut down.
    #[error("this node was shut down")]
    Closed,
}

/// Why a node cannot be configured.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NodeError {
    /// The name is invalid.
    #[error(
        "{0:?} is not a valid node name: use 1 to 128 characters, without white space, control characters, \
         '/' or '*'"
    )]
    Name(String),
    /// The peer has this node's own name.
    #[error("{0} is this node's own name")]
    Own(Arc<str>),
    /// Two peers have the same name.
    #[error("node {0} is listed twice")]
    Twice(Arc<str>),
    /// The address is invalid.
    #[error("invalid address {address:?} for node {name}: expected tcp://HOST:PORT or ipc://PATH")]
    Address {
        /// The node.
        name: Arc<str>,
        /// The invalid address.
        address: String,
    },
    /// The peer has no public key, and there is no secret to derive one from.
    #[error("node {0} has no public key, and this node has no secret to derive it from: give its key")]
    NoKey(Arc<str>),
    /// The key belongs to another node.
    #[error("the public key given for node {name} belongs to node {other}: each node needs its own key")]
    KeyTwice {
        /// The node.
        name: Arc<str>,
        /// The node that owns the key.
        other: Arc<str>,
    },
    /// No such node is configured.
    #[error("no node {0} is configured")]
    Unknown(Arc<str>),
    /// The node's key could not be derived.
    #[error("cannot derive a key for node {name}: {reason}")]
    Derivation {
        /// The node.
        name: Arc<str>,
        /// The underlying error.
        reason: String,
    },
}

/// Why secrets cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KeyringError {
    /// The file cannot be read.
    #[error("cannot read the secret file {}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// Other users can read or change the file.
    #[error("the secret file {0} can be read or changed by others (mode {mode:04o}): run  chmod 600 {1}", path.display(), operand(path))]
    Exposed {
        /// The file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// The file is larger than 64 KiB.
    #[error("the secret file {} is larger than 64 KiB", path.display())]
    TooBig {
        /// The file.
        path: PathBuf,
    },
    /// A secret is shorter than 16 bytes.
    #[error(
        "the secret on line {line} is too short: {bytes} bytes; use at least 16, ideally 32 random bytes"
    )]
    Short {
        /// Its line, counted from 1.
        line: usize,
        /// Its length.
        bytes: usize,
    },
    /// A secret is listed twice.
    #[error("the secret on line {line} duplicates the one on line {first}")]
    Twice {
        /// The line of the duplicate, counted from 1.
        line: usize,
        /// The line of the first occurrence.
        first: usize,
    },
    /// No secret at all.
    #[error(
        "no secret found: write one per line, not starting with #; the first is used and all are accepted"
    )]
    Empty,
    /// There are more secrets than this limit.
    #[error("more than {0} secrets, and each one grants access: remove the old ones")]
    TooMany(usize),
    /// Key derivation failed.
    #[error("cannot derive a key from the secret on line {line}: {reason}")]
    Derivation {
        /// The secret's line, counted from 1.
        line: usize,
        /// The underlying error.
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

/// Why a message was not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The window of a peer that acknowledges is full; try again in a moment.
    #[error(
        "the window of {0} is full: it acknowledges messages more slowly than they are sent; try again in a \
         moment"
    )]
    Full(Arc<str>),
    /// The node has been unreachable for longer than messages are kept.
    #[error("node {0} has been unreachable for longer than messages are kept for it")]
    Gone(Arc<str>),
    /// No such node is configured.
    #[error("no node {0} is configured")]
    Unknown(Arc<str>),
    /// The message exceeds the size limit.
    #[error("the message is too large: {bytes} bytes; the limit is {limit}")]
    TooLarge {
        /// Its size in bytes.
        bytes: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The content type or action name is longer than 255 bytes.
    #[error("the content type or action name is longer than 255 bytes")]
    ContentType,
    /// The node was shut down.
    #[error("this node was shut down")]
    Closed,
}
