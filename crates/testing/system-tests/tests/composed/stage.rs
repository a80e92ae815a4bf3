//! The environment that the scenario runs in: named components into which faults can be injected.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use testkit::http::{Response, ask};
use testkit::{TempDir, eventually};

/// Long enough for anything that is not stuck, even on a busy machine.
pub(crate) const SOON: Duration = Duration::from_secs(60);

/// Addresses that stay the same over restarts.
#[derive(Debug)]
pub(crate) struct Places {
    pub(crate) proxy: SocketAddr,
    pub(crate) proxy_api: SocketAddr,
    pub(crate) keyrouter: SocketAddr,
    pub(crate) agent: SocketAddr,
    pub(crate) demos: [SocketAddr; 3],
    pub(crate) nodes: [SocketAddr; 3],
    pub(crate) runners: [SocketAddr; 2],
    /// The folder of deploy/examples/job.sh.
    pub(crate) job: TempDir,
}

/// Fault injection for components, which are named as in the compose file.
pub(crate) trait Stage {
    fn places(&self) -> &Places;
    /// The bearer token of a daemon's API.
    fn token(&self, daemon: &str) -> Option<String>;
    /// Kills a component abruptly, as in a crash.
    async fn kill(&self, name: &str);
    /// Starts a killed component with its stored state.
    async fn start(&self, name: &str);
    /// Stops a component gracefully and starts it again.
    async fn restart(&self, name: &str);
    /// Suspends a component. Traffic sent to it waits until `thaw`.
    async fn freeze(&self, name: &str);
    async fn thaw(&self, name: &str);
    /// Drops all traffic to and from a component without closing connections.
    async fn cut(&self, name: &str);
    async fn heal(&self, name: &str);
    /// Whether `freeze` suspends the whole host, so that nothing on it can stop the job.
    fn freezes_hosts(&self) -> bool;
}

/// One GET with the daemon's token, for polling. `None` on an error or after 3 s.
pub(crate) async fn get<S: Stage>(stage: &S, daemon: &str, at: SocketAddr, target: &str) -> Option<Response> {
    let asked = try_get(stage, daemon, at, target);
    tokio::time::timeout(Duration::from_secs(3), asked).await.ok()?.ok()
}

/// Like `get`, but with testkit's default timeout, and returns the error.
pub(crate) async fn try_get<S: Stage>(
    stage: &S,
    daemon: &str,
    at: SocketAddr,
    target: &str,
) -> std::io::Result<Response> {
    let request = match stage.token(daemon) {
        Some(token) => ask("GET", target).header("Authorization", format!("Bearer {token}")),
        None => ask("GET", target),
    };
    request.try_of(at).await
}

/// Waits until a daemon says that it is ready.
pub(crate) async fn ready(name: &str, at: SocketAddr) {
    eventually(format!("{name} to be ready"), SOON, async || {
        let answer = tokio::time::timeout(Duration::from_secs(3), ask("GET", "/readyz").try_of(at)).await;
        (answer.ok()?.ok()?.status == 200).then_some(())
    })
    .await;
}

/// Reads the job's heartbeat file: the number of beats, and the last one's token and host.
pub(crate) fn beats(job: &Path) -> (usize, u64, String) {
    let text = std::fs::read_to_string(job.join("beats")).unwrap_or_default();
    // The last line may be incomplete.
    let whole = text.rfind('\n').map_or("", |end| &text[..end]);
    let last = whole.rsplit('\n').next().and_then(|line| line.split_once(' '));
    let (token, host) = last.unwrap_or(("0", ""));
    (whole.lines().count(), token.parse().expect("a token is a number"), host.to_owned())
}
