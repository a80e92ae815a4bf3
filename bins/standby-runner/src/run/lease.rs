//! A machine's two roles in turn: it follows until it wins the lease, and leads until it gives it up.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::bail;
use gone::lease::State;
use gone::{Handle, Keeper, Options, Order};
use mirror::{Fault, Source};
use parking_lot::Mutex;
use runner::will::Will;
use service_needs::bare::Turn;
use standby::{Integrity, Machine, Position, Resignation, SILENCE};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::timeout;

use super::checks::{damage, preflight, verify};
use super::primary::{adoption, deadline, service, takeover_command};
use super::standby::{bare_directories, follow};
use super::state::board::Observations;
use super::state::node::{Node, Topic};
use super::state::term::{Fence, Term, VerifyRequest};
use crate::copy::LocalCopy;

struct Won {
    keeper: Handle,
    epoch: u64,
    deadline: Duration,
}

pub(super) async fn take_turns(node: Arc<Node>) {
    loop {
        let stand_by = async { tokio::join!(follow::follow(&node), forget_last_term(&node)) };
        let turn = Turn::default();
        let won = tokio::select! {
            never = bare_directories::keep(&node, turn.clone()) => match never {},
            won = win(&node) => won,
            never = preflight::watch_bare_directory(&node) => match never {},
            (never, ()) = stand_by => match never {},
        };
        threads::blocking(move || turn.end()).await;

        match won {
            Ok(won) => hold(&node, won).await,
            Err(error) => return node.fail(error),
        }
    }
}

/// Why the service left this machine stays in `status` for a while, or until an operator pauses it for a repair.
async fn forget_last_term(node: &Node) {
    node.solved(Topic::Ports);
    node.solved(Topic::Room);
    let _ = timeout(Duration::from_secs(300), node.until(|plan| plan.pause)).await;
    node.solved(Topic::Service);
}

async fn win(node: &Node) -> anyhow::Result<Won> {
    node.until_vetted().await;
    loop {
        node.until(|plan| plan.contend).await;
        if let Some(won) = node.unless(|plan| !plan.contend, contend(node)).await {
            return won;
        }
    }
}

async fn contend(node: &Node) -> anyhow::Result<Won> {
    let options =
        Options { timing: node.run.timing, address: node.run.address.clone(), ..Options::default() };
    let keeper = Keeper::new(node.config.lock.clone(), node.config.id.as_str(), options)?;
    let (mut keeper, mut deadline) = (keeper.above(node.ask(Machine::report).epoch).start()?, Duration::ZERO);
    while let Some(order) = keeper.order().await {
        match order {
            Order::Arm { kill_at, .. } => deadline = kill_at,
            Order::Start { token } => return Ok(Won { keeper, epoch: token, deadline }),
        }
    }
    runner::lease::check_expiry_conflict(&keeper.watch())?;
    bail!("contending for the lease has ended")
}

async fn hold(node: &Arc<Node>, Won { keeper, epoch, deadline }: Won) {
    let _holding = node.holding.lock().await;
    // A machine whose disk hangs must not keep the lease from the others.
    if timeout(node.run.timing.expiry, node.copy.applying.lock()).await.is_err() {
        return node.update(Machine::write_failed);
    }
    node.update(|machine| machine.won(epoch, deadline));
    let fence = Fence { deadline: watch::Sender::new(deadline), lock: keeper.descriptor() };
    let will = Will::make(&node.run.lock_url, &keeper, node.installation.managed.proof());
    let mut states = keeper.watch();
    tokio::select! {
        () = lead(node, &fence, will) => {}
        never = deadline::keep(node, keeper, epoch, &fence) => match never {},
    }
    node.solved(Topic::Lease);
    node.update(Machine::end_term);
    drop(fence);
    let _ = timeout(SILENCE, states.wait_for(|state| matches!(state, State::Ended(_)))).await;
}

async fn lead(node: &Arc<Node>, fence: &Fence, will: Option<Arc<Will>>) {
    match node.unless(|plan| plan.resign.is_some(), node.on_disk(prepare_copy)).await {
        Some(Ok(())) => node.update(Machine::copy_synced),
        Some(Err(error)) => return cannot_lead(node, &error),
        None => return,
    }

    let Some(epoch) = node.until(|plan| plan.lead.is_some() || plan.resign.is_some()).await.lead else {
        return;
    };
    let (verify, requests) = mpsc::channel(1);
    let term = match begin(node, epoch, verify, will).await {
        Ok(term) => Arc::new(term),
        Err(error) => return cannot_lead(node, &error),
    };
    tracing::info!(epoch, "this machine is the primary");
    node.counters.terms.inc();
    *node.stop.lock() = None;
    node.solved(Topic::Primary);
    node.solved(Topic::Disk);
    node.update(Machine::begin_term);
    node.term.send_replace(Some(term.clone()));
    tokio::select! {
        () = service::keep_running(node, &term, fence) => {}
        () = verify::keep_comparing(node, &term, requests) => {}
        () = report_quorum(node) => {}
        never = adoption::clear_leftovers(node, &term) => match never {},
        never = takeover_command::run(node, &term, fence) => match never {},
        never = damage::hand_over(node, &term) => match never {},
    }
    write_last_floor(node).await;
    node.term.send_replace(None);
    let source = term.source.clone();
    threads::blocking(move || term.source.close()).await;
    if source.damage().is_some() {
        // So it is compared in full, and other copies lead first.
        node.on_disk(LocalCopy::forget_history).await;
    }
    tracing::info!(epoch, "this machine is no longer the primary: {}", node.plan().resign.map_or("", reason));
}

/// A copy that another program has changed is no longer intact, and the state machine then declines the lease.
fn prepare_copy(copy: &LocalCopy) -> io::Result<()> {
    if let Some(finding) = copy.find_change_before_takeover() {
        copy.distrust(&finding);
    }
    copy.sync()
}

fn cannot_lead(node: &Node, error: &io::Error) {
    node.problem(Topic::Disk, format!("cannot become the primary: {error}"));
    node.update(Machine::write_failed);
}

/// If all machines stop now, the floor is all that tells their copies from an earlier snapshot.
async fn write_last_floor(node: &Node) {
    node.update(Machine::hurry_floor);
    if node.plan().resign != Some(Resignation::LeaseLost) {
        let _ = timeout(SILENCE, node.until(|plan| !plan.write)).await;
    }
}

async fn begin(
    node: &Arc<Node>,
    epoch: u64,
    verify: mpsc::Sender<VerifyRequest>,
    will: Option<Arc<Will>>,
) -> io::Result<Term> {
    if node.copy.local().integrity != Integrity::Intact {
        tracing::warn!(
            "no copy is intact, as after a power cut on all machines: resuming from this disk; changes that the \
             service had not synced may be lost"
        );
    }
    let journal = node.on_disk(move |copy| {
        copy.mark(|marks| marks.may_have_more = false)?;
        copy.journal().map_or_else(|| copy.complete(Position { epoch, number: 0 }), Ok)
    });
    let (journal, owner) = (journal.await?, node.clone());
    let source =
        Source::new(node.copy.tree.clone(), journal.clone(), node.copy.trail.clone(), epoch, move |fault| {
            // Without a position the gate is closed.
            owner.copy.forget_position();
            owner.update(Machine::write_failed);
            let (Fault::Untracked(error) | Fault::Disk(error)) = &fault;
            owner.problem(
                Topic::Disk,
                format!("cannot write {error}; check the disk of {}", owner.copy.path().display()),
            );
            if matches!(fault, Fault::Disk(_)) {
                owner.copy.doubt();
            }
        });
    Ok(Term {
        epoch,
        source,
        journal,
        verify,
        verified_bytes: Mutex::default(),
        mount: OnceLock::new(),
        mapped: OnceLock::new(),
        mounted: OnceLock::new(),
        standbys: Mutex::default(),
        service: Mutex::default(),
        is_paused: Mutex::default(),
        turn: tokio::sync::Mutex::default(),
        is_turn_wanted: watch::Sender::new(false),
        adopting: tokio::sync::Mutex::default(),
        held_calls: Default::default(),
        calls_released: Notify::new(),
        jobs: Default::default(),
        will,
    })
}

async fn report_quorum(node: &Node) {
    let section = node.board.section();
    loop {
        tokio::time::sleep(SILENCE).await;
        let has = node.ask(|machine| machine.in_sync().count()) + 1;
        let needs = node.record().map_or(0, |record| record.min_copies);

        let which = if has == 1 { "a second" } else { "another" };
        let advice = "clients wait until then; start `standby-runner run` there";
        let problem = (has < needs).then(|| format!("waiting for {which} machine to be in sync: {advice}"));
        section.publish(Observations::of_problems(problem));
    }
}

fn reason(why: Resignation) -> &'static str {
    match why {
        Resignation::Leaving => "the runner is shutting down",
        Resignation::Switchover => "a switchover was requested",
        Resignation::DiskFull => "its disk is full",
        Resignation::UplinkLost => "its link to the subnet of a floating address is down",
        Resignation::ServiceFailed => "the service failed here",
        Resignation::Isolated => "the standbys reach each other, but not this machine",
        Resignation::LeaseLost => {
            "the lease could not be renewed in time; if the store was only slow, raise --expiry"
        }
        Resignation::NotEligible => "the record names another primary",
        Resignation::DiskHangs => "its disk does not respond",
        Resignation::Behind => "another copy has later changes",
        Resignation::DiskFailed => "its disk or its mount failed",
        Resignation::Damaged => "its copy is damaged",
    }
}
