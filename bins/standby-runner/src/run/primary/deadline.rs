//! Moves the primary's deadline: by the lease, and by the standbys' promises while the store is away.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join_all;
use gone::lease::State;
use gone::{Handle, Order, clock};
use standby::{Id, Machine, Record, Resignation, SILENCE};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::store_leader::{self, Round};
use crate::peer::{Peer, Purpose, within};
use crate::protocol::Call;
use crate::run::state::node::{Node, Topic};
use crate::run::state::term::Fence;

const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Keeps the deadline of this epoch ahead for as long as it can. Dropping this future releases the lease, so the
/// service must be dead by then.
pub(crate) async fn keep(node: &Node, mut keeper: Handle, epoch: u64, fence: &Fence) -> Infallible {
    let states = keeper.watch();
    let promises = async {
        // A kernel lock cannot be away, and the guard must hold the very one that the service began with.
        if fence.lock.is_none() {
            collect_promises(node, epoch, states).await;
        }
        std::future::pending().await
    };

    tokio::select! {
        never = renew(node, &mut keeper) => match never {},
        never = promises => return never,
        () = enforce(node, fence) => {}
    }

    // The service was killed long ago, and the end of the term waits for the disk. Others must not wait with it.
    drop(keeper);
    std::future::pending().await
}

/// Passes renewals on. A lease that has run out is acquired again, and the term goes on under it if promises have
/// bridged the gap.
async fn renew(node: &Node, keeper: &mut Handle) -> Infallible {
    let states = keeper.watch();
    loop {
        match timeout(LOOK_EVERY, keeper.order()).await {
            Ok(Some(Order::Arm { kill_at, .. })) => {
                node.update(|machine| machine.renewed(clock::now(), kill_at))
            }
            Ok(Some(Order::Start { .. })) => tracing::info!("the lease is held again"),
            Ok(None) => sleep(LOOK_EVERY).await,
            // No earlier: the keeper then releases the lease, on which the deadline rests until it is over.
            Err(_) if is_over(&states.borrow()) => keeper.child_dead(),
            Err(_) => {}
        }
    }
}

fn is_over(state: &State) -> bool {
    matches!(state, State::Stopping { deadline, .. } if clock::now() >= *deadline)
}

/// Tells the guard each new deadline, and resigns when the guard begins to stop the service. Returns an expiry after
/// the last deadline, when even a guard that missed it has killed the service by an earlier one.
async fn enforce(node: &Node, fence: &Fence) {
    let timing = node.run.timing;
    loop {
        let deadline = node.plan().deadline;
        fence.deadline.send_if_modified(|known| std::mem::replace(known, deadline) != deadline);

        let run_out = async {
            sleep_until(deadline.saturating_sub(timing.grace)).await;
            node.update(|machine| machine.resign(Resignation::LeaseLost));
            sleep_until(deadline + timing.expiry).await;
        };
        if node.unless(|plan| plan.deadline != deadline, run_out).await.is_some() {
            return;
        }
    }
}

async fn sleep_until(time: Duration) {
    sleep(time.saturating_sub(clock::now())).await;
}

/// Asks only while a renewal is overdue, because a promise delays a failover.
async fn collect_promises(node: &Node, epoch: u64, states: watch::Receiver<State>) {
    let timing = node.run.timing;
    let patience = timing.stop_after().saturating_sub(timing.extend_every) / 4;
    let mut connections = BTreeMap::new();
    let mut round = Round::default();

    while node.plan().resign != Some(Resignation::LeaseLost) {
        let (is_overdue, limit) = match *states.borrow() {
            // No further than the renewal that is on its way. Otherwise a slow store would never catch up with the
            // promises, and the in-sync set could never change.
            State::Held { stop_at, deadline, .. } => {
                (clock::now() + patience * 3 >= stop_at, Some(deadline + timing.extend_every))
            }
            _ => (true, None),
        };

        if !is_overdue {
            node.solved(Topic::Lease);
            sleep(LOOK_EVERY).await;
            continue;
        }

        let report = |outlook: &str| {
            node.problem(Topic::Lease, format!("the lease cannot be renewed: {outlook}; check the store"));
        };
        let promised = ask_members(node, &round, epoch, limit, &mut connections).await;
        round = round.next();
        match &promised {
            Ok(()) if limit.is_some() => {}
            Ok(()) => report("the service keeps running as long as all machines that are in sync respond"),
            Err(why) => report(&format!("the service stops soon, because {why}")),
        }
        sleep(if promised.is_ok() { patience } else { LOOK_EVERY }).await;
    }
    node.solved(Topic::Lease);
}

/// Moves the deadline if all promise, but not beyond `limit`, or else says why not.
async fn ask_members(
    node: &Node,
    round: &Round,
    epoch: u64,
    limit: Option<Duration>,
    connections: &mut BTreeMap<Id, Peer>,
) -> Result<(), String> {
    let members = node.ask(Machine::promises_needed);
    let record = node.record().filter(|_| !members.is_empty()).ok_or("the term has not begun")?;
    let asked_at = clock::now();

    let standbys = members.iter().filter(|copy| **copy != node.copy.id);
    let calls = standbys.map(|copy| ask(node, &record, round, epoch, *copy, connections.remove(copy)));

    let mut shortest = node.run.timing.expiry;
    for promise in join_all(calls).await {
        let (copy, peer, length) = promise?;
        shortest = shortest.min(length);
        connections.insert(copy, peer);
    }

    let until = asked_at + shortest.saturating_sub(node.run.timing.margin);
    let until = limit.map_or(until, |limit| until.min(limit));
    node.update(|machine| machine.promised(clock::now(), epoch, &members, until));
    Ok(())
}

async fn ask(
    node: &Node,
    record: &Record,
    round: &Round,
    epoch: u64,
    copy: Id,
    connection: Option<Peer>,
) -> Result<(Id, Peer, Duration), String> {
    let address = record.copies.get(&copy).ok_or("a new machine is just joining")?;
    let call = async {
        let peer = match connection {
            Some(peer) => peer,
            None => Peer::connect(&node.keys, address, Purpose::Calls).await?,
        };
        let (length, _) = peer.call(&Call::Promise { group: record.group, epoch, copy }).await?;
        Ok((copy, peer, length))
    };

    // The renewal is overdue, and the cause may be a slow standby that leads the store. By the time that standby is
    // dropped, the lease would be lost.
    let on_late = |quickest: &str| store_leader::begin_move(node, address, quickest);
    let promise = round.watch(address, within(SILENCE, call), on_late).await;
    promise.map_err(|error| format!("{address} does not promise to wait ({error})"))
}
