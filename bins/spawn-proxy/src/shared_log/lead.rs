//! Leads for one term after another. Each term has its own threads, so that ending them ends all that it was doing.

use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context;
use bytes::Bytes;
use common::queue::Sequence;
use replication::Event;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use update_log::{Observation, RedisOptions, Term};

use super::reports::{self, Rivals};
use super::{configured, known_health, loss, tables, views};
use crate::api::{self, Executor};
use crate::config::LogConfig;
use crate::config::tls::upstream::UpstreamTls;
use crate::leader_client::LeaderClient;
use crate::leader_client::message::{Call, Message};
use crate::leader_client::pipes::Pipe;
use crate::leader_client::view::View;
use crate::sequencer::Sequencer;
use crate::sequencer::nodes::Nodes;
use crate::sequencer::nodes::storage;
use crate::sequencer::nodes::store::{ListStore, StoredNodes};
use crate::sequencer::nodes::watchers;
use crate::sequencer::writes::forwarded::{self, Storing};
use crate::state::Shared;
use crate::state::worker::Workers;

/// Time for other proxies to notice a new leader, and to repeat their writes.
const REPEATS_WAIT: Duration = Duration::from_millis(100);
/// Time for the last answers to leave, once the deliveries have stopped.
const LAST_ANSWERS: Duration = Duration::from_millis(100);
/// A leader needs this long to find that a node is back, which another proxy has found first.
const LEAST_RIVALRY: Duration = Duration::from_millis(1400);
/// Time for deliveries in flight at a hand-over. Some are at nodes that cannot be reached.
const HAND_OVER_TIMEOUT: Duration = Duration::from_millis(250);
/// Time for a term's remaining tasks to end.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(1);

/// What this proxy needs to lead.
pub(super) struct Candidate {
    pub(super) options: Arc<RedisOptions>,
    pub(super) log: LogConfig,
    pub(super) workers: usize,
    pub(super) front: Arc<Shared>,
    pub(super) peers: Arc<LeaderClient>,
    pub(super) upstream_tls: watch::Receiver<Arc<UpstreamTls>>,
    pub(super) stopping: watch::Receiver<Option<Instant>>,
}

impl Candidate {
    /// Tries to begin a term at each chance, until the proxy stops.
    pub(super) async fn run(self, mut chances: mpsc::Receiver<Observation>) {
        let (mut stopping, this) = (self.stopping.clone(), Arc::new(self));
        loop {
            let begin = async { Some(Term::begin(this.options.clone(), &chances.recv().await?).await) };
            let begun = tokio::select! {
                biased;
                _ = stopping.wait_for(Option::is_some) => return,
                begun = begin => begun,
            };
            let led = match begun {
                None => return,
                Some(Ok(None)) => continue,
                Some(Ok(Some(term))) => {
                    let this = this.clone();
                    threads::blocking(move || this.lead(&Arc::new(term))).await
                }
                Some(Err(error)) => Err(error.into()),
            };
            if let Err(error) = led {
                tracing::error!(error = format!("{error:#}"), "cannot lead the update log");
                // Another proxy may have more luck.
                let _ = tokio::time::timeout(this.options.lease(), stopping.wait_for(Option::is_some)).await;
            }
        }
    }

    fn lead(&self, term: &Arc<Term>) -> anyhow::Result<()> {
        let runtime = threads::runtime(1)?;
        let led = runtime.block_on(self.serve(term));
        term.end();
        self.peers.pipes.accept(None);
        self.peers.leads.store(false, SeqCst);
        runtime.shutdown_timeout(CLEANUP_TIMEOUT);
        led
    }

    async fn serve(&self, term: &Arc<Term>) -> anyhow::Result<()> {
        let (spawner, jobs) = Workers::prepare(self.workers);
        let (nodes, lost) = tokio::select! {
            opened = self.open(term, spawner.clone()) => opened?,
            why = term.ended() => anyhow::bail!(why),
        };
        // With nothing to compare, a node on probation would be let in before the first report has come.
        self.peers.reads_for(term.number()).into_iter().for_each(|probe| nodes.sequencer.offer_probe(probe));
        known_health::adopt(&nodes.sequencer, &self.front);
        let resume = hold_deliveries(&nodes.sequencer);
        let workers = Workers::start(&spawner, jobs, &nodes.shared)?;
        watchers::start(&nodes, &spawner, self.log.max_pending_bytes);
        let (successor, mut hand_over) = mpsc::channel(1);
        let calls = Arc::new(Calls {
            executor: Executor { nodes: nodes.clone(), spawner, peers: Some(self.peers.clone()) },
            term: term.number(),
            began: Instant::now(),
            takeover: self.options.takeover,
            control: Handle::current(),
            next_thread: AtomicUsize::new(0),
            storing: Storing::default(),
            rivals: Mutex::default(),
            successor,
        });
        let work = async {
            nodes.placed().await;
            self.accept_calls(term, calls, lost);
            tokio::spawn(resume);
            let (successor, limit) = self.wait_for_end(&nodes, &mut hand_over).await;
            self.peers.pipes.accept(None);
            let is_quiet = nodes.stop_within(limit).await;
            tokio::time::sleep(LAST_ANSWERS).await;
            (successor, is_quiet)
        };
        let ended = tokio::select! {
            ended = work => Ok(ended),
            why = term.ended() => Err(why),
            never = self.report_lapses(term) => match never {},
        };
        // Before the log closes: a call that it refused would be an error, while one that is dropped is repeated.
        workers.join();
        match ended {
            Ok((successor, is_quiet)) => {
                if is_quiet {
                    nodes.close_log().await;
                }
                term.release(successor).await;
            }
            Err(reason) => {
                tracing::warn!(term = term.number(), reason, "this proxy no longer leads");
                self.peers.expired_term.store(term.number(), SeqCst);
            }
        }
        Ok(())
    }

    /// Opens the log and loads its nodes. Returns the number of lost writes too.
    async fn open(
        &self,
        term: &Arc<Term>,
        spawner: crate::state::worker::Spawner,
    ) -> anyhow::Result<(Arc<Nodes>, u64)> {
        let lost_view = term.lost_view().map(|view| serde_json::from_slice::<View>(view).unwrap_or_default());
        let (options, own) = (storage::log_options(&self.options.dir, self.log), term.clone());
        let next = Sequence(lost_view.as_ref().map_or(0, |view| view.tail));
        let (log, lost) = threads::blocking(move || own.open_log(options, next)).await?;
        let first = log.tail().borrow().0 - lost;
        let known = lost_view.map(|view| loss::restore_progress(&log, &view, first));
        let sequencer = Arc::new(Sequencer::new(Arc::new(self.front.for_term()), log, Some(term.clone())));
        let stored =
            term.nodes()?.map(|list| StoredNodes::from_json(&list)).transpose().map_err(anyhow::Error::msg);
        let stored = stored.context("the shared list of nodes cannot be parsed")?;
        let (has_list, upstream_tls) = (stored.is_some(), self.upstream_tls.borrow().clone());
        let nodes = Arc::new(Nodes::new(
            sequencer.clone(),
            ListStore::Term(term.clone()),
            stored,
            spawner,
            upstream_tls,
        ));
        if has_list {
            nodes.load(&[], &[]).await.context("cannot load the nodes")?;
        }
        if let Some(known) = known {
            tracing::error!(
                lost,
                first,
                "Redis has lost acknowledged changes of the log: the lost writes are skipped, and the nodes are checked"
            );
            sequencer.driver.send(Event::LogLost { first_lost: first, nodes: &known });
            sequencer.commit().await;
            term.settle_loss();
        }
        Ok((nodes, lost))
    }

    fn accept_calls(&self, term: &Term, calls: Arc<Calls>, lost: u64) {
        let (sequencer, pipes, number) =
            (calls.executor.nodes.sequencer.clone(), self.peers.pipes.clone(), term.number());
        let (stopping, log) = (self.stopping.clone(), sequencer.log.clone());
        self.peers.leads.store(true, SeqCst);
        self.peers.pipes.accept(Some(Arc::new(move |pipe, call| calls.clone().take(pipe, call))));
        term.show(move || {
            serde_json::to_vec(&View { term: number, leader: pipes.address(), lost, ..views::of(&sequencer) })
                .ok()
        });
        // A clone's command must not run beside that of a successor.
        term.wait_for_redis_while(move || stopping.borrow().is_none() && log.clones().is_empty());
        tracing::info!(term = number, "this proxy leads");
    }

    async fn report_lapses(&self, term: &Term) -> Infallible {
        loop {
            term.until_lapsed(true).await;
            self.peers.leads.store(false, SeqCst);
            tracing::warn!(term = term.number(), "the lease has run out: deliveries wait for Redis");
            term.until_lapsed(false).await;
            self.peers.leads.store(true, SeqCst);
            tracing::info!(
                term = term.number(),
                "Redis is back with the whole log, and this proxy still leads"
            );
        }
    }

    /// Follows reloads until the term is to end. Returns the successor, and the time for deliveries in flight.
    async fn wait_for_end(&self, nodes: &Nodes, hand_over: &mut mpsc::Receiver<u64>) -> (u64, Duration) {
        let (mut stopping, mut upstream_tls) = (self.stopping.clone(), self.upstream_tls.clone());
        loop {
            if let Some(began) = *stopping.borrow_and_update() {
                return (0, nodes.time_to_stop(began));
            }
            tokio::select! {
                Ok(()) = stopping.changed() => {}
                Ok(()) = upstream_tls.changed() => {
                    let latest = upstream_tls.borrow_and_update().clone();
                    nodes.set_upstream_tls(latest).await;
                }
                successor = hand_over.recv() => {
                    tracing::warn!("another proxy reaches more nodes: handing over to it");
                    return (successor.unwrap_or(0), HAND_OVER_TIMEOUT);
                }
            }
        }
    }
}

/// Holds the pending writes back until the future has run. Their proxies are about to repeat them, and an answer
/// that comes before that is lost.
fn hold_deliveries(sequencer: &Arc<Sequencer>) -> impl Future<Output = ()> + use<> {
    let sequencer = sequencer.clone();
    sequencer.driver.send(Event::Paused(sequencer.log.usage().pending_bytes > 0));
    async move {
        tokio::time::sleep(REPEATS_WAIT).await;
        sequencer.driver.send(Event::Paused(false));
    }
}

/// Takes the calls of one term.
struct Calls {
    executor: Executor,
    term: u64,
    began: Instant,
    takeover: Duration,
    control: Handle,
    next_thread: AtomicUsize,
    storing: Storing,
    rivals: Mutex<Rivals>,
    successor: mpsc::Sender<u64>,
}

impl Calls {
    fn take(self: Arc<Self>, pipe: Pipe, call: Bytes) {
        let Some(Message { what, fields, data }) = Message::decode(call) else { return };
        let Call::Write(write) = what else {
            return drop(self.control.clone().spawn(self.serve(pipe, what, data)));
        };
        let own = self.clone();
        self.executor.spawner.run_on(self.next_thread.fetch_add(1, SeqCst), move |_| {
            tokio::task::spawn_local(async move {
                forwarded::serve(&own.executor.nodes, &own.storing, pipe, write, fields, data).await
            });
        });
    }

    async fn serve(self: Arc<Self>, pipe: Pipe, call: Call, data: Bytes) -> Option<()> {
        let nodes = &self.executor.nodes;
        match call {
            Call::Write(_) => None,
            Call::Api { method, target, masked } => {
                api::serve_forwarded(&self.executor, pipe, &method, &target, masked, &data).await
            }
            Call::Configure { before, now, release } => {
                configured::serve(nodes, pipe, before, &now, release).await
            }
            Call::Pairs { node, known } => {
                tables::serve(&nodes.sequencer, self.term, pipe, &node, known).await
            }
            Call::Report(report) => {
                reports::take(&nodes.sequencer, self.began.elapsed(), &report, data);
                self.executor.peers.iter().for_each(|peers| peers.roster.note(&report));
                let advantage = reports::advantage(&nodes.shared, &report);
                let should_lead = (self.rivals.lock().unwrap_or_else(PoisonError::into_inner)).should_lead(
                    pipe.peer(),
                    advantage,
                    Instant::now(),
                    (self.takeover / 2).max(LEAST_RIVALRY),
                );
                if should_lead {
                    let _ = self.successor.try_send(pipe.peer());
                }
                nodes.sequencer.commit().await;
                pipe.answer(200, None, Bytes::new()).await
            }
        }
    }
}
