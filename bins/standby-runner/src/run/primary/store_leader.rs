//! Keeps a slow machine from leading the store.
//!
//! Every write of the store passes its leader. With that on a slow machine, the primary could neither renew its lease
//! nor record that it has dropped that machine.

use std::sync::Arc;

use daemon::settings::Address;

use crate::run::state::node::Node;

/// Does nothing unless the store has a member on that standby's host, and this one leads.
pub(super) async fn move_away_from(node: Arc<Node>, standby: String) {
    let (Some(from), Some(to)) = (host_of(&standby), host_of(&node.run.address)) else { return };
    let moving = node.config.lock.move_leader(&from, &to, node.run.timing.expiry);
    let Some(moving) = moving.filter(|_| from != to) else { return };

    match moving.await {
        Ok(true) => tracing::info!(standby, "moved the store's leader away from a slow machine"),
        Ok(false) => {}
        // As a rule that machine is gone, and the store elects another leader by itself.
        Err(error) => tracing::debug!(standby, %error, "cannot move the store's leader"),
    }
}

/// As a URL has it.
fn host_of(address: &str) -> Option<String> {
    let address: Address = address.parse().ok()?;
    let host = address.host()?;
    Some(if host.contains(':') { format!("[{host}]") } else { host.to_owned() })
}
