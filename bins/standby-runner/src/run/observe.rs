//! Keeps the state machine informed: of the time, of the record and of the other machines.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use daemon::Failure;
use daemon::readiness::ConditionHandle;
use standby::{Halt, Id, Machine, Record, Report, SILENCE};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::checks::probe;
use super::state::board::Observations;
use super::state::node::{Node, Topic};
use crate::copy::LocalCopy;
use crate::dismissed::Dismissed;
use crate::last_record;
use crate::peer::{Peer, Purpose, within};
use crate::protocol::Call;
use crate::store::Store;

const TICK: Duration = Duration::from_millis(100);
/// A new primary announces itself by its reports, so the record need not be read often.
const READ_EVERY: Duration = Duration::from_secs(1);
const REPORT_EVERY: Duration = Duration::from_millis(400);
/// One exchange may fail on a busy machine.
const UNREACHED_AFTER: Duration = Duration::from_secs(5);

pub(super) async fn tick(node: Arc<Node>, ready: ConditionHandle) {
    let section = node.board.section();
    let mut has_stalled = false;
    loop {
        node.update(|_| {});

        let stall = probe::stall(&node);
        if has_stalled && stall.is_none() {
            tracing::info!("the disk responds again");
        }
        has_stalled = stall.is_some();
        section.publish(Observations::of_problems(stall.into_iter().chain(stale_copy(&node))));

        let in_sync = node.is_in_sync();
        ready.set(
            in_sync,
            if in_sync { "" } else { "`standby-runner status` says what this machine waits for" },
        );
        sleep(TICK).await;
    }
}

/// The only task that reads and writes the record, so the state machine sees its versions in order.
pub(super) async fn keep_record(node: Arc<Node>, mut store: Store) {
    loop {
        match use_store(&node, &mut store).await {
            Ok(()) => {}
            Err(halt) if halt.is::<Failure>() => return node.fail(halt),
            Err(end) if end.is::<Dismissed>() => {
                return node.fail(Failure::configuration(end.to_string()).into());
            }
            Err(error) => {
                node.update(Machine::store_failed);
                node.lasting_problem(Topic::Store, format!("{error:#}"));
                sleep(TICK).await;
            }
        }
    }
}

/// Reads the record, and writes what is proposed until it is time to read again.
async fn use_store(node: &Arc<Node>, store: &mut Store) -> anyhow::Result<()> {
    let record = store.read().await?;
    if let Some(halt) = node.copy.check(record.as_ref()) {
        return Err(explain(node, halt).into());
    }
    let record = record.ok_or_else(|| store.missing())?;
    node.accept_amendments(&record);
    node.update(|machine| machine.read(record.clone()));
    if let Some(corrected) = node.correction(&record)
        && correct(store, &record, corrected).await?
    {
        return Ok(());
    }

    loop {
        while let Some(record) = node.update(Machine::propose) {
            note_floor(node, &record).await;
            if !store.write(&record).await? {
                return Ok(());
            }
            if node.record().is_some_and(|old| old.in_sync != record.in_sync) {
                let members = record.in_sync.iter().filter_map(|copy| record.copies.get(copy).cloned());
                tracing::info!(
                    machines = members.collect::<Vec<_>>().join(","),
                    "the in-sync set has changed"
                );
            }
            node.copy.check(Some(&record));
            node.update(|machine| machine.written(record));
        }
        if node.solved(Topic::Store) {
            tracing::info!("the group's record is available");
        }
        if node.unless(|plan| plan.write, timeout(READ_EVERY, node.reread.notified())).await.is_some() {
            return Ok(());
        }
    }
}

/// Writes as a command does, so the state machine learns of it by the next read. False if the record has changed.
async fn correct(store: &mut Store, record: &Record, corrected: Record) -> anyhow::Result<bool> {
    if corrected.amendments != record.amendments {
        tracing::warn!(
            "the store had changes to what `protect` and `ignore` have added, which were not signed with the group's \
             secret, and are undone: check who can write to the store"
        );
    }
    store.write(&corrected.next()).await
}

/// The primary notes a floor on its own disk first. It goes on if that disk is sick, because the record must still
/// change then: at worst, this copy is later taken for a snapshot, and does not lead.
async fn note_floor(node: &Arc<Node>, record: &Record) {
    let is_raised = node.ask(|machine| machine.record().is_some_and(|old| record.floor > old.floor));
    if is_raised && record.floor > node.copy.secured_position() {
        let _ = timeout(SILENCE, node.on_disk(LocalCopy::secure_position)).await;
    }
}

/// Why this copy does not lead, if it is a snapshot or a clone.
fn stale_copy(node: &Node) -> Option<String> {
    let dir = node.copy.path().display();

    if let Some(original) = node.ask(|machine| machine.original().map(str::to_owned)) {
        let advice = format!(
            "either empty {dir} to add this machine, or stop {original} for good to move it here. Then \
             start this runner again"
        );
        return Some(format!("this disk is a clone of that of {original}, and is not used: {advice}"));
    }

    let why = "lacks changes that it once had, as after a rollback to a snapshot: it leads only when it has caught up";
    node.ask(Machine::is_rolled_back).then(|| format!("the copy in {dir} {why}"))
}

fn explain(node: &Node, halt: Halt) -> Failure {
    let (id, store, dir) = (&node.config.id, node.config.lock.address(), node.copy.path().display());
    let (marks, position) = (node.copy.marks(), node.copy.local().position);
    let change = position.map_or("unknown".to_owned(), |position| position.number.to_string());
    let way_back = format!(
        "run `standby-runner promote --accept-loss` on the machine that was the primary, and start all runners \
         again; this copy is untouched, at epoch {} and change {change}",
        marks.epoch
    );
    Failure::configuration(match halt {
        Halt::OtherGroup => format!(
            "{dir} belongs to another group than '{id}' in {store}, and is untouched: check --id, --lock and \
             --state-dir, or move the directory away to join this group"
        ),
        Halt::RecordMissing => format!(
            "{store} has no record of the group '{id}', though {dir} has data: check --id and --lock; if the \
             store has lost it, {way_back}"
        ),
        Halt::RecordOlder => {
            format!("{store} has an older record of '{id}' than before, as after a restore: {way_back}")
        }
    })
}

/// Keeps the record on disk. A failed write is repeated, and the probes report the disk.
pub(super) async fn remember_record(node: Arc<Node>) {
    let mut written = None;
    loop {
        if let Some(record) = node.record_to_remember().filter(|record| written.as_ref() != Some(record)) {
            let state_dir = node.copy.path().to_owned();
            written = threads::blocking(move || last_record::write(&state_dir, &record).map(|()| record))
                .await
                .ok();
        }
        sleep(READ_EVERY).await;
    }
}

/// Keeps one task for each other machine of the record.
pub(super) async fn exchange_reports(node: Arc<Node>) {
    let (mut known, mut tasks) = (BTreeMap::new(), JoinSet::new());
    loop {
        if let Some(Record { group, copies, .. }) = node.record().filter(|record| record.copies != known) {
            tasks.shutdown().await;
            for (copy, address) in copies.iter().filter(|(_, address)| **address != node.run.address) {
                tasks.spawn(exchange_with(node.clone(), group, *copy, address.clone()));
            }
            known = copies;
        }
        sleep(TICK).await;
    }
}

async fn exchange_with(node: Arc<Node>, group: Id, copy: Id, address: String) {
    let section = node.board.section();
    let mut connection = None;
    let mut last_success = Instant::now();
    loop {
        let before = node.plan();
        let exchange = async {
            let peer = match connection.take() {
                Some(peer) => peer,
                None => Peer::connect(&node.keys, &address, Purpose::Calls).await?,
            };
            let call = Call::Report { group, report: node.ask(Machine::report) };
            heard(&node, within(SILENCE, peer.call(&call)).await?.0);
            io::Result::Ok(peer)
        };
        connection = exchange.await.inspect_err(|_| node.update(|machine| machine.unreachable(copy))).ok();

        if connection.is_some() {
            last_success = Instant::now();
        }
        let unreached = Vec::from_iter((last_success.elapsed() > UNREACHED_AFTER).then(|| address.clone()));
        section.publish(Observations { unreached, ..Observations::default() });

        node.unless(|plan| (plan.lead, plan.contend) != (before.lead, before.contend), sleep(REPORT_EVERY))
            .await;
    }
}

/// Releases 0.5.0 and 0.6.0 tell no number, and follow and lead with the same messages. Their reports differ.
pub(super) async fn check_release(node: &Node, group: Id, peer: &Peer) -> io::Result<()> {
    let call = Call::Report { group, report: node.ask(Machine::report) };
    within(SILENCE, peer.call::<Report>(&call)).await.map(drop)
}

pub(super) fn heard(node: &Node, report: Report) {
    let counter = report.counter;
    node.update(|machine| machine.heard(report));
    if counter > node.ask(Machine::report).counter {
        node.reread.notify_one();
    }
}
