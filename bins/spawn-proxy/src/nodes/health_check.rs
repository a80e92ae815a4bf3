//! Health checks. Each active node has a background task for them; no client waits for a check.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use http_body_util::{BodyExt, Limited};
use http1::Fields;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::config::HealthConfig;
use crate::state::worker::Worker;
use crate::upstream::pool::{NodeRequest, Pool};
use crate::upstream::state::NodeState;

/// At most this much of the answer is read, and matched against the regexp.
const MAX_MATCHED_BODY: usize = 1024 * 1024;
/// Interval at which names are resolved again.
const RESOLVE_EVERY: Duration = Duration::from_secs(30);

/// Checks a node until it is stopped.
pub async fn watch<L>(worker: Rc<Worker<L>>, node_state: Arc<NodeState>, mut stop: watch::Receiver<bool>) {
    let resolving = resolve(&node_state);
    let checking = async {
        loop {
            let begun = Instant::now();
            let config = worker.shared.config.load().health.clone();
            let error = check(&node_state, &config).await.err();
            if report(&node_state, error) {
                worker.shared.nodes_changed();
            }
            tokio::select! {
                () = tokio::time::sleep_until(begun + config.interval) => {}
                () = node_state.check_requested(begun) => {}
            }
        }
    };
    tokio::select! {
        () = checking => {}
        () = resolving => {}
        _ = stop.wait_for(|stop| *stop) => {}
    }
}

/// Returns whether the node's health has changed.
fn report(node_state: &NodeState, error: Option<String>) -> bool {
    let changed = node_state.checked(error.clone());
    match error {
        _ if !changed => {}
        None => tracing::info!(node = %node_state.id, "node is healthy"),
        Some(error) => {
            tracing::warn!(node = %node_state.id, %error, "node failed its health check: no more traffic")
        }
    }
    changed
}

/// Runs one check, always on a new connection, to verify that the node accepts connections.
async fn check(node_state: &NodeState, config: &HealthConfig) -> Result<(), String> {
    let mut fields = Fields::default();
    fields.push("host", config.host.as_ref().unwrap_or(&node_state.header));
    fields.push("user-agent", "spawn-proxy health check");
    let request = NodeRequest::get(config.target.to_string(), fields);
    let (pool, mut rest) = (Pool::default(), None);
    let verdict = async {
        let answer =
            pool.exchange(node_state, request, config.timeout).await.map_err(|error| error.to_string())?;
        let body = rest.insert(Limited::new(answer.body, MAX_MATCHED_BODY));
        check_status(answer.head.status, config.strict)?;
        let Some(regexp) = &config.regexp else { return Ok(()) };
        let body = body.collect().await.map_err(|error| error.to_string())?;
        if regexp.is_match(&body.to_bytes()) {
            Ok(())
        } else {
            Err(format!("the answer does not match '{regexp}'"))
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
    verdict.unwrap_or_else(|_| Err(format!("no complete answer within {:?}", config.timeout)))
}

/// With a configured URL (`strict`), only 2xx and 3xx pass; otherwise anything below 500 does.
fn check_status(status: StatusCode, strict: bool) -> Result<(), String> {
    let fine = if strict { status.is_success() || status.is_redirection() } else { status.as_u16() < 500 };
    if fine { Ok(()) } else { Err(format!("answered {status}")) }
}

/// Resolves the name of a node periodically, so that pools close connections to addresses that it no longer
/// has.
async fn resolve(node_state: &NodeState) {
    if node_state.id.host().parse::<IpAddr>().is_ok() {
        return std::future::pending().await;
    }
    loop {
        match tokio::net::lookup_host((node_state.id.host(), node_state.id.port())).await {
            Ok(addresses) => {
                node_state.addresses.store(Some(Arc::new(addresses.map(|address| address.ip()).collect())))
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
