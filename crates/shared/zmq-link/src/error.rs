//! Error types for keys, links and messages.

use std::io;
use std::path::PathBuf;

use terminal_text::operand;

/// Why a key cannot be generated, parsed or used.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// libzmq was built without CURVE.
    #[error(
        "libzmq {version} on this machine was built without CURVE, so links cannot be encrypted: install the \
         distribution's libzmq5 (to build: libzmq3-dev) and restart"
    )]
    NoCurve {
        /// The library's version.
        version: String,
    },
    /// The text is not a Z85-encoded key.
    #[error("the {what} is not 40 characters of Z85")]
    NotZ85 {
        /// `public key` or `secret key`.
        what: &'static str,
    },
    /// The public key does not match the secret key.
    #[error("the public key does not match the secret key")]
    NotAPair,
    /// An invalid line in a key file.
    #[error("line {line} is not `version = N`, `public = \"...\"` or `secret = \"...\"`")]
    Line {
        /// The 1-based line number.
        line: usize,
    },
    /// A required line is missing from a key file.
    #[error("the line `{what} = ...` is missing")]
    Missing {
        /// The name of the missing field.
        what: &'static str,
    },
    /// A key file of an unknown version.
    #[error("it has format version {found}, but this program reads version {known}")]
    Version {
        /// The file's version.
        found: u32,
        /// The supported version.
        known: u32,
    },
    /// A key name that cannot be attached to a connection.
    #[error("{0:?} is not a valid key name: 1 to 200 characters, none of them a control character")]
    Name(String),
    /// libzmq returned an error.
    #[error("libzmq could not generate the key: {0}")]
    Libzmq(io::Error),
}

/// Why a key file could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    /// Reading failed.
    #[error("the key file {} cannot be read: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// Writing failed.
    #[error("the key file {} cannot be written: {source}", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// Other users can read or write the file.
    #[error("the key file {0} can be read or changed by others (mode {mode:04o}): run  chmod 600 {1}", path.display(), operand(path))]
    Exposed {
        /// The file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// The file does not contain a valid key pair.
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

/// Errors from opening or changing a link or socket.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// CURVE is unavailable, or a key is invalid.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// A thread or file descriptor could not be created.
    #[error("cannot start the thread for link {link}: {source}")]
    Start {
        /// The link's name.
        link: String,
        /// The OS error.
        source: io::Error,
    },
    /// The socket cannot listen on the address, or connect to it.
    #[error("{socket} cannot {doing} {endpoint}: {source}")]
    Endpoint {
        /// The socket's name.
        socket: String,
        /// `listen on`, `stop listening on` or `connect to`.
        doing: &'static str,
        /// The address.
        endpoint: String,
        /// The libzmq error.
        source: io::Error,
    },
    /// libzmq rejected a socket option.
    #[error("{socket}: libzmq rejected socket option {option}: {source}")]
    Option {
        /// The socket's name.
        socket: String,
        /// The option's name.
        option: &'static str,
        /// The libzmq error.
        source: io::Error,
    },
    /// The options are invalid or inconsistent.
    #[error("{socket}: {problem}")]
    Options {
        /// The socket's name.
        socket: String,
        /// The rule that they violate.
        problem: &'static str,
    },
    /// The link was closed.
    #[error("the link is closed")]
    Closed,
}

/// Why a message was rejected or not delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The queue is full. Only `try_send` returns this.
    #[error("the queue to this peer is full")]
    Full,
    /// The peer is not connected. Its queued messages are not delivered.
    #[error("the peer is not connected")]
    Unreachable,
    /// The message exceeds the socket's byte or frame limit.
    #[error("the message is larger than the link allows")]
    TooLarge,
    /// The message has no frames.
    #[error("cannot send a message with no frames")]
    Empty,
    /// The socket closed before the message was sent.
    #[error("the link is closed")]
    Closed,
}

/// Why a request got no reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The request could not be sent.
    #[error(transparent)]
    Send(#[from] SendError),
    /// No reply arrived in time. The peer may still have processed the request.
    #[error("the request timed out")]
    TimedOut,
}
