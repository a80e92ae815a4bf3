//! The ZooKeeper session shared by all records and watches of a backend. It is opened on first use, and
//! reopened after it ends.

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use supervise::Boottime;
use tokio::sync::Mutex;
use tokio::time::timeout;
use zookeeper_client as zk;
use zookeeper_client::{Acl, Acls, Client, Permission, SessionInfo, SessionState};

use super::address::{Address, Login, ServerSource};
use super::client_task;
use super::exhibitor::Exhibitor;
use crate::backend::unreadable::UnreadableRecords;
use crate::error::Error;
use crate::options::Options;

/// The longest session timeout that we request. The protocol has 31 bits for milliseconds, and servers grant
/// less anyway.
const LONGEST: Duration = Duration::from_hours(24);

/// How long a request waits for the client to reconnect.
const RECONNECT: Duration = Duration::from_millis(500);

/// Minimum length of the server list passed to the client.
const TRIES: usize = 20;

/// ACL for nodes created after a login: full access for that user, read access for everyone.
static OWN: [Acl; 2] =
    [Acl::new_const(Permission::ALL, "auth", ""), Acl::new_const(Permission::READ, "world", "anyone")];

/// Repeats the list of servers, until it has at least [`TRIES`] entries.
///
/// The client waits half a second on average between attempts. But the first delay of each pass over its list
/// doubles, from one second and without a limit. With a single server it would sleep through half of each
/// outage, so we make the passes long.
fn repeated(servers: &str) -> String {
    let count = servers.split(',').count();
    vec![servers; TRIES.div_ceil(count)].join(",")
}

/// A session with its client, which may be reconnecting.
#[derive(Clone, Debug)]
pub(super) struct ConnectedSession {
    pub(super) client: Client,
    /// Number of the connection attempt; each watch belongs to one.
    pub(super) nth: u64,
    servers: String,
}

impl ConnectedSession {
    /// How long the session is guaranteed to last, given that a request sent at `sent` went through the
    /// leader and was answered.
    pub(super) fn until(&self, sent: Boottime) -> Boottime {
        sent + promised(self.client.session_timeout())
    }
}

/// The part of the session timeout that is guaranteed after a request.
///
/// The leader measures the timeout from the last heartbeat that a follower relayed to it. Heartbeats (an idle
/// client's pings) are at most 3/20 of the timeout apart. Relays are half a tick apart, which is at most a
/// quarter of the timeout, since no session is shorter than two ticks. If the follower dies, everything it
/// received since its last relay is lost.
pub(super) fn promised(session: Duration) -> Duration {
    session * 6 / 10
}

/// Opens the session and replaces it when it ends.
pub(super) struct Sessions {
    shown: String,
    source: Servers,
    login: Option<Login>,
    requested: Duration,
    timeout: Duration,
    current: Mutex<Option<ConnectedSession>>,
    dials: AtomicU64,
    /// The negotiated session timeout in milliseconds; 0 until known.
    negotiated: AtomicU64,
    pub(super) unreadable: UnreadableRecords,
}

enum Servers {
    Fixed(String),
    Exhibitor(Arc<Exhibitor>),
}

impl fmt::Debug for Sessions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sessions").field("of", &self.shown).finish_non_exhaustive()
    }
}

impl Sessions {
    pub(super) fn new(address: &Address, options: &Options) -> Result<Self, Error> {
        let source = match &address.source {
            ServerSource::Servers(servers) => Servers::Fixed(servers.clone()),
            ServerSource::Exhibitor(url) => {
                Servers::Exhibitor(Arc::new(Exhibitor::new(url, &address.shown, options.timeout / 2)?))
            }
        };
        Ok(Self {
            shown: address.shown.clone(),
            source,
            login: address.login.clone(),
            requested: options.ttl.min(LONGEST),
            timeout: options.timeout,
            current: Mutex::default(),
            dials: AtomicU64::new(0),
            negotiated: AtomicU64::new(0),
            unreadable: UnreadableRecords::default(),
        })
    }

    pub(super) fn address(&self) -> &str {
        &self.shown
    }

    /// The access control list of nodes that are created here.
    pub(super) fn acls(&self) -> Acls<'static> {
        if self.login.is_some() { Acls::new(&OWN) } else { Acls::anyone_all() }
    }

    /// The requested session timeout, and the negotiated one once it is known.
    pub(super) fn times(&self) -> (Duration, Option<Duration>) {
        let given = self.negotiated.load(Ordering::Relaxed);
        (self.requested, (given > 0).then(|| Duration::from_millis(given)))
    }

    /// How long a connection may be silent before the client drops it: the timeout set in [`Self::dial`], or
    /// the client's own two fifths of the session timeout if ours is too long.
    pub(super) fn longest_silence(&self) -> Duration {
        let (requested, given) = self.times();
        let (session, configured) = (given.unwrap_or(requested), self.connection_timeout());
        if configured > session * 3 / 5 { session * 2 / 5 } else { configured }
    }

    fn connection_timeout(&self) -> Duration {
        (self.requested * 2 / 5).min(self.timeout / 2)
    }

    /// Returns a connected session, opening a new one if there is none or it has ended.
    ///
    /// No requests are sent while it is disconnected: the client would queue them and send them after their
    /// callers have given up.
    pub(super) async fn attached(&self) -> Result<ConnectedSession, Error> {
        let attached = timeout(self.timeout, self.attach()).await.map_err(|_| self.silent())??;
        let mut link = attached.client.state_watcher();
        let connected = async {
            let mut state = link.peek_state();
            while state != SessionState::SyncConnected && !state.is_terminated() {
                state = link.changed().await;
            }
            state
        };
        match timeout(RECONNECT.min(self.timeout), connected).await {
            Ok(SessionState::SyncConnected) => Ok(attached),
            Ok(_) => Err(self.disconnected("the session ended")),
            Err(_) => match timeout(self.timeout, self.move_session(&attached)).await {
                Ok(Some(moved)) => Ok(moved),
                Ok(None) => Err(self.disconnected(format!("none of {} responded", attached.servers))),
                Err(_) => Err(self.silent()),
            },
        }
    }

    /// Sends one request. Returns `None`, not an error, if the node does not exist.
    pub(super) async fn ask<T, E: Into<zk::Error>>(
        &self,
        request: impl Future<Output = Result<T, E>>,
    ) -> Result<Option<T>, Error> {
        match timeout(self.timeout, request).await {
            Ok(Ok(answer)) => Ok(Some(answer)),
            Ok(Err(error)) => match error.into() {
                zk::Error::NoNode => Ok(None),
                error => Err(self.to_error(&error)),
            },
            Err(_) => Err(self.silent()),
        }
    }

    pub(super) fn disconnected(&self, what: impl Into<String>) -> Error {
        Error::Disconnected { backend: self.shown.clone(), what: what.into() }
    }

    fn silent(&self) -> Error {
        Error::Silent { backend: self.shown.clone(), within: self.timeout }
    }

    /// Converts an error of the ZooKeeper client.
    pub(super) fn to_error(&self, error: &zk::Error) -> Error {
        use zk::Error as Zk;
        let backend = self.shown.clone();
        match error {
            Zk::NoAuth | Zk::AuthFailed | Zk::InvalidAcl | Zk::BadArguments(_) | Zk::QuotaExceeded => {
                Error::Refused { backend, what: error.to_string() }
            }
            Zk::Unimplemented => Error::Refused {
                backend,
                what: "the server is too old: ZooKeeper 3.6 or later is required".to_owned(),
            },
            Zk::UnmarshalError { .. }
            | Zk::UnexpectedError(_)
            | Zk::UnexpectedErrorCode(_)
            | Zk::MarshallingError => Error::BadResponse { backend, what: error.to_string() },
            _ => Error::Disconnected { backend, what: error.to_string() },
        }
    }

    async fn attach(&self) -> Result<ConnectedSession, Error> {
        let mut current = self.current.lock().await;
        if let Some(attached) = current.as_ref() {
            let state = attached.client.state();
            if let Servers::Exhibitor(exhibitor) = &self.source {
                exhibitor.refresh_in_background(state == SessionState::SyncConnected);
            }
            if !state.is_terminated() {
                return Ok(attached.clone());
            }
            // The session has ended, and its records with it. Their holders notice the new session id.
            *current = None;
        }
        let attached = self.begin().await?;
        *current = Some(attached.clone());
        Ok(attached)
    }

    /// Moves the session if Exhibitor now lists different servers from the unresponsive ones.
    ///
    /// This is not done immediately: the old client keeps trying for a while, and if both clients find a
    /// server, they steal the session from each other.
    async fn move_session(&self, from: &ConnectedSession) -> Option<ConnectedSession> {
        let Servers::Exhibitor(exhibitor) = &self.source else { return None };
        let servers = exhibitor.known().filter(|servers| *servers != from.servers)?;
        let mut current = self.current.lock().await;
        if current.as_ref().is_none_or(|current| current.nth != from.nth) {
            // Another task has moved the session already.
            return current.clone();
        }
        let login = self.digest().ok()?;
        let client = self.dial(&servers, login, Some(from.client.session().clone())).await.ok()?;
        let moved = self.new_session(client, servers);
        *current = Some(moved.clone());
        Some(moved)
    }

    async fn begin(&self) -> Result<ConnectedSession, Error> {
        let (servers, exhibitor_error) = match &self.source {
            Servers::Fixed(servers) => (servers.clone(), None),
            Servers::Exhibitor(exhibitor) => match exhibitor.refresh().await {
                Ok(servers) => (servers, None),
                // Servers can outlive Exhibitor: use the last list.
                Err(error) => (exhibitor.known().ok_or_else(|| error.clone())?, Some(error)),
            },
        };
        match self.dial(&servers, self.digest()?, None).await {
            Ok(client) => Ok(self.new_session(client, servers)),
            Err(error) => Err(exhibitor_error.unwrap_or_else(|| match error {
                zk::Error::NoHosts | zk::Error::Timeout | zk::Error::ConnectionLoss => {
                    self.disconnected(format!("none of {servers} granted a session"))
                }
                error => self.to_error(&error),
            })),
        }
    }

    /// The credentials, with the current password.
    fn digest(&self) -> Result<Option<String>, Error> {
        let digest = self.login.as_ref().map(Login::digest).transpose();
        digest.map_err(|what| self.disconnected(what))
    }

    async fn dial(
        &self,
        servers: &str,
        login: Option<String>,
        session: Option<SessionInfo>,
    ) -> Result<Client, zk::Error> {
        // Detached: dropping a client must look like a dead process, and must not end records earlier than
        // their holders expect. Fail eagerly: try the list once, and let the caller decide whether to retry.
        let connector = Client::connector()
            .with_session_timeout(self.requested)
            .with_connection_timeout(self.connection_timeout())
            .with_detached()
            .with_fail_eagerly();
        let connector = match login {
            Some(digest) => connector.with_auth("digest", digest.as_bytes()),
            None => connector,
        };
        let connector = match session {
            Some(session) => connector.with_session(session),
            None => connector,
        };
        client_task::connect(connector.connect(&repeated(servers))).await
    }

    fn new_session(&self, client: Client, servers: String) -> ConnectedSession {
        let given = client.session_timeout();
        self.negotiated.store(u64::try_from(given.as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
        let nth = self.dials.fetch_add(1, Ordering::Relaxed) + 1;
        tracing::debug!(backend = %self.shown, session = %client.session_id(), ?given, "session established");
        if nth == 1 && given != self.requested {
            let requested = self.requested;
            tracing::info!(
                backend = %self.shown,
                ?given,
                ?requested,
                "the servers' minSessionTimeout or maxSessionTimeout overrides the requested session timeout"
            );
        }
        ConnectedSession { client, nth, servers }
    }
}
