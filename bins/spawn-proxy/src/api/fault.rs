//! API errors, with the JSON shape and wording that clients of the legacy program expect.

use std::fmt::Display;

use common::node::{NodeId, NodeIdError};
use common::queue::Sequence;
use daemon::http::BodyFault;
use http::StatusCode;
use serde_json::{Value, json};
use update_log::LogError;

use super::routes::Route;
use crate::refusal::Refusal;
use crate::sequencer::nodes::addresses::AddressError;
use crate::sequencer::nodes::clone::CloneError;
use crate::sequencer::nodes::{ChangeError, IdleError};

/// Why a call failed.
#[derive(Debug)]
pub(super) enum Fault {
    /// No route has this path.
    UnknownPath(String),
    /// The route has no such method.
    Method(&'static Route),
    /// A valid token or login is missing.
    Unauthorized(&'static str),
    /// The answer to a failed login, without the envelope.
    Login(Refusal),
    /// The change would remove nodes that have pending writes. Holds the count per node.
    Waiting(Vec<(NodeId, u64)>),
    /// The log no longer holds the requested writes. Holds the oldest available sequence.
    Trimmed(Sequence),
    /// Anything else.
    Refused(Refusal),
}

impl Fault {
    /// An error with this status.
    pub(super) fn new(status: StatusCode, message: impl Into<String>, info: impl Into<String>) -> Self {
        Self::Refused(Refusal::new(status, message, info))
    }

    /// 400.
    pub(super) fn bad(message: impl Into<String>, info: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message, info)
    }

    /// 404 for a node or host that is not in the list.
    pub(super) fn no_record() -> Self {
        Self::no_such("Please add a record(s) before using")
    }

    /// 404 that names the unknown node, for calls that involve several.
    pub(super) fn unlisted(id: &NodeId) -> Self {
        Self::no_such(format!("{id} is not in the list of nodes"))
    }

    /// 404 for anything else that does not exist.
    pub(super) fn no_such(info: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "Record(s) not found", info)
    }

    /// 400 for an invalid part of the URL or the body.
    pub(super) fn unrecognized(what: impl Display, info: impl Into<String>) -> Self {
        Self::bad(format!("Could not recognize {what} parameter"), info)
    }

    /// 400 for an invalid body.
    pub(super) fn body(info: impl Into<String>) -> Self {
        Self::bad("Could not recognize parameters", info)
    }

    /// 400 for an empty string.
    pub(super) fn empty(what: &str) -> Self {
        Self::bad(
            format!("The parameter '{what}' could not be empty"),
            "Please apply a non-empty value to the data",
        )
    }

    /// 400 for port 0.
    pub(super) fn zero(what: &str) -> Self {
        let info = "Please apply a non-zero value to the data";
        Self::bad(format!("The parameter '{what}' could not be zero value"), info)
    }

    /// 400 for an invalid host name.
    pub(super) fn host(host: &str) -> Self {
        Self::unrecognized(host, format!("{host} parameter is not alpha-numeric"))
    }

    /// 400 for an invalid node address, with the reason.
    pub(super) fn node(error: NodeIdError) -> Self {
        match error {
            NodeIdError::EmptyHost => Self::empty("host"),
            NodeIdError::Host(host) | NodeIdError::Length(host) => Self::host(&host),
            NodeIdError::Port(_) | NodeIdError::NoPort(_) => Self::unrecognized(":port", error.to_string()),
        }
    }

    /// 400 for text that cannot be a token.
    pub(super) fn bad_token() -> Self {
        Self::Login(Refusal::new(
            StatusCode::BAD_REQUEST,
            "Could not recognize :token parameter",
            "A token has only letters and digits",
        ))
    }

    /// 409: the node already has a later write that must not come before this one.
    pub(super) fn overtaken(sequence: Sequence, by: Sequence) -> Self {
        let info = format!(
            "Write {by} must come after {sequence} (with --ordering global, every later write must): repeat the request with ?reorder=true to send {sequence} anyway"
        );
        Self::new(StatusCode::CONFLICT, "A later write was already delivered there", info)
    }

    /// 409: a retry could give the node a second copy of this write.
    pub(super) fn may_be_applied(sequence: Sequence) -> Self {
        let info = format!(
            "Write {sequence} is not idempotent, so it is not sent again: delete the dead letter, and if the service lacks the write, send it through the proxy again"
        );
        Self::new(StatusCode::CONFLICT, "The node may have applied the write", info)
    }

    /// 503: the maximum number of event streams is open.
    pub(super) fn too_many_streams(most: usize) -> Self {
        let info = format!("At most {most} event streams can be open at once: close one, or poll the lists");
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "Too many event streams are open", info)
    }

    /// 409: the node is inactive, so nothing is sent to it.
    pub(super) fn inactive(id: &NodeId) -> Self {
        Self::new(StatusCode::CONFLICT, "The node is not active", format!("Activate {id} first"))
    }

    /// 409 if the node is inactive, 503 if its deliverer was replaced in the meantime.
    pub(super) fn not_idle(error: IdleError, id: &NodeId) -> Self {
        let moved = "The deliveries to the node were interrupted";
        match error {
            IdleError::Inactive => Self::inactive(id),
            IdleError::Interrupted => Self::new(
                StatusCode::SERVICE_UNAVAILABLE,
                moved,
                "The request may or may not have taken effect: check, and repeat it if needed",
            ),
        }
    }

    /// A clone could not be started or finished.
    pub(super) fn not_cloned(error: &CloneError) -> Self {
        let (message, info) = match error {
            CloneError::Unknown(id) => return Self::unlisted(id),
            CloneError::NotIdle(id, error) => return Self::not_idle(*error, id),
            CloneError::Log(error) => return Self::log(error),
            CloneError::Active(id) => (
                "The node is active, and its data would be overwritten",
                format!("Deactivate {id} first, with ?discard=true if it has pending writes"),
            ),
            CloneError::Twin(to, twin) => (
                "The node is another address of an active one, whose data would be overwritten",
                format!("{to} is the same server as {twin}: list it once"),
            ),
            CloneError::Busy(from, to) => (
                "One of the nodes is parked, or takes part in another clone",
                format!("Look at the queues of {from} and {to}"),
            ),
            CloneError::None(id) => (
                "No clone to the node is under way",
                format!("It never started, or has ended; if it failed, the record of {id} says why"),
            ),
            CloneError::NotReady(from) => (
                "The data cannot be copied yet",
                format!("{from} still gets writes from before the clone: wait until the state is copying"),
            ),
            CloneError::Filling(id) => (
                "The node is being filled with another one's data",
                format!("Call /nodes/{}/{}/clone/done once the data is copied", id.host(), id.port()),
            ),
            CloneError::Changed(_) => (
                "The source node got writes during the copy",
                "The copy is inconsistent and the clone was cancelled: start it again".to_owned(),
            ),
        };
        Self::new(StatusCode::CONFLICT, message, info)
    }

    /// The update log failed or refused.
    pub(super) fn log(error: &LogError) -> Self {
        match error {
            LogError::Node(id) => {
                Self::no_such(format!("No writes are kept for {id}: it is unknown or inactive"))
            }
            LogError::Copied(id) => Self::new(
                StatusCode::CONFLICT,
                "The data of the node is being copied",
                format!("Wait for the clone from {id} to finish, or cancel it"),
            ),
            LogError::Closed => Self::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "The update log is closed",
                "The proxy is shutting down",
            ),
            LogError::Disk { .. } | LogError::Damaged { .. } => {
                Self::new(StatusCode::INTERNAL_SERVER_ERROR, "The update log failed", error.to_string())
            }
        }
    }

    pub(super) fn status(&self) -> StatusCode {
        match self {
            Self::UnknownPath(_) => StatusCode::NOT_FOUND,
            Self::Method(_) => StatusCode::METHOD_NOT_ALLOWED,
            Self::Unauthorized(_) => StatusCode::UNAUTHORIZED,
            Self::Waiting(_) => StatusCode::CONFLICT,
            Self::Trimmed(_) => StatusCode::GONE,
            Self::Login(refusal) | Self::Refused(refusal) => refusal.status,
        }
    }

    /// The JSON of the body. Keys are in alphabetical order, as everywhere in this API.
    pub(super) fn data(&self) -> Value {
        match self {
            Self::UnknownPath(path) => json!({ "Message": {
                "Error": format!("Method not found for {path}"),
                "Information": "Please see list of the methods by using /list",
            }}),
            Self::Waiting(nodes) => waiting(nodes),
            Self::Trimmed(first) => trimmed(*first),
            Self::Method(_) => Refusal::new(self.status(), "Method Not Allowed", "").json(),
            Self::Unauthorized(info) => Refusal::new(self.status(), "Not authorized", *info).json(),
            Self::Login(refusal) | Self::Refused(refusal) => refusal.json(),
        }
    }
}

fn waiting(nodes: &[(NodeId, u64)]) -> Value {
    let total: u64 = nodes.iter().map(|(_, pending)| pending).sum();
    let list: Vec<Value> =
        nodes.iter().map(|(id, pending)| json!({ "node": id.as_str(), "pending": pending })).collect();
    json!({
        "error": StatusCode::CONFLICT.as_u16(),
        "info": "Wait until they are delivered, set maintenance instead, or repeat the request with ?discard=true to drop them",
        "message": format!("The change would discard {total} write(s) that wait for {} node(s)", nodes.len()),
        "nodes": list,
        "success": false,
    })
}

fn trimmed(first: Sequence) -> Value {
    json!({
        "error": StatusCode::GONE.as_u16(),
        "first": first.0,
        "info": format!("The oldest write in the log is {first}. If the node lacks earlier ones, clone another node to it"),
        "message": "The update log does not go back that far",
        "success": false,
    })
}

impl From<BodyFault> for Fault {
    fn from(fault: BodyFault) -> Self {
        let message = match fault {
            BodyFault::TooLarge { .. } => "The body is too large",
            BodyFault::TooSlow { .. } => "The body did not come in time",
            BodyFault::EndedEarly(_) => "Could not recognize parameters",
            BodyFault::BufferFull { .. } => "Too many bodies are being received",
        };
        Self::Refused(Refusal::new(fault.status(), message, fault.to_string()).closing())
    }
}

impl From<ChangeError<Fault>> for Fault {
    fn from(error: ChangeError<Fault>) -> Self {
        match error {
            ChangeError::Refused(fault) => fault,
            ChangeError::WouldDiscard(nodes) => Self::Waiting(nodes),
            ChangeError::Log(error) => Self::log(&error),
            ChangeError::Clone(error) => Self::not_cloned(&error),
            ChangeError::Address(error @ AddressError::Twins(..)) => {
                Self::new(StatusCode::CONFLICT, "The node is listed under another address", error.to_string())
            }
            ChangeError::Address(error) => {
                Self::new(StatusCode::CONFLICT, "A translation table prevents the change", error.to_string())
            }
            ChangeError::Store(error) => {
                let message = "The change could not be stored, so it was not made";
                let info = format!("Writing the nodes to the data directory failed: {error}");
                Self::new(StatusCode::INTERNAL_SERVER_ERROR, message, info)
            }
        }
    }
}
