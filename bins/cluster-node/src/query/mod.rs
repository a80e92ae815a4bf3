//! Queries: a request to many members, whose replies are collected until a timeout.
//!
//! | module | what it does |
//! | --- | --- |
//! | [`wire`] | queries and replies as calls between nodes; pure |
//! | [`asker`] | sends a query and collects the replies |
//! | [`responder`] | gets a reply from the `--on-query` command or from an application |

pub mod asker;
pub mod responder;
pub mod wire;

use std::sync::Arc;

use bytes::Bytes;
use cluster::{ApiCall, Event, Manager, SendError};
use tokio::sync::mpsc;

/// Sends calls to any node, this one included.
#[derive(Clone, Debug)]
pub struct Calls {
    /// The cluster.
    pub manager: Arc<Manager>,
    /// The queue of calls to this node.
    pub own: mpsc::Sender<Event>,
}

impl Calls {
    /// # Errors
    /// As [`Manager::admin`].
    pub fn send(&self, node: &str, action: &str, data: Bytes) -> Result<(), SendError> {
        if node != self.manager.name() {
            return self.manager.admin(node, action, data);
        }

        let call = ApiCall { from: node.into(), action: action.into(), data };
        self.own.try_send(Event::Api(call)).map_err(|_| SendError::Full(node.into()))
    }
}
