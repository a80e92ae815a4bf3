//! Has the leader apply the changes to this proxy's configured nodes, and keeps a copy of the list.
//!
//! The copy in the data directory says what was configured before, so that only changes are applied, and it is the
//! first list of a new log.

use std::sync::Arc;
use std::time::Duration;

use common::node::Node;
use daemon::state_dir::StateDir;
use tokio::sync::{Mutex, watch};

use crate::leader_client::message::{Call, Message};
use crate::leader_client::pipes::Pipe;
use crate::leader_client::{LeaderClient, RETRY_DELAY};
use crate::nodes::Nodes;
use crate::nodes::store::{self, StoredNodes};
use crate::state::Shared;

const COPY_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct Configured {
    peers: Arc<LeaderClient>,
    state: Arc<StateDir>,
    /// The copy, and the nodes of the configuration in use.
    lists: Mutex<(Option<StoredNodes>, Vec<Node>)>,
    is_applied: watch::Sender<bool>,
}

fn text(stored: &StoredNodes) -> String {
    String::from_utf8(stored.to_json()).unwrap_or_default()
}

impl Configured {
    pub(super) fn new(
        peers: Arc<LeaderClient>,
        state: Arc<StateDir>,
        stored: Option<StoredNodes>,
        nodes: Vec<Node>,
    ) -> Self {
        Self { peers, state, lists: Mutex::new((stored, nodes)), is_applied: watch::Sender::new(false) }
    }

    /// Resolves once the nodes of the start are in use here.
    pub(super) async fn applied(&self) {
        let _ = self.is_applied.subscribe().wait_for(|is_applied| *is_applied).await;
    }

    /// Applies the nodes of the start, and then keeps the copy current. Never returns.
    pub(super) async fn keep_applied(self: Arc<Self>, shared: Arc<Shared<()>>) {
        while self.apply(None, RETRY_DELAY).await.is_err() {
            tokio::time::sleep(RETRY_DELAY).await;
        }
        self.peers.catch_up().await;
        self.is_applied.send_replace(true);
        loop {
            tokio::time::sleep(COPY_INTERVAL).await;
            let (mut lists, nodes) = (self.lists.lock().await, shared.table.load().nodes());
            if let Some(copy) = lists.0.as_mut().filter(|copy| copy.nodes != nodes) {
                copy.nodes = nodes;
                self.save(copy).await;
            }
        }
    }

    /// Applies `nodes`, or else those in use.
    pub(super) async fn apply(&self, nodes: Option<Vec<Node>>, patience: Duration) -> Result<(), String> {
        let mut lists = self.lists.lock().await;
        let now =
            StoredNodes { configured: nodes.unwrap_or_else(|| lists.1.clone()), ..StoredNodes::default() };
        let call = Message::new(Call::Configure { before: lists.0.as_ref().map(text), now: text(&now) }, "");
        let answer = self.peers.call(&call, patience).await?.whole_answer().await;
        let (_, error, data) = answer.ok_or("the leader did not answer: reload again")?;
        error.map_or(Ok(()), Err)?;
        let copy = StoredNodes { configured: now.configured.clone(), ..StoredNodes::from_json(&data)? };
        self.save(&copy).await;
        *lists = (Some(copy), now.configured);
        Ok(())
    }

    async fn save(&self, copy: &StoredNodes) {
        let (state, content) = (self.state.clone(), copy.to_json());
        if let Err(error) = threads::blocking(move || state.write_atomic(store::FILE, &content)).await {
            tracing::error!(%error, "the nodes cannot be written to the data directory; the other proxies have them");
        }
    }
}

/// At the leader: applies another proxy's configuration, and answers with the resulting list.
pub(super) async fn serve(nodes: &Nodes, pipe: Pipe, before: Option<String>, now: &str) -> Option<()> {
    let before = before.map(|before| StoredNodes::from_json(before.as_bytes())).transpose().ok()?;
    let adopted = nodes.adopt(before, &StoredNodes::from_json(now.as_bytes()).ok()?.configured).await;
    nodes.placed().await;
    nodes.shared.commit().await;
    match adopted {
        Ok(list) => pipe.answer(200, None, list.shared().into()).await,
        Err(error) => pipe.answer(500, Some(error.to_string()), "".into()).await,
    }
}
