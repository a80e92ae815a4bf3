//! Tests of the file engine on a disk that crashes, fills up, fails and lies.

mod absent;
mod basic;
mod clone;
mod cut;
mod faults;
mod formats;
mod judging;
mod keys;
mod mem;
mod model;
mod notes;
mod queue_model;
mod redelivery;
mod resume;
mod retain;
mod rewind;
mod script;

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use common::node::NodeId;
use common::queue::Sequence;
use http::{Method, StatusCode};
use http1::Fields;

use self::mem::MemDisk;
use crate::{
    Appended, ClientKey, DeliveryOutcome, LogOptions, NewWrite, OpenError, PendingWrite, ResponseBody, Spool,
    UpdateLog, Write, WriteBody, WriteResponse,
};

/// Runs a future to completion.
fn wait<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(future)
}

/// Waits until `check` returns a value.
fn until<T>(what: &str, mut check: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + Duration::from_secs(20);
    loop {
        if let Some(found) = check() {
            return found;
        }
        assert!(Instant::now() < end, "never came: {what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// A seeded pseudo-random generator.
#[derive(Clone)]
struct Dice(u64);

impl Dice {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    fn below(&mut self, end: usize) -> usize {
        (self.next() % end.max(1) as u64) as usize
    }

    fn one_in(&mut self, n: usize) -> bool {
        self.below(n) == 0
    }
}

/// The seeds to run: `count` times `MUSTER_ROUNDS`.
fn seeds(count: u64) -> std::ops::Range<u64> {
    let rounds: u64 = std::env::var("MUSTER_ROUNDS").map_or(1, |text| text.parse().unwrap());
    testkit::seeds(count * rounds)
}

fn options() -> LogOptions {
    LogOptions {
        segment_bytes: 2048,
        cache_bytes: 4096,
        outcome_delay: Duration::from_millis(1),
        ..LogOptions::new("/log")
    }
}

fn open(disk: &MemDisk) -> Result<Arc<UpdateLog>, OpenError> {
    UpdateLog::open_on(Arc::new(disk.clone()), options(), None)
}

/// Lets the log remove old segments before its next request. A random history is too short to wait for that.
fn hurry_maintenance(log: &UpdateLog) {
    log.writer.lock().unwrap().make_maintenance_due();
}

fn node(name: &str) -> NodeId {
    NodeId::new(name, 80).unwrap()
}

/// A write that carries its name in every part.
fn new_write(name: &str, body: usize) -> NewWrite {
    let mut headers = Fields::default();
    headers.push("x-name", name);
    headers.push("x-two", "a");
    headers.push("x-two", "b");
    NewWrite {
        id: name.into(),
        key: None,
        received_ms: 1_700_000_000_000 + name.len() as u64,
        method: if name.contains("del") { Method::DELETE } else { Method::POST },
        target: format!("/things/{name}?x=1").into(),
        headers,
        body: WriteBody::Memory(body_of(name, body)),
    }
}

fn body_of(name: &str, len: usize) -> Bytes {
    name.bytes().cycle().take(len).collect()
}

fn key(number: u8, body: u8) -> ClientKey {
    ClientKey { scope: [number; 16], body: [body; 16], legacy_body: None }
}

fn answer(status: u16, body: &str) -> Arc<WriteResponse> {
    let mut headers = Fields::default();
    headers.push("location", "/things/1");
    let body = ResponseBody::Whole(Bytes::copy_from_slice(body.as_bytes()));
    Arc::new(WriteResponse { status: StatusCode::from_u16(status).unwrap(), headers, body })
}

fn delivered(attempt: u32) -> DeliveryOutcome {
    DeliveryOutcome::Delivered { attempt, answer: answer(201, "made"), digest: 7, caught_up: true }
}

fn append(log: &UpdateLog, write: NewWrite) -> u64 {
    match wait(log.append(write)).unwrap() {
        Appended::New { sequence, .. } => sequence.0,
        Appended::Known { sequence, .. } => panic!("known as {sequence}"),
        Appended::KeyReused { sequence } => panic!("key of {sequence}"),
    }
}

fn read(log: &UpdateLog, name: &str) -> Vec<PendingWrite> {
    let mut all = Vec::new();
    let mut from = Sequence(0);
    loop {
        let batch = wait(log.read(&node(name), from, 100)).unwrap();
        let Some(last) = batch.last() else { return all };
        from = last.write.sequence.next();
        all.extend(batch);
    }
}

fn sequences(log: &UpdateLog, name: &str) -> Vec<u64> {
    read(log, name).iter().map(|pending| pending.write.sequence.0).collect()
}

fn get(log: &UpdateLog, name: &str, sequence: u64) -> Arc<Write> {
    let found = wait(log.read(&node(name), Sequence(sequence), 1)).unwrap().remove(0).write;
    assert_eq!(found.sequence.0, sequence);
    found
}

/// A spooled write.
fn spooled(log: &UpdateLog, name: &str, len: usize) -> NewWrite {
    let mut spool: Box<dyn Spool> = wait(log.spool()).unwrap();
    for chunk in body_of(name, len).chunks(100) {
        wait(spool.write(Bytes::copy_from_slice(chunk))).unwrap();
    }
    let body = wait(spool.finish()).unwrap();
    NewWrite { body: WriteBody::Spooled(body), ..new_write(name, 0) }
}
