//! Streams events to an API caller, as server-sent events.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::{BufMut, Bytes, BytesMut};
use http::Response;
use prometheus_client::metrics::counter::Counter;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, sleep_until};

use super::answer::{Content, events};
use crate::custody::Claim;
use crate::event::{kind, membership, time};
use crate::ring::{Piece, Reader, Ring};

/// Maximum number of events in one chunk.
const PORTION: usize = 64;
/// Interval between keep-alive comments on an idle stream.
const HEARTBEAT: Duration = Duration::from_secs(15);

/// At shutdown, how long a reader may take to read the remaining events.
const LAST_EVENTS: Duration = Duration::from_secs(1);

/// Interval between access checks on an open stream: logins expire, and passwords change.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A stream has no way back. So its reader counts as having an event if it is still connected this long after it was sent.
const CONFIRM_AFTER: Duration = Duration::from_millis(100);

/// Everything that a stream needs.
pub struct StreamParts {
    /// Reads the events to send.
    pub reader: Reader,
    /// Takes the messages among them out of the node's custody.
    pub claim: Claim,
    /// The members and quorum to begin with; `None` for a reader that resumes.
    pub state: Option<(Vec<Arc<str>>, bool)>,
    /// The ring buffer that `reader` reads.
    pub ring: Ring,
    /// Counts events dropped because the reader was too slow.
    pub left_out: Counter,
    /// Whether its caller is still allowed to read.
    pub may_go_on: Box<dyn Fn() -> bool + Send>,
    /// Guards that are dropped when the stream ends.
    pub held: Box<dyn Send>,
}

/// Streams the reader's events until the caller disconnects or loses access, or the node stops.
pub fn respond(parts: StreamParts) -> Response<Content> {
    let StreamParts { mut reader, mut claim, state, ring, left_out, may_go_on, held } = parts;
    let (to, pieces) = mpsc::channel(1);
    tokio::spawn(async move {
        let _held = held;
        let (mut checks, mut heartbeats) =
            (tokio::time::interval(CHECK_INTERVAL), tokio::time::interval(HEARTBEAT));
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        heartbeats.reset();
        // Send the headers at once, even if no event comes for a long time.
        let state = state.map(|state| format!("id: {}\n{}", reader.place(), render_state(&state)));
        let mut piece = Bytes::from(format!("retry: 1000\n\n{}", state.unwrap_or_default()));
        let late = async {
            ring.closed().await;
            tokio::time::sleep(LAST_EVENTS).await;
        };
        let mut late = std::pin::pin!(late);
        // When the reader will count as having this many events.
        let mut confirmation: Option<(Instant, u64)> = None;
        loop {
            tokio::select! {
                sent = to.send(piece) => if sent.is_err() { return },
                () = &mut late => return,
            }
            piece = loop {
                if confirmation.is_none() && claim.unconfirmed() > 0 {
                    confirmation = Some((Instant::now() + CONFIRM_AFTER, claim.unconfirmed()));
                }
                let (confirm_at, count) = confirmation.unwrap_or((Instant::now(), 0));

                tokio::select! {
                    biased;
                    () = to.closed() => return,
                    () = sleep_until(confirm_at), if count > 0 => {
                        claim.confirm(count);
                        confirmation = None;
                    }
                    _ = checks.tick() => if !may_go_on() { return },
                    any = reader.wait() => {
                        if !any {
                            return;
                        }
                        break render(&read(&mut reader, &mut claim), &ring, &left_out);
                    }
                    _ = heartbeats.tick() => break Bytes::from_static(b":\n\n"),
                }
            };
            heartbeats.reset();
        }
    });
    events(pieces)
}

fn read(reader: &mut Reader, claim: &mut Claim) -> Vec<Piece> {
    let before = reader.next_number();
    let pieces = reader.read(PORTION);

    let events = pieces.iter().filter(|piece| matches!(piece, Piece::Event(..))).count();
    let first = reader.next_number() - events as u64;
    claim.skip(before..first);
    claim.hand(first..reader.next_number());
    pieces
}

fn render_state(state: &(Vec<Arc<str>>, bool)) -> String {
    format!("event: quorum\ndata: {}\n\n", membership(state, SystemTime::now()))
}

fn render(pieces: &[Piece], ring: &Ring, left_out: &Counter) -> Bytes {
    let mut text = BytesMut::new();
    for piece in pieces {
        let one = match piece {
            Piece::Gap(count) => {
                left_out.inc_by(*count);
                let now = time(SystemTime::now());
                // Joins and leaves may be among the dropped events. After a gap of 0, the new run follows whole.
                let state = if *count > 0 { render_state(&ring.membership()) } else { String::new() };
                format!("event: gap\ndata: {}\n\n{state}", json!({ "count": count, "time": now }))
            }
            Piece::Event(batch, at) => {
                let event = &batch.events[*at];
                format!(
                    "id: {}\nevent: {}\ndata: {}\n\n",
                    ring.id(batch.first + *at as u64),
                    kind(event),
                    batch.data(*at)
                )
            }
        };
        text.put_slice(one.as_bytes());
    }
    text.freeze()
}
