//! The requests to the writer, and their queue.
//!
//! The writer gets them in the order in which they came. The queue is bounded, so callers wait when the disk is slow.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use common::node::NodeId;
use common::queue::Sequence;
use tokio::sync::{Semaphore, oneshot};

use super::keys::ResponseLocation;
use crate::{
    AppendError, Arrival, DeadLetter, FailedAttempt, LogError, NewWrite, RewindError, Tracker,
    UnsubscribeError, WriteResponse,
};

/// What a request other than an append counts for, in bytes of a frame.
const SMALL_REQUEST_BYTES: usize = 64;

/// The reply channel of a request.
pub(crate) type Reply<T> = oneshot::Sender<T>;

/// The result of an append.
pub(crate) enum AppendOutcome {
    New { sequence: Sequence, tracker: Arc<Tracker> },
    Known { sequence: Sequence, response: Option<StoredResponse>, tracker: Option<Arc<Tracker>> },
    KeyReused { sequence: Sequence },
}

/// The response that a repeated request gets.
#[derive(Clone)]
pub(crate) enum StoredResponse {
    InMemory(Arc<WriteResponse>),
    OnDisk(ResponseLocation),
}

/// Which pending writes may be dropped when a queue ends. Any other one prevents that.
#[derive(Debug, Clone)]
pub(crate) enum Droppable {
    None,
    /// All but [sole writes](super::UpdateLog::first_sole_write).
    Copies {
        keepers: Vec<NodeId>,
    },
    All,
}

impl Droppable {
    pub(crate) fn all_if(discard: bool) -> Self {
        if discard { Self::All } else { Self::None }
    }
}

/// How a node's queue ends.
#[derive(Debug, Clone)]
pub(crate) struct Departure {
    pub(crate) droppable: Droppable,
    /// The node is expected back, and is then to get the writes that it has missed.
    pub(crate) is_awaited: bool,
}

/// A request to the writer. The method of [`UpdateLog`](super::UpdateLog) that sends it says what it does.
pub(crate) enum Command {
    Append {
        write: NewWrite,
        /// Its record without the sequence, encoded by the caller to spare the writer's thread.
        encoded: Vec<u8>,
        reply: Reply<Result<AppendOutcome, AppendError>>,
    },
    Failed {
        node: NodeId,
        sequence: Sequence,
        failure: FailedAttempt,
        reply: Reply<Result<(), LogError>>,
    },
    /// Makes all earlier records durable.
    Flush {
        reply: Reply<Result<(), LogError>>,
    },
    Subscribe {
        node: NodeId,
        /// What to note if the log does not know the node.
        arrival: Option<Arrival>,
        reply: Reply<Result<(), LogError>>,
    },
    Unsubscribe {
        node: NodeId,
        departure: Departure,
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

    /// About how much it adds to a frame.
    fn bytes(&self) -> usize {
        if let Self::Append { encoded, .. } = self { encoded.len() } else { SMALL_REQUEST_BYTES }
    }
}

#[derive(Default)]
struct Queue {
    commands: VecDeque<Command>,
    /// The writer is to look for work although no request has come.
    woken: bool,
    stopped: bool,
    /// The writer is waiting; only then is a wake-up worth its system call.
    asleep: bool,
}

impl Queue {
    fn is_idle(&self) -> bool {
        self.commands.is_empty() && !self.woken && !self.stopped
    }

    /// Takes one request that must run alone, or others until they have reached `max_bytes`.
    fn take_batch(&mut self, max_bytes: usize) -> Vec<Command> {
        let mut batch = Vec::new();
        let mut bytes = 0;

        while let Some(next) = self.commands.front() {
            let must_run_alone = next.must_run_alone();
            if !batch.is_empty() && (must_run_alone || bytes >= max_bytes) {
                break;
            }

            bytes += next.bytes();
            batch.extend(self.commands.pop_front());
            if must_run_alone {
                break;
            }
        }
        batch
    }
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

        // `take` gives the permit back.
        permit.forget();
        queue.commands.push_back(command);
        self.unlock_and_notify(queue);
        true
    }

    /// Wakes the writer, which then checks for work.
    pub(crate) fn wake(&self) {
        let mut queue = self.lock();
        queue.woken = true;
        self.unlock_and_notify(queue);
    }

    fn unlock_and_notify(&self, queue: MutexGuard<'_, Queue>) {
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

    /// Waits for a request, a [`wake`](Self::wake) or the `timeout`. Then takes the requests that can be written
    /// together, up to about `max_bytes`.
    pub(crate) fn take(&self, timeout: Option<Duration>, max_bytes: usize) -> Work {
        let mut queue = self.lock();
        let is_idle = |queue: &mut Queue| queue.is_idle();

        queue.asleep = true;
        queue = match timeout {
            None => self.ready.wait_while(queue, is_idle).unwrap_or_else(PoisonError::into_inner),
            Some(timeout) => {
                self.ready
                    .wait_timeout_while(queue, timeout, is_idle)
                    .unwrap_or_else(PoisonError::into_inner)
                    .0
            }
        };
        queue.asleep = false;
        queue.woken = false;

        let commands = queue.take_batch(max_bytes);
        self.capacity.add_permits(commands.len());
        Work { commands, stopped: queue.stopped }
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
