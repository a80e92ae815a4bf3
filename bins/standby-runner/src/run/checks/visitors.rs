//! Finds the jobs that work on the service's files while this machine is the primary.

use std::sync::Arc;

use mirror::{FirstCall, Mount};
use service_needs::{Use, Visitor};

use super::usage::tell;
use crate::run::state::node::Node;

/// Watches for as long as the mount lasts. It has a thread of its own, since a process may end within a millisecond.
pub(crate) fn follow(node: Arc<Node>, mount: &Mount) {
    let calls = mount.first_calls();

    let started = threads::spawn("visitors", move || {
        for FirstCall { thread, is_change } in calls {
            if !node.service().is_some_and(|service| service.processes.contains(thread)) {
                tell(&node, Use::Visit { visitor: Visitor::of(thread), is_change });
            }
        }
    });
    if let Err(error) = started {
        tracing::warn!(%error, "cannot watch which jobs use the service's files");
    }
}
