//! Operations of the batch script, each with the caller that waits for its result. Pure except for the
//! channels.

use common::node::NodeId;
use tokio::sync::oneshot;

use crate::{AppendError, Appended, LogError, NewWrite};

/// One operation.
pub(super) struct Op {
    pub(super) kind: &'static str,
    pub(super) args: Vec<Vec<u8>>,
    pub(super) then: OnResult,
}

/// What to do with the result.
pub(super) enum OnResult {
    /// An append: puts it into memory and answers.
    Append(Box<PendingAppend>),
    /// Answers with the fields of the result.
    Reply(oneshot::Sender<Result<Vec<String>, LogError>>),
    /// No caller waits for it.
    Record { node: NodeId, token: u64, sequence: u64 },
}

/// An append that waits for its result.
pub(super) struct PendingAppend {
    pub(super) write: NewWrite,
    pub(super) size: u64,
    /// `None` once its caller got the error that the result is unknown.
    pub(super) reply: Option<oneshot::Sender<Result<Appended, AppendError>>>,
}

/// Encodes a number as a script argument.
pub(super) fn number(number: u64) -> Vec<u8> {
    number.to_string().into_bytes()
}

impl Op {
    /// An operation whose caller waits for the result.
    pub(super) fn with_reply(
        kind: &'static str,
        args: Vec<Vec<u8>>,
    ) -> (Self, oneshot::Receiver<Result<Vec<String>, LogError>>) {
        let (reply, result) = oneshot::channel();
        (Self { kind, args, then: OnResult::Reply(reply) }, result)
    }

    /// Its approximate size on the wire.
    pub(super) fn bytes(&self) -> usize {
        self.args.iter().map(|arg| arg.len() + 16).sum()
    }

    /// Whether it changes which nodes the following appends are for.
    pub(super) fn is_alone(&self) -> bool {
        matches!(self.kind, "subscribe" | "unsubscribe" | "rename" | "carry_out" | "cloned")
    }

    /// Fails an operation that was not executed and never will be.
    pub(super) fn refuse(self, error: &LogError) {
        match self.then {
            OnResult::Append(append) => {
                if let Some(reply) = append.reply {
                    let _ = reply.send(Err(AppendError::Log(error.clone())));
                }
            }
            OnResult::Reply(reply) => drop(reply.send(Err(error.clone()))),
            OnResult::Record { .. } => {}
        }
    }
}

/// Operations that are sent together, and resent until their result is known.
pub(super) struct Batch {
    /// Batches are numbered consecutively.
    pub(super) number: u64,
    /// Each with its id, which the result refers to.
    pub(super) ops: Vec<(u64, Op)>,
}

impl Batch {
    /// Whether a caller still waits for one of its results.
    pub(super) fn is_awaited(&self) -> bool {
        self.ops.iter().any(|(_, op)| match &op.then {
            OnResult::Append(append) => append.reply.is_some(),
            OnResult::Reply(reply) => !reply.is_closed(),
            OnResult::Record { .. } => false,
        })
    }

    /// Tells waiting callers that the result is unknown. Their appends are not resent, but may have been
    /// executed already; records are resent until they are written.
    pub(super) fn report_unknown_results(&mut self, log: &str, what: &str) {
        let ops = std::mem::take(&mut self.ops);
        for (id, mut op) in ops {
            match &mut op.then {
                OnResult::Append(append) => {
                    if let Some(reply) = append.reply.take() {
                        let _ = reply.send(Err(AppendError::InDoubt { what: what.to_owned() }));
                    }
                    self.ops.push((id, op));
                }
                OnResult::Reply(_) => {
                    let error = LogError::Unanswered { log: log.to_owned(), what: what.to_owned() };
                    op.refuse(&error);
                }
                OnResult::Record { .. } => self.ops.push((id, op)),
            }
        }
    }

    /// The operations to send: all except abandoned appends.
    pub(super) fn to_send(&self) -> impl Iterator<Item = &(u64, Op)> {
        self.ops.iter().filter(|(_, op)| match &op.then {
            OnResult::Append(append) => append.reply.is_some(),
            _ => true,
        })
    }
}
