//! Dispatches API calls to their handlers.

use std::sync::Arc;
use std::time::Duration;

use common::node::{Node, NodeId};
use common::queue::Sequence;
use http::{HeaderValue, StatusCode, Uri, header};
use replication::Command;
use serde_json::Value;
use tokio::time::{Instant, timeout_at};
use update_log::WriteFilter;

use super::call::{Call, NodeSelector};
use super::complete::finish_detached;
use super::counters::{self, Counters};
use super::envelope::{Content, Reply, dropped, listed};
use super::fault::Fault;
use super::nodes_json::NodeView;
use super::plan::{self, Plan};
use super::query::Query;
use super::queues::{in_order, queues};
use super::writes_json::{DivergenceView, WriteView};
use super::{
    Api, RequestContext, absent_nodes, clones, dead_letters, events, forward, help, info, logins,
    missing_nodes, patch, resend, roles, status, translations, verify, whole_log,
};
use crate::frontend::{Frontend, SequencerLink};
use crate::leader_client::LeaderClient;
use crate::sequencer::Sequencer;
use crate::sequencer::nodes::Nodes;
use crate::state::worker::Spawner;
use crate::upstream::table::NodeEntry;

/// How long a change to maintenance waits for the node. Callers, such as reception-agent, give up after 5 s.
const QUIET_TIMEOUT: Duration = Duration::from_secs(4);

/// Executes a call.
///
/// # Errors
/// If the call failed. A call that changes several things may have changed some of them.
pub(super) async fn handle(
    api: &Api,
    call: Call,
    body: &[u8],
    context: &RequestContext<'_>,
) -> Result<Reply, Fault> {
    let frontend = &api.frontend;
    let ok = |content| Reply::new(StatusCode::OK, content);
    Ok(match call {
        Call::Options(route) => {
            let mut reply = ok(Content::Empty);
            reply.headers.extend(HeaderValue::from_str(&route.allow()).map(|allow| (header::ALLOW, allow)));
            reply
        }
        Call::Info => ok(Content::Bare(info::info(&api.auth, context))),
        Call::List(section) => ok(Content::Text(help::text(section))),

        Call::LogIn => logins::log_in(api, context.head, body, context.peer).await?,
        Call::Session(session_ref) => logins::session(api, &session_ref, context.caller)?,
        Call::LogOut(session_ref) => logins::log_out(api, &session_ref, context.caller, context.peer)?,
        Call::Events => events::begin(api, context)?,

        // Each proxy keeps these for itself.
        Call::MetricsTable => ok(Content::Text(counters::table(&counted(frontend)))),
        Call::MetricsJson => ok(Content::Bare(counters::json(&counted(frontend)))),
        Call::ReadDivergences => verify::found(&frontend.shared),

        call => match &frontend.sequencer {
            SequencerLink::Local(nodes) => {
                let executor = Executor { nodes: nodes.clone(), spawner: api.spawner.clone(), peers: None };
                execute(&executor, call, &context.head.uri, body).await?
            }
            SequencerLink::Remote(peers) => {
                forward::ask_leader(&frontend.shared, peers, &call, context.head, body).await?
            }
        },
    })
}

/// Has the log and the nodes.
#[derive(Clone)]
pub struct Executor {
    /// The nodes.
    pub nodes: Arc<Nodes>,
    /// Runs `POST /verify` on a worker thread.
    pub spawner: Spawner,
    /// Set if the log is in Redis.
    pub peers: Option<Arc<LeaderClient>>,
}

/// Executes a call about the nodes or the log.
///
/// # Errors
/// As [`handle`].
pub(super) async fn execute(executor: &Executor, call: Call, uri: &Uri, body: &[u8]) -> Result<Reply, Fault> {
    let (nodes, sequencer) = (&executor.nodes, &executor.nodes.sequencer);
    let discard = Query::of(uri).on("discard");
    Ok(match call {
        Call::Options(_)
        | Call::Info
        | Call::List(_)
        | Call::MetricsTable
        | Call::MetricsJson
        | Call::LogIn
        | Call::Session(_)
        | Call::LogOut(_)
        | Call::Events
        | Call::ReadDivergences => return Err(Fault::UnknownPath(uri.path().to_owned())),
        Call::Nodes(selector) => list_nodes(nodes, &selector)?,
        Call::PutNode(id) => {
            let patch = patch::one(body)?;
            match missing_nodes::patch(nodes, &id, &patch).await? {
                Some(reply) => reply,
                None => change(nodes, move |nodes| plan::put(nodes, &id, &patch, discard)).await?,
            }
        }
        Call::PutNodes => {
            let items = patch::many(body)?;
            items.iter().try_for_each(|(id, patch)| missing_nodes::check_patch(nodes, id, patch))?;
            change(nodes, move |nodes| plan::put_all(nodes, &items, discard)).await?
        }
        Call::DeleteNodes(selector) => delete_nodes(nodes, selector, discard).await?,
        Call::AbsentNodes => absent_nodes::list(nodes).await,
        Call::ForgetNode(node) => absent_nodes::forget(nodes, node).await?,
        Call::Status => status::of_sequencer(nodes, executor.peers.as_deref()).await,
        Call::Pause(is_paused) => whole_log::pause(nodes, is_paused).await?,
        Call::Snapshot => whole_log::snapshot(sequencer).await?,
        Call::Queues => Reply::list(queues(sequencer)),
        Call::DiscardQueue(id) => discard_queue(nodes, id).await?,
        Call::Writes(filter) => writes(sequencer, filter).await?,
        Call::Write(sequence) => write(sequencer, sequence).await?,
        Call::DeadLetters(node) => dead_letters::list(sequencer, node.as_ref()).await?,
        Call::RetryDeadLetter { node, sequence, reorder } => {
            dead_letters::retry(nodes, node, sequence, reorder).await?
        }
        Call::RetryDeadLetters { node, reorder } => dead_letters::retry_all(nodes, node, reorder).await?,
        Call::DropDeadLetter(node, sequence) => dead_letters::remove(sequencer, node, sequence).await?,
        Call::Divergences => {
            let found = sequencer.log.divergences().await.map_err(|error| Fault::log(&error))?;
            Reply::list(found.into_iter().map(DivergenceView::from).collect())
        }
        Call::Verify => verify::ask_all(sequencer, &executor.spawner, body).await?,
        Call::Sync(node, from, repeats) => {
            resend::sync(nodes, &node, from, repeats).await?;
            queue_of(sequencer, &node)
        }
        Call::Drain(node) => drain(nodes, node).await?,
        Call::Vouch(node) => roles::vouch(nodes, &node).await?,
        Call::MakePrimary(node) => roles::assign(nodes, &node, Command::MakePrimary).await?,
        Call::Translations(node) => translations::export(nodes, node).await?,
        Call::BeginClone { from, to } => clones::begin(nodes, from, to).await?,
        Call::FinishClone(node) => clones::finish(nodes, node).await?,
        Call::GiveUpClone(node) => clones::give_up(nodes, node).await?,
        Call::DropDeadLetters(node) => dead_letters::remove_all(sequencer, node).await?,
    })
}

fn list_nodes(nodes: &Nodes, selector: &NodeSelector) -> Result<Reply, Fault> {
    let table = nodes.shared.table.load();
    let chosen = in_order(&nodes.shared, &table).into_iter().filter(|entry| selector.takes(&entry.node.id));
    let unlisted = table.unlisted().filter(|node| selector.takes(&node.id)).map(NodeView::of_unlisted);
    let records: Vec<NodeView> = chosen.map(|entry| NodeView::new(nodes, entry)).chain(unlisted).collect();
    if records.is_empty() && *selector != NodeSelector::All {
        return Err(Fault::no_record());
    }
    Ok(Reply::list(records))
}

async fn delete_nodes(nodes: &Arc<Nodes>, selector: NodeSelector, discard: bool) -> Result<Reply, Fault> {
    let table = nodes.shared.table.load_full();
    let takes_listed = table.entries().iter().any(|entry| selector.takes(&entry.node.id));
    let takes_unlisted = table.unlisted().any(|node| selector.takes(&node.id));

    // The listed nodes come first, because their removal may be refused.
    let reply = if takes_listed || !takes_unlisted {
        let selector = selector.clone();
        change(nodes, move |nodes| plan::delete(nodes, &selector, discard)).await?
    } else {
        Reply::new(StatusCode::OK, Content::Wrapped(dropped(0)))
    };

    missing_nodes::dismiss(nodes, selector).await?;
    Ok(reply)
}

async fn change(
    nodes: &Arc<Nodes>,
    mut plan: impl FnMut(&[Node]) -> Result<Plan, Fault> + Send + 'static,
) -> Result<Reply, Fault> {
    let own = nodes.clone();
    let work = async move {
        let mut planned = Plan::default();
        let made = own.change(|nodes| {
            let mut plan = plan(nodes)?;
            let change = std::mem::take(&mut plan.change);
            planned = plan;
            Ok(change)
        });
        let changed = made.await.map_err(Fault::from)?;
        Ok::<_, Fault>((planned, changed.discarded))
    };
    let (planned, discarded) = finish_detached(work).await??;
    Ok(changed(&planned, discarded, still_busy(nodes, &planned).await))
}

/// Waits for the nodes that the call has put in maintenance to be quiet. Returns those that are not.
async fn still_busy(nodes: &Nodes, plan: &Plan) -> Vec<String> {
    let (deadline, mut busy) = (Instant::now() + QUIET_TIMEOUT, Vec::new());
    for node in plan.echo.iter().filter(|node| node.active && node.maintenance) {
        if timeout_at(deadline.max(Instant::now() + QUIET_TIMEOUT / 100), nodes.quiet(&node.id))
            .await
            .is_err()
        {
            busy.push(node.id.to_string());
        }
    }
    busy
}

fn changed(plan: &Plan, discarded: u64, busy: Vec<String>) -> Reply {
    let mut data = if plan.status == StatusCode::OK {
        dropped(discarded)
    } else {
        let views: Vec<NodeView> = plan.echo.iter().map(NodeView::from).collect();
        let mut data = listed(&views);
        if let (true, Value::Object(map)) = (plan.ends_queue, &mut data) {
            // Keys are in alphabetical order.
            map.shift_insert(0, "discarded".to_owned(), discarded.into());
        }
        data
    };
    if let (false, Value::Object(map)) = (busy.is_empty(), &mut data) {
        map.shift_insert(0, "busy".to_owned(), busy.into());
        map.insert(
            "warning".to_owned(),
            "The busy nodes are still working on a write. Repeat the request before you stop or copy them"
                .into(),
        );
    }
    Reply::new(plan.status, Content::Wrapped(data))
}

fn counted(frontend: &Frontend) -> Vec<(NodeId, Counters)> {
    let table = frontend.shared.table.load();
    let count = |entry: &NodeEntry| {
        let queue = frontend.sequencer.queue(&entry.node.id);
        (entry.node.id.clone(), Counters::new(&entry.node_state, queue.as_ref()))
    };
    in_order(&frontend.shared, &table).into_iter().map(count).collect()
}

async fn discard_queue(nodes: &Arc<Nodes>, id: NodeId) -> Result<Reply, Fault> {
    let nodes = nodes.clone();
    let work = async move { nodes.discard(&id).await };
    let discarded = finish_detached(work).await?.map_err(|error| Fault::log(&error))?;
    Ok(Reply::new(StatusCode::OK, Content::Wrapped(dropped(discarded))))
}

/// 202 with the queue of one node.
fn queue_of(sequencer: &Sequencer, id: &NodeId) -> Reply {
    let own = queues(sequencer).into_iter().filter(|queue| queue.node() == id.as_str()).collect::<Vec<_>>();
    Reply::new(StatusCode::ACCEPTED, Content::Wrapped(listed(&own)))
}

async fn drain(nodes: &Arc<Nodes>, id: NodeId) -> Result<Reply, Fault> {
    let (own, node) = (nodes.clone(), id.clone());
    match finish_detached(async move { own.drain(&node).await }).await?.map_err(Fault::from)? {
        Some(true) => Ok(queue_of(&nodes.sequencer, &id)),
        Some(false) => Err(Fault::inactive(&id)),
        None => Err(Fault::no_record()),
    }
}

async fn writes(sequencer: &Sequencer, filter: WriteFilter) -> Result<Reply, Fault> {
    let found = sequencer.log.list(filter).await.map_err(|error| Fault::log(&error))?;
    Ok(Reply::list(found.into_iter().map(WriteView::from).collect()))
}

async fn write(sequencer: &Sequencer, sequence: Sequence) -> Result<Reply, Fault> {
    let found = sequencer.log.status(sequence).await.map_err(|error| Fault::log(&error))?;
    let status = found
        .ok_or_else(|| Fault::no_such(format!("Write {sequence} is not in the log; it may have expired")))?;
    Ok(Reply::list(vec![WriteView::from(status)]))
}
