//! Compares a node that was away with one in sync, by asking both for what clients have recently read or stored,
//! and for `health-check.state-url`.

use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use common::node::NodeId;
use futures_util::future::{join, join_all};
use futures_util::{StreamExt, stream};
use http1::Fields;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use translate::Direction;

use crate::delivery::retry::is_final;
use crate::judge::recent::Target;
use crate::judge::{Comparison, Judge, Outcome, Reason};
use crate::upstream::pool::NodeRequest;
use crate::upstream::state::NodeState;
use crate::upstream::translation::Translation;
use crate::verify::QuietPoint;
use crate::verify::answer::summarize;
use crate::worker::Worker;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The pause before nodes are asked again that gave no answer, or different ones.
const PAUSE: Duration = Duration::from_millis(250);
/// How long two nodes may take to reach one sequence.
const MAX_HOLD: Duration = Duration::from_secs(2);
/// Requests in flight to one node. Small services drop connections beyond a backlog of 5.
const AT_A_TIME: usize = 4;

/// Never returns.
pub(crate) async fn watch(worker: Rc<Worker>) {
    let prober = Rc::new(Prober { worker, holding: Mutex::new(()) });
    tokio::task::spawn_local(prober.clone().watch_states());
    // For each node: whether the comparison was urgent, and its task.
    let mut running: HashMap<NodeId, (bool, JoinHandle<()>)> = HashMap::new();
    loop {
        running.retain(|_, (_, task)| !task.is_finished());
        for comparison in prober.worker.shared.in_court(|court| court.comparisons()) {
            let (node, is_urgent) = (comparison.node.id.clone(), comparison.is_urgent);
            if running.get(&node).is_none_or(|(was_urgent, _)| is_urgent && !was_urgent) {
                let task = tokio::task::spawn_local(prober.clone().run(comparison));
                running.insert(node, (is_urgent, task)).inspect(|(_, before)| before.abort());
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

struct Prober {
    worker: Rc<Worker>,
    /// Locked while deliveries are held, since comparisons may share a node.
    holding: Mutex<()>,
}

/// Something that both nodes are asked for.
#[derive(Clone)]
struct Probe {
    target: Target,
    /// Whether it is the state page, whose body counts too.
    is_state: bool,
}

/// A status, and for the state page a hash of the body.
type Seen = (u16, Option<String>);

/// Stops the deliveries to two nodes at one sequence, until it is dropped.
struct Hold<'a>(&'a Judge, [&'a NodeState; 2]);

impl Hold<'_> {
    fn at(&self, last: u64) {
        self.1.iter().for_each(|live| live.role.last_allowed.store(last, SeqCst));
        self.0.turns.send_replace(());
    }
}

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        self.at(u64::MAX);
    }
}

impl Prober {
    async fn run(self: Rc<Self>, comparison: Comparison) {
        let shared = &self.worker.shared;
        let Some(outcome) = self.compare(shared.judge(), &comparison).await else {
            return sleep(PAUSE).await;
        };
        shared.in_court(|court| court.compared(&comparison, outcome));
        if !comparison.is_urgent {
            sleep(if outcome == Outcome::Nothing { PAUSE } else { self.worker.config().health.interval })
                .await;
        }
    }

    fn state_probe(&self) -> Option<Probe> {
        let (config, mut fields) = (self.worker.config(), Fields::default());
        config.health.host.iter().for_each(|host| fields.push("host", host));
        fields.push("user-agent", "spawn-proxy health check");
        Some(Probe {
            target: Target { target: config.health.state_target.clone()?, fields, seen_at: 0 },
            is_state: true,
        })
    }

    /// `None` if the nodes cannot be compared for now.
    async fn compare(&self, judge: &Judge, comparison: &Comparison) -> Option<Outcome> {
        let targets = judge.recent.all().into_iter().map(|target| Probe { target, is_state: false });
        let all = self.ask_both(comparison, targets.chain(self.state_probe()).collect()).await?;
        let has_evidence = all.iter().any(|(_, outcome)| *outcome != Outcome::Nothing);
        let differing = |all: Vec<(Probe, Outcome)>| -> Vec<_> {
            all.into_iter()
                .filter(|(_, outcome)| !matches!(outcome, Outcome::Nothing | Outcome::Equal))
                .collect()
        };
        // So far the nodes may just have had different writes. And some services apply a write only after they
        // have answered it, so a difference must last.
        let (mut suspects, mut since) = (differing(all), Instant::now());
        while !suspects.is_empty() {
            let before = suspects.len();
            suspects = differing(self.ask_at_one_sequence(judge, comparison, suspects).await?);
            if suspects.len() < before {
                since = Instant::now();
            } else if since.elapsed() >= self.worker.config().timeout / 2 {
                // Lost data says who is wrong; a state that differs does not.
                let rank = |outcome: &Outcome| matches!(outcome, Outcome::NodeDiffers(Reason::State, ..));
                return suspects.into_iter().map(|(_, outcome)| outcome).min_by_key(rank);
            } else {
                sleep(PAUSE).await;
            }
        }
        Some(if has_evidence { Outcome::Equal } else { Outcome::Nothing })
    }

    async fn ask_at_one_sequence(
        &self,
        judge: &Judge,
        comparison: &Comparison,
        suspects: Vec<(Probe, Outcome)>,
    ) -> Option<Vec<(Probe, Outcome)>> {
        let (shared, _alone) = (&self.worker.shared, self.holding.lock().await);
        let hold = Hold(judge, [&comparison.node, &comparison.reference]);
        // First nothing, so that neither node is sent a write after the last one here.
        hold.at(0);
        let tail = shared.log.tail().borrow().0;
        hold.at(tail - 1);
        let have_all = || hold.1.iter().all(|live| live.applied_before() >= tail);
        shared.floor.wait(Instant::now() + MAX_HOLD, have_all).await.then_some(())?;
        timeout(MAX_HOLD, self.ask_both(comparison, suspects.into_iter().map(|(probe, _)| probe).collect()))
            .await
            .ok()?
    }

    /// `None` if the node gives no answer where the reference does.
    async fn ask_both(&self, comparison: &Comparison, probes: Vec<Probe>) -> Option<Vec<(Probe, Outcome)>> {
        let ask = async |probe: Probe| {
            let (own, theirs) =
                join(self.ask(&comparison.node, &probe), self.ask(&comparison.reference, &probe)).await;
            let is_unchanged = comparison.reference.applied_before() <= probe.target.seen_at + 1;
            let outcome = match theirs {
                Some(theirs) => outcome(&own?, &theirs, comparison.both_unchecked || is_unchanged),
                // A reference that has just failed proves nothing.
                None if !comparison.reference.is_healthy() => return None,
                None => Outcome::Nothing,
            };
            Some((probe, outcome))
        };
        stream::iter(probes)
            .map(ask)
            .buffer_unordered(AT_A_TIME)
            .collect::<Vec<_>>()
            .await
            .into_iter()
            .collect()
    }

    /// `None` if the node refuses, or does not answer.
    async fn ask(&self, live: &Arc<NodeState>, probe: &Probe) -> Option<Seen> {
        let config = self.worker.config();
        let mut request = NodeRequest::get(probe.target.target.clone(), probe.target.fields.clone());
        if config.host_of_node && !probe.is_state || !request.fields.has("host") {
            request.fields.set("host", &live.header);
        }
        let translation = Translation::new(live, &config.translate, &request.method, &request.target);
        translation.request(&mut request);
        let answer = self.worker.pool.exchange(live, request, config.health.timeout).await;
        let answer = answer
            .inspect_err(|error| {
                if !crate::delivery::retry::was_sent(error) {
                    live.unreachable()
                }
            })
            .ok()?;
        let status = Some(answer.head.status).filter(|status| is_final(*status))?.as_u16();
        if !probe.is_state {
            // A small answer is read to its end, so that the node sees no broken connection.
            if http_body::Body::size_hint(&answer.body).lower() < 1 << 20 {
                let _ = timeout(PAUSE, summarize(answer, None, &[])).await;
            }
            return Some((status, None));
        }
        let translator = translation.translator(Direction::ToClient, &answer.head.fields);
        let summary = timeout(config.health.timeout, summarize(answer, translator, &[])).await.ok()?.ok()?;
        Some((status, Some(summary.sha256)))
    }

    /// Compares the state pages of the serving nodes while no write is in flight.
    async fn watch_states(self: Rc<Self>) {
        let shared = &self.worker.shared;
        loop {
            sleep(self.worker.config().health.interval).await;
            let Some(probe) = self.state_probe() else { continue };
            let nodes = shared.in_court(|court| court.serving());
            let quiet = || QuietPoint::of(shared, nodes.iter().map(|live| &**live));
            let Some(before) = quiet().filter(|_| nodes.len() > 1) else { continue };
            let states = join_all(nodes.iter().map(|live| self.ask(live, &probe))).await;
            let count = |state: &&Option<Seen>| states.iter().filter(|other| other == state).count();
            let Some(usual) = states.iter().rev().filter(|state| state.is_some()).max_by_key(count) else {
                continue;
            };
            if usual.as_ref().is_some_and(|(status, _)| *status >= 300) {
                shared.hints.once("state-url", || {
                    tracing::warn!("health-check.state-url is not answered with 2xx, so it shows nothing")
                });
            }
            let odd = nodes.iter().zip(&states).filter(|(_, state)| state.is_some() && *state != usual);
            for (live, _) in odd.filter(|_| quiet().as_ref() == Some(&before)) {
                shared.in_court(|court| court.suspect(live, count(&usual) > nodes.len() / 2));
            }
        }
    }
}

/// Compares the answers of the node and its reference. `must_exist` says that the reference may be the one that has
/// lost the target. Pure.
fn outcome(own: &Seen, theirs: &Seen, must_exist: bool) -> Outcome {
    let is_missing = |status| matches!(status, 404 | 410);
    match (own.0, theirs.0) {
        (200..300, 200..300) if own.1 == theirs.1 => Outcome::Equal,
        (status, other @ 200..300) => {
            Outcome::NodeDiffers(if own.1.is_some() { Reason::State } else { Reason::Data }, status, other)
        }
        (status @ 200..300, other) if is_missing(other) && must_exist => {
            Outcome::ReferenceLacks(other, status)
        }
        (status @ 200..300, other) if is_missing(other) => Outcome::NodeDiffers(Reason::Data, status, other),
        _ => Outcome::Nothing,
    }
}
