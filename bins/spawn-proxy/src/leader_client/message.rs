//! The messages in a pipe. Pure.

use bytes::{Buf, Bytes};
use daemon::release::Release;
use http1::Fields;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::upstream::dictionary::Version;

/// What a proxy asks of the leader.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Call {
    /// Stores a client's write, and answers it. The message has its header fields.
    Write(WriteCall),
    /// Executes a request to the API that the caller has authorized. The data is its body.
    Api {
        /// Its method.
        method: String,
        /// Its path and query.
        target: String,
        /// Whether an event stream hides clients' secrets.
        masked: bool,
    },
    /// Applies the changes to the caller's configured nodes. Both lists are as in the data directory.
    Configure {
        /// What the caller stored when its configuration was last applied.
        before: Option<String>,
        /// What it has now.
        now: String,
        /// Every proxy begins with this call. Release 0.6.0 tells none.
        release: Option<Release>,
    },
    /// Tells what the caller has seen.
    Report(Report),
    /// Fetches the pairs of a node's table that the caller lacks.
    Pairs {
        /// The node.
        node: String,
        /// What the caller has.
        known: Version,
    },
}

/// A client's write.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct WriteCall {
    /// Its id, unless the client has sent a key.
    pub id: String,
    /// If an earlier call may have stored it: no earlier than at this sequence.
    pub since: Option<u64>,
    /// Its method.
    pub method: String,
    /// Its path and query.
    pub target: String,
    /// The client's certificate, if that is part of a key.
    pub certificate: Vec<u8>,
    /// Its body.
    pub body: Extent,
}

/// Says what follows the data of a message that begins a body.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Extent {
    /// The length of the whole body, if it is declared.
    pub length: Option<u64>,
    /// Whether [`Part::Data`] and [`Part::End`] follow.
    pub has_more: bool,
}

/// What the leader cannot see itself.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Report {
    /// A random number of the caller's process, and its name for people.
    pub from: (u32, String),
    /// The number of active nodes that the caller is known to reach. One that the leader cannot reach counts only
    /// after a new check.
    pub reach: usize,
    /// The number of active nodes that passed the caller's last health check, however old it is.
    pub healthy: usize,
    /// Nodes that have gone or are back, or that lacked a target.
    pub suspects: Vec<String>,
    /// Nodes that it reaches again after a time in which the leader has checked them too.
    pub long_away: Vec<String>,
    /// For each node: answered and failed reads since the last report.
    pub reads: Vec<(String, u64, u64)>,
}

/// Any message but the first of a call.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Part {
    /// An interim answer with this status.
    Interim(u16),
    /// The beginning of the answer.
    Head {
        /// Its status.
        status: u16,
        /// What else the caller has to know: the reason phrase, or the kind of content.
        note: Option<String>,
        /// Its body.
        body: Extent,
    },
    /// More of a body.
    Data,
    /// The end of a body. The fields are its trailers.
    End,
}

/// One message.
#[derive(Debug, Clone)]
pub struct Message<T> {
    /// What it means.
    pub what: T,
    /// Header fields.
    pub fields: Fields,
    /// Bytes of a body.
    pub data: Bytes,
}

impl<T: Serialize + DeserializeOwned> Message<T> {
    /// A message without fields.
    pub fn new(what: T, data: impl Into<Bytes>) -> Self {
        Self { what, fields: Fields::default(), data: data.into() }
    }

    /// The bytes to send.
    pub fn encode(&self) -> Vec<u8> {
        let what = serde_json::to_vec(&self.what).unwrap_or_default();
        pack(
            [&what[..], &self.data]
                .into_iter()
                .chain(self.fields.iter().flat_map(|(name, value)| [name, value])),
        )
    }

    /// `None` if the bytes are not such a message.
    pub fn decode(bytes: Bytes) -> Option<Self> {
        let mut items = unpack(bytes);
        let mut message = Self::new(serde_json::from_slice(&items.next()?).ok()?, items.next()?);
        while let Some(name) = items.next() {
            message.fields.take(&name, &items.next()?)?;
        }
        Some(message)
    }
}

/// Joins byte strings, each after its length.
pub fn pack<'a>(items: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut packed = Vec::with_capacity(512);
    for item in items {
        packed.extend_from_slice(&u32::try_from(item.len()).unwrap_or(u32::MAX).to_be_bytes());
        packed.extend_from_slice(item);
    }
    packed
}

/// The bytes that [`pack`] makes of one item.
pub fn packed_len(item: &[u8]) -> usize {
    size_of::<u32>() + item.len()
}

/// Splits what [`pack`] has joined.
pub fn unpack(mut packed: Bytes) -> impl Iterator<Item = Bytes> {
    std::iter::from_fn(move || {
        let length = packed.try_get_u32().ok()? as usize;
        (length <= packed.len()).then(|| packed.split_to(length))
    })
}
