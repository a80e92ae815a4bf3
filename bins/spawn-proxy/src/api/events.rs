//! `GET /events`: changes as server-sent events.
//!
//! Each stream polls: once a second it reads what the lists of the API would show, and sends what has changed
//! since the last poll. So events cost the data path nothing. A stream stops polling while its client is
//! slow; the client then gets the current state.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant, SystemTime};

use arc_swap::ArcSwap;
use bytes::Bytes;
use common::node::NodeId;
use daemon::http::{EventBody, Guard};
use http::StatusCode;
use http_body_util::BodyExt;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use update_log::{DeadLetter, Divergence, WriteFilter, WriteStatus};

use super::access::Caller;
use super::envelope::{Content, Reply};
use super::fault::Fault;
use super::nodes_json::NodeView;
use super::queues::queues;
use super::secrets::{Viewer, mask_record};
use super::timestamps::{time, unix_ms};
use super::verify::ReadDivergenceView;
use super::writes_json::{DeadLetterView, DivergenceView, WriteView};
use super::{Api, RequestContext};
use crate::auth::Auth;
use crate::frontend::SequencerLink;
use crate::leader_client::LeaderClient;
use crate::leader_client::message::{Call, Message};
use crate::sequencer::Sequencer;
use crate::sequencer::nodes::Nodes;
use crate::state::comparisons::ReadDivergence;
use crate::upstream::state::{NodeState, RequestCounts};
use crate::upstream::table::{NodeEntry, NodeTable};

/// Maximum number of event streams.
pub(super) const MAX_STREAMS: usize = 16;
/// Interval between two polls.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// After this long without an event a comment is sent as a heartbeat.
const HEARTBEAT: Duration = Duration::from_secs(15);
/// Number of polls whose events are buffered for a slow client.
const WAITING: usize = 2;
/// Changes are sent only for this many of the newest writes.
const LISTED_UPDATES: usize = 100;

/// Opens a stream.
///
/// # Errors
/// 503 if [`MAX_STREAMS`] are open.
pub(super) fn begin(api: &Api, context: &RequestContext<'_>) -> Result<Reply, Fault> {
    let permit = api.streams.clone().try_acquire_owned();
    let permit = permit.map_err(|_| Fault::too_many_streams(MAX_STREAMS))?;
    let (sender, events) = mpsc::channel(WAITING);
    let masked = !context.viewer.sees_secrets(&api.auth, context.guard);
    let sequencer = api.frontend.sequencer.clone();
    let stream = async move {
        let _permit = permit;
        match sequencer {
            SequencerLink::Local(nodes) => follow(nodes, masked, sender).await,
            SequencerLink::Remote(peers) => relay(&peers, masked, sender).await,
        }
    };
    let caller = context.caller.clone();
    let viewer = context.viewer.clone();
    tokio::spawn(while_allowed(api.auth.clone(), api.guard.clone(), caller, viewer, masked, stream));
    Ok(Reply::new(StatusCode::OK, Content::Events(EventBody(events).map_err(Into::into).boxed_unsync())))
}

/// Ends a stream soon after its caller has lost the right to read it, or, unless it is `masked`, to see clients' secrets.
async fn while_allowed(
    auth: Arc<Auth>,
    guard: Arc<ArcSwap<Guard>>,
    caller: Caller,
    viewer: Viewer,
    masked: bool,
    stream: impl Future<Output = ()>,
) {
    let ended = async {
        while caller.may_still_read(&auth, &guard.load())
            && viewer.sees_requests(&auth, &guard.load())
            && (masked || viewer.sees_secrets(&auth, &guard.load()))
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        () = stream => {}
        () = ended => {}
    }
}

/// Passes the leader's events on, until the client leaves or the leader changes.
async fn relay(peers: &LeaderClient, masked: bool, client: mpsc::Sender<Bytes>) {
    let call = Message::new(Call::Api { method: "GET".to_owned(), target: "/events".to_owned(), masked }, "");
    let relay = async {
        let pipe = peers.call(&call, peers.patience(POLL_INTERVAL)).await.ok()?;
        while client.send(pipe.receive().await?).await.is_ok() {}
        Some(())
    };
    tokio::select! {
        _ = relay => {}
        () = client.closed() => {}
    }
}

pub(super) async fn follow(nodes: Arc<Nodes>, masked: bool, sender: mpsc::Sender<Bytes>) {
    let mut state = StreamState { masked, ..StreamState::default() };
    let mut last_sent = Instant::now();
    loop {
        let mut text = state.collect_changes(&nodes).await;
        if text.is_empty() && last_sent.elapsed() >= HEARTBEAT {
            text.push_str(": still here\n\n");
        }
        if !text.is_empty() {
            last_sent = Instant::now();
            if sender.send(Bytes::from(text)).await.is_err() {
                return;
            }
        }
        tokio::select! {
            () = sender.closed() => return,
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
}

/// The state that a stream's client has been sent so far.
#[derive(Default)]
struct StreamState {
    /// Whether clients' secrets are hidden.
    masked: bool,
    begun: bool,
    nodes: HashMap<NodeId, Value>,
    health: HashMap<NodeId, Value>,
    queues: HashMap<String, Value>,
    // Kept as the log returns them, so that only those that have changed are converted to JSON.
    writes: BTreeMap<u64, WriteStatus>,
    letters: HashMap<(String, u64), DeadLetter>,
    divergences: HashMap<u64, Divergence>,
    read_divergences: Vec<Arc<ReadDivergence>>,
    counts: HashMap<NodeId, [u64; 4]>,
    counted: Option<Instant>,
}

impl StreamState {
    /// The events since the last poll. The first poll reports all nodes, with their health and queues.
    async fn collect_changes(&mut self, nodes: &Nodes) -> String {
        let (sequencer, mut text) = (&nodes.sequencer, String::new());
        self.poll_nodes(nodes, &mut text);
        self.poll_log(sequencer, &mut text).await;
        self.poll_reads(sequencer, &mut text);
        self.rates(sequencer, &mut text);
        if !self.begun {
            event(&mut text, "begin", &json!({ "at": time(unix_ms(SystemTime::now())) }));
        }
        self.begun = true;
        text
    }

    /// A record about a client's request, as this stream's caller may see it.
    fn shown(&self, record: &impl Serialize) -> Value {
        let mut record = value(record);
        if self.masked {
            mask_record(&mut record);
        }
        record
    }

    fn poll_nodes(&mut self, nodes: &Nodes, text: &mut String) {
        let table = nodes.shared.table.load();
        let mut nodes_now = HashMap::new();
        let listed = table.entries().iter().map(|entry| (&entry.node.id, NodeView::new(nodes, entry)));
        let unlisted = table.unlisted().map(|node| (&node.id, NodeView::of_unlisted(node)));
        for (id, view) in listed.chain(unlisted) {
            let value = value(&view);
            if self.nodes.get(id) != Some(&value) {
                event(text, "node", &value);
            }
            nodes_now.insert(id.clone(), value);
        }
        for (id, gone) in &mut self.nodes {
            if !nodes_now.contains_key(id) {
                gone["removed"] = true.into();
                event(text, "node", gone);
            }
        }
        self.nodes = nodes_now;
        self.poll_health(&table, text);
        let mut queues_now = HashMap::new();
        for queue in queues(&nodes.sequencer) {
            let (node, value) = (queue.node().to_owned(), value(&queue));
            if self.queues.get(&node) != Some(&value) {
                event(text, "queue", &value);
            }
            queues_now.insert(node, value);
        }
        self.queues = queues_now;
    }

    /// Inactive nodes are not checked, so they get no health events.
    fn poll_health(&mut self, table: &NodeTable, text: &mut String) {
        let active = table.entries().iter().filter(|entry| entry.node.active);
        let health = |entry: &NodeEntry| {
            let (id, up) = (&entry.node.id, entry.node_state.is_healthy());
            let error = entry.node_state.checks().borrow().error.clone().filter(|_| !up);
            (id.clone(), json!({ "node": id.as_str(), "up": up, "error": error }))
        };
        let now: HashMap<NodeId, Value> = active.map(health).collect();
        for (id, value) in &now {
            if self.health.get(id) != Some(value) {
                event(text, "health", value);
            }
        }
        self.health = now;
    }

    /// If reading the log fails now, the next poll tries again.
    async fn poll_log(&mut self, sequencer: &Sequencer, text: &mut String) {
        let filter = WriteFilter { limit: LISTED_UPDATES, ..WriteFilter::default() };
        if let Ok(found) = sequencer.log.list(filter).await {
            let found: BTreeMap<u64, WriteStatus> =
                found.into_iter().map(|one| (one.sequence.0, one)).collect();
            for (sequence, status) in &found {
                if self.begun && self.writes.get(sequence) != Some(status) {
                    event(text, "update", &self.shown(&WriteView::from(status.clone())));
                }
            }
            self.writes = found;
        }
        if let Ok(found) = sequencer.log.dead_letters(None).await {
            let keyed = |letter: DeadLetter| ((letter.node.to_string(), letter.sequence.0), letter);
            let found: HashMap<(String, u64), DeadLetter> = found.into_iter().map(keyed).collect();
            for (key, letter) in &found {
                // If it was retried and dead-lettered again between two polls, its attempts have changed.
                if self.begun && self.letters.get(key) != Some(letter) {
                    event(text, "dead-letter", &self.shown(&DeadLetterView::from(letter.clone())));
                }
            }
            for (node, sequence) in self.letters.keys().filter(|key| !found.contains_key(*key)) {
                event(text, "dead-letter", &json!({ "node": node, "sequence": sequence, "removed": true }));
            }
            self.letters = found;
        }
        if let Ok(found) = sequencer.log.divergences().await {
            let found: HashMap<u64, Divergence> =
                found.into_iter().map(|one| (one.sequence.0, one)).collect();
            for (sequence, divergence) in &found {
                if self.begun && self.divergences.get(sequence) != Some(divergence) {
                    event(text, "divergence", &self.shown(&DivergenceView::from(divergence.clone())));
                }
            }
            self.divergences = found;
        }
    }

    fn poll_reads(&mut self, sequencer: &Sequencer, text: &mut String) {
        let found = sequencer.shared.comparisons.found();
        let same = |a: &ReadDivergence, b: &ReadDivergence| a.method == b.method && a.path == b.path;
        for one in found.iter().filter(|one| self.begun && !self.read_divergences.contains(one)) {
            event(text, "read-divergence", &self.shown(&ReadDivergenceView::from(&**one)));
        }
        for gone in self.read_divergences.iter().filter(|old| !found.iter().any(|one| same(one, old))) {
            let gone = json!({ "method": gone.method, "path": gone.path, "removed": true });
            event(text, "read-divergence", &self.shown(&gone));
        }
        self.read_divergences = found;
    }

    /// Requests per second since the last poll.
    fn rates(&mut self, sequencer: &Sequencer, text: &mut String) {
        let since = self.counted.replace(Instant::now()).map(|before| before.elapsed());
        let table = sequencer.shared.table.load();
        let mut counts = HashMap::new();
        for entry in table.entries() {
            let id = &entry.node.id;
            let now = counted(&entry.node_state);
            let before = self.counts.get(id).copied();
            counts.insert(id.clone(), now);
            let (Some(before), Some(since)) = (before, since) else { continue };
            let per_second = |place: usize| per_second(now[place].saturating_sub(before[place]), since);
            let pending = sequencer.log.queue(id).map_or(0, |queue| queue.pending);
            let rates = json!({
                "node": id.as_str(),
                "gets": per_second(0),
                "sets": per_second(1),
                "deletes": per_second(2),
                "errors": per_second(3),
                "pending": pending,
            });
            event(text, "rates", &rates);
        }
        self.counts = counts;
    }
}

/// Counts of reads, non-DELETE writes, DELETEs, and failures of all three. They restart at zero when a node
/// becomes active.
fn counted(node_state: &NodeState) -> [u64; 4] {
    let sum = |of: fn(&RequestCounts) -> u64| of(&node_state.success) + of(&node_state.failure);
    let failed = |kinds: &RequestCounts| {
        kinds.get.load(Relaxed) + kinds.set.load(Relaxed) + kinds.delete.load(Relaxed)
    };
    [
        sum(|kinds| kinds.get.load(Relaxed)),
        sum(|kinds| kinds.set.load(Relaxed)),
        sum(|kinds| kinds.delete.load(Relaxed)),
        failed(&node_state.failure),
    ]
}

fn per_second(count: u64, since: Duration) -> u64 {
    let millis = u64::try_from(since.as_millis()).unwrap_or(u64::MAX).max(1);
    (count.saturating_mul(1000) + millis / 2) / millis
}

fn value(of: &impl Serialize) -> Value {
    serde_json::to_value(of).unwrap_or_default()
}

/// Compact JSON has no newlines, so it fits into one `data` field.
fn event(text: &mut String, name: &str, data: &Value) {
    use std::fmt::Write;
    // Writing to a String cannot fail.
    let _ = write!(text, "event: {name}\ndata: {data}\n\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_a_name_and_a_line_of_json() {
        let mut text = String::new();
        event(&mut text, "node", &json!({ "a": "x\ny" }));
        assert_eq!(text, "event: node\ndata: {\"a\":\"x\\ny\"}\n\n");
    }

    #[test]
    fn rates_are_per_second_whatever_the_time_between_looks() {
        assert_eq!(per_second(10, Duration::from_secs(1)), 10);
        assert_eq!(per_second(10, Duration::from_millis(2_000)), 5);
        assert_eq!(per_second(3, Duration::from_millis(500)), 6);
        assert_eq!(per_second(0, Duration::ZERO), 0);
    }
}
