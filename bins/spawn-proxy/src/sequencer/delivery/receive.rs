//! Reads a node's answer to a write to its end, whether or not a client wants it: hanging up would abort the
//! node's work.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use common::node::NodeId;
use futures_util::FutureExt;
use http::{HeaderMap, StatusCode};
use http_body::{Body, Frame};
use http_body_util::BodyExt;
use http1::chunks::Piece;
use http1::{Fields, framing};
use tokio::time::{Instant, timeout_at};
use translate::Direction;
use update_log::{ResponseBody, WriteResponse};

use super::relay::{Part, Relay};
use crate::sequencer::Sequencer;
use crate::upstream::headers::{self, SPAWN_NODE, SPAWN_REASON, SPAWN_TRAILER};
use crate::upstream::pool::{NodeAnswer, NodeBody, is_malformed};
use crate::upstream::state::NodeState;
use crate::upstream::trailers;
use crate::upstream::translation::{Translation, Translator};

/// Answers up to this size are kept in the log, and can be given to a client at once.
const MAX_KEPT: usize = 64 * 1024;
/// Answers up to this size are searched for generated values.
const MAX_LEARNT_FROM: usize = 1024 * 1024;
/// A connection that no client reads from is closed after this many times `updates.timeout`.
pub(super) const TIMEOUTS_UNTIL_CUT: u32 = 10;
/// Parts of the media types with which services answer a subscription.
const STREAM_TYPES: [&str; 7] =
    ["event-stream", "ndjson", "jsonl", "json-seq", "stream+json", "mixed", "grpc"];
/// How long a node may work on a write whose stream was abandoned, before it gets the next one.
const ABANDONED_AFTER: Duration = Duration::from_secs(1);

/// How an answer ended, or did not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Complete,
    /// The connection ended first, so the node may not have finished its work.
    BrokeOff,
    /// The node finished, but the answer cannot be read.
    Malformed,
    /// It is still coming after `updates.timeout`, or is a stream that its client has left.
    Endless,
}

/// An answer whose head has been received.
pub(super) struct Receiver {
    node: NodeId,
    pub(super) status: StatusCode,
    /// As the node sent them, without those for one hop.
    pub(super) headers: Fields,
    pub(super) ending: Ending,
    /// `None` once it has ended.
    body: Option<NodeBody>,
    /// The body so far; `None` once it is too large.
    held: Option<BytesMut>,
    /// The CRC-32C of the body so far.
    pub(super) checksum: u32,
    trailers: Option<HeaderMap>,
    error: Option<io::Error>,
    /// Set in primary mode.
    translation: Option<Translation>,
    client: Option<Stream>,
}

/// The way to a client.
struct Stream {
    relay: Relay,
    translator: Option<Translator>,
    /// The last part, which would complete the answer before the delivery is on record.
    last: Bytes,
}

/// The times and limits by which a read of an answer ends.
struct ReadClock {
    began: Instant,
    last_data: Instant,
    /// How long an answer may keep coming.
    longest: Duration,
    /// The media type is that of a subscription.
    is_stream: bool,
}

impl ReadClock {
    /// Time between two decisions on whether to read on.
    fn interval(&self) -> Duration {
        if self.is_stream { self.longest.min(ABANDONED_AFTER) } else { self.longest }
    }

    fn is_endless(&self) -> bool {
        // A node that has fallen silent may still be working, as one that has sent no status may.
        let keeps_coming = self.is_stream || self.last_data.elapsed() < self.longest / 2;
        keeps_coming && self.began.elapsed() >= self.longest
    }

    fn is_overdue(&self) -> bool {
        self.began.elapsed() >= self.longest * TIMEOUTS_UNTIL_CUT
    }
}

impl Receiver {
    pub(super) fn new(answer: NodeAnswer, node_state: &NodeState, translation: Option<Translation>) -> Self {
        let NodeAnswer { mut head, body } = answer;
        headers::prepare_answer(&mut head.fields);
        head.fields.remove(SPAWN_TRAILER);
        head.fields.remove(SPAWN_REASON);
        if let Some(reason) = &head.reason {
            head.fields.push(SPAWN_REASON, &**reason);
        }
        head.fields.set(SPAWN_NODE, &node_state.header);

        Self {
            headers: head.fields,
            body: Some(body),
            held: Some(BytesMut::new()),
            translation,
            ..Self::of_status(node_state, head.status, Ending::Endless)
        }
    }

    /// An answer of which only the status could be read.
    pub(super) fn of_status(node_state: &NodeState, status: StatusCode, ending: Ending) -> Self {
        Self {
            node: node_state.id.clone(),
            status,
            headers: Fields::default(),
            ending,
            body: None,
            held: None,
            checksum: 0,
            trailers: None,
            error: None,
            translation: None,
            client: None,
        }
    }

    /// Reads the answer for about `longest`. `offer` gets it once, as a stream for the client, and returns whether
    /// one wants it. That happens when it is too large to keep, and unless it is `held`, as soon as it pauses.
    /// `is_abandoned` is told whether a client reads that stream.
    pub(super) async fn read(
        &mut self,
        sequencer: &Sequencer,
        longest: Duration,
        held: bool,
        offer: impl FnOnce(WriteResponse) -> bool,
        is_abandoned: impl Fn(bool) -> bool,
    ) {
        let kind = self.headers.text("content-type").filter(|_| !self.headers.has(framing::LENGTH));
        let is_events = kind.is_some_and(|kind| kind.starts_with("text/event-stream"));
        let is_stream = kind.is_some_and(|kind| STREAM_TYPES.iter().any(|part| kind.contains(part)));
        let max_held = if self.translation.is_some() { MAX_LEARNT_FROM } else { MAX_KEPT };

        let began = Instant::now();
        let mut clock = ReadClock { began, last_data: began, longest, is_stream };
        let mut deadline = began + clock.interval();
        let mut offer = Some(offer);

        while self.body.is_some() {
            let mut next = self.next().now_or_never();
            if next.is_none() {
                if let Some(offer) = offer.take_if(|_| !held || is_events) {
                    self.begin_stream(offer, sequencer).await;
                }
                next = timeout_at(deadline, self.next()).await.ok();
            }

            if let Some(Some(data)) = next {
                clock.last_data = Instant::now();
                self.checksum = crc32c::crc32c_append(self.checksum, &data);
                if let Some(held) = &mut self.held {
                    held.extend_from_slice(&data);
                }
                self.pass_on(data, sequencer).await;

                if let Some(offer) = offer.take_if(|_| self.kept().is_none()) {
                    self.begin_stream(offer, sequencer).await;
                }
                self.held.take_if(|held| held.len() > max_held);
            }

            if self.body.is_some() && Instant::now() >= deadline {
                let has_reader = self.client.as_ref().is_some_and(|client| client.relay.has_reader());
                if clock.is_endless() || is_stream && is_abandoned(has_reader) {
                    return warn_of_endless_answer(sequencer);
                }
                if clock.is_overdue() {
                    self.cut_off(sequencer);
                }
                deadline += clock.interval();
            }
        }
    }

    fn cut_off(&mut self, sequencer: &Sequencer) {
        sequencer.shared.metrics.answers_cut.inc();
        tracing::warn!(
            node = %self.node,
            "the response to a write does not end, and is cut off: if the node was still working, raise \
             updates.timeout"
        );

        self.body = None;
        self.ending = Ending::BrokeOff;
        self.error = Some(io::ErrorKind::TimedOut.into());
    }

    /// The next data; `None` at the end.
    async fn next(&mut self) -> Option<Bytes> {
        match self.body.as_mut()?.frame().await.map(|frame| frame.map(Frame::into_data)) {
            Some(Ok(Ok(data))) => return Some(data),
            Some(Ok(Err(last))) => {
                self.ending = Ending::Complete;
                self.trailers = last.into_trailers().ok();
            }
            None => self.ending = Ending::Complete,
            Some(Err(error)) => {
                self.ending = if is_malformed(&error) { Ending::Malformed } else { Ending::BrokeOff };
                self.error = Some(io::Error::other(error));
            }
        }
        self.body = None;
        None
    }

    fn kept(&self) -> Option<&BytesMut> {
        self.held.as_ref().filter(|held| held.len() <= MAX_KEPT)
    }

    async fn begin_stream(&mut self, offer: impl FnOnce(WriteResponse) -> bool, sequencer: &Sequencer) {
        let translator =
            self.translation.as_ref().and_then(|own| own.translator(Direction::ToClient, &self.headers));
        let mut headers = self.public_headers();
        if translator.is_some() {
            headers.remove(framing::LENGTH);
        }

        let (relay, parts) = Relay::new();
        let body = ResponseBody::Streamed(Mutex::new(Some(parts)));
        let is_wanted = offer(WriteResponse { status: self.status, headers, body });
        if is_wanted {
            self.client = Some(Stream { relay, translator, last: Bytes::new() });
            self.pass_on(self.held.clone().unwrap_or_default().freeze(), sequencer).await;
        }
    }

    async fn pass_on(&mut self, data: Bytes, sequencer: &Sequencer) {
        let Some(Stream { relay, mut translator, last }) = self.client.take() else { return };
        let data = translator.as_mut().map_or(data.clone(), |translator| translator.next(Some(&data)));

        self.client = if self.body.as_ref().is_none_or(Body::is_end_stream) {
            Some(Stream { relay, translator, last: data })
        } else if data.is_empty() {
            Some(Stream { relay, translator, last })
        } else {
            relay.send(data, sequencer).await.map(|relay| Stream { relay, translator, last })
        };
    }

    /// The body as the node sent it, if it is complete, not too large, and not compressed.
    pub(super) fn own_body(&self) -> Option<&[u8]> {
        self.held
            .as_deref()
            .filter(|_| self.ending == Ending::Complete && !self.headers.has("content-encoding"))
    }

    /// The headers with public values.
    pub(super) fn public_headers(&self) -> Fields {
        self.translation
            .as_ref()
            .map_or_else(|| self.headers.clone(), |own| own.fields(Direction::ToClient, &self.headers))
    }

    /// The answer with public values, and the body by which to compare it. The answer lacks a body that is
    /// incomplete or large.
    pub(super) fn take_answer(&mut self) -> (WriteResponse, Option<Bytes>) {
        let is_kept = self.kept().is_some();
        let is_readable = self.own_body().is_some();
        let mut whole = self.held.take().filter(|_| self.ending == Ending::Complete).map(BytesMut::freeze);
        let mut headers = std::mem::take(&mut self.headers);

        if let Some(translation) = &self.translation {
            whole = whole.map(|body| translation.body(Direction::ToClient, &headers, &body));
            headers = translation.fields(Direction::ToClient, &headers);
        }

        let mut body = ResponseBody::Streamed(Mutex::new(None));
        if let Some(whole) = whole.clone().filter(|_| is_kept) {
            headers.remove(framing::LENGTH);
            self.trailers.iter().for_each(|trailers| trailers::store(trailers, &mut headers));
            body = ResponseBody::Whole(whole);
        }
        (WriteResponse { status: self.status, headers, body }, whole.filter(|_| is_readable))
    }

    /// Called once the attempt is on record: lets the client have the end, and reads on if there is more.
    pub(super) fn release(self, sequencer: &Arc<Sequencer>, node_state: &Arc<NodeState>) {
        if self.body.is_some() || self.client.is_some() {
            tokio::task::spawn_local(self.read_rest(sequencer.clone(), node_state.clone()));
        }
    }

    async fn read_rest(mut self, sequencer: Arc<Sequencer>, node_state: Arc<NodeState>) {
        let timeout = sequencer.shared.config.load().writes.timeout;
        let cut_at = Instant::now() + timeout * (TIMEOUTS_UNTIL_CUT - 1);

        // While this reference lives, the node counts as working on a write.
        let overdue = node_state.overdue.clone();
        while self.body.is_some() {
            let deadline = if self.client.is_some() { Instant::now() + timeout } else { cut_at };
            match timeout_at(deadline, self.next()).await.ok().filter(|_| Instant::now() < deadline) {
                Some(Some(data)) => self.pass_on(data, &sequencer).await,
                Some(None) => {}
                None => self.cut_off(&sequencer),
            }
        }
        drop(overdue);

        if let Some(client) = self.client {
            let end = self.error.map_or(Ok(Piece::Trailers(self.trailers.unwrap_or_default())), Err);
            client.finish(end, &sequencer).await;
        }
    }
}

impl Stream {
    /// Sends what has been held back, and then the trailers or an error.
    async fn finish(self, end: Part, sequencer: &Sequencer) {
        let Self { mut relay, translator, last } = self;
        let rest_of_translation = translator.map(|mut translator| translator.next(None)).unwrap_or_default();

        for data in [last, rest_of_translation].into_iter().filter(|data| !data.is_empty()) {
            let Some(open) = relay.send(data, sequencer).await else { return };
            relay = open;
        }
        relay.end(end).await;
    }
}

fn warn_of_endless_answer(sequencer: &Sequencer) {
    sequencer.shared.hints.once("endless answer", || {
        tracing::warn!(
            "the response to a write did not end, and later writes had to wait for it: if the request only \
             subscribes to something, add it to reads.match"
        );
    });
}
