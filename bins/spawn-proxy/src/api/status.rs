//! `/status`: a row for each node, each proxy and Redis, and whether any one machine can be lost now.

use common::node::NodeId;
use http::StatusCode;
use replication::Status;
use serde::Serialize;
use serde_json::json;

use super::envelope::{Content, Reply};
use super::nodes_json::QueueView;
use super::queues::{in_order, queues};
use super::status_of_clones;
use crate::config::Ack;
use crate::leader_client::roster::{self, Proxy};
use crate::leader_client::{Leader, LeaderClient};
use crate::nodes::{Nodes, twins};
use crate::state::Shared;
use crate::upstream::dictionary;
use crate::upstream::table::NodeEntry;

/// A node that is further behind would keep clients waiting after a failover.
const MAX_LAG_SECONDS: f64 = 5.0;

#[derive(Serialize)]
struct Part {
    kind: &'static str,
    name: String,
    ok: bool,
    state: &'static str,
    detail: String,
}

/// The parts of one kind, and why they cannot spare a machine.
type Section = (Vec<Part>, Option<String>);

/// Only the leader has `managed`, and so only it knows of clones.
pub(super) async fn of<L>(
    shared: &Shared<L>,
    managed: Option<&Nodes>,
    peers: Option<&LeaderClient>,
) -> Reply {
    let sections = [nodes(shared, managed), proxies(shared, peers), redis(peers).await];
    let kept_tables = kept_tables(shared);
    // Without a leader, what is known of the rest is old.
    let order = if peers.is_some() && shared.local_driver().is_none() { [1, 0, 2] } else { [0, 1, 2] };
    let obstacle = order.into_iter().find_map(|at| sections[at].1.as_ref());
    let parts: Vec<_> = sections.iter().flat_map(|(parts, _)| parts).chain(&kept_tables).collect();
    let advice = match obstacle {
        Some(obstacle) => format!("Do not take a machine away: {obstacle}."),
        None => "Any one machine can be lost now.".to_owned(),
    };
    let status = json!({ "can_lose_a_machine": obstacle.is_none(), "advice": advice, "parts": parts });
    Reply::new(StatusCode::OK, Content::Wrapped(status))
}

fn nodes<L>(shared: &Shared<L>, managed: Option<&Nodes>) -> Section {
    let (table, queues) = (shared.table.load(), queues(shared));
    let queue = |entry: &NodeEntry| queues.iter().find(|queue| queue.node() == entry.node.id.as_str());
    let clone = |entry: &NodeEntry| status_of_clones::detail(managed?, &entry.node);
    let twins = twins::listed(shared);
    let part =
        |entry| duplicate(shared, entry, &twins).unwrap_or_else(|| node(entry, queue(entry), clone(entry)));
    let parts: Vec<_> = in_order(shared, &table).into_iter().map(part).collect();
    let active = || table.entries().iter().filter(|entry| entry.node.active);
    let is_good =
        |entry: &&NodeEntry| parts.iter().any(|part| part.ok && part.name == entry.node.id.as_str());
    let good = || table.entries().iter().filter(is_good);
    let counts = Counts {
        good: good().count(),
        checked: good().filter(|entry| !is_unproven(shared, entry)).count(),
        all: parts.len(),
        counted: active().filter(|entry| !entry.node.maintenance).count(),
    };

    let has_duplicate = parts.iter().any(|part| part.state == "duplicate");
    let obstacle = has_duplicate
        .then(|| "one server is listed twice".to_owned())
        .or_else(|| status_of_clones::waiting_for_person(managed?))
        .or_else(|| counts.obstacle(shared.config.load().writes.ack));
    (parts, obstacle)
}

/// The row of a node that is the server of an earlier one, and cannot be a virtual host.
fn duplicate<L>(shared: &Shared<L>, entry: &NodeEntry, twins: &[(NodeId, NodeId)]) -> Option<Part> {
    let (id, twin) = twins.iter().find(|(id, _)| *id == entry.node.id)?;
    let detail = format!(
        "It is the same server as {twin}, which gets every write twice. Remove one of the two, and clone another node to the other"
    );
    let part = Part { kind: "node", name: id.to_string(), ok: false, state: "duplicate", detail };

    (!twins::is_sent_its_name(shared, &entry.node)).then_some(part)
}

/// Whether the node may have lost its data while it was away. Bodies that differ do not count, or a rolling upgrade
/// that waits for this status could never go on.
fn is_unproven<L>(shared: &Shared<L>, entry: &NodeEntry) -> bool {
    let report =
        shared.local_driver().and_then(|driver| driver.inspect(|group| group.report(&entry.node.id)));
    report.is_some_and(|report| report.may_have_lost_data)
}

fn node(entry: &NodeEntry, queue: Option<&QueueView>, clone_detail: Option<String>) -> Part {
    let part = |ok, state, detail| Part { kind: "node", name: entry.node.id.to_string(), ok, state, detail };
    let Some(queue) = queue else { return part(false, "inactive", clone_detail.unwrap_or_default()) };
    let sync = queue.sync.as_ref();
    let backlog =
        format!("{} write(s) are pending, the oldest for {:.0} s", queue.pending, queue.oldest_seconds);
    let message = sync.map(|sync| match sync.next_step() {
        Some(next) => format!("{}. {next}", sync.message),
        None => sync.message.clone(),
    });
    let (state, detail) = match (queue.state, sync.map(|sync| sync.state)) {
        ("flowing" | "waiting", _) if let Some(error) = entry.node_state.tolerated_failure() => (
            "unhealthy",
            Some(format!("its health check fails ({error}); it is used because no other node passes")),
        ),
        ("flowing" | "waiting", _) if !entry.node_state.is_healthy() => ("down", queue.last_error.clone()),
        ("flowing", Some(Status::InDoubt)) => ("in-doubt", message),
        ("flowing", _) if entry.draining => ("draining", Some(backlog)),
        ("flowing", _) if !entry.serves_clients() => ("probation", message),
        ("flowing", _) if queue.oldest_seconds >= MAX_LAG_SECONDS => ("behind", Some(backlog)),
        ("flowing", _) => {
            let state = if entry.node_state.role.is_primary() { "primary" } else { "serving" };
            return part(true, state, message.unwrap_or_default());
        }
        ("cloning", _) if let Some(detail) = clone_detail => {
            let error = queue.last_error.as_ref().map(|error| format!(". Its last error: {error}"));
            ("cloning", Some(detail + &error.unwrap_or_default()))
        }
        (state, _) => (state, message.or_else(|| queue.last_error.clone()).or(Some(backlog))),
    };
    part(false, state, detail.unwrap_or_default())
}

#[derive(Debug, Clone, Copy)]
struct Counts {
    good: usize,
    /// Those of them that are known to have their data.
    checked: usize,
    /// With the inactive ones: after a clone that has failed, its target is one of those.
    all: usize,
    /// The nodes of which most or all must acknowledge a write.
    counted: usize,
}

impl Counts {
    fn obstacle(self, ack: Ack) -> Option<String> {
        // A takeover may leave one of the remaining nodes in doubt, which takes another to resolve.
        let Self { good, checked, all, counted } = self;
        let needed = match ack {
            Ack::All => return Some("with `--ack all`, writes wait for every node".to_owned()),
            Ack::Quorum => all.clamp(2, 3).max(counted / 2 + 2),
            Ack::First | Ack::Queued => all.clamp(2, 3),
        };
        if good < needed {
            return Some(format!(
                "{good} node(s) serve clients and keep up, but {needed} are needed to lose one: bring a node back, or \
                 add one"
            ));
        }

        (checked < 2).then(|| {
            format!(
                "{checked} node(s) are known to have their data, but 2 are needed. Set \
                 health-check.state-url, or compare the unchecked nodes yourself and POST \
                 /nodes/HOST/PORT/in-sync"
            )
        })
    }
}

/// The tables of absent nodes. They are no obstacle, but stay until an operator removes them.
fn kept_tables<L>(shared: &Shared<L>) -> Vec<Part> {
    let Some(driver) = shared.local_driver() else { return Vec::new() };
    let part = |node: &NodeId| Part {
        kind: "table",
        name: node.to_string(),
        ok: true,
        state: "kept",
        detail: format!(
            "The translations of an absent node. If it will not return: DELETE /absent-nodes/{node}"
        ),
    };
    driver
        .log
        .absent_nodes()
        .iter()
        .filter(|node| dictionary::has_table(&driver.log, node))
        .map(part)
        .collect()
}

fn proxies<L>(shared: &Shared<L>, peers: Option<&LeaderClient>) -> Section {
    let own = |ok, state, detail| {
        vec![Part { kind: "proxy", name: roster::name(&shared.api_url), ok, state, detail }]
    };
    let Some(peers) = peers else {
        let obstacle = "this proxy has the only copy of the log. Run several, with --log in Redis";
        return (own(true, "alone", String::new()), Some(obstacle.to_owned()));
    };
    if shared.local_driver().is_none() {
        let why = match &*peers.leader.borrow() {
            Leader::Missing { why, .. } => why.clone(),
            Leader::At(_) => "a proxy has just begun to lead".to_owned(),
        };
        return (own(false, "waiting", why.clone()), Some(format!("writes cannot be stored: {why}")));
    }
    let up = shared
        .table
        .load()
        .entries()
        .iter()
        .filter(|entry| entry.node.active && entry.node_state.is_healthy())
        .count();
    let part = |Proxy { name, is_own, reach }| {
        let (ok, state, detail) = match reach {
            Err(silence) => (false, "silent", format!("it has not reported for {} s", silence.as_secs())),
            Ok(_) if is_own => (true, "leader", String::new()),
            Ok(reach) if reach < up => (false, "cut-off", format!("it reaches {reach} of {up} nodes")),
            Ok(_) => (true, "follower", String::new()),
        };
        Part { kind: "proxy", name, ok, state, detail }
    };
    let parts: Vec<_> = peers.roster.proxies().into_iter().map(part).collect();
    let has_successor = parts.iter().any(|part| part.state == "follower");
    (parts, (!has_successor).then(|| "no other proxy is ready to lead".to_owned()))
}

async fn redis(peers: Option<&LeaderClient>) -> Section {
    let Some(peers) = peers else { return Section::default() };
    let redundancy = match peers.redis.load_full() {
        Some(redis) => redis.redundancy().await.map_err(|error| error.to_string()),
        None => Err("this proxy is not connected".to_owned()),
    };
    let redundancy = match redundancy {
        Ok(redundancy) => redundancy,
        Err(detail) => {
            let part = Part { kind: "redis", name: "-".to_owned(), ok: false, state: "unreachable", detail };
            return (vec![part], Some("Redis does not respond".to_owned()));
        }
    };
    let parts = redundancy.members.into_iter().map(|member| {
        let ok = member.problem.is_none();
        let (kind, state) = match member.role {
            "sentinel" => ("sentinel", if ok { "ready" } else { "not-ready" }),
            role => ("redis", if ok { role } else { "not-ready" }),
        };
        Part { kind, name: member.address, ok, state, detail: member.problem.unwrap_or_default() }
    });
    (parts.collect(), redundancy.obstacle)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn enough_nodes_must_remain_to_compare_and_to_acknowledge() {
        let can_lose =
            |good, all, ack| Counts { good, checked: good, all, counted: all }.obstacle(ack).is_none();
        assert!(can_lose(2, 2, Ack::First) && can_lose(3, 3, Ack::First) && can_lose(3, 5, Ack::First));
        assert!(!can_lose(0, 0, Ack::First) && !can_lose(1, 1, Ack::First) && !can_lose(2, 3, Ack::First));
        assert!(can_lose(3, 3, Ack::Quorum) && can_lose(4, 5, Ack::Quorum));
        assert!(!can_lose(2, 2, Ack::Quorum) && !can_lose(3, 5, Ack::Quorum) && !can_lose(3, 3, Ack::All));
    }
}
