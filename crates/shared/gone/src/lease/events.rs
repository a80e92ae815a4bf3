//! The interface of the lease's state machine: its inputs, the commands that it returns, and its public state.

use std::time::Duration;

use super::rules::{Reply, Request, Standing};

/// Identifies a request. A contender never uses one twice.
pub type RequestId = u64;

/// An input of the state machine.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// Time has passed.
    Tick,
    /// A session with the store was established.
    Connected,
    /// Connecting failed, or the session broke.
    Disconnected,
    /// The store responded to a request.
    Answered {
        /// The id from [`Command::Send`].
        id: RequestId,
        /// The response.
        reply: Reply,
    },
    /// The store reported that the record changed: renewed, released or deleted.
    Changed,
    /// The child is unhealthy or has ended. Release the lease when it is dead, and contend again after a pause.
    GiveUp {
        /// How long to wait before contending again.
        pause: Duration,
    },
    /// Release the lease when the child is dead, and stop contending.
    Stop,
    /// The child and all its descendants are dead, or it never started.
    ChildDead,
}

/// What the caller must do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Open a session with the store.
    Dial,
    /// Close the session, even if a request is pending.
    Hangup,
    /// Send this request to the store. Pass the response as [`Input::Answered`] with the same id.
    Send {
        /// Identifies the request.
        id: RequestId,
        /// The request.
        request: Request,
    },
    /// Set the guard's deadlines: SIGTERM at `stop_at`, SIGKILL at `kill_at`, until the next such command. A
    /// time in the past means immediately.
    Arm {
        /// When to send SIGTERM.
        stop_at: Duration,
        /// When to send SIGKILL.
        kill_at: Duration,
    },
    /// Start the child. Its deadlines have already been set.
    Start {
        /// The fencing token.
        token: u64,
    },
}

/// Why contending ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// The caller stopped it, or a [`once`](super::Lease::once) contender is done.
    Stopped,
    /// Other contenders use the same id with a different expiry.
    OtherExpiry {
        /// The expiry in the record.
        recorded: Duration,
    },
}

/// State of the lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    /// Another runner holds it, or its state is unknown.
    Waiting {
        /// The lease's status in the store's last response. `None` before the first one, and while the store cannot
        /// be reached.
        standing: Option<Standing>,
        /// The holder's address for messages; empty when unknown.
        holder: String,
    },
    /// Backing off after giving up the lease.
    Away {
        /// When it contends again.
        until: Duration,
    },
    /// Held: the child may run and its work be acknowledged.
    Held {
        /// The fencing token.
        token: u64,
        /// When the child gets SIGTERM if no renewal succeeds. Nothing may be acknowledged from then on.
        stop_at: Duration,
        /// When the child must be dead if no renewal succeeds. It moves with each renewal.
        deadline: Duration,
    },
    /// The child is being stopped; nothing may be acknowledged any more.
    Stopping {
        /// The fencing token.
        token: u64,
        /// When it must be dead.
        deadline: Duration,
    },
    /// The child is dead, and the lease is being released.
    Releasing,
    /// Contending has ended.
    Ended(End),
}
