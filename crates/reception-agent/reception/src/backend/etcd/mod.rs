//! etcd backend: records are keys attached to leases. See `docs/reference/reception-agent-stores.md` for the limits.
//!
//! | key | value |
//! | --- | --- |
//! | `/[PREFIX/]NAME/ID` | the legacy JSON, deleted with its lease; or another tool's format |
//! | `/[PREFIX/]NAME/leader/ID~SUFFIX` | the same JSON for a candidate; the oldest leads |
//! | `/[PREFIX/]NAME/leader/term/last` | the record of the last term |

mod alarm;
mod contents;
mod election;
mod prefix_watch;
mod presence;
mod shared_watch;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use etcd_gateway::{Entry, Etcd, EtcdError, EtcdUrl, Limits};

use self::alarm::Alarms;
use self::contents::{ListContent, NamesContent};
use self::prefix_watch::{Content, PrefixWatch};
use self::presence::EtcdRecord;
use self::shared_watch::SharedWatch;
use super::candidate_queue::{self, QueuedCandidate};
use super::connections::Connections;
use super::unreadable::UnreadableRecords;
use super::{
    Backend, BackendFuture, Bounds, Candidacy, Election, Leader, Listed, Names, Source, TermRecord, Waits,
};
use crate::error::Error;
use crate::instances::Snapshot;
use crate::options::Options;
use crate::record;
use crate::service::{Instance, Name, Scope, Service};

/// Maximum number of concurrent requests. An agent may hold a thousand records, and after an outage they all
/// send requests.
const AT_ONCE: usize = 64;
/// With the default election timeout, etcd's shortest lease is 2 s.
const SHORTEST_TTL: Duration = Duration::from_secs(2);
/// Interval at which etcd looks for expired leases.
const SWEEP: Duration = Duration::from_millis(500);
/// gRPC status codes that a retry cannot fix: invalid argument, permission denied, unauthenticated.
const REFUSED: [u32; 3] = [3, 7, 16];

/// Creates a backend for the etcd cluster at this URL. Does not connect yet.
///
/// # Errors
/// [`Error::Url`].
pub fn dial(url: &str, options: &Options) -> Result<Arc<dyn Backend>, Error> {
    let mut parsed =
        EtcdUrl::parse(url, "").map_err(|error| Error::Url { url: error.url, what: error.what })?;
    if let Some(prefix) = &options.prefix {
        parsed.prefix.clone_from(prefix);
    }
    let config = parsed.config(options.timeout, Limits { connect: options.timeout, ..Limits::default() });
    let wrong = |error: EtcdError| Error::Url { url: parsed.to_string(), what: error.to_string() };
    let client = Etcd::new(config).map_err(wrong)?;
    let again = client.clone();
    let connections = Connections::new(client, AT_ONCE, Box::new(move || again.reconnected().ok()));
    let store = Store {
        connections,
        url: parsed,
        options: options.clone(),
        alarms: Alarms::default(),
        unreadable: UnreadableRecords::default(),
        shared_watch: SharedWatch::default(),
    };
    Ok(Arc::new(EtcdBackend(Arc::new(store))))
}

#[derive(Clone)]
struct EtcdBackend(Arc<Store>);

/// State shared by all records and watches of one store URL.
struct Store {
    connections: Connections<Etcd>,
    url: EtcdUrl,
    options: Options,
    alarms: Alarms,
    unreadable: UnreadableRecords,
    shared_watch: SharedWatch,
}

impl fmt::Debug for EtcdBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EtcdBackend({})", self.0.url)
    }
}

impl Backend for EtcdBackend {
    fn address(&self) -> String {
        self.0.address()
    }

    fn problems(&self) -> Vec<String> {
        let ttl = self.0.options.ttl;
        if ttl < SHORTEST_TTL {
            return vec![format!("a ttl of {ttl:?} is too short: etcd requires at least 2s")];
        }
        if ttl.subsec_nanos() != 0 {
            return vec![format!("a ttl of {ttl:?} is invalid: etcd requires whole seconds")];
        }
        Vec::new()
    }

    fn left_out(&self, name: &Name) -> Option<String> {
        self.0.unreadable.of(name)
    }

    fn unreadable(&self) -> usize {
        self.0.unreadable.count()
    }

    fn bounds(&self) -> Bounds {
        let ttl = self.0.options.ttl;
        let dead = ttl + SWEEP;
        let because = format!(
            "a lease expires {ttl:?} (the ttl) after its last renewal, and etcd checks every {SWEEP:?}"
        );
        Bounds { instance: dead, leader: dead, term: Some(ttl), because }
    }

    fn list<'a>(&'a self, name: &'a Name, _: Scope) -> BackendFuture<'a, Result<Snapshot, Error>> {
        Box::pin(async move {
            let folder = self.0.folder(name);
            let found = self.0.ask(async |etcd: Etcd| etcd.range(folder.as_bytes()).await).await?;
            Ok(self.0.empty_list(name).result_with(found.entries))
        })
    }

    fn names(&self) -> BackendFuture<'_, Result<Names, Error>> {
        Box::pin(async move {
            let root = self.0.root();
            let found = self.0.ask(async |etcd: Etcd| etcd.range_keys(root.as_bytes()).await).await?;
            Ok(NamesContent::new(root).result_with(found.entries))
        })
    }

    fn leader<'a>(&'a self, name: &'a Name) -> BackendFuture<'a, Result<Option<Leader>, Error>> {
        Box::pin(candidate_queue::leader(self, name))
    }

    fn election<'a>(&'a self, name: &'a Name) -> BackendFuture<'a, Result<Election, Error>> {
        Box::pin(self.0.election(name))
    }

    fn record_term<'a>(
        &'a self,
        name: &'a Name,
        version: u64,
        term: &'a TermRecord,
    ) -> BackendFuture<'a, Result<bool, Error>> {
        Box::pin(self.0.record_term(name, version, term))
    }

    fn waits(&self) -> Waits {
        Waits::in_queue(self.0.options.ttl)
    }

    fn watch(&self, name: &Name) -> Box<dyn Source<Snapshot>> {
        // Each candidate queue has its own stream, so elections depend on no other watch.
        let listens = !name.is_candidate_queue();
        let follow = PrefixWatch::new(self.0.clone(), self.0.folder(name), self.0.empty_list(name));
        self.0.unreadable.clear_on_drop(name, Box::new(if listens { follow.listening() } else { follow }))
    }

    fn watch_names(&self) -> Box<dyn Source<Names>> {
        Box::new(self.watch_root())
    }

    fn follow_names(&self) -> Box<dyn Source<Names>> {
        Box::new(self.watch_root().leading())
    }

    fn register(&self, service: &Service) -> Box<dyn Listed> {
        Box::new(EtcdRecord::new(self.0.clone(), service))
    }

    fn candidate(&self, service: &Service) -> Box<dyn Candidacy> {
        Box::new(QueuedCandidate::in_own_queue(Arc::new(self.clone()), service))
    }
}

impl EtcdBackend {
    fn watch_root(&self) -> PrefixWatch<NamesContent> {
        PrefixWatch::new(self.0.clone(), self.0.root(), NamesContent::new(self.0.root()))
    }
}

/// `None` if the key is not an instance: it is nested deeper, or its value is unreadable.
fn instance(name: &Name, folder: &str, entry: Entry) -> Option<Instance> {
    let id = id(folder, &entry.key)?;
    // A candidate queue accepts only our own record format.
    let read = if name.is_candidate_queue() { record::decode } else { record::decode_any };
    Some(Instance { service: read(name, id, &entry.value)?, created: entry.create_revision.unsigned_abs() })
}

fn id<'a>(folder: &str, key: &'a [u8]) -> Option<&'a str> {
    let id = std::str::from_utf8(key).ok()?.strip_prefix(folder)?;
    Some(id).filter(|id| !id.is_empty() && !id.contains('/'))
}

/// The service name in a record's key; `None` if the key is not a record.
fn name(root: &str, entry: &Entry) -> Option<Name> {
    let (name, id) = std::str::from_utf8(&entry.key).ok()?.strip_prefix(root)?.split_once('/')?;
    if id.is_empty() || id.contains('/') { None } else { Name::new(name).ok() }
}

impl Store {
    fn address(&self) -> String {
        self.url.to_string()
    }

    /// The key prefix of all services.
    fn root(&self) -> String {
        if self.url.prefix.is_empty() { "/".to_owned() } else { format!("/{}/", self.url.prefix) }
    }

    /// The key prefix of one service.
    fn folder(&self, name: &Name) -> String {
        format!("{}{name}/", self.root())
    }

    fn empty_list(&self, name: &Name) -> ListContent {
        ListContent::new(name.clone(), self.folder(name), self.unreadable.clone())
    }

    async fn ask<T>(&self, request: impl AsyncFnOnce(Etcd) -> Result<T, EtcdError>) -> Result<T, Error> {
        let silent = |error: &EtcdError| matches!(error, EtcdError::NoAnswer { .. });
        self.connections.ask(request, silent).await.map_err(|error| self.failed(&error))
    }

    fn failed(&self, error: &EtcdError) -> Error {
        let (backend, what) = (self.address(), error.to_string());
        match error {
            EtcdError::Refused { code, .. } if REFUSED.contains(code) => Error::Refused { backend, what },
            EtcdError::Answer { .. } => Error::BadResponse { backend, what },
            EtcdError::Config(_) => Error::Url { url: backend, what },
            EtcdError::NoAnswer { .. } | EtcdError::Refused { .. } | EtcdError::WatchEnded(_) => {
                Error::Disconnected { backend, what }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(key: &str, create_revision: i64) -> Entry {
        let value = br#"{"address":"h","port":1,"attributes":null}"#.to_vec();
        Entry { key: key.into(), value, create_revision, ..Entry::default() }
    }

    #[test]
    fn only_records_of_the_name_are_listed_and_in_the_order_of_their_creation() {
        let web = Name::new("web").unwrap();
        let nonsense = Entry { value: b"nonsense".to_vec(), ..entry("/p/web/n", 1) };
        let bytes = Entry { key: vec![b'/', b'p', b'/', b'w', b'e', b'b', b'/', 255], ..entry("", 1) };
        let entries =
            vec![entry("/p/web/a", 9), entry("/p/web/b", 4), entry("/p/web/c/d", 1), nonsense, bytes];
        let named = |entries: &[Entry]| NamesContent::new("/p/".into()).result_with(entries.to_vec()).names;
        assert_eq!(named(&entries), std::slice::from_ref(&web));
        let list = ListContent::new(web, "/p/web/".into(), UnreadableRecords::default()).result_with(entries);
        let ids: Vec<(&str, u64)> =
            list.instances.iter().map(|one| (one.service.id.as_str(), one.created)).collect();
        assert_eq!(ids, [("b", 4), ("a", 9)]);
        let others = [entry("/p/lone", 1), entry("/p/a/b/c", 1), entry("/p//x", 1), entry("/p/y/", 1)];
        assert!(named(&others).is_empty());
    }
}
