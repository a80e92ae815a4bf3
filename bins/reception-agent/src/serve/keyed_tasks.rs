//! Runs one task per registration or candidate held for callers, keyed by name and id.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use daemon::drain::Drain;
use reception::Name;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

/// Maximum number of queued calls per task; further callers wait.
const MAX_WAITING: usize = 16;

/// The name of a service, and the id of an instance or candidate.
pub type InstanceKey = (Name, String);

/// The maximum number of tasks is running, or shutdown has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitReached;

/// The tasks that handle calls of type `C`.
#[derive(Debug)]
pub struct KeyedTasks<C> {
    tasks: Arc<Mutex<Tasks<C>>>,
    permits: Arc<Semaphore>,
    drain: Drain,
}

#[derive(Debug)]
struct Tasks<C> {
    by_key: BTreeMap<InstanceKey, (u64, mpsc::Sender<C>)>,
    begun: u64,
}

impl<C> Clone for KeyedTasks<C> {
    fn clone(&self) -> Self {
        Self { tasks: self.tasks.clone(), permits: self.permits.clone(), drain: self.drain.clone() }
    }
}

/// The receiving end of one task's calls.
#[derive(Debug)]
pub struct TaskInbox<C> {
    key: InstanceKey,
    number: u64,
    calls: mpsc::Receiver<C>,
    all_tasks: KeyedTasks<C>,
    permit: Option<OwnedSemaphorePermit>,
}

impl<C> KeyedTasks<C> {
    fn tasks(&self) -> MutexGuard<'_, Tasks<C>> {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<C: Send + 'static> KeyedTasks<C> {
    /// Starts empty. Each task holds one of `permits`. No task starts once `drain` has begun.
    pub fn new(permits: Arc<Semaphore>, drain: Drain) -> Self {
        Self { tasks: Arc::new(Mutex::new(Tasks { by_key: BTreeMap::new(), begun: 0 })), permits, drain }
    }

    /// Number of tasks.
    pub fn count(&self) -> usize {
        self.tasks().by_key.len()
    }

    /// Sends a call to this key's task, starting it with `start` if necessary. Returns the reply.
    ///
    /// # Errors
    /// [`LimitReached`], if there is no such task and none can be started.
    pub async fn call<A>(
        &self,
        key: &InstanceKey,
        call: impl Fn(oneshot::Sender<A>) -> C,
        start: impl Fn(TaskInbox<C>),
    ) -> Result<A, LimitReached> {
        loop {
            let to = self.task(key, &start)?;
            if let Some(answer) = send_call(&to, &call).await {
                return Ok(answer);
            }
            // That task was exiting. Retry with a new one.
        }
    }

    /// Sends a call to the task of this key, and returns the answer; `None` if there is no such task.
    pub async fn call_existing<A>(
        &self,
        key: &InstanceKey,
        call: impl Fn(oneshot::Sender<A>) -> C,
    ) -> Option<A> {
        loop {
            let to = self.tasks().by_key.get(key)?.1.clone();
            if let Some(answer) = send_call(&to, &call).await {
                return Some(answer);
            }
        }
    }

    fn task(&self, key: &InstanceKey, start: impl Fn(TaskInbox<C>)) -> Result<mpsc::Sender<C>, LimitReached> {
        let mut tasks = self.tasks();
        if let Some((_, to)) = tasks.by_key.get(key) {
            return Ok(to.clone());
        }
        if self.drain.is_draining() {
            return Err(LimitReached);
        }
        let permit = self.permits.clone().try_acquire_owned().map_err(|_| LimitReached)?;
        let (to, calls) = mpsc::channel(MAX_WAITING);
        tasks.begun += 1;
        let number = tasks.begun;
        tasks.by_key.insert(key.clone(), (number, to.clone()));
        drop(tasks);
        start(TaskInbox { key: key.clone(), number, calls, all_tasks: self.clone(), permit: Some(permit) });
        Ok(to)
    }
}

/// Sends a call and waits for the answer; `None` if the task ended without one.
async fn send_call<C, A>(to: &mpsc::Sender<C>, call: impl Fn(oneshot::Sender<A>) -> C) -> Option<A> {
    let (reply, answer) = oneshot::channel();
    to.send(call(reply)).await.ok()?;
    answer.await.ok()
}

impl<C: Send + 'static> TaskInbox<C> {
    /// The next call. Cancel safe.
    pub async fn next(&mut self) -> C {
        match self.calls.recv().await {
            Some(call) => call,
            // Cannot happen: the table holds a sender for as long as this task is in it.
            None => std::future::pending().await,
        }
    }

    /// Unregisters the task and releases its permit, unless calls are queued. Returns whether the task may
    /// exit; new calls then start another one.
    pub fn try_end(&mut self) -> bool {
        let mut tasks = self.all_tasks.tasks();
        let idle = self.calls.is_empty();
        if idle {
            tasks.by_key.remove(&self.key);
            self.permit = None;
        }
        idle
    }
}

impl<C> Drop for TaskInbox<C> {
    fn drop(&mut self) {
        let mut tasks = self.all_tasks.tasks();
        // Clean up after an abnormal exit. The key may already belong to another task.
        if tasks.by_key.get(&self.key).is_some_and(|(number, _)| *number == self.number) {
            tasks.by_key.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn permits(count: usize) -> Arc<Semaphore> {
        Arc::new(Semaphore::new(count))
    }

    /// Counts its calls and exits after the third.
    fn count(mut inbox: TaskInbox<oneshot::Sender<u32>>) {
        tokio::spawn(async move {
            for number in 1_u32.. {
                let reply = inbox.next().await;
                let ends = number >= 3 && inbox.try_end();
                // The caller may be gone.
                let _ = reply.send(number);
                if ends {
                    // Stay alive until the next call arrives.
                    return tokio::task::yield_now().await;
                }
            }
        });
    }

    #[tokio::test]
    async fn a_task_that_ends_is_replaced_and_no_call_is_lost() {
        let all_tasks = KeyedTasks::new(permits(1), Drain::new());
        let key = (Name::new("a").unwrap(), "b".to_owned());
        let mut numbers = Vec::new();
        for _ in 0..6 {
            numbers.push(all_tasks.call(&key, |reply| reply, count).await.expect("the place is free"));
        }
        assert_eq!(numbers, [1, 2, 3, 1, 2, 3]);
        assert_eq!(all_tasks.call_existing(&(key.0.clone(), "c".to_owned()), |reply| reply).await, None);
    }

    #[tokio::test]
    async fn no_task_starts_during_shutdown() {
        let drain = Drain::new();
        let all_tasks = KeyedTasks::new(permits(1), drain.clone());
        drain.begin();
        assert_eq!(
            all_tasks.call(&(Name::new("a").unwrap(), "a".to_owned()), |reply| reply, count).await,
            Err(LimitReached)
        );
    }

    #[tokio::test]
    async fn tasks_beyond_the_limit_are_refused() {
        let all_tasks = KeyedTasks::new(permits(1), Drain::new());
        let key = |id: &str| (Name::new("a").unwrap(), id.to_owned());
        assert_eq!(all_tasks.call(&key("a"), |reply| reply, count).await, Ok(1));
        assert_eq!(all_tasks.call(&key("b"), |reply| reply, count).await, Err(LimitReached));
        assert_eq!(all_tasks.call(&key("a"), |reply| reply, count).await, Ok(2));
        assert_eq!(all_tasks.count(), 1);
    }
}
