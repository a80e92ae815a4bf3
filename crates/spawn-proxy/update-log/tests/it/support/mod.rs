//! Both stores, writes, and nodes for the tests.

pub(crate) mod redis;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use common::node::NodeId;
use common::queue::Sequence;
use http::{Method, StatusCode};
use http1::Fields;
use testkit::{Share, TempDir};
pub(crate) use update_log::NewWrite;
use update_log::{
    Appended, ClientKey, DeliveryOutcome, LogOptions, PendingWrite, RedisOptions, ResponseBody, Term,
    Tracker, UpdateLog, Write, WriteBody, WriteResponse,
};

pub(crate) const LIMIT: Duration = Duration::from_secs(20);

pub(crate) fn node(port: u16) -> NodeId {
    NodeId::new("h", port).unwrap()
}

pub(crate) fn new_write(target: &str, body: &[u8]) -> NewWrite {
    let mut headers = Fields::default();
    headers.push("x-one", "a");
    headers.push("x-one", b"\xff b");
    NewWrite {
        id: format!("id of {target}").into(),
        key: None,
        received_ms: 1_700_000_000_000,
        method: Method::POST,
        target: target.into(),
        headers,
        body: WriteBody::Memory(Bytes::copy_from_slice(body)),
    }
}

pub(crate) fn keyed(target: &str, body: &[u8], key: u8) -> NewWrite {
    let digest = body.iter().fold([7; 16], |mut digest, byte| {
        digest[usize::from(*byte) % 16] ^= byte;
        digest
    });
    NewWrite {
        key: Some(ClientKey { scope: [key; 16], body: digest, legacy_body: None }),
        ..new_write(target, body)
    }
}

pub(crate) fn answer(status: u16, body: &'static [u8]) -> Arc<WriteResponse> {
    let mut headers = Fields::default();
    headers.push("x-answer", "yes");
    let body = ResponseBody::Whole(Bytes::from_static(body));
    Arc::new(WriteResponse { status: StatusCode::from_u16(status).unwrap(), headers, body })
}

pub(crate) fn delivered(attempt: u32) -> DeliveryOutcome {
    DeliveryOutcome::Delivered {
        attempt,
        answer: answer(200, b"done"),
        digest: 0x0102_0304_0506_0708,
        caught_up: true,
    }
}

pub(crate) async fn append(log: &UpdateLog, write: NewWrite) -> (Sequence, Arc<Tracker>) {
    match log.append(write).await.unwrap() {
        Appended::New { sequence, tracker } => (sequence, tracker),
        Appended::Known { sequence, .. } => panic!("known as {sequence}"),
        Appended::KeyReused { sequence } => panic!("the key of {sequence}"),
    }
}

pub(crate) fn sequences(pending: &[PendingWrite]) -> Vec<u64> {
    pending.iter().map(|one| one.write.sequence.0).collect()
}

pub(crate) async fn open_at(log: &UpdateLog, node: &NodeId) -> Vec<PendingWrite> {
    log.read(node, Sequence::FIRST, 10_000).await.unwrap()
}

pub(crate) async fn begin(log: &UpdateLog, node: &NodeId, write: &Arc<Write>) {
    assert!(log.begin_attempt(node, write.sequence).await, "an attempt at {}", write.sequence);
}

/// Storage for a log that can be reopened.
pub(crate) enum Place {
    Files(TempDir),
    /// With the term in which the log was last opened.
    Redis(Mutex<Option<Term>>, Share, TempDir),
}

impl Place {
    pub(crate) fn open(&self, change: impl FnOnce(&mut Limits)) -> Arc<UpdateLog> {
        let mut limits = Limits::default();
        change(&mut limits);
        let options = |dir: &TempDir| LogOptions {
            max_pending_bytes: limits.max_pending_bytes,
            max_keys: limits.max_keys,
            retain: limits.retain,
            retain_bytes: limits.retain_bytes,
            remember: limits.remember,
            segment_bytes: 4096,
            ..LogOptions::new(dir.join("log"))
        };
        match self {
            Self::Files(dir) => UpdateLog::open(options(dir)).unwrap(),
            Self::Redis(term, server, dir) => {
                let url = format!("redis://{}/{}", server.addr(), server.prefix());
                let (mut term, store) = (term.lock().unwrap(), redis::options(&url, dir));
                *term = Some(next_term(term.take(), store));
                term.as_ref().unwrap().open_log(options(dir), Sequence::FIRST).unwrap().0
            }
        }
    }
}

/// Ends a term and begins the next. On another thread, because the caller's runs a runtime already.
fn next_term(last: Option<Term>, options: RedisOptions) -> Term {
    let change = async move {
        if let Some(last) = last {
            last.release(0).await;
        }
        redis::lead(&options).await
    };
    std::thread::spawn(|| threads::local_runtime().unwrap().block_on(change)).join().unwrap()
}

/// The limits of a log.
pub(crate) struct Limits {
    pub(crate) max_pending_bytes: u64,
    pub(crate) max_keys: u64,
    pub(crate) retain: Duration,
    pub(crate) retain_bytes: u64,
    pub(crate) remember: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        let hour = Duration::from_secs(3600);
        Self {
            max_pending_bytes: 1 << 30,
            max_keys: 1000,
            retain: hour,
            retain_bytes: 1 << 30,
            remember: hour,
        }
    }
}
