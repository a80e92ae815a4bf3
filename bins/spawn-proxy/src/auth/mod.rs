//! API authentication against a users file or an LDAP directory, and sessions.
//!
//! [`sessions`] and [`users`] use no clocks or sockets; [`Auth`] drives them.

mod config;
pub mod directory;
pub mod directory_config;
mod files;
pub mod passwd;
pub mod sessions;
pub mod users;

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use daemon::http::LoginLimiter;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use zeroize::Zeroizing;

pub use config::{AuthConfig, LoginMethod};
use sessions::{LoginSource, Person, Session, Sessions, fresh_token};
use users::{LONGEST_NAME, LONGEST_PASSWORD};

/// Why a login was refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Denied {
    /// The user name or password is missing.
    Missing,
    /// The user name or password is wrong.
    Wrong,
    /// Rate-limited after too many failed logins. Holds the time to wait.
    TooOften(Duration),
    /// Too many passwords are being checked.
    Busy,
    /// The LDAP directory is unavailable, for this reason.
    Unavailable(String),
}

/// The authentication state: configuration, sessions and rate limits.
pub struct Auth {
    config: ArcSwap<AuthConfig>,
    state: Mutex<AuthState>,
    permits: Arc<Semaphore>,
    results: Family<[(&'static str, &'static str); 1], Counter>,
}

#[derive(Default)]
struct AuthState {
    limiter: LoginLimiter,
    sessions: Sessions,
}

impl Auth {
    /// Starts without sessions.
    pub fn new(config: AuthConfig) -> Self {
        let permits = Arc::new(Semaphore::new(config.concurrency));
        Self {
            config: ArcSwap::from_pointee(config),
            state: Mutex::default(),
            permits,
            results: Family::default(),
        }
    }

    /// Adds the counters to `/metrics`.
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "logins",
            "Logins by result: ok, wrong, limited (429), busy and away (503)",
            self.results.clone(),
        );
    }

    /// Applies a reloaded configuration, and ends the sessions that it no longer allows.
    pub fn reload(&self, config: AuthConfig) {
        let config = Arc::new(config);
        // A login that is being checked now is compared with the new configuration before it is stored.
        self.config.store(config.clone());
        let ended = self.state().sessions.retain(|session| config.method.accepts(session));
        if ended > 0 {
            tracing::info!(ended, "logins ended: their users or passwords have changed");
        }
    }

    /// How users log in: `guest`, `users` or `ldap`.
    pub fn kind(&self) -> &'static str {
        self.config.load().method.name()
    }

    /// Whether the API requires a login.
    pub fn is_on(&self) -> bool {
        !matches!(self.config.load().method, LoginMethod::Guest)
    }

    /// The lifetime of a session.
    pub fn lasts(&self) -> Duration {
        self.config.load().expiration
    }

    /// The session of a token, unless it is unknown or has expired.
    pub fn session(&self, token: &str) -> Option<Session> {
        self.state().sessions.get(token, Instant::now()).cloned()
    }

    /// Ends a session and returns its user; `None` if there is no such session.
    pub fn log_out(&self, token: &str) -> Option<Arc<Person>> {
        self.state().sessions.close(token, Instant::now()).map(|session| session.person)
    }

    /// Checks a name and a password, opens a session and returns its token.
    ///
    /// # Errors
    /// Why the login was refused.
    pub async fn log_in(
        &self,
        from: IpAddr,
        name: &str,
        password: Zeroizing<String>,
    ) -> Result<String, Denied> {
        let result = self
            .authenticate(from, name, password)
            .await
            .and_then(|(person, source)| self.open_session(person, source));
        let word = match &result {
            Ok(_) => "ok",
            Err(Denied::Missing | Denied::Wrong) => "wrong",
            Err(Denied::TooOften(_)) => "limited",
            Err(Denied::Busy) => "busy",
            Err(Denied::Unavailable(_)) => "away",
        };
        self.results.get_or_create(&[("result", word)]).inc();
        result
    }

    async fn authenticate(
        &self,
        from: IpAddr,
        name: &str,
        password: Zeroizing<String>,
    ) -> Result<(Person, LoginSource), Denied> {
        let config = self.config.load_full();
        if name.is_empty() || password.is_empty() {
            return Err(Denied::Missing);
        }
        let person = || Person { uid: name.to_owned(), ..Person::default() };
        if matches!(config.method, LoginMethod::Guest) && name.len() <= LONGEST_NAME {
            return Ok((person(), LoginSource::Guest));
        }
        let begun = self.state().limiter.begin(from, Instant::now(), config.attempts);
        let ticket = begun.map_err(Denied::TooOften)?;
        if name.len() > LONGEST_NAME || password.len() > LONGEST_PASSWORD {
            return Err(Denied::Wrong);
        }
        let checked = tokio::time::timeout(config.timeout, async {
            let permit = self.permits.clone().acquire_owned().await.map_err(|_| Denied::Busy)?;
            match &config.method {
                LoginMethod::Guest => Ok(None),
                LoginMethod::Users(users) => {
                    let hash = check(users.clone(), name.to_owned(), password, permit).await?;
                    Ok(hash.map(|hash| (person(), LoginSource::User(hash))))
                }
                LoginMethod::Directory(directory) => {
                    let found = directory.check(name, &password).await.map_err(Denied::Unavailable)?;
                    Ok(found.map(|person| (person, LoginSource::Directory(directory.config.clone()))))
                }
            }
        });
        let checked = checked.await.unwrap_or_else(|_| Err(too_late(&config)));
        if !matches!(checked, Ok(None)) {
            self.state().limiter.forgive(ticket);
        }
        checked?.ok_or(Denied::Wrong)
    }

    fn open_session(&self, person: Person, source: LoginSource) -> Result<String, Denied> {
        let token = fresh_token();
        let mut state = self.state();
        // Loaded under the lock, so that a reload cannot miss this login: either it finds the login in
        // `state`, or this code finds the new configuration.
        let (config, now) = (self.config.load(), Instant::now());
        let session = Session::new(person, source, now, config.expiration);
        if !config.method.accepts(&session) {
            return Err(Denied::Wrong);
        }
        state.sessions.open(&token, session, now, config.max_sessions);
        Ok(token)
    }

    fn state(&self) -> MutexGuard<'_, AuthState> {
        // A panic cannot leave the state inconsistent.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn too_late(config: &AuthConfig) -> Denied {
    match &config.method {
        LoginMethod::Directory(directory) => Denied::Unavailable(format!(
            "{} did not respond within {:?} (auth.timeout)",
            directory.config.url, config.timeout
        )),
        _ => Denied::Busy,
    }
}

/// Checks a password on a blocking thread. The permit is kept until the check ends, even if the client
/// disconnects.
async fn check(
    users: Arc<users::Users>,
    name: String,
    password: Zeroizing<String>,
    permit: OwnedSemaphorePermit,
) -> Result<Option<Arc<argon2::password_hash::phc::PasswordHash>>, Denied> {
    let work = move || {
        let _permit = permit;
        users.check(&name, &password).cloned()
    };
    tokio::task::spawn_blocking(work).await.map_err(|_| Denied::Busy)
}
