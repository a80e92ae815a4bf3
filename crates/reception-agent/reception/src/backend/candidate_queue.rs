//! Leader election with a candidate queue: candidates are ordinary records in a list, and the oldest leads.

use std::sync::Arc;
use std::time::Duration;

use supervise::Boottime;

use super::{
    Backend, BackendFuture, Candidacy, Leader, Presence, Renewal, Source, Standing, StoredRecord, Turn,
};
use crate::error::Error;
use crate::instances::Snapshot;
use crate::service::{Name, Scope, Service};

/// Separates a candidate's id from its random suffix.
const SEPARATOR: char = '~';
/// Number of hexadecimal digits of that suffix.
const SUFFIX_DIGITS: usize = 16;

/// The candidate's id without the random suffix, if it has one.
pub(crate) fn without_suffix(id: &str) -> &str {
    let is_suffix =
        |suffix: &str| suffix.len() == SUFFIX_DIGITS && suffix.bytes().all(|byte| byte.is_ascii_hexdigit());
    id.rsplit_once(SEPARATOR).filter(|(_, suffix)| is_suffix(suffix)).map_or(id, |(id, _)| id)
}

/// The leader of a name whose candidates were created with [`QueuedCandidate::in_own_queue`].
pub(crate) async fn leader(backend: &dyn Backend, name: &Name) -> Result<Option<Leader>, Error> {
    Ok(oldest(name, backend.list(&name.candidate_queue(), Scope::All).await?))
}

pub(super) fn oldest(name: &Name, queue: Snapshot) -> Option<Leader> {
    let first = queue.instances.first()?.clone();
    let id = without_suffix(&first.service.id).to_owned();
    Some(Leader { service: Service { name: name.clone(), id, ..first.service }, token: first.created })
}

/// Follows the oldest candidate in `queue`.
pub(crate) fn watch_leader(name: &Name, queue: Box<dyn Source<Snapshot>>) -> Box<dyn Source<Option<Leader>>> {
    Box::new(LeaderWatch { name: name.clone(), queue })
}

struct LeaderWatch {
    name: Name,
    queue: Box<dyn Source<Snapshot>>,
}

impl Source<Option<Leader>> for LeaderWatch {
    fn next(&mut self) -> BackendFuture<'_, Result<Option<Leader>, Error>> {
        Box::pin(async move { Ok(oldest(&self.name, self.queue.next().await?)) })
    }

    fn confirmed_at(&self) -> Option<Boottime> {
        self.queue.confirmed_at()
    }

    fn fails_alone(&self) -> bool {
        self.queue.fails_alone()
    }
}

/// A candidate: its record, and a watch on the queue that contains it.
pub(crate) struct QueuedCandidate {
    backend: Arc<dyn Backend>,
    service: Service,
    presence: Box<dyn Presence>,
    list: Box<dyn Source<Snapshot>>,
    created: Option<u64>,
}

impl QueuedCandidate {
    /// A candidate in a queue separate from the service's instances. Its id gets a random suffix, so two
    /// candidates with the same id cannot remove each other's record. Otherwise both would lead until one
    /// noticed.
    pub(crate) fn in_own_queue(backend: Arc<dyn Backend>, service: &Service) -> Self {
        let id = format!("{}{SEPARATOR}{:0SUFFIX_DIGITS$x}", service.id, rand::random::<u64>());
        Self::new(backend, &Service { name: service.name.candidate_queue(), id, ..service.clone() })
    }

    /// A candidate listed among the service's instances, for a store that never replaces another process's
    /// record.
    pub(crate) fn new(backend: Arc<dyn Backend>, service: &Service) -> Self {
        let presence = backend.register(service);
        let list = backend.watch(&service.name);
        Self { backend, service: service.clone(), presence, list, created: None }
    }
}

impl Presence for QueuedCandidate {
    fn enter(&mut self) -> BackendFuture<'_, Result<StoredRecord, Error>> {
        Box::pin(async move {
            self.created = None;
            let stored = self.presence.enter().await?;
            self.created = Some(stored.created);
            Ok(stored)
        })
    }

    fn renew(&mut self) -> BackendFuture<'_, Result<Renewal, Error>> {
        self.presence.renew()
    }

    fn renew_every(&self) -> Duration {
        self.presence.renew_every()
    }

    fn alarm(&mut self) -> BackendFuture<'_, ()> {
        self.presence.alarm()
    }

    fn leave(&mut self) -> BackendFuture<'_, Result<(), Error>> {
        self.created = None;
        self.presence.leave()
    }

    fn kept(&self) -> Option<std::os::fd::OwnedFd> {
        self.presence.kept()
    }
}

impl Candidacy for QueuedCandidate {
    fn standing(&mut self) -> BackendFuture<'_, Result<Standing, Error>> {
        Box::pin(async move {
            let list = self.backend.list(&self.service.name, Scope::Passing).await?;
            let first = list.instances.first();
            // Compare both id and number: an earlier record of ours has the same id, and a store that lost
            // its data reuses numbers.
            let ours = first
                .filter(|first| first.service.id == self.service.id && Some(first.created) == self.created);
            Ok(ours.map_or(Standing::Waits, |first| Standing::Leads(first.created)))
        })
    }

    fn turned(&mut self) -> BackendFuture<'_, Result<Turn, Error>> {
        let Self { presence, list, .. } = self;
        Box::pin(async move {
            tokio::select! {
                () = presence.alarm() => Ok(Turn::Alarm),
                moved = list.next() => moved.map(|_| Turn::Moved),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_random_suffix_is_removed() {
        for (id, bare) in [
            ("a~0123456789abcdef", "a"),
            ("a~b~0123456789abcdef", "a~b"),
            ("a~0123456789abcdef~0123456789abcdef", "a~0123456789abcdef"),
            ("a~b", "a~b"),
            ("a~0123456789abcdeg", "a~0123456789abcdeg"),
            ("a", "a"),
        ] {
            assert_eq!(without_suffix(id), bare);
        }
    }
}
