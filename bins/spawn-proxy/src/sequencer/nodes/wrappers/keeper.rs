//! The rounds in which the proxy asks all wrappers, and acts on what they have.

use std::sync::Arc;
use std::time::{Duration, Instant};

use beside::Remote;
use beside::admission::{self, Group, Mystery, PATIENCE, Sight, Standing, Verdict};
use beside::protocol::{Command, Report, Service};
use common::node::NodeId;
use futures_util::future::join_all;

use super::refill::Occasion;
use super::{STEP_TIMEOUT, Seen};
use crate::config::tls::upstream::UpstreamTls;
use crate::sequencer::nodes::Nodes;
use crate::upstream::table::NodeEntry;

const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The pauses between rounds while all services run, and while one does not.
const CALM_PAUSE: Duration = Duration::from_secs(1);
const SHORT_PAUSE: Duration = Duration::from_millis(200);

/// Keeps the wrapped nodes running. Never returns.
pub async fn keep(nodes: Arc<Nodes>) {
    let mut keeper =
        Keeper { nodes: nodes.clone(), could_continue_at: Instant::now(), refill_heard_at: Instant::now() };
    let mut client: (Option<Arc<UpstreamTls>>, Option<Remote>) = (None, None);
    let mut health_changes = nodes.shared.signals.watch_nodes();

    loop {
        let settings = nodes.upstream_tls.load_full();
        if client.0.as_ref().is_none_or(|known| !Arc::ptr_eq(known, &settings)) {
            client = (Some(settings), nodes.remote());
        }

        let Some(remote) = &client.1 else {
            nodes.wrappers.0.lock().seen.clear();
            tokio::time::sleep(CALM_PAUSE).await;
            continue;
        };

        let is_calm = keeper.round(remote).await;
        tokio::select! {
            () = tokio::time::sleep(if is_calm { CALM_PAUSE } else { SHORT_PAUSE }) => {}
            () = nodes.wrappers.0.changed.notified() => {}
            Ok(()) = health_changes.changed(), if is_calm => {}
        }
    }
}

struct Keeper {
    nodes: Arc<Nodes>,
    could_continue_at: Instant,
    /// When both ends of the refill last responded.
    refill_heard_at: Instant,
}

/// What a node has said; `None` unless it has a wrapper.
type Heard = Option<Result<Report, String>>;

impl Keeper {
    /// Returns whether there was nothing to do or to wait for.
    async fn round(&mut self, remote: &Remote) -> bool {
        let nodes = self.nodes.clone();
        let version = nodes.wrappers.0.lock().version;
        let table = nodes.shared.table.load_full();
        let awaits_refill = |id| nodes.entry(id).is_some_and(|entry| entry.awaits_refill);
        let by_priority = table.by_priority().iter().map(|at| &table.entries()[*at]);
        let members: Vec<&NodeEntry> =
            by_priority.filter(|listed| listed.node.active || awaits_refill(&listed.node.id)).collect();

        let (facts, heard): (Vec<_>, Vec<Heard>) =
            join_all(members.iter().map(|listed| self.ask(remote, listed))).await.into_iter().unzip();
        let group = self.group(&members, facts);

        let is_outdated =
            nodes.wrappers.0.lock().version != version || !Arc::ptr_eq(&table, &nodes.shared.table.load());
        if is_outdated {
            return false;
        }

        let plan = admission::plan(&group);
        if plan.can_continue {
            self.could_continue_at = Instant::now();
        }

        let ids: Vec<NodeId> = members.iter().map(|listed| listed.node.id.clone()).collect();
        let is_calm = heard
            .iter()
            .flatten()
            .all(|report| report.as_ref().is_ok_and(|own| own.service == Service::Running));
        self.publish(&ids, heard, &plan.verdicts);
        self.end_hopeless_refill(plan.can_continue);

        // A start in progress may yet bring back a node that has lost nothing.
        let may_choose = nodes.wrappers.0.lock().claimed.is_empty();
        for (index, verdict) in plan.verdicts.iter().enumerate() {
            let is_choice = plan.is_choice(index);
            if !is_choice || may_choose {
                self.act(remote, &ids, &group.nodes[index], index, *verdict, is_choice);
            }
        }

        is_calm && plan.verdicts.iter().all(|verdict| *verdict == Verdict::Leave)
    }

    /// A node is asked only once it has shown a wrapper, since a bare service would log the handshake as an attack.
    async fn ask(&self, remote: &Remote, listed: &NodeEntry) -> ((Sight, u64), Heard) {
        let NodeEntry { node, node_state, .. } = listed;
        if self.nodes.entry(&node.id).is_none() {
            if node_state.has_been_checked() && node_state.is_usable() {
                return ((Sight::Bare, 0), None);
            }
            if !node_state.wrapper.has_shown_itself() {
                return ((Sight::Silent, 0), None);
            }
        }

        let newest_delivered = self.nodes.newest_delivered(&node.id);
        let report = remote.call(node.id.as_str(), &Command::Report, REPORT_TIMEOUT).await;
        let report = report.map_err(|error| format!("{error:#}"));

        ((report.clone().map_or(Sight::Silent, Sight::Wrapper), newest_delivered), Some(report))
    }

    fn group(&self, members: &[&NodeEntry], sights: Vec<(Sight, u64)>) -> Group {
        let era = self.nodes.era();
        let entries = self.nodes.entries();
        let facts = |(listed, (sight, newest)): (&&NodeEntry, _)| self.nodes.facts(listed, sight, newest);
        let nodes: Vec<admission::Node> = members.iter().zip(sights).map(facts).collect();

        let has_had_ticket = entries.iter().any(|(_, entry)| entry.ticket.is_some());
        let absent = entries.iter().filter(|(id, _)| !members.iter().any(|listed| listed.node.id == *id));

        Group {
            era,
            tail: self.nodes.sequencer.tail().0,
            has_history: has_had_ticket || nodes.iter().any(|node| node.cursor > 1),
            stranded_for: self.could_continue_at.elapsed(),
            tickets_of_absent: absent.filter_map(|(_, entry)| entry.valid_ticket(era)).collect(),
            nodes,
        }
    }

    fn publish(&self, ids: &[NodeId], heard: Vec<Heard>, verdicts: &[Verdict]) {
        let mut state = self.nodes.wrappers.0.lock();
        let before = std::mem::take(&mut state.seen);

        for ((id, report), &verdict) in ids.iter().zip(heard).zip(verdicts) {
            let Some(report) = report else { continue };
            if before.get(id).is_none_or(|seen| seen.verdict != verdict) && !state.claimed.contains(id) {
                log_wait(id, verdict);
            }
            state.seen.insert(id.clone(), Seen { report, verdict });
        }

        state.setbacks.retain(|id, _| ids.contains(id));
        state.declared.retain(|id, _| ids.contains(id));
    }

    /// A machine that is cut off resets no connection, and its refill would keep all others waiting.
    fn end_hopeless_refill(&mut self, has_source: bool) {
        let state = self.nodes.wrappers.0.lock();
        let is_silent = |id: &NodeId| state.seen.get(id).is_some_and(|seen| seen.report.is_err());
        let is_in_trouble =
            |refill: &&super::Refill| !has_source || is_silent(&refill.source) || is_silent(&refill.target);

        match state.refill.as_ref().filter(is_in_trouble) {
            None => self.refill_heard_at = Instant::now(),
            Some(refill) if self.refill_heard_at.elapsed() > PATIENCE => refill.cancelled.cancel(),
            Some(_) => {}
        }
    }

    fn act(
        &self,
        remote: &Remote,
        ids: &[NodeId],
        facts: &admission::Node,
        index: usize,
        verdict: Verdict,
        is_choice: bool,
    ) {
        let id = &ids[index];
        let Some(report) = facts.report().cloned().filter(|_| self.is_due(id, facts, verdict)) else {
            return;
        };

        if let Verdict::Refill(lack, source) = verdict {
            // What differs from the others may be the only good data.
            let keeps_old_for_good = lack.is_by_person() || facts.standing == Standing::Differs;
            let occasion = Occasion::Lack { lack, state: report.state, keeps_old_for_good };
            return drop(self.nodes.begin_refill(remote, &ids[source], id, occasion));
        }

        let Some(claim) = self.nodes.wrappers.claim(id) else { return };
        let nodes = self.nodes.clone();
        let remote = remote.clone();
        tokio::spawn(async move {
            let id = &claim.node;
            let done = match verdict {
                Verdict::Start(ground) => nodes.start_service(&remote, id, &report, ground, is_choice).await,
                Verdict::Stop => stop(&remote, id, &report).await,
                Verdict::Confirm => nodes.confirm_ticket(id).await,
                Verdict::Vouch => nodes.change_entry(id, |entry| entry.is_on_trial = false).await.map(drop),
                Verdict::Ask(Mystery::Ahead(ticket)) => {
                    nodes.change_entry(id, |entry| entry.ahead = Some(ticket)).await.map(drop)
                }
                Verdict::Leave | Verdict::Refill(..) | Verdict::Wait(..) | Verdict::Ask(_) => Ok(()),
            };

            if let Err(error) = done {
                tracing::warn!(node = %id, error = format!("{error:#}"), "the node's wrapper has not done as told, retrying");
                nodes.wrappers.note_setback(id, &error);
            }
        });
    }

    /// Whether the verdict asks for a step, and nothing stands in its way.
    fn is_due(&self, id: &NodeId, facts: &admission::Node, verdict: Verdict) -> bool {
        let state = self.nodes.wrappers.0.lock();
        let is_pausing = state.setbacks.get(id).is_some_and(|setback| Instant::now() < setback.retry_at);
        let is_step = match verdict {
            Verdict::Ask(Mystery::Ahead(ticket)) => {
                facts.entry.as_ref().is_none_or(|own| own.ahead != Some(ticket))
            }
            Verdict::Leave | Verdict::Wait(..) | Verdict::Ask(_) => false,
            // An operator may be migrating the source.
            Verdict::Refill(..) => state.refill.is_none() && !self.nodes.pause.is_on(),
            Verdict::Confirm | Verdict::Vouch | Verdict::Stop | Verdict::Start(_) => true,
        };

        // A start that took too long has succeeded after all.
        is_step && !state.claimed.contains(id) && (!is_pausing || verdict == Verdict::Confirm)
    }
}

async fn stop(remote: &Remote, id: &NodeId, report: &Report) -> anyhow::Result<()> {
    tracing::info!(node = %id, "stopping the node's service, which has no valid ticket");
    remote.call(id.as_str(), &Command::Stop { state: report.state }, STEP_TIMEOUT).await.map(drop)
}

fn log_wait(id: &NodeId, verdict: Verdict) {
    match verdict {
        Verdict::Ask(mystery) => {
            tracing::warn!(node = %id, reason = %mystery, "the node waits for a person: `spawn-proxy status` shows the choices");
        }
        Verdict::Wait(lack, obstacle) => {
            tracing::info!(node = %id, reason = %lack, %obstacle, "the node waits for a refill")
        }
        _ => {}
    }
}
