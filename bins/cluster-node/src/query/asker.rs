//! Sends a query, and collects the replies.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use cluster::{Status, Tags};
use daemon::drain::Drain;
use tokio::sync::Notify;

use super::Calls;
use super::wire::{QUERY, Query, Reply};

/// The most queries of this node that wait for replies at one time.
pub const MOST_OPEN: usize = 64;

/// What came of a query. Each node that it was meant for is in one of the two maps.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The replies, by node.
    pub replies: BTreeMap<Arc<str>, Reply>,
    /// Why there is none, by node.
    pub missing: BTreeMap<Arc<str>, String>,
}

/// [`MOST_OPEN`] queries are open already.
#[derive(Debug)]
pub struct TooManyQueries;

#[derive(Debug, Default)]
struct OpenQuery {
    awaited: BTreeSet<Arc<str>>,
    outcome: Outcome,
    completed: Arc<Notify>,
}

/// The queries of this node.
#[derive(Debug)]
pub struct Asker {
    calls: Calls,
    drain: Drain,
    /// By id.
    open: Mutex<HashMap<String, OpenQuery>>,
}

/// Forgets a query, also if its caller disconnects.
struct Closing<'a>(&'a Asker, &'a str);

impl Drop for Closing<'_> {
    fn drop(&mut self) {
        self.0.open().remove(self.1);
    }
}

impl Asker {
    /// Open queries end when `drain` begins, because the node then receives no more replies.
    pub fn new(calls: Calls, drain: Drain) -> Self {
        Self { calls, drain, open: Mutex::default() }
    }

    fn open(&self) -> MutexGuard<'_, HashMap<String, OpenQuery>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks this node and its peers, as far as they have the `required` tags. Returns when all have replied,
    /// or at the query's timeout.
    ///
    /// # Errors
    /// [`TooManyQueries`]; nothing was sent.
    pub async fn ask(&self, query: &Query, required: &Tags) -> Result<Outcome, TooManyQueries> {
        let completed = self.send(query, required)?;
        let _closing = Closing(self, &query.id);

        let why_missing = tokio::select! {
            () = completed.notified() => String::new(),
            () = tokio::time::sleep(query.timeout()) => format!("it did not reply within {:?}", query.timeout()),
            () = self.drain.draining() => "the asking node shut down before it replied".to_owned(),
        };

        let OpenQuery { awaited, mut outcome, .. } = self.open().remove(&query.id).unwrap_or_default();
        outcome.missing.extend(awaited.into_iter().map(|node| (node, why_missing.clone())));
        Ok(outcome)
    }

    /// Returns what is notified once no reply is awaited.
    fn send(&self, query: &Query, required: &Tags) -> Result<Arc<Notify>, TooManyQueries> {
        let manager = &self.calls.manager;
        let peers = manager.status().into_iter().map(|peer| (peer.name, peer.status == Status::Online));
        let nodes = peers.chain([(manager.name().into(), true)]);
        let data = query.encode();

        // Held while sending, so that no reply comes before the query is open.
        let mut all_open = self.open();
        if all_open.len() >= MOST_OPEN {
            return Err(TooManyQueries);
        }
        let open = all_open.entry(query.id.clone()).or_default();

        for (node, is_online) in nodes {
            let sent = match choose(is_online, manager.tags_of(&node).as_ref(), required) {
                Choice::NotMeant => continue,
                Choice::Ask => self.calls.send(&node, QUERY, data.clone()).map_err(|error| error.to_string()),
                Choice::CannotAsk(why) => Err(why.to_owned()),
            };
            match sent {
                Ok(()) => drop(open.awaited.insert(node)),
                Err(why) => drop(open.outcome.missing.insert(node, why)),
            }
        }

        if open.awaited.is_empty() {
            open.completed.notify_one();
        }
        Ok(Arc::clone(&open.completed))
    }

    /// Takes a reply. One that is late, repeated, or from a node that was not asked is dropped.
    pub fn receive(&self, from: &Arc<str>, reply: Reply) {
        let mut all_open = self.open();
        let Some(open) = all_open.get_mut(&reply.id) else { return };
        if !open.awaited.remove(from) {
            return;
        }

        open.outcome.replies.insert(Arc::clone(from), reply);
        if open.awaited.is_empty() {
            open.completed.notify_one();
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Choice {
    Ask,
    CannotAsk(&'static str),
    NotMeant,
}

/// A node that is offline is not asked, because it would get the query when nobody waits for its reply.
///
/// A node is online a moment before its first ping brings its tags.
fn choose(is_online: bool, tags: Option<&Tags>, required: &Tags) -> Choice {
    match (is_online, tags) {
        (_, Some(tags)) if !tags.includes(required) => Choice::NotMeant,
        (true, Some(_)) => Choice::Ask,
        (true, None) => Choice::CannotAsk("it has only just connected: try again"),
        (false, None) if !required.is_empty() => {
            Choice::CannotAsk("it is offline, and its tags are not known")
        }
        (false, _) => Choice::CannotAsk("it is offline"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_left_out_in_silence_only_if_it_is_known_to_lack_the_tags() {
        let [none, db, web] = [&[][..], &["role=db"], &["role=web"]].map(|tags| Tags::parse(tags).unwrap());

        assert_eq!(choose(true, Some(&db), &db), Choice::Ask);
        assert_eq!(choose(true, Some(&none), &none), Choice::Ask);
        for (is_online, tags) in [(true, Some(&web)), (false, Some(&web))] {
            assert_eq!(choose(is_online, tags, &db), Choice::NotMeant);
        }
        for (is_online, tags) in [(false, Some(&db)), (false, None), (true, None)] {
            for required in [&db, &none] {
                assert!(matches!(choose(is_online, tags, required), Choice::CannotAsk(_)));
            }
        }
    }
}
