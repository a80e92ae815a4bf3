//! Tells readers who leads: the first candidate, once its term has begun.

use std::sync::Arc;
use std::time::Duration;

use supervise::Boottime;

use crate::backend::{Backend, BackendFuture, Election, Leader, Source};
use crate::error::Error;
use crate::service::Name;

/// The interval between reads while the first candidate waits. Not every store reports a new term record.
const POLL: Duration = Duration::from_millis(250);

/// The leader, with the token of its term.
pub(crate) fn leader_of(election: &Election) -> Option<Leader> {
    let first = election.first.clone()?;
    match election.running_term() {
        Some(term) => Some(Leader { token: term.token, ..first }),
        None if election.first_records_terms => None,
        None => Some(first),
    }
}

pub(crate) fn watch_leader(backend: Arc<dyn Backend>, name: &Name) -> Box<dyn Source<Option<Leader>>> {
    let first = backend.watch_leader(name);
    Box::new(LeaderWatch { backend, name: name.clone(), first, read_at: Boottime::NEVER })
}

struct LeaderWatch {
    backend: Arc<dyn Backend>,
    name: Name,
    first: Box<dyn Source<Option<Leader>>>,
    /// When to read the election, although the first candidate has not changed.
    read_at: Boottime,
}

impl Source<Option<Leader>> for LeaderWatch {
    fn next(&mut self) -> BackendFuture<'_, Result<Option<Leader>, Error>> {
        Box::pin(async move {
            tokio::select! {
                first = self.first.next() => drop(first?),
                () = self.read_at.reached() => {}
            }

            // If the read fails or is cancelled, the next call repeats it.
            self.read_at = Boottime::BOOT;
            let election = self.backend.election(&self.name).await?;
            let leader = leader_of(&election);

            let is_waiting = election.first.is_some() && leader.is_none();
            self.read_at = if is_waiting { Boottime::now() + POLL } else { Boottime::NEVER };
            Ok(leader)
        })
    }

    fn confirmed_at(&self) -> Option<Boottime> {
        self.first.confirmed_at()
    }

    fn fails_alone(&self) -> bool {
        self.first.fails_alone()
    }
}
