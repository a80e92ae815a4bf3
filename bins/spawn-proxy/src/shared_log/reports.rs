//! Reports: each proxy tells the leader what only its own reads and health checks show.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use bytes::Bytes;
use common::node::NodeId;
use replication::{Event, Probe, ProbeKind};

use super::follower::{Follower, State};
use crate::leader_client::message::{Call, Message, Report, pack, unpack};
use crate::sequencer::Sequencer;
use crate::sequencer::driver::probes;
use crate::state::Shared;

const INTERVAL: Duration = Duration::from_millis(500);
/// Marks a read of a probed target that got 404.
const MISSING: &str = "missing";
/// Marks a read that nodes answered differently.
const DIFFERS: &[u8] = b"differs";

/// Never returns.
pub(super) async fn send(follower: Arc<Follower>) {
    let (peers, mut last, mut counted) =
        (&follower.peers, Instant::now(), HashMap::<NodeId, [u64; 2]>::new());
    let mut announced = HashMap::<NodeId, (u64, Instant)>::new();
    loop {
        let _ =
            tokio::time::timeout(INTERVAL.saturating_sub(last.elapsed()), peers.health_changed.notified())
                .await;
        // An absence is reported twice. At once, since others may not notice it; and when it is over, since the node
        // may have been away only for this proxy, and passed its probation meanwhile.
        let (mut gone, mut back) = (Vec::new(), Vec::new());
        for (id, own) in &follower.lock().active {
            match own.node_state.role.absences() {
                absences if absences == own.reported_absences => drop(announced.remove(id)),
                absences if own.node_state.is_usable() => back.push((id.clone(), absences)),
                absences if announced.get(id).is_none_or(|(known, _)| *known != absences) => {
                    announced.insert(id.clone(), (absences, Instant::now()));
                    gone.push(id.to_string());
                }
                _ => {}
            }
        }
        if gone.is_empty() && back.is_empty() && last.elapsed() < INTERVAL {
            continue;
        }
        last = Instant::now();

        let reach = follower.lock().active.values().filter(|own| own.is_reached()).count();
        let healthy = follower.lock().active.values().filter(|own| own.node_state.is_healthy()).count();
        let mut report = Report {
            from: peers.roster.own(&follower.shared.api_url),
            reach,
            healthy,
            suspects: gone,
            ..Report::default()
        };
        // If every node was away, it was this proxy. Doubting them all would leave none to compare with.
        let was_cut_off = |state: &State| {
            state.active.len() > 1
                && state.active.values().all(|own| own.node_state.role.absences() != own.reported_absences)
        };
        if was_cut_off(&follower.lock()) {
            report.suspects.clear();
        } else {
            for (id, absences) in &back {
                let is_long = announced.get(id).is_some_and(|(known, since)| {
                    known == absences && since.elapsed() >= long_absence(&follower.shared)
                });
                if is_long { &mut report.long_away } else { &mut report.suspects }.push(id.to_string());
            }
        }
        let table = follower.shared.table.load_full();
        counted.retain(|id, _| table.get(id).is_some());
        announced.retain(|id, _| table.get(id).is_some());
        for node_state in table.entries().iter().map(|entry| &entry.node_state) {
            let now = [&node_state.success.get, &node_state.failure.get].map(|count| count.load(SeqCst));
            let before = counted.insert(node_state.id.clone(), now).unwrap_or_default();
            report.reads.push((
                node_state.id.to_string(),
                now[0].saturating_sub(before[0]),
                now[1].saturating_sub(before[1]),
            ));
        }
        let targets = peers.reads_for(peers.view.load().term);
        let encode = |one: Probe| {
            let data = match one.kind {
                ProbeKind::Verified => DIFFERS.into(),
                ProbeKind::Missing => MISSING.into(),
                _ => Bytes::new(),
            };
            Message { fields: probes::fields(&one), what: (one.target, one.sequence), data }.encode()
        };
        let targets: Vec<Vec<u8>> = targets.into_iter().map(encode).collect();
        let call = Message::new(Call::Report(report), pack(targets.iter().map(Vec::as_slice)));
        let Ok(pipe) = peers.call(&call, Duration::ZERO).await else { continue };
        // The view after the answer has the node on probation, or shows that it has passed.
        if pipe.whole_answer().await.is_some() && (back.is_empty() || peers.catch_up().await) {
            let mut state = follower.lock();
            for (id, absences) in back {
                state.active.get_mut(&id).into_iter().for_each(|own| own.reported_absences = absences);
            }
            follower.apply(&mut state);
        }
    }
}

/// The leader's own checks cannot miss a node that is away for this long. If they found nothing, it was the proxy
/// that was cut off.
fn long_absence(shared: &Shared) -> Duration {
    shared.config.load().health.interval * 2
}

/// Whether a proxy reaches more nodes than the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Advantage {
    No,
    /// Its checks may only be older than the leader's.
    Apparent,
    Proven,
}

/// At the leader: compares the reach of this report's proxy with its own.
pub(super) fn advantage(shared: &Shared, report: &Report) -> Advantage {
    let table = shared.table.load();
    let active = table.entries().iter().filter(|entry| entry.node.active);
    let (up, down): (Vec<_>, Vec<_>) = active.partition(|entry| entry.node_state.is_healthy());
    if report.reach > up.len() {
        // They may just be back.
        down.iter().for_each(|entry| entry.node_state.ask_for_check());
        Advantage::Proven
    } else if report.healthy > up.len() {
        Advantage::Apparent
    } else {
        Advantage::No
    }
}

/// At a leader whose checks have run for the time `led`: acts on a report.
pub(super) fn take(sequencer: &Sequencer, led: Duration, report: &Report, targets: Bytes) {
    // A reload reaches the leader with the next report of its own proxy.
    sequencer.driver.refresh();
    let shared = &sequencer.shared;
    let table = shared.table.load();
    let node_state = |id: &String| Some(&table.get(&id.parse().ok()?)?.node_state);
    let unseen = report.long_away.iter().filter(|_| led < long_absence(shared));
    for node_state in report.suspects.iter().chain(unseen).filter_map(node_state) {
        sequencer.driver.send(Event::Suspected(&node_state.id));
    }
    for (id, answered, failed) in &report.reads {
        if let Some(node_state) = node_state(id) {
            node_state.success.get.fetch_add(*answered, SeqCst);
            node_state.failure.get.fetch_add(*failed, SeqCst);
        }
    }
    for Message { what: (target, sequence), fields, data } in
        unpack(targets).filter_map(Message::<(String, u64)>::decode)
    {
        let kind = if data == DIFFERS {
            ProbeKind::Verified
        } else if data == MISSING {
            ProbeKind::Missing
        } else {
            ProbeKind::Read
        };
        sequencer.offer_probe(probes::with_fields(Probe::new(kind, &target, sequence), &fields));
    }
}

/// The proxies that reach more nodes than the leader: when each first and last said so. Pure.
#[derive(Debug, Default)]
pub(super) struct Rivals(HashMap<u64, (Instant, Instant)>);

impl Rivals {
    /// Takes one report. Returns whether its proxy has been better for all of `patience`. The time runs while the
    /// proxy waits for the check that proves it, since clients wait for both.
    pub(super) fn should_lead(
        &mut self,
        proxy: u64,
        advantage: Advantage,
        now: Instant,
        patience: Duration,
    ) -> bool {
        let is_better = advantage != Advantage::No;
        self.0.retain(|known, (_, last)| now < *last + INTERVAL * 4 && (is_better || *known != proxy));
        is_better && {
            let (first, last) = self.0.entry(proxy).or_insert((now, now));
            *last = now;
            advantage == Advantage::Proven && now >= *first + patience
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Advantage::{Apparent, No, Proven};
    use super::*;

    /// The verdict on the last of these reports, each at its second.
    fn should_lead(reports: &[(u64, Advantage)]) -> bool {
        let (mut rivals, start) = (Rivals::default(), Instant::now());
        reports.iter().fold(false, |_, (second, advantage)| {
            rivals.should_lead(7, *advantage, start + Duration::from_secs(*second), Duration::from_secs(2))
        })
    }

    #[test]
    fn a_proxy_takes_over_only_after_being_better_without_a_break() {
        assert!(should_lead(&[(0, Proven), (1, Proven), (2, Proven)]));
        assert!(!should_lead(&[(0, Proven), (1, No), (2, Proven)]));
        assert!(!should_lead(&[(0, Proven), (9, Proven)]));
    }

    #[test]
    fn the_wait_for_proof_counts_but_nobody_takes_over_without_it() {
        assert!(should_lead(&[(0, Apparent), (1, Apparent), (2, Proven)]));
        assert!(!should_lead(&[(0, Apparent), (1, Apparent), (2, Apparent), (3, Apparent)]));
    }
}
