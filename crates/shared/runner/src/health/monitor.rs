//! Health checks of the child, by a command line or a URL.

use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http_fetch::{Fetch, FetchError, Limits, Tls};
use supervise::{Boottime, Io, Spec};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::check::{FailsOn, HealthCheck, HttpUrl};
use super::config::HealthConfig;

/// How long a check command may take to start.
const STARTING: Duration = Duration::from_secs(10);

/// Checks one child's health periodically, until dropped.
#[derive(Debug)]
pub struct HealthMonitor {
    task: JoinHandle<()>,
    results: mpsc::Receiver<bool>,
}

impl HealthMonitor {
    /// Starts; the first check comes after one interval. `environment` is that of the child.
    pub fn start(
        reloadable: watch::Receiver<impl AsRef<HealthConfig> + Send + Sync + 'static>,
        environment: Vec<(String, String)>,
    ) -> Self {
        Self::with_shell(reloadable, shell(environment))
    }

    pub(super) fn with_shell(
        reloadable: watch::Receiver<impl AsRef<HealthConfig> + Send + Sync + 'static>,
        shell: Spec,
    ) -> Self {
        let (sender, results) = mpsc::channel(1);
        Self { task: tokio::spawn(run_checks(reloadable, shell, sender)), results }
    }

    /// The next result: whether the child is healthy.
    pub async fn next(&mut self) -> bool {
        match self.results.recv().await {
            Some(healthy) => healthy,
            None => std::future::pending().await,
        }
    }
}

impl Drop for HealthMonitor {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The shell for check commands, which lacks only the command line.
pub(super) fn shell(environment: Vec<(String, String)>) -> Spec {
    let spec = Spec::new("/bin/sh").arg("-c").stdout(Io::Null).stderr(Io::Null);
    environment.into_iter().fold(spec, |spec, (key, value)| spec.env(key, value))
}

/// Waits until the next check is due; `None` if none ever will be. Reloaded settings apply at once.
async fn next_check(
    reloadable: &mut watch::Receiver<impl AsRef<HealthConfig>>,
) -> Option<(HealthCheck, Duration)> {
    let begin = Instant::now();
    loop {
        let HealthConfig { check, interval, .. } = reloadable.borrow_and_update().as_ref().clone();
        tokio::select! {
            () = tokio::time::sleep_until(begin + interval), if check.is_some() => {
                return check.map(|check| (check, interval));
            }
            // A reload may add a check.
            Ok(()) = reloadable.changed() => {}
            else => return None,
        }
    }
}

async fn run_checks(
    mut reloadable: watch::Receiver<impl AsRef<HealthConfig>>,
    shell: Spec,
    results: mpsc::Sender<bool>,
) {
    let mut failing = false;
    loop {
        let Some((check, check_interval)) = next_check(&mut reloadable).await else { return };
        let problem = problem(&check, check_interval, &shell).await;
        if let Some(problem) = &problem {
            tracing::warn!(problem, "the health check failed");
        } else if failing {
            tracing::info!("the health check passes again");
        }
        failing = problem.is_some();
        if results.send(problem.is_none()).await.is_err() {
            return;
        }
    }
}

/// Why the check failed; `None` when the child is healthy. Takes at most `limit`, plus the time to kill a
/// check command or to read the CAs. `shell` lacks only the command line.
///
/// The reason goes into logs, so it has neither the command line nor the URL's path and query: any of them may hold
/// a password.
pub async fn problem(check: &HealthCheck, limit: Duration, shell: &Spec) -> Option<String> {
    match check {
        HealthCheck::Command(line) => command(line, limit, shell).await.err(),
        HealthCheck::Url(url) => get(url, limit).await.err(),
    }
}

/// Runs the check under its own guard, so that it ends with the runner and leaves no process behind.
async fn command(line: &str, limit: Duration, shell: &Spec) -> Result<(), String> {
    let spec = shell.clone().arg(line);
    let check = spec.spawn(Boottime::now() + STARTING + limit).await.map_err(|error| error.to_string())?;
    // Start the timeout only now: on a busy host, spawning can take longer than `limit`.
    match check.rearm(Boottime::now() + limit) {
        // If it has already exited, its status is collected below.
        Ok(()) | Err(supervise::Error::Gone) => {}
        Err(error) => return Err(error.to_string()),
    }
    check.wait().await.succeeded(limit).map_err(|how| format!("the check command {how}"))
}

async fn get(url: &HttpUrl, limit: Duration) -> Result<(), String> {
    let server = &url.authority;
    let failed = |error: &dyn std::fmt::Display| format!("{server}: {error}");
    let request = Request::get(url.to_string())
        .header("host", &url.authority)
        .header("connection", "close")
        .body(Bytes::new())
        .map_err(|error| failed(&error))?;

    let client = client_for(url, limit).await.map_err(|error| failed(&error))?;
    match client.probe(request, limit).await {
        Ok(status) if url.fails_on.accepts(status) => Ok(()),
        Ok(status) => Err(format!("{server} responded with {status}")),
        Err(FetchError::Connect { .. } | FetchError::Broken { .. })
            if url.fails_on == FailsOn::ServerError =>
        {
            Ok(())
        }
        Err(error) => Err(failed(&error)),
    }
}

async fn client_for(url: &HttpUrl, limit: Duration) -> Result<Fetch, FetchError> {
    // A connection that a firewall drops has to fail before the whole check does, to be told from a silent server.
    let connect = if url.fails_on == FailsOn::ServerError { limit / 2 } else { limit };
    let limits = Limits { connect, ..Limits::default() };
    if !url.uses_tls {
        return Fetch::new(None, limits);
    }

    // This reads the system's CAs from the disk.
    let client = threads::blocking(move || Fetch::new(Some(&Tls::default()), limits));
    tokio::time::timeout(limit, client).await.map_err(|_| FetchError::Silent { within: limit })?
}
