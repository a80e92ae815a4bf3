//! The types of a write, before and after it is appended.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use common::queue::Sequence;
use http::Method;
use http1::Fields;

use crate::body_file::BodyFileGuard;
use crate::{Tracker, Unanswered};

/// 128 bits of SHA-256.
pub type Digest = [u8; 16];

/// A client's write, before it has a sequence.
///
/// It stays in memory for a while: its headers and body must not be views into larger buffers.
pub struct NewWrite {
    /// The Idempotency-Key that every delivery carries: the client's own or a generated one.
    pub id: Arc<str>,
    /// Set when the id is the client's own, so that a repeated request gets its response from the log.
    pub key: Option<ClientKey>,
    /// When it was received, in milliseconds since the Unix epoch; for display and retention only.
    pub received_ms: u64,
    /// The method.
    pub method: Method,
    /// Path and query, byte for byte as received.
    pub target: Arc<str>,
    /// The end-to-end headers to deliver.
    pub headers: Fields,
    /// The body.
    pub body: WriteBody,
}

/// What makes two requests with the same Idempotency-Key the same request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientKey {
    /// Digest of method, target and key.
    pub scope: Digest,
    /// Digest of the body and the client's credentials.
    pub body: Digest,
    /// Digest of the body alone, which earlier releases stored instead. It is compared, too, but never stored.
    pub legacy_body: Option<Digest>,
}

impl ClientKey {
    /// Whether this request repeats the one that was stored with this digest.
    pub(crate) fn repeats(&self, stored: &Digest) -> bool {
        self.body == *stored || self.legacy_body == Some(*stored)
    }
}

/// A request body, in memory or spooled.
#[derive(Debug, Clone)]
pub enum WriteBody {
    /// In memory, and inside the log's record.
    Memory(Bytes),
    /// In a file of its own.
    Spooled(SpooledBody),
}

impl WriteBody {
    /// Its length in bytes.
    pub fn len(&self) -> u64 {
        match self {
            Self::Memory(bytes) => bytes.len() as u64,
            Self::Spooled(spooled) => spooled.len,
        }
    }

    /// Whether its length is 0.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// A body in a file of its own, which the log removes when no node needs it any more.
#[derive(Debug, Clone)]
pub struct SpooledBody {
    /// The file.
    pub path: PathBuf,
    /// Its length in bytes.
    pub len: u64,
    /// CRC-32C of its content.
    pub crc: u32,
    /// Keeps the file while it is being read.
    pub(crate) guard: Option<Arc<BodyFileGuard>>,
}

/// A write in the log.
pub struct Write {
    /// Its position in the log.
    pub sequence: Sequence,
    /// The Idempotency-Key that every delivery carries.
    pub id: Arc<str>,
    /// Set when the id is the client's own.
    pub key: Option<ClientKey>,
    /// When it was received, in milliseconds since the Unix epoch.
    pub received_ms: u64,
    /// The method.
    pub method: Method,
    /// Path and query as received.
    pub target: Arc<str>,
    /// The end-to-end headers to deliver.
    pub headers: Fields,
    /// The body.
    pub body: WriteBody,
    /// The earlier writes that were unanswered when it arrived.
    pub unanswered: Unanswered,
    /// When this process appended it or first saw it; `None` when it was read back, and so is older.
    pub appended: Option<Instant>,
    /// Collects the responses; present if the write has stayed in memory since its append.
    pub tracker: Option<Arc<Tracker>>,
}
