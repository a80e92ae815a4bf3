//! Health checks. Each active node has a background task for them. A request waits for a check only if
//! it has no node to go to.

use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use common::Backoff;
use http::StatusCode;
use http_body_util::{BodyExt, Limited};
use http1::Fields;
use tokio::sync::watch;
use tokio::time::Instant;

use super::last_resort;
use crate::config::HealthConfig;
use crate::state::Shared;
use crate::state::worker::Worker;
use crate::upstream::address;
use crate::upstream::health::Health;
use crate::upstream::pool::{ExchangeError, NodeRequest, Pool};
use crate::upstream::state::NodeState;

/// At most this much of the answer is read, and matched against the regexp.
const MAX_MATCHED_BODY: usize = 1024 * 1024;
/// Interval at which names are resolved again.
const RESOLVE_EVERY: Duration = Duration::from_secs(30);
/// The pauses between the checks of a node that is not healthy. They are short whatever the interval is, because
/// the node is missed for as long as nobody notices that it is back.
const RECHECKS: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// The pause after a failed check that has not taken the node out. A shorter one would let one short fault use up
/// `health-check.failures`, and the usual interval would keep a broken node in service for long.
const PAUSE_WHILE_FAILING: Duration = Duration::from_secs(1);
/// The pause after a check that the proxy could not send.
const PAUSE_AFTER_SHORTAGE: Duration = Duration::from_millis(200);

/// Why a check failed.
struct CheckFailure {
    error: String,
    /// The status, if there was a whole response.
    status: Option<StatusCode>,
    /// Whether the proxy lacked a descriptor or a port, so that the node was not checked at all.
    is_shortage: bool,
}

impl CheckFailure {
    fn no_response(error: impl std::fmt::Display) -> Self {
        Self { error: error.to_string(), status: None, is_shortage: false }
    }

    fn of_exchange(error: ExchangeError) -> Self {
        Self { is_shortage: error.is_shortage(), ..Self::no_response(error) }
    }
}

/// Checks a node until it is stopped. `announce` is called when its health has changed.
pub async fn watch(
    worker: Rc<Worker>,
    node_state: Arc<NodeState>,
    mut stop: watch::Receiver<bool>,
    announce: impl Fn(),
) {
    tokio::select! {
        () = keep_checking(&worker.shared, &node_state, announce) => {}
        () = resolve(&node_state) => {}
        _ = stop.wait_for(|stop| *stop) => {}
    }
}

async fn keep_checking(shared: &Shared, node_state: &NodeState, announce: impl Fn()) {
    let mut rechecks = RECHECKS;
    let mut failures: u32 = 0;
    loop {
        let begun = Instant::now();
        let config = shared.config.load().health.clone();
        let (health, error) = assess(shared, node_state, &config, failures).await;
        failures = if error.is_some() { failures.saturating_add(1) } else { 0 };
        publish(shared, node_state, health, error, &announce);

        let pause = match health {
            Health::Healthy => {
                rechecks.reset();
                config.interval
            }
            Health::Failing => PAUSE_WHILE_FAILING,
            Health::LastResort | Health::Down => {
                // During an outage every request asks for a check, which must not flood a node that is starting.
                tokio::time::sleep_until(begun + RECHECKS.first()).await;
                rechecks.next(1.0)
            }
        };
        tokio::select! {
            () = tokio::time::sleep_until(begun + pause) => {}
            () = node_state.check_requested(begun) => {}
        }
    }
}

/// Checks the node, which has failed its last `earlier_failures` checks. Returns its health, and why the check failed.
async fn assess(
    shared: &Shared,
    node_state: &NodeState,
    config: &HealthConfig,
    earlier_failures: u32,
) -> (Health, Option<String>) {
    let applied_before = node_state.applied_before();
    let Err(failure) = check_when_possible(shared, node_state, config).await else {
        return (Health::Healthy, None);
    };
    if may_fail_again(node_state, config, earlier_failures) {
        return (Health::Failing, Some(failure.error));
    }

    let table = shared.table.load_full();
    let passes_check = async |other: &NodeState| check_when_possible(shared, other, config).await.is_ok();
    let is_needed = failure.status.is_some_and(|status| last_resort::is_allowed(config, status))
        && last_resort::is_needed(&table, node_state, applied_before, passes_check).await;

    (if is_needed { Health::LastResort } else { Health::Down }, Some(failure.error))
}

/// Whether the node stays in service after one more failed check. One that has never passed may be loading its data.
fn may_fail_again(node_state: &NodeState, config: &HealthConfig, earlier_failures: u32) -> bool {
    node_state.has_been_checked() && node_state.is_healthy() && earlier_failures < config.failures - 1
}

/// Stores the result of a check, and announces a change of health.
fn publish(
    shared: &Shared,
    node_state: &NodeState,
    health: Health,
    error: Option<String>,
    announce: impl Fn(),
) {
    let before = node_state.checked(health, error.clone());
    if before == health && !before.is_absence(health) {
        return;
    }

    let node = &node_state.id;
    let error = error.unwrap_or_default();
    match health {
        Health::Healthy => tracing::info!(%node, "node is healthy"),
        Health::Failing => {
            tracing::warn!(%node, %error, "node failed a health check, and stays in use: health-check.failures allows more in a row");
        }
        Health::Down if node_state.awaits_admission() => {
            tracing::info!(%node, "the node has a wrapper, and gets no traffic until its service is started");
        }
        Health::Down => tracing::warn!(%node, %error, "node failed its health check: no more traffic"),
        Health::LastResort => {
            tracing::warn!(%node, %error, "node failed its health check, and is used anyway because no other node passes");
        }
    }
    announce();

    // The others have the same fault, or the same repair, or are no longer needed.
    if before == Health::LastResort || health == Health::LastResort {
        let table = shared.table.load();
        let others = table.entries().iter().filter(|entry| entry.node.id != *node);
        others.for_each(|entry| entry.node_state.check_now());
    }
}

/// Runs one check as soon as the proxy has a descriptor and a port for it. Until then, the last result stands.
async fn check_when_possible(
    shared: &Shared,
    node_state: &NodeState,
    config: &HealthConfig,
) -> Result<(), CheckFailure> {
    loop {
        match check(node_state, config).await {
            Err(CheckFailure { is_shortage: true, error, .. }) => shared.hints.once("shortage", || {
                tracing::warn!(%error, "the proxy cannot connect to nodes for lack of descriptors or ports, retrying: raise its limit of open files, or net.ipv4.ip_local_port_range");
            }),
            verdict => return verdict,
        }
        tokio::time::sleep(PAUSE_AFTER_SHORTAGE).await;
    }
}

/// Runs one check, always on a new connection, to verify that the node accepts connections.
async fn check(node_state: &NodeState, config: &HealthConfig) -> Result<(), CheckFailure> {
    let mut fields = Fields::default();
    fields.push("host", config.host.as_ref().unwrap_or(&node_state.header));
    fields.push("user-agent", "spawn-proxy health check");
    let request = NodeRequest::get(config.target.to_string(), fields);
    let (pool, mut rest) = (Pool::default(), None);
    let verdict = async {
        let answer =
            pool.exchange(node_state, request, config.timeout).await.map_err(CheckFailure::of_exchange)?;
        let body = rest.insert(Limited::new(answer.body, MAX_MATCHED_BODY));
        check_status(answer.head.status, config.strict)?;
        let Some(regexp) = &config.regexp else { return Ok(()) };
        let body = body.collect().await.map_err(CheckFailure::no_response)?;
        if regexp.is_match(&body.to_bytes()) {
            Ok(())
        } else {
            Err(CheckFailure {
                error: format!("the response does not match '{regexp}'"),
                status: Some(answer.head.status),
                is_shortage: false,
            })
        }
    };
    let verdict = tokio::time::timeout(config.timeout, verdict).await;
    // Closing with unread data would reset the connection. The verdict does not wait for this.
    tokio::task::spawn_local(tokio::time::timeout(config.timeout, async move {
        if let Some(mut rest) = rest {
            while let Some(Ok(_)) = rest.frame().await {}
        }
        pool.close().await;
    }));
    verdict.unwrap_or_else(|_| {
        Err(CheckFailure::no_response(format!("no complete response within {:?}", config.timeout)))
    })
}

/// With a configured URL (`strict`), only 2xx and 3xx pass; otherwise anything below 500 does.
fn check_status(status: StatusCode, strict: bool) -> Result<(), CheckFailure> {
    let fine = if strict { status.is_success() || status.is_redirection() } else { status.as_u16() < 500 };
    if fine {
        return Ok(());
    }

    Err(CheckFailure { error: format!("responded with {status}"), status: Some(status), is_shortage: false })
}

/// Resolves the name of a node periodically, so that pools close connections to addresses that it no longer
/// has.
async fn resolve(node_state: &NodeState) {
    if node_state.id.host().parse::<IpAddr>().is_ok() {
        return std::future::pending().await;
    }
    loop {
        match address::resolve(&node_state.id).await {
            Ok(addresses) => {
                node_state.addresses.store(Some(Arc::new(addresses.iter().map(SocketAddr::ip).collect())))
            }
            Err(error) => tracing::debug!(node = %node_state.id, %error, "cannot resolve the node's name"),
        }
        tokio::time::sleep(RESOLVE_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configured_url_asks_for_success_and_the_default_only_for_no_server_error() {
        let fine = |status: u16, strict| check_status(StatusCode::from_u16(status).unwrap(), strict).is_ok();
        assert!(fine(200, true) && fine(302, true) && !fine(404, true) && !fine(500, true));
        assert!(fine(200, false) && fine(404, false) && !fine(500, false) && !fine(503, false));
    }
}
