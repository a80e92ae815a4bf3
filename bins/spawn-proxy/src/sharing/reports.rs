//! Reports: each proxy tells the leader what only its own reads and health checks show.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use bytes::Bytes;
use common::node::NodeId;
use http1::Fields;

use super::follower::Follower;
use crate::peers::message::{Call, Message, Report, pack, unpack};
use crate::shared::Shared;

const INTERVAL: Duration = Duration::from_millis(500);
/// What cannot wait for the next report is noticed this soon.
const URGENT_INTERVAL: Duration = Duration::from_millis(100);

/// Never returns.
pub(super) async fn send(follower: Arc<Follower>) {
    let (peers, mut last, mut counted) =
        (&follower.peers, Instant::now(), HashMap::<NodeId, [u64; 2]>::new());
    let mut targets_term = 0;
    loop {
        tokio::time::sleep(URGENT_INTERVAL).await;
        peers.recent.allow_more();
        // An absence is reported when it is over: until then the node may be away only for this proxy.
        let back: Vec<(NodeId, u64)> = (follower.lock().active.iter())
            .filter(|(_, own)| own.live.is_healthy() && own.live.role.absences() != own.reported_absences)
            .map(|(id, own)| (id.clone(), own.live.role.absences()))
            .collect();
        if back.is_empty() && last.elapsed() < INTERVAL {
            continue;
        }
        last = Instant::now();

        let mut report = Report { reach: reach(&follower.shared), ..Report::default() };
        report.suspects.extend(back.iter().map(|(id, _)| id.to_string()));
        let table = follower.shared.table.load_full();
        counted.retain(|id, _| table.get(id).is_some());
        for live in table.entries().iter().map(|entry| &entry.live) {
            let now = [&live.success.get, &live.failure.get].map(|count| count.load(SeqCst));
            let before = counted.insert(live.id.clone(), now).unwrap_or_default();
            report.reads.push((
                live.id.to_string(),
                now[0].saturating_sub(before[0]),
                now[1].saturating_sub(before[1]),
            ));
        }
        // A new leader has no targets yet.
        let term = peers.view.load().term;
        let targets = if term == targets_term { peers.recent.take_new() } else { peers.recent.all() };
        let encode = |one: crate::judge::recent::Target| {
            Message { what: (one.target.to_string(), one.seen_at), fields: one.fields, data: Bytes::new() }
                .encode()
        };
        let targets: Vec<Vec<u8>> = targets.into_iter().map(encode).collect();
        let call = Message::new(Call::Report(report), pack(targets.iter().map(Vec::as_slice)));
        let Ok(pipe) = peers.call(&call, Duration::ZERO).await else { continue };
        // The view after the answer has the node on probation, or shows that it has passed.
        if pipe.whole_answer().await.is_some() && (back.is_empty() || peers.catch_up().await) {
            targets_term = term;
            let mut state = follower.lock();
            for (id, absences) in back {
                state.active.get_mut(&id).into_iter().for_each(|own| own.reported_absences = absences);
            }
            follower.apply(&mut state);
        }
    }
}

/// The number of active nodes that pass their health checks.
pub(super) fn reach<L>(shared: &Shared<L>) -> usize {
    shared.table.load().entries().iter().filter(|entry| entry.node.active && entry.live.is_healthy()).count()
}

/// At the leader: acts on a report.
pub(super) fn take(shared: &Shared, report: &Report, targets: Bytes) {
    let table = shared.table.load();
    let live = |id: &String| Some(&table.get(&id.parse().ok()?)?.live);
    for live in report.suspects.iter().filter_map(live) {
        shared.in_court(|court| court.suspect(live, true));
    }
    for (id, answered, failed) in &report.reads {
        if let Some(live) = live(id) {
            live.success.get.fetch_add(*answered, SeqCst);
            live.failure.get.fetch_add(*failed, SeqCst);
        }
    }
    for target in unpack(targets).filter_map(Message::<(String, u64)>::decode) {
        let ((path, seen_at), fields): (_, Fields) = (target.what, target.fields);
        shared.recent().inspect(|recent| recent.add(path.into(), &fields, seen_at));
    }
}

/// The proxies that reach more nodes than the leader: when each first and last said so. Pure.
#[derive(Debug, Default)]
pub(super) struct Rivals(HashMap<u64, (Instant, Instant)>);

impl Rivals {
    /// Takes one report. Returns whether its proxy has been better for all of `patience`.
    pub(super) fn should_lead(
        &mut self,
        proxy: u64,
        is_better: bool,
        now: Instant,
        patience: Duration,
    ) -> bool {
        self.0.retain(|known, (_, last)| now < *last + INTERVAL * 4 && (is_better || *known != proxy));
        is_better && {
            let (first, last) = self.0.entry(proxy).or_insert((now, now));
            *last = now;
            now >= *first + patience
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_takes_over_only_after_being_better_without_a_break() {
        let last_verdict = |reports: &[(u64, bool)]| {
            let (mut rivals, start) = (Rivals::default(), Instant::now());
            let mut verdict = |(second, is_better): &(u64, bool)| {
                rivals.should_lead(
                    7,
                    *is_better,
                    start + Duration::from_secs(*second),
                    Duration::from_secs(2),
                )
            };
            reports.iter().fold(false, |_, report| verdict(report))
        };
        assert!(last_verdict(&[(0, true), (1, true), (2, true)]));
        assert!(!last_verdict(&[(0, true), (1, false), (2, true)]));
        assert!(!last_verdict(&[(0, true), (9, true)]));
    }
}
