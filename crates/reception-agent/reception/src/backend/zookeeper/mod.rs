//! ZooKeeper backend (3.6 and later): records are ephemeral nodes under one session. The URL or Exhibitor
//! lists the servers.
//!
//! | module | what it does |
//! | --- | --- |
//! | `address`, `node` | parse URLs and node names |
//! | `session`, `exhibitor` | the shared session, and discovery of its servers |
//! | `client_task` | lets a runtime shut down while the client has watchers |
//! | `presence` | registers and renews records |
//! | `election` | the record of the last term |
//! | `read`, `watch` | read lists and watch them for changes |

mod address;
mod client_task;
mod election;
mod exhibitor;
mod node;
mod presence;
mod read;
mod session;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use self::address::Address;
use self::node::escaped;
use self::presence::{Record, RenewalProof};
use self::read::{DuplicateIds, Records};
use self::session::{Sessions, promised};
use self::watch::{ListWatch, NameIndex, NamesWatch};
use super::candidate_queue::{self, QueuedCandidate};
use super::{
    Backend, BackendFuture, Bounds, Candidacy, Election, Leader, Listed, Names, Source, TermRecord, Waits,
};
use crate::error::Error;
use crate::instances::Snapshot;
use crate::options::Options;
use crate::service::{Name, Scope, Service};

/// Servers check for expired sessions once per tick. Clients cannot see `tickTime`, so we assume the usual
/// value.
const USUAL_TICK: Duration = Duration::from_secs(2);
/// Time for other clients to react to the end of a session.
const REACTION: Duration = Duration::from_millis(500);

/// Creates a backend for a `zk://` or `exhibitor://` URL. Does not connect yet.
///
/// # Errors
/// [`Error::Url`] if the URL is invalid or has another scheme.
pub fn dial(url: &str, options: &Options) -> Result<Arc<dyn Backend>, Error> {
    let address = Address::of(url, options.prefix.as_deref())?;
    let sessions = Arc::new(Sessions::new(&address, options)?);
    Ok(Arc::new(ZooKeeper { sessions, root: address.root, purpose: Purpose::Lists }))
}

#[derive(Clone, Debug)]
struct ZooKeeper {
    sessions: Arc<Sessions>,
    root: String,
    purpose: Purpose,
}

/// Whether this handle serves instance lists or elections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    Lists,
    Elections,
}

impl ZooKeeper {
    fn path(&self, name: &Name) -> String {
        format!("{}/{}", self.root, escaped(name.as_str()))
    }

    fn duplicates(&self) -> DuplicateIds {
        match self.purpose {
            Purpose::Lists => DuplicateIds::Newest,
            Purpose::Elections => DuplicateIds::All,
        }
    }

    async fn snapshot(&self, name: &Name, duplicates: DuplicateIds) -> Result<Snapshot, Error> {
        let attached = self.sessions.attached().await?;
        let mut records = Records::new(name, &self.path(name), duplicates);
        records.read(&self.sessions, &attached.client, &[]).await?;
        Ok(records.snapshot(duplicates))
    }
}

impl Backend for ZooKeeper {
    fn address(&self) -> String {
        self.sessions.address().to_owned()
    }

    fn problems(&self) -> Vec<String> {
        let (requested, _) = self.sessions.times();
        let none = "the ttl is 0: set it to the session timeout, for example 10s";
        requested.is_zero().then(|| none.to_owned()).into_iter().collect()
    }

    fn left_out(&self, name: &Name) -> Option<String> {
        self.sessions.unreadable.of(name)
    }

    fn unreadable(&self) -> usize {
        self.sessions.unreadable.count()
    }

    fn bounds(&self) -> Bounds {
        let (requested, given) = self.sessions.times();
        let (session, whose) = given.map_or((requested, "as requested"), |given| (given, "as negotiated"));
        let all = session + USUAL_TICK + REACTION;
        Bounds {
            instance: all,
            leader: all,
            term: Some(promised(session)),
            because: format!(
                "session {session:?}, {whose}, + tickTime {USUAL_TICK:?}, unless the servers use another, \
                 + {REACTION:?}"
            ),
        }
    }

    fn list<'a>(&'a self, name: &'a Name, _scope: Scope) -> BackendFuture<'a, Result<Snapshot, Error>> {
        Box::pin(self.snapshot(name, self.duplicates()))
    }

    fn names(&self) -> BackendFuture<'_, Result<Names, Error>> {
        Box::pin(async move {
            let attached = self.sessions.attached().await?;
            let mut index = NameIndex::new(&self.root);
            index.read(&self.sessions, &attached.client).await?;
            Ok(index.names())
        })
    }

    fn leader<'a>(&'a self, name: &'a Name) -> BackendFuture<'a, Result<Option<Leader>, Error>> {
        Box::pin(async move {
            let list = self.snapshot(name, DuplicateIds::All).await?;
            let first = list.instances.first().cloned();
            Ok(first.map(|first| Leader { service: first.service, token: first.created }))
        })
    }

    fn election<'a>(&'a self, name: &'a Name) -> BackendFuture<'a, Result<Election, Error>> {
        Box::pin(self.read_election(name))
    }

    fn record_term<'a>(
        &'a self,
        name: &'a Name,
        version: u64,
        term: &'a TermRecord,
    ) -> BackendFuture<'a, Result<bool, Error>> {
        Box::pin(self.write_term(name, version, term))
    }

    fn waits(&self) -> Waits {
        let (requested, given) = self.sessions.times();
        Waits::in_queue(promised(given.unwrap_or(requested)))
    }

    fn watch(&self, name: &Name) -> Box<dyn Source<Snapshot>> {
        let lists = Box::new(ListWatch::new(&self.sessions, name, &self.path(name), self.duplicates()));
        match self.purpose {
            Purpose::Lists => self.sessions.unreadable.clear_on_drop(name, lists),
            Purpose::Elections => lists,
        }
    }

    fn watch_leader(&self, name: &Name) -> Box<dyn Source<Option<Leader>>> {
        let elections = Self { purpose: Purpose::Elections, ..self.clone() };
        candidate_queue::watch_leader(name, elections.watch(name))
    }

    fn watch_names(&self) -> Box<dyn Source<Names>> {
        Box::new(NamesWatch::new(&self.sessions, &self.root))
    }

    fn register(&self, service: &Service) -> Box<dyn Listed> {
        let proof = match self.purpose {
            Purpose::Lists => RenewalProof::Synced,
            Purpose::Elections => RenewalProof::Committed,
        };
        Box::new(Record::new(&self.sessions, &self.path(&service.name), service, proof))
    }

    fn candidate(&self, service: &Service) -> Box<dyn Candidacy> {
        let elections = Self { purpose: Purpose::Elections, ..self.clone() };
        Box::new(QueuedCandidate::new(Arc::new(elections), service))
    }
}
