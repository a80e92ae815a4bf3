//! Client of a store: registration, elections, lists and watches.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::backend::{Backend, Bounds, Leader, Names, consul, etcd, file, zookeeper};
use crate::elector::Elector;
use crate::error::Error;
use crate::exclusive::ExclusiveRecord;
use crate::instances::Snapshot;
use crate::lease_holder::{Lease, LeaseHolder};
use crate::options::Options;
use crate::outage::{Outage, Outages};
use crate::recovery::RecoveringWatch;
use crate::registration::Registration;
use crate::service::{Name, Scope, Service};
use crate::terms::{self, CarefulCandidate};
use crate::throttle::Throttle;
use crate::watcher::Watcher;

/// The kinds of stores, for error messages.
const KINDS: &str =
    "consul://HOST:8500, etcd://HOST:2379, zk://HOST:2181, exhibitor://HOST:8080/PATH or file:DIR";

/// Creates a client for the store at this URL. Does not connect yet.
///
/// | address | store |
/// | --- | --- |
/// | `consul://HOST[:8500]` | Consul's agent, preferably the local one |
/// | `etcd://HOST[:2379],HOST2/PREFIX` | members of one etcd cluster |
/// | `zk://HOST[:2181],HOST2/PREFIX` | servers of one ZooKeeper ensemble |
/// | `exhibitor://HOST:8080/exhibitor/v1/cluster/list` | the ZooKeeper servers that Exhibitor lists |
/// | `file:DIR` | a local directory |
///
/// # Errors
/// [`Error::Url`] for an invalid URL, or [`Error::Refused`] listing all problems with the options.
pub fn dial(url: &str, options: Options) -> Result<Client, Error> {
    let kind = url.split(':').next().unwrap_or_default();
    let backend = match kind {
        "consul" => consul::dial(url, &options)?,
        "etcd" => etcd::dial(url, &options)?,
        "zk" | "exhibitor" => zookeeper::dial(url, &options)?,
        "file" => file::dial(url, &options)?,
        _ => {
            let what = format!("unknown kind of store: use {KINDS}");
            // `shown` finds a password only after a scheme, which may be missing here.
            let url = http_fetch::url::shown(url).rsplit('@').next().unwrap_or_default().to_owned();
            return Err(Error::Url { url, what });
        }
    };
    let problems = backend.problems();
    if !problems.is_empty() {
        return Err(Error::Refused { backend: backend.address(), what: problems.join("; ") });
    }
    Ok(Client { backend, options: Arc::new(options), outages: Outages::new(), throttle: Throttle::new() })
}

/// A client of one store. Clones share its connections.
#[derive(Clone, Debug)]
pub struct Client {
    backend: Arc<dyn Backend>,
    options: Arc<Options>,
    outages: Outages,
    throttle: Throttle,
}

impl Client {
    /// The store's address for display, without secrets.
    pub fn address(&self) -> String {
        self.backend.address()
    }

    /// Why the store is read-only; `None` if it supports registration and elections.
    pub fn read_only(&self) -> Option<String> {
        self.backend.read_only()
    }

    /// A message that says which instances the last list of this name omitted, and why.
    pub fn left_out(&self, name: &Name) -> Option<String> {
        self.backend.left_out(name)
    }

    /// Number of unreadable records omitted from the latest lists of all names.
    pub fn unreadable(&self) -> usize {
        self.backend.unreadable()
    }

    /// Upper bounds on how long a dead instance or leader stays visible.
    pub fn bounds(&self) -> Bounds {
        self.backend.bounds()
    }

    /// Watches whether the store is reachable.
    pub fn outages(&self) -> watch::Receiver<Outage> {
        self.outages.watch()
    }

    /// Registers an instance, and keeps it registered until the registration is ended or dropped. Needs a
    /// tokio runtime.
    pub fn register(&self, service: Service) -> Registration {
        let lease = Lease::Record(self.backend.register(&service));
        Registration::new(service, self.start_holder(lease))
    }

    /// Like [`Self::register`], but while an instance at another address is listed with the same id, this one stays
    /// away with [`Error::IdInUse`].
    pub fn register_exclusively(&self, service: Service) -> Registration {
        let record = ExclusiveRecord::new(self.backend.clone(), &service);
        Registration::new(service, self.start_holder(Lease::Record(Box::new(record))))
    }

    /// For how long [`Error::IdInUse`] can be due to an instance that has died.
    pub fn longest_use_of_a_dead_id(&self) -> Duration {
        // Doubled, because the bounds leave out delays in the store.
        2 * self.bounds().instance.max(self.options.ttl)
    }

    /// Joins the leader election for the service's name. On ZooKeeper, use a dedicated name: as in the legacy
    /// library, candidates are listed among the name's instances, and the oldest of them all leads. Needs a
    /// tokio runtime.
    pub fn elector(&self, service: Service) -> Elector {
        self.start_elector(service, false)
    }

    /// Like [`Self::elector`], for a leader that works in another process, and so may outlive this one. That
    /// process may rely on its term for [`Self::longest_promise`] at a time.
    pub fn elector_for_another_process(&self, service: Service) -> Elector {
        self.start_elector(service, self.longest_promise().is_some())
    }

    /// The limit for a store whose terms have no end of their own, but end with their process.
    pub fn longest_promise(&self) -> Option<Duration> {
        self.bounds().term.is_none().then(|| self.backend.waits().without_record)
    }

    fn start_elector(&self, service: Service, makes_promises: bool) -> Elector {
        let candidate =
            CarefulCandidate::new(self.backend.clone(), &service, self.options.fresh, makes_promises);
        let lease = Lease::Candidate(Box::new(candidate));
        Elector::new(self.backend.clone(), service, self.start_holder(lease))
    }

    fn start_holder(&self, lease: Lease) -> LeaseHolder {
        let (outages, throttle) = (self.outages.clone(), self.throttle.clone());
        LeaseHolder::start(lease, self.backend.address(), self.options.timeout, outages, throttle)
    }

    /// Reads a list once. An unknown name has an empty list.
    ///
    /// # Errors
    /// If the read fails or times out.
    pub async fn list_services(&self, name: &Name, scope: Scope) -> Result<Snapshot, Error> {
        self.within(self.backend.list(name, scope)).await
    }

    /// Reads the names that have instances.
    ///
    /// # Errors
    /// If the read fails or times out.
    pub async fn names(&self) -> Result<Names, Error> {
        self.within(self.backend.names()).await
    }

    /// The leader of a name, if it has one.
    ///
    /// # Errors
    /// If the read fails or times out.
    pub async fn leader(&self, name: &Name) -> Result<Option<Leader>, Error> {
        Ok(terms::leader_of(&self.within(self.backend.election(name)).await?))
    }

    /// Watches a list. For two ttls after a failure no instance leaves it, because the store may have to learn of
    /// them again. Needs a tokio runtime.
    pub fn watcher(&self, name: &Name) -> Watcher<Snapshot> {
        let list = RecoveringWatch::new(self.backend.watch(name), 2 * self.options.ttl);
        Watcher::start(Box::new(list), self.outages.clone())
    }

    /// Watches who leads an election. Needs a tokio runtime.
    pub fn leader_watcher(&self, name: &Name) -> Watcher<Option<Leader>> {
        Watcher::start(terms::watch_leader(self.backend.clone(), name), self.outages.clone())
    }

    /// Watches the names that have instances. Needs a tokio runtime.
    pub fn names_watcher(&self) -> Watcher<Names> {
        Watcher::start(self.backend.follow_names(), self.outages.clone())
    }

    async fn within<T>(&self, read: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let within = self.options.timeout;
        let silent = || Error::Silent { backend: self.backend.address(), within };
        tokio::time::timeout(within, read).await.map_err(|_| silent())?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_scheme_is_reported_without_secrets() {
        for url in ["etdc://me:SECRET@SECRET@host:1", "me:SECRET@host:1", "etdc://host:1?token=SECRET"] {
            let Err(error) = dial(url, Options::default()) else { panic!("{url} was accepted") };
            let error = error.to_string();
            assert!(error.contains("host:1") && !error.contains("SECRET"), "{error}");
        }
    }
}
