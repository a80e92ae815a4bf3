//! Watches a list, and tracks how stale the last result is.

use std::sync::Arc;
use std::time::Duration;

use common::Backoff;
use supervise::Boottime;
use tokio::sync::watch;

use crate::backend::Source;
use crate::error::Error;
use crate::outage::Outages;

/// Pauses after failures, as for records.
const SHORTEST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = crate::registration_state::LONGEST_PAUSE;
/// The longest pause while the store refuses this read, which lasts until an operator does something.
const LONGEST_PAUSE_REFUSED: Duration = Duration::from_secs(5);

/// The last list that was read, and whether it is stale.
#[derive(Clone, Debug)]
pub struct View<T> {
    /// The last value that was read.
    pub value: Arc<T>,
    /// While the store is unreachable, when the list was last known to be current; `None` while the watch is
    /// healthy.
    pub unsure_since: Option<Boottime>,
    /// The last error, while the store is unreachable.
    pub trouble: Option<Error>,
}

impl<T> View<T> {
    /// Whether the list may be out of date.
    pub fn is_stale(&self) -> bool {
        self.unsure_since.is_some()
    }

    /// Time since the list was last known to be current; zero while the watch is healthy.
    pub fn age(&self) -> Duration {
        self.unsure_since.map_or(Duration::ZERO, |since| Boottime::now().since(since))
    }
}

impl View<crate::Snapshot> {
    /// The services in it, in the order of their creation.
    pub fn services(&self) -> Vec<&crate::Service> {
        self.value.instances.iter().map(|instance| &instance.service).collect()
    }
}

impl<T: PartialEq> PartialEq for View<T> {
    fn eq(&self, other: &Self) -> bool {
        self.value == other.value && self.unsure_since == other.unsure_since
    }
}

/// Watches one list until dropped. After a failure it keeps the last view and retries forever.
///
/// Clones share the task; each gets the latest state, and may skip earlier ones.
#[derive(Debug)]
pub struct Watcher<T> {
    views: watch::Receiver<LatestView<T>>,
    last: Option<View<T>>,
}

/// The latest view, or why nothing has been read yet.
type LatestView<T> = Result<View<T>, Option<Error>>;

impl<T> Clone for Watcher<T> {
    fn clone(&self) -> Self {
        Self { views: self.views.clone(), last: None }
    }
}

impl<T: Clone + PartialEq + Send + Sync + 'static> Watcher<T> {
    /// Spawns the watch task on the current runtime. The task ends when the last clone is dropped.
    pub(crate) fn start(source: Box<dyn Source<T>>, outages: Outages) -> Self {
        let (publisher, views) = watch::channel(Err(None));
        tokio::spawn(follow(source, publisher, outages));
        Self { views, last: None }
    }

    /// Returns the first view as soon as there is one, then each change of the list or its staleness. Returns
    /// `None` only when the runtime shuts down. Cancel safe.
    pub async fn next(&mut self) -> Option<View<T>> {
        loop {
            if let Ok(view) = &*self.views.borrow_and_update()
                && self.last.as_ref() != Some(view)
            {
                self.last = Some(view.clone());
                return Some(view.clone());
            }
            self.views.changed().await.ok()?;
        }
    }

    /// The latest view.
    ///
    /// # Errors
    /// Until a list has been read: the last failure, or `None` during the first read.
    pub fn latest(&self) -> Result<View<T>, Option<Error>> {
        self.views.borrow().clone()
    }
}

async fn follow<T: Clone + PartialEq>(
    mut source: Box<dyn Source<T>>,
    publisher: watch::Sender<LatestView<T>>,
    outages: Outages,
) {
    let mut failures = 0_u32;
    loop {
        let next = tokio::select! {
            next = source.next() => next,
            () = publisher.closed() => return,
        };
        let longest = match next {
            Ok(value) => {
                failures = 0;
                outages.answered();
                publisher.send_if_modified(|latest| store_value(latest, value));
                continue;
            }
            Err(error) => {
                if failures == 0 {
                    tracing::debug!(%error, "the list is stale");
                }
                outages.failed(&error);
                let refused = matches!(error, Error::Refused { .. }) || source.fails_alone();
                let since = source.confirmed_at().unwrap_or_else(Boottime::now);
                publisher.send_if_modified(|latest| mark_stale(latest, error, since));
                if refused { LONGEST_PAUSE_REFUSED } else { LONGEST_PAUSE }
            }
        };
        let pause = Backoff::new(SHORTEST_PAUSE, longest).pause(failures, rand::random());
        failures = failures.saturating_add(1);
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = publisher.closed() => return,
        }
    }
}

/// Stores a successful read. Returns whether to notify receivers.
fn store_value<T: PartialEq>(latest: &mut LatestView<T>, value: T) -> bool {
    if let Ok(view) = latest
        && *view.value == value
    {
        let was_stale = view.unsure_since.take().is_some();
        view.trouble = None;
        return was_stale;
    }
    *latest = Ok(View { value: Arc::new(value), unsure_since: None, trouble: None });
    true
}

/// Stores a failed read. Returns whether to notify receivers.
fn mark_stale<T>(latest: &mut LatestView<T>, error: Error, now: Boottime) -> bool {
    match latest {
        Ok(view) => {
            let was_sure = view.unsure_since.is_none();
            view.unsure_since.get_or_insert(now);
            view.trouble = Some(error);
            was_sure
        }
        Err(why) => {
            let changed = why.as_ref() != Some(&error);
            *why = Some(error);
            changed
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(what: &str) -> Error {
        Error::Disconnected { backend: "b".to_owned(), what: what.to_owned() }
    }

    #[test]
    fn a_failed_read_never_empties_a_list_and_its_age_counts_from_the_first_failure() {
        let mut latest: LatestView<Vec<u8>> = Err(None);
        assert!(mark_stale(&mut latest, failure("a"), Boottime::from_nanos(1)));
        assert!(
            !mark_stale(&mut latest, failure("a"), Boottime::from_nanos(2)),
            "the same again is no change"
        );
        assert!(store_value(&mut latest, vec![1]));
        assert!(!store_value(&mut latest, vec![1]), "the same again is no change");
        assert!(mark_stale(&mut latest, failure("b"), Boottime::from_nanos(5)));
        assert!(!mark_stale(&mut latest, failure("c"), Boottime::from_nanos(9)), "still stale is no change");
        let view = latest.clone().unwrap();
        assert_eq!(
            (view.value.as_slice(), view.unsure_since),
            ([1].as_slice(), Some(Boottime::from_nanos(5)))
        );
        assert_eq!(view.trouble, Some(failure("c")));
        assert!(store_value(&mut latest, vec![1]), "a confirmed list is a change");
        assert!(!latest.clone().unwrap().is_stale());
        assert!(store_value(&mut latest, vec![]), "an empty list from the store counts");
    }
}
