//! Has the leader apply the changes to this proxy's configured nodes, and keeps a copy of the list.
//!
//! The copy in the data directory says what was configured before, so that only changes are applied, and it is the
//! first list of a new log.

use std::sync::Arc;
use std::time::Duration;

use common::node::Node;
use daemon::release::{self, Release};
use daemon::state_dir::StateDir;
use tokio::sync::{Mutex, watch};

use crate::config::Config;
use crate::leader_client::message::{Call, Message};
use crate::leader_client::pipes::Pipe;
use crate::leader_client::{LeaderClient, RETRY_DELAY};
use crate::sequencer::nodes::store::{self, StoredNodes};
use crate::sequencer::nodes::{ChangeError, LoadError, Nodes, addresses};
use crate::state::Shared;
use crate::status_report;

const COPY_INTERVAL: Duration = Duration::from_millis(200);

/// The status with which the leader refuses a proxy's release, or the addresses of its configuration. Asking again would not help.
const REFUSED: u16 = 409;

pub(super) struct Configured {
    peers: Arc<LeaderClient>,
    state: Arc<StateDir>,
    lists: Mutex<Lists>,
    /// Set once the leader has applied the nodes of the start, or has refused them.
    first_result: watch::Sender<Option<Result<(), String>>>,
}

struct Lists {
    /// The copy in the data directory.
    copy: Option<StoredNodes>,
    /// The configuration in use, as [`request_for`] makes it.
    request: StoredNodes,
}

/// What the leader needs of a configuration: its nodes, and as `renamed` its `moved-nodes`.
fn request_for(config: &Config) -> StoredNodes {
    StoredNodes {
        configured: config.nodes.clone(),
        renamed: config.moved_nodes.clone(),
        ..StoredNodes::default()
    }
}

fn text(stored: &StoredNodes) -> String {
    String::from_utf8(stored.to_json()).unwrap_or_default()
}

impl Configured {
    pub(super) fn new(
        peers: Arc<LeaderClient>,
        state: Arc<StateDir>,
        stored: Option<StoredNodes>,
        config: &Config,
    ) -> Self {
        let lists = Mutex::new(Lists { copy: stored, request: request_for(config) });
        Self { peers, state, lists, first_result: watch::Sender::new(None) }
    }

    /// Resolves once the nodes of the start are in use here, or with the reason why the leader refuses them.
    pub(super) async fn applied(&self) -> Result<(), String> {
        let mut results = self.first_result.subscribe();
        let result = results.wait_for(Option::is_some).await;
        result.ok().and_then(|result| result.clone()).unwrap_or(Ok(()))
    }

    /// Applies the nodes of the start, and then keeps the copy current. Never returns.
    pub(super) async fn keep_applied(self: Arc<Self>, shared: Arc<Shared>) {
        let result = self.apply_at_start().await;
        // The start does not wait long for a leader. After that, only the log can tell of a refusal.
        if let Err(error) = &result
            && self.first_result.is_closed()
        {
            tracing::error!(error, "the configured nodes are not in use: correct them and reload");
        }
        self.first_result.send_replace(Some(result));

        loop {
            tokio::time::sleep(COPY_INTERVAL).await;
            let mut lists = self.lists.lock().await;
            let table = shared.table.load_full();
            let nodes = table.nodes();
            let is_outdated =
                |copy: &&mut StoredNodes| copy.nodes != nodes || copy.missing != table.missing();
            if let Some(copy) = lists.copy.as_mut().filter(is_outdated) {
                copy.nodes = nodes;
                copy.missing = table.missing().to_vec();
                self.save(copy).await;
            }
        }
    }

    /// Asks until a leader has applied or refused the nodes.
    async fn apply_at_start(&self) -> Result<(), String> {
        let apply = async || {
            self.check_release_of_leader().await?;
            self.apply(None, RETRY_DELAY).await
        };
        loop {
            match apply().await {
                Ok(()) => break,
                Err(LoadError::Refused(reason)) => return Err(reason),
                Err(LoadError::Failed(_)) => tokio::time::sleep(RETRY_DELAY).await,
            }
        }

        self.peers.catch_up().await;
        Ok(())
    }

    async fn check_release_of_leader(&self) -> Result<(), LoadError> {
        self.peers.await_leader().await;
        let told = self.peers.view.load().release.clone();
        let verdict = match told {
            Some(told) => release::check(Some(&told), true),
            None => status_report::check_release(&self.status_of_leader().await.map_err(LoadError::Failed)?),
        };
        verdict.map_err(|too_old| LoadError::Refused(too_old.to_string()))
    }

    async fn status_of_leader(&self) -> Result<serde_json::Value, String> {
        let call = Call::Api { method: "GET".to_owned(), target: "/status".to_owned(), masked: false };
        let pipe = self.peers.call(&Message::new(call, ""), RETRY_DELAY).await?;
        let (_, _, status) = pipe.whole_answer().await.ok_or("the leader did not respond")?;
        serde_json::from_slice(&status).map_err(|error| error.to_string())
    }

    /// Applies the nodes of a reloaded configuration.
    pub(super) async fn reload(&self, config: &Config, timeout: Duration) -> Result<(), LoadError> {
        self.apply(Some(request_for(config)), timeout).await
    }

    /// Those of the nodes `in_use` whose addresses this configuration changes.
    pub(super) async fn outdated(&self, in_use: Vec<Node>, config: &Config) -> Vec<Node> {
        let configured = self.lists.lock().await.request.configured.clone();
        let stored = StoredNodes { configured, nodes: in_use, ..StoredNodes::default() };
        addresses::outdated(&stored, &config.nodes, &config.moved_nodes)
    }

    /// Applies `request`, or else the one in use.
    async fn apply(&self, request: Option<StoredNodes>, timeout: Duration) -> Result<(), LoadError> {
        let mut lists = self.lists.lock().await;
        let request = request.unwrap_or_else(|| lists.request.clone());

        let call = Call::Configure {
            before: lists.copy.as_ref().map(text),
            now: text(&request),
            release: Some(release::own()),
        };
        let pipe = self.peers.call(&Message::new(call, ""), timeout).await.map_err(LoadError::Failed)?;
        let list = match pipe.whole_answer().await {
            Some((REFUSED, Some(reason), _)) => return Err(LoadError::Refused(reason)),
            Some((_, Some(reason), _)) => return Err(LoadError::Failed(reason)),
            Some((_, None, list)) => StoredNodes::from_json(&list).map_err(LoadError::Failed)?,
            None => return Err(LoadError::Failed("the leader did not respond".to_owned())),
        };

        let copy = StoredNodes { configured: request.configured.clone(), ..list };
        self.save(&copy).await;
        *lists = Lists { copy: Some(copy), request };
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
pub(super) async fn serve(
    nodes: &Nodes,
    pipe: Pipe,
    before: Option<String>,
    now: &str,
    release: Option<Release>,
) -> Option<()> {
    if let Err(too_old) = release::check(release.as_ref(), true) {
        return pipe.answer(REFUSED, Some(too_old.to_string()), "".into()).await;
    }

    let before = before.map(|before| StoredNodes::from_json(before.as_bytes())).transpose().ok()?;
    let request = StoredNodes::from_json(now.as_bytes()).ok()?;
    let adopted = nodes.adopt(before, &request.configured, &request.renamed).await;
    nodes.placed().await;
    nodes.sequencer.commit().await;
    match adopted {
        Ok(list) => pipe.answer(200, None, list.shared().into()).await,
        Err(ChangeError::Address(error)) => pipe.answer(REFUSED, Some(error.to_string()), "".into()).await,
        Err(error) => pipe.answer(500, Some(error.to_string()), "".into()).await,
    }
}
