//! Reads the list of ZooKeeper servers from Exhibitor.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use http_fetch::url::shown_host;
use http_fetch::{Fetch, Limits};
use serde::Deserialize;

use crate::error::Error;

/// Interval between requests to Exhibitor while the ZooKeeper session is connected, so that a recent list is
/// known when both Exhibitor and a server fail.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// The interval while no known ZooKeeper server responds.
const OUTAGE_REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum response size in bytes. A list of a thousand hosts needs a tenth of it.
const LARGEST: usize = 1 << 20;

/// `{"servers":["10.0.0.1","10.0.0.2"],"port":2181}`.
#[derive(Deserialize)]
struct List {
    servers: Vec<String>,
    port: u16,
}

/// An Exhibitor client that caches the last valid list.
#[derive(Debug)]
pub(super) struct Exhibitor {
    url: String,
    shown: String,
    fetch: Fetch,
    timeout: Duration,
    known: Mutex<KnownServers>,
}

#[derive(Debug, Default)]
struct KnownServers {
    servers: Option<String>,
    requested_at: Option<Instant>,
}

impl Exhibitor {
    pub(super) fn new(url: &str, shown: &str, timeout: Duration) -> Result<Self, Error> {
        let limits = Limits { body: LARGEST, ..Limits::default() };
        let fetch = Fetch::new(None, limits)
            .map_err(|error| Error::Url { url: shown.to_owned(), what: error.to_string() })?;
        Ok(Self { url: url.to_owned(), shown: shown.to_owned(), fetch, timeout, known: Mutex::default() })
    }

    /// The last list, as a ZooKeeper connect string; `None` before the first successful read.
    pub(super) fn known(&self) -> Option<String> {
        self.lock().servers.clone()
    }

    /// Reads the list from Exhibitor now, and remembers it.
    pub(super) async fn refresh(&self) -> Result<String, Error> {
        self.lock().requested_at = Some(Instant::now());
        let list = self.list().await?;
        self.lock().servers = Some(list.clone());
        Ok(list)
    }

    /// Refreshes the list in the background, unless the last request was recent. `connected` is the state of
    /// the ZooKeeper session.
    pub(super) fn refresh_in_background(self: &Arc<Self>, connected: bool) {
        let pause = if connected { REFRESH_INTERVAL } else { OUTAGE_REFRESH_INTERVAL };
        {
            let mut known = self.lock();
            if known.requested_at.is_some_and(|at| at.elapsed() < pause) {
                return;
            }
            known.requested_at = Some(Instant::now());
        }
        let this = Arc::clone(self);
        tokio::spawn(async move {
            if let Err(error) = this.refresh().await {
                tracing::debug!(%error, "cannot read the list of ZooKeeper servers from Exhibitor, keeping the last one");
            }
        });
    }

    async fn list(&self) -> Result<String, Error> {
        let bad = |what: String| Error::BadResponse { backend: self.shown.clone(), what };
        let request = http::Request::get(&self.url).header("Accept", "application/json");
        let request = request
            .body(Default::default())
            .map_err(|error| Error::Url { url: self.shown.clone(), what: error.to_string() })?;
        let answer = self.fetch.send(request, self.timeout).await.map_err(|error| Error::Disconnected {
            backend: self.shown.clone(),
            what: format!("requesting the server list: {error}"),
        })?;
        if answer.status != 200 {
            return Err(bad(format!("{}: {}", answer.status, answer.excerpt())));
        }
        let list: List = serde_json::from_slice(&answer.body)
            .map_err(|error| bad(format!("invalid server list ({error}): {}", answer.excerpt())))?;
        if list.servers.is_empty() {
            return Err(Error::NoServers { backend: self.shown.clone() });
        }
        let sound = |host: &String| !host.is_empty() && !host.contains([',', '/', ' ']);
        if list.port == 0 || !list.servers.iter().all(sound) {
            return Err(bad(format!("invalid host or port in the server list: {}", answer.excerpt())));
        }
        // Sort, so that the same set of servers always gives the same string.
        let mut hosts: Vec<_> = list.servers.into_iter().map(|host| shown_host(&(host, list.port))).collect();
        hosts.sort();
        hosts.dedup();
        Ok(hosts.join(","))
    }

    fn lock(&self) -> MutexGuard<'_, KnownServers> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
