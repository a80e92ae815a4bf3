//! The writer's request queue, in order and bounded.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use common::node::NodeId;
use common::queue::Sequence;
use tokio::sync::{Semaphore, oneshot};

use super::keys::ResponseLocation;
use crate::{
    AppendError, DeadLetter, FailedAttempt, LogError, NewWrite, RewindError, Tracker, UnsubscribeError,
    WriteResponse,
};

/// The reply channel of a request.
pub(crate) type Reply<T> = oneshot::Sender<T>;

/// The result of an append.
pub(crate) enum AppendOutcome {
    New { sequence: Sequence, tracker: Arc<Tracker> },
    Known { sequence: Sequence, answer: Option<StoredResponse>, tracker: Option<Arc<Tracker>> },
    KeyReused { sequence: Sequence },
}

#[derive(Clone)]
pub(crate) enum StoredResponse {
    Here(Arc<WriteResponse>),
    At(ResponseLocation),
}

/// A request to the writer.
pub(crate) enum Command {
    Append {
        write: NewWrite,
        encoded: Vec<u8>,
        reply: Reply<Result<AppendOutcome, AppendError>>,
    },
    Failed {
        node: NodeId,
        sequence: Sequence,
        failure: FailedAttempt,
        reply: Reply<Result<(), LogError>>,
    },
    /// Makes all earlier outcomes durable.
    Flush {
        reply: Reply<Result<(), LogError>>,
    },
    Subscribe {
        node: NodeId,
        notes_arrival: bool,
        reply: Reply<Result<(), LogError>>,
    },
    Unsubscribe {
        node: NodeId,
        discard: bool,
        is_awaited: bool,
        reply: Reply<Result<u64, UnsubscribeError>>,
    },
    Rename {
        old: NodeId,
        new: NodeId,
        reply: Reply<Result<(), LogError>>,
    },
    Forget {
        node: NodeId,
        reply: Reply<Result<(), LogError>>,
    },
    StopAwaiting {
        node: NodeId,
        may_have_any_write: bool,
        reply: Reply<Result<(), LogError>>,
    },
    Rewind {
        node: NodeId,
        from: Option<Sequence>,
        reply: Reply<Result<u64, RewindError>>,
    },
    Park {
        node: NodeId,
        reply: Reply<Result<u64, LogError>>,
    },
    BeginClone {
        from: NodeId,
        to: NodeId,
        reply: Reply<Result<(), LogError>>,
    },
    FinishClone {
        to: NodeId,
        letters: Vec<DeadLetter>,
        reply: Reply<Result<bool, LogError>>,
    },
    Discard {
        node: NodeId,
        reply: Reply<Result<u64, LogError>>,
    },
    Close {
        reply: Reply<Result<(), LogError>>,
    },
}

impl Command {
    /// Whether it must be written alone, because it changes the meaning of later requests.
    pub(crate) fn must_run_alone(&self) -> bool {
        !matches!(self, Self::Append { .. } | Self::Failed { .. } | Self::Flush { .. })
    }

    fn weight(&self) -> usize {
        if let Self::Append { encoded, .. } = self { encoded.len() } else { 64 }
    }
}

#[derive(Default)]
struct Queue {
    commands: VecDeque<Command>,
    woken: bool,
    stopped: bool,
    /// The writer is waiting; only then is a wake-up worth its system call.
    asleep: bool,
}

/// The queue of requests to the writer.
pub(crate) struct Inbox {
    queue: Mutex<Queue>,
    ready: Condvar,
    capacity: Semaphore,
}

/// What the writer is to do next.
pub(crate) struct Work {
    pub(crate) commands: Vec<Command>,
    /// The inbox is closed: no more requests will come.
    pub(crate) stopped: bool,
}

impl Inbox {
    /// An empty inbox for up to `capacity` requests.
    pub(crate) fn new(capacity: usize) -> Self {
        Self { queue: Mutex::default(), ready: Condvar::new(), capacity: Semaphore::new(capacity) }
    }

    /// Adds a request when there is capacity. False when the log is closed.
    pub(crate) async fn push(&self, command: Command) -> bool {
        let Ok(permit) = self.capacity.acquire().await else { return false };
        let mut queue = self.lock();
        if queue.stopped {
            return false;
        }
        permit.forget();
        queue.commands.push_back(command);
        self.rouse(queue);
        true
    }

    /// Wakes the writer, which then checks for work.
    pub(crate) fn wake(&self) {
        let mut queue = self.lock();
        queue.woken = true;
        self.rouse(queue);
    }

    fn rouse(&self, queue: MutexGuard<'_, Queue>) {
        let asleep = queue.asleep;
        drop(queue);
        if asleep {
            self.ready.notify_one();
        }
    }

    /// Stops accepting requests. Queued ones are dropped along with their reply channels.
    pub(crate) fn stop(&self) {
        self.capacity.close();
        let mut queue = self.lock();
        queue.stopped = true;
        queue.commands.clear();
        drop(queue);
        self.ready.notify_one();
    }

    /// Waits for a request, a [`wake`](Self::wake) or the timeout `wait`, then takes the requests that can be
    /// written together, up to `weight` bytes.
    pub(crate) fn take(&self, wait: Option<Duration>, weight: usize) -> Work {
        let mut queue = self.lock();
        let idle = |queue: &mut Queue| queue.commands.is_empty() && !queue.woken && !queue.stopped;
        queue.asleep = true;
        queue = match wait {
            None => self.ready.wait_while(queue, idle).unwrap_or_else(PoisonError::into_inner),
            Some(wait) => {
                self.ready.wait_timeout_while(queue, wait, idle).unwrap_or_else(PoisonError::into_inner).0
            }
        };
        queue.asleep = false;
        queue.woken = false;
        let (mut commands, mut taken) = (Vec::new(), 0);
        while let Some(next) = queue.commands.front() {
            if !commands.is_empty() && (next.must_run_alone() || taken >= weight) {
                break;
            }
            let alone = next.must_run_alone();
            taken += next.weight();
            commands.extend(queue.commands.pop_front());
            if alone {
                break;
            }
        }
        self.capacity.add_permits(commands.len());
        Work { commands, stopped: queue.stopped }
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
