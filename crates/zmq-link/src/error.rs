//! Everything that can go wrong on a link.

use std::io;
use std::path::PathBuf;

/// Why there is no key.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The library cannot encrypt.
    #[error(
        "libzmq {version} on this machine was built without CURVE, so links cannot be encrypted: install the \
         distribution's libzmq5 (to build: libzmq3-dev) and restart"
    )]
    NoCurve {
        /// The library's version.
        version: String,
    },
    /// Not a key's text.
    #[error("the {what} is not 40 characters of Z85")]
    NotZ85 {
        /// Which of the keys.
        what: &'static str,
    },
    /// The halves do not belong together.
    #[error("the public key does not match the secret key")]
    NotAPair,
    /// An invalid line in a key file.
    #[error("line {line} is not `version = N`, `public = \"...\"` or `secret = \"...\"`")]
    Line {
        /// Counted from 1.
        line: usize,
    },
    /// A line is not there.
    #[error("the line `{what} = ...` is missing")]
    Missing {
        /// Its key.
        what: &'static str,
    },
    /// A key file of an unknown version.
    #[error("it has format version {found}, but this program reads version {known}")]
    Version {
        /// The file's version.
        found: u32,
        /// The newest known one.
        known: u32,
    },
    /// A name that cannot travel with a connection.
    #[error("{0:?} is not a valid key name: 1 to 200 characters, none of them a control character")]
    Name(String),
    /// libzmq refused.
    #[error("libzmq could not generate the key: {0}")]
    Libzmq(io::Error),
}

/// Why a key file was not read or written.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    /// The system refused the reading.
    #[error("the key file {} cannot be read: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// The system refused the writing.
    #[error("the key file {} cannot be written: {source}", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// Others may read or change it.
    #[error("the key file {0} can be read or changed by others (mode {mode:04o}): run  chmod 600 {0}", path.display())]
    Exposed {
        /// The file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// It holds no key pair.
    #[error("the key file {} has no valid key pair: {reason}", path.display())]
    Content {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: KeyError,
    },
}

impl From<text_file::Error> for KeyFileError {
    fn from(error: text_file::Error) -> Self {
        match error {
            text_file::Error::Read { path, source } => Self::Read { path, source },
            text_file::Error::Exposed { path, mode } => Self::Exposed { path, mode },
            text_file::Error::TooBig { path, .. } => {
                Self::Read { path, source: io::Error::from(io::ErrorKind::FileTooLarge) }
            }
        }
    }
}

/// Errors when a link or a socket is opened or changed.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// No CURVE, or no key.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The system gave no thread or descriptor.
    #[error("cannot start the thread for link {link}: {source}")]
    Start {
        /// The link's name.
        link: String,
        /// What the system said.
        source: io::Error,
    },
    /// The socket cannot listen on the address, or connect to it.
    #[error("{socket} cannot {doing} {endpoint}: {source}")]
    Endpoint {
        /// The socket's name.
        socket: String,
        /// `listen on` or `connect to`.
        doing: &'static str,
        /// The address.
        endpoint: String,
        /// What libzmq said.
        source: io::Error,
    },
    /// libzmq refused a setting.
    #[error("{socket}: libzmq rejected socket option {option}: {source}")]
    Option {
        /// The socket's name.
        socket: String,
        /// The setting.
        option: &'static str,
        /// What libzmq said.
        source: io::Error,
    },
    /// The options contradict each other.
    #[error("{socket}: {problem}")]
    Options {
        /// The socket's name.
        socket: String,
        /// What contradicts what.
        problem: &'static str,
    },
    /// The link was closed.
    #[error("the link is closed")]
    Closed,
}

/// Why a message was not taken, or not delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The queue is full; only without waiting.
    #[error("the queue to this peer is full")]
    Full,
    /// No connection to this peer. What was in its queue is undelivered.
    #[error("the peer is not connected")]
    Unreachable,
    /// More bytes or frames than the socket's limits.
    #[error("the message is larger than the link allows")]
    TooLarge,
    /// A message has one frame or more.
    #[error("cannot send a message with no frames")]
    Empty,
    /// The socket was closed with the message unsent, or before.
    #[error("the link is closed")]
    Closed,
}

/// Why there is no answer to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// It could not be sent.
    #[error(transparent)]
    Send(#[from] SendError),
    /// Nothing came in time. The peer may have taken the request all the same.
    #[error("the request timed out")]
    TimedOut,
}
