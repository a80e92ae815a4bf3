//! Parses the method, path and query of a request into a [`Call`].

use common::node::NodeId;
use common::queue::Sequence;
use http::{Method, Uri};
use update_log::{DeliveryState, WriteFilter};

use super::fault::Fault;
use super::query::{Query, address};
use super::resend::Repeats;
use super::routes::{Resource, Route, Section, find};

/// Number of writes listed if the query has no `limit`.
const DEFAULT_LIMIT: usize = 100;
/// Maximum number of writes listed.
const MAX_LIMIT: usize = 1000;

/// A call of the API.
#[derive(Debug)]
pub(super) enum Call {
    /// Lists the allowed methods of a route.
    Options(&'static Route),
    /// Release and runtime.
    Info,
    /// The help, or a part of it.
    List(Section),
    /// Counters as a table.
    MetricsTable,
    /// Counters as JSON.
    MetricsJson,
    /// Logs in with a user name and password.
    LogIn,
    /// Shows the user of a session.
    Session(SessionRef),
    /// Ends a session.
    LogOut(SessionRef),
    /// Lists nodes.
    Nodes(NodeSelector),
    /// Adds or changes one node.
    PutNode(NodeId),
    /// Adds or changes several nodes.
    PutNodes,
    /// Removes nodes.
    DeleteNodes(NodeSelector),
    /// Lists the nodes without a queue, of which the log keeps something.
    AbsentNodes,
    /// Removes what the log keeps of such a node.
    ForgetNode(NodeId),
    /// Says whether a machine can be lost now.
    Status,
    /// Begins or ends a pause of all writes.
    Pause(bool),
    /// Makes a snapshot of a log in files.
    Snapshot,
    /// Lists all queues.
    Queues,
    /// Drops a node's pending writes.
    DiscardQueue(NodeId),
    /// Lists the newest writes.
    Writes(WriteFilter),
    /// Shows one write.
    Write(Sequence),
    /// Lists writes that nodes answered differently.
    Divergences,
    /// Lists reads that nodes answered differently.
    ReadDivergences,
    /// Sends a read to all nodes, and compares their answers.
    Verify,
    /// Opens an event stream.
    Events,
    /// Lists dead letters, all or those of one node.
    DeadLetters(Option<NodeId>),
    /// Retries a dead letter; with `reorder`, even if a later write overtook it.
    RetryDeadLetter { node: NodeId, sequence: Sequence, reorder: bool },
    /// Retries all dead letters, or those of one node.
    RetryDeadLetters { node: Option<NodeId>, reorder: bool },
    /// Resends the log to a node, starting at this write, or at the oldest one if `None`.
    Sync(NodeId, Option<Sequence>, Repeats),
    /// Stops reads on a node, and puts it in maintenance once it has the writes that are pending now.
    Drain(NodeId),
    /// Declares a node to be in sync.
    Vouch(NodeId),
    /// Makes a node primary.
    MakePrimary(NodeId),
    /// Exports a node's table of values.
    Translations(NodeId),
    /// Starts a clone: copies the data of one node to another.
    BeginClone { from: NodeId, to: NodeId },
    /// Finishes a clone whose data has been copied.
    FinishClone(NodeId),
    /// Cancels a clone.
    GiveUpClone(NodeId),
    /// Drops one dead letter.
    DropDeadLetter(NodeId, Sequence),
    /// Drops all dead letters, or those of one node.
    DropDeadLetters(Option<NodeId>),
}

/// The session that a request refers to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SessionRef {
    /// The session with this token.
    Token(String),
    /// The session in the request's cookie.
    Cookie,
}

/// The nodes that a request refers to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum NodeSelector {
    /// All nodes.
    All,
    /// All nodes on this host (IPv6 without brackets).
    Host(String),
    /// A single node.
    One(NodeId),
}

impl NodeSelector {
    /// Whether the selector matches this node.
    pub(super) fn takes(&self, id: &NodeId) -> bool {
        match self {
            Self::All => true,
            Self::Host(host) => id.host() == host,
            Self::One(one) => one == id,
        }
    }
}

impl Call {
    /// Whether it changes anything.
    pub(super) fn changes(&self) -> bool {
        match self {
            Self::PutNode(_) | Self::PutNodes | Self::DeleteNodes(_) | Self::DiscardQueue(_) => true,
            Self::RetryDeadLetter { .. } | Self::RetryDeadLetters { .. } => true,
            Self::DropDeadLetter(..) | Self::DropDeadLetters(_) | Self::Sync(..) | Self::Drain(_) => true,
            Self::BeginClone { .. } | Self::FinishClone(_) | Self::GiveUpClone(_) => true,
            Self::Vouch(_) | Self::MakePrimary(_) | Self::ForgetNode(_) => true,
            Self::Pause(_) | Self::Snapshot => true,
            // It changes nothing, but shows the sessions and tokens of clients.
            Self::Translations(_) => true,
            // It changes nothing here, but lets the caller send requests to the nodes.
            Self::Verify => true,
            Self::Options(_) | Self::Info | Self::List(_) | Self::MetricsTable | Self::MetricsJson => false,
            // These have their own rules: a caller who logs in is not authenticated yet.
            Self::LogIn | Self::Session(_) | Self::LogOut(_) => false,
            Self::Divergences | Self::ReadDivergences | Self::Events | Self::Status | Self::AbsentNodes => {
                false
            }
            Self::Nodes(_) | Self::Queues | Self::Writes(_) | Self::Write(_) | Self::DeadLetters(_) => false,
        }
    }

    /// Whether the call is a read that shows requests of clients, in a list or in events.
    pub(super) fn shows_requests(&self) -> bool {
        self.lists_requests() || matches!(self, Self::Events)
    }

    /// Whether the response is a list of clients' requests.
    pub(super) fn lists_requests(&self) -> bool {
        matches!(
            self,
            Self::Writes(_)
                | Self::Write(_)
                | Self::DeadLetters(_)
                | Self::Divergences
                | Self::ReadDivergences
        )
    }

    /// Whether the request's body is read.
    pub(super) fn takes_body(&self) -> bool {
        matches!(self, Self::PutNode(_) | Self::PutNodes | Self::Verify | Self::LogIn)
    }

    /// Parses a request.
    ///
    /// # Errors
    /// When there is no such route or method, or a parameter is wrong.
    pub(super) fn parse(method: &Method, uri: &Uri) -> Result<Self, Fault> {
        let (route, parts) = find(uri.path()).ok_or_else(|| Fault::UnknownPath(uri.path().to_owned()))?;
        if route.options && method == Method::OPTIONS {
            return Ok(Self::Options(route));
        }
        let method = if method == Method::HEAD { "GET" } else { method.as_str() };
        if !route.verbs.iter().any(|verb| verb.method == method) {
            return Err(Fault::Method(route));
        }
        let part = |place: usize| parts.get(place).map_or("", String::as_str);
        let query = Query::of(uri);
        Ok(match (route.resource, method) {
            (Resource::Info, _) => Self::Info,
            (Resource::List(section), _) => Self::List(section),
            (Resource::Metrics, _) => metrics(&query)?,
            (Resource::Login, _) => Self::LogIn,
            (Resource::Session, _) => Self::Session(session_ref(part(0))?),
            (Resource::Logout, _) => Self::LogOut(session_ref(part(0))?),
            (Resource::Nodes, "PUT") => Self::PutNodes,
            (Resource::Node, "PUT") => Self::PutNode(node(part(0), part(1))?),
            (Resource::Nodes, "DELETE") => Self::DeleteNodes(NodeSelector::All),
            (Resource::Host, "DELETE") => Self::DeleteNodes(NodeSelector::Host(host(part(0))?)),
            (Resource::Node, "DELETE") => Self::DeleteNodes(NodeSelector::One(node(part(0), part(1))?)),
            (Resource::Nodes, _) => Self::Nodes(NodeSelector::All),
            (Resource::Host, _) => Self::Nodes(NodeSelector::Host(host(part(0))?)),
            (Resource::Node, _) => Self::Nodes(NodeSelector::One(node(part(0), part(1))?)),
            (Resource::AbsentNodes, _) => Self::AbsentNodes,
            (Resource::AbsentNode, _) => Self::ForgetNode(address(":node", part(0))?),
            (Resource::Status, _) => Self::Status,
            (Resource::Pause, method) => Self::Pause(method == "POST"),
            (Resource::Snapshot, _) => Self::Snapshot,
            (Resource::Queues, _) => Self::Queues,
            (Resource::Queue, _) => Self::DiscardQueue(address(":node", part(0))?),
            (Resource::Writes, _) => Self::Writes(filter(&query)?),
            (Resource::Write, _) => Self::Write(sequence(part(0))?),
            (Resource::Divergences, _) => Self::Divergences,
            (Resource::ReadDivergences, _) => Self::ReadDivergences,
            (Resource::Verify, _) => Self::Verify,
            (Resource::Events, _) => Self::Events,
            (Resource::Sync, _) => Self::Sync(node(part(0), part(1))?, from(&query)?, Repeats::of(&query)?),
            (Resource::Drain, _) => Self::Drain(node(part(0), part(1))?),
            (Resource::InSync, _) => Self::Vouch(node(part(0), part(1))?),
            (Resource::Primary, _) => Self::MakePrimary(node(part(0), part(1))?),
            (Resource::Translations, _) => Self::Translations(node(part(0), part(1))?),
            (Resource::Clone, "DELETE") => Self::GiveUpClone(node(part(0), part(1))?),
            (Resource::Clone, _) => Self::BeginClone { to: node(part(0), part(1))?, from: source(&query)? },
            (Resource::CloneDone, _) => Self::FinishClone(node(part(0), part(1))?),
            (Resource::DeadLetters, "DELETE") => Self::DropDeadLetters(query.node()?),
            (Resource::DeadLetters, _) => Self::DeadLetters(query.node()?),
            (Resource::RetryDeadLetters, _) => {
                Self::RetryDeadLetters { node: query.node()?, reorder: query.on("reorder") }
            }
            (Resource::DeadLetter, _) => Self::DropDeadLetter(address(":node", part(0))?, sequence(part(1))?),
            (Resource::RetryDeadLetter, _) => Self::RetryDeadLetter {
                node: address(":node", part(0))?,
                sequence: sequence(part(1))?,
                reorder: query.on("reorder"),
            },
        })
    }
}

fn session_ref(text: &str) -> Result<SessionRef, Fault> {
    if text == "cookie" {
        return Ok(SessionRef::Cookie);
    }
    if !text.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return Err(Fault::bad_token());
    }
    Ok(SessionRef::Token(text.to_owned()))
}

fn metrics(query: &Query) -> Result<Call, Fault> {
    match query.get("format") {
        Some("table") => Ok(Call::MetricsTable),
        Some("json") => Ok(Call::MetricsJson),
        _ => Err(Fault::unrecognized(
            "format",
            "Use table or json; without a query /metrics is in Prometheus' format",
        )),
    }
}

/// Parses a host into the form that node ids use: without brackets.
fn host(text: &str) -> Result<String, Fault> {
    // The port does not matter: only the host is used.
    NodeId::new(text, 1).map(|id| id.host().to_owned()).map_err(Fault::node)
}

fn node(host: &str, port: &str) -> Result<NodeId, Fault> {
    let bad =
        || Fault::unrecognized(":port", format!("'{port}' is not a port: use a number from 1 to 65535"));
    // Only digits: `parse` alone would accept a sign.
    if !port.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(bad());
    }
    let port = port.parse::<u16>().map_err(|_| bad())?;
    if port == 0 {
        return Err(Fault::zero(":port"));
    }
    NodeId::new(host, port).map_err(Fault::node)
}

fn sequence(text: &str) -> Result<Sequence, Fault> {
    let digits = text.bytes().all(|byte| byte.is_ascii_digit());
    let number = text.parse::<u64>().ok().filter(|_| digits);
    let bad = || {
        Fault::unrecognized(
            ":sequence",
            format!("'{text}' is not a sequence: use the number in Spawn-Sequence"),
        )
    };
    number.map(Sequence).ok_or_else(bad)
}

/// The first write to send; `None` for the first one that the log holds.
fn from(query: &Query) -> Result<Option<Sequence>, Fault> {
    match query.get("from") {
        Some("start") => Ok(None),
        Some(text) => sequence(text).ok().filter(|from| from.0 > 0).map(Some).ok_or_else(bad_from),
        None => Err(bad_from()),
    }
}

/// The source node of a clone.
fn source(query: &Query) -> Result<NodeId, Fault> {
    let info = "Use the HOST:PORT of the source node";
    query.get("from").ok_or_else(|| Fault::unrecognized("from", info)).and_then(|text| address("from", text))
}

fn bad_from() -> Fault {
    Fault::unrecognized("from", "Use the sequence of the first write to send, or start")
}

fn filter(query: &Query) -> Result<WriteFilter, Fault> {
    let limit = match query.get("limit").map(str::parse::<usize>) {
        None => DEFAULT_LIMIT,
        Some(Ok(limit @ 1..)) => limit.min(MAX_LIMIT),
        Some(_) => return Err(Fault::unrecognized("limit", format!("Use a number from 1 to {MAX_LIMIT}"))),
    };
    let state = query.get("state").map(state).transpose()?;
    Ok(WriteFilter { node: query.node()?, state, limit })
}

fn state(name: &str) -> Result<DeliveryState, Fault> {
    use DeliveryState::{Dead, Delivered, Discarded, Pending, Rejected};
    let known =
        [Pending, Delivered, Dead, Discarded, Rejected].into_iter().find(|state| state.as_str() == name);
    known.ok_or_else(|| Fault::unrecognized("state", "Use pending, delivered, dead, discarded or rejected"))
}

#[cfg(test)]
mod tests;
