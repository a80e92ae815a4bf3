//! `sync`: resends the log to a node.

use std::sync::Arc;

use common::node::NodeId;
use common::queue::Sequence;
use http::StatusCode;
use replication::{Command, Event, Fingerprint, Reason};
use update_log::{Evidence, RewindError};

use super::complete::finish_detached;
use super::fault::Fault;
use super::query::Query;
use crate::sequencer::Sequencer;
use crate::sequencer::nodes::Nodes;

/// Whether a node may be sent writes that it has already.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Repeats {
    Allowed,
    Refused,
    /// The caller has not said. One who repairs a node that has missed writes does not expect any that do harm.
    UnlessUnexpected,
}

impl Repeats {
    /// # Errors
    /// 400 if `repeat` is neither `true` nor `false`.
    pub(super) fn of(query: &Query) -> Result<Self, Fault> {
        match query.get("repeat") {
            Some("true") => Ok(Self::Allowed),
            Some("false") => Ok(Self::Refused),
            Some(_) => Err(Fault::unrecognized("repeat", "Use true or false")),
            None => Ok(Self::UnlessUnexpected),
        }
    }
}

/// New writes are queued behind the resent ones, because this begins while no delivery to the node is in flight.
pub(super) async fn sync(
    nodes: &Arc<Nodes>,
    id: &NodeId,
    from: Option<Sequence>,
    repeats: Repeats,
) -> Result<(), Fault> {
    if nodes.is_wrapped(id) {
        let info = "It gets each write only once. To give it what it lacks, clone another node to it";
        return Err(Fault::new(StatusCode::CONFLICT, "The node has a wrapper", info));
    }

    let sequencer = &nodes.sequencer;
    if sequencer.shared.table.load().get(id).is_none() {
        return Err(Fault::no_record());
    }
    let next = *sequencer.log.tail().borrow();
    if from.is_some_and(|from| from > next) {
        let info = format!("The next write is {next}: a sync cannot start after that");
        return Err(Fault::unrecognized("from", info));
    }

    let job = rewind(sequencer.clone(), id.clone(), from, repeats);
    let (nodes, node) = (nodes.clone(), id.clone());
    let ran = finish_detached(async move { nodes.run_while_idle(&node, job).await }).await?;
    let pending = ran.map_err(|error| Fault::not_idle(error, id))??;

    tracing::warn!(node = %id, pending, from = from.map(|from| from.0), "resending the log to the node");
    Ok(())
}

/// Returns the number of pending writes.
async fn rewind(
    sequencer: Arc<Sequencer>,
    id: NodeId,
    from: Option<Sequence>,
    repeats: Repeats,
) -> Result<u64, Fault> {
    let first = from.unwrap_or_else(|| sequencer.log.oldest_stored());
    if let Some(danger) = danger_of_repeat(&sequencer, &id, first, repeats) {
        let info =
            format!("{danger}. Clone another node to it instead, or add repeat=true if repeats do no harm");
        return Err(Fault::new(StatusCode::CONFLICT, "The node could apply a write twice", info));
    }

    let pending = sequencer.log.rewind(&id, from).await.map_err(|error| match error {
        RewindError::Gone(first) => Fault::Trimmed(first),
        RewindError::Log(error) => Fault::log(&error),
    })?;

    let resent_from = from.or_else(|| sequencer.log.queue(&id).map(|queue| queue.cursor.low()));
    sequencer.driver.send(Event::Operator(&id, Command::Resend(resent_from.map(|from| from.0))));
    Ok(pending)
}

/// Why the node could get a write again, against the caller's wish.
fn danger_of_repeat(sequencer: &Sequencer, id: &NodeId, from: Sequence, repeats: Repeats) -> Option<String> {
    let out_of_sync = sequencer.driver.inspect(|group| group.report(id)?.out_of_sync);
    let finding = out_of_sync.map(|out_of_sync| out_of_sync.finding);
    let first_missed =
        finding.filter(|found| found.reason == Reason::Missed).and_then(|found| found.sequence);
    let does_harm_twice = |evidence: Evidence| !Fingerprint::from_bits(evidence.fingerprint).is_idempotent();

    let repeated = match repeats {
        Repeats::Refused if first_missed == Some(Sequence::FIRST.0) => {
            return Some(format!("It is not known which writes {id} has"));
        }
        Repeats::Refused => sequencer.log.newest_sent(id, from, &|_| true),
        Repeats::UnlessUnexpected if first_missed.is_some() => {
            sequencer.log.newest_sent(id, from, &does_harm_twice)
        }
        Repeats::UnlessUnexpected | Repeats::Allowed => None,
    };
    repeated.map(|sequence| format!("{id} has got write {sequence} already"))
}
