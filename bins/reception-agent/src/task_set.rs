//! Keeps one task running for each spec in the configuration.
//!
//! Nothing checks for dead tasks: the release profile has `panic = "abort"`, so a panic ends the process and
//! a supervisor restarts it. Where panics unwind (in tests), the next configuration change restarts the task.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use daemon::drain::Drain;
use tokio::task::JoinHandle;

/// How long shutdown waits for work in progress, such as a command that notifies readers.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// One task per spec. A task keeps running as long as its spec is unchanged.
pub struct TaskSet<S> {
    start: Box<dyn Fn(S, Drain) -> Task + Send>,
    shares: fn(&S, &S) -> bool,
    tasks: Vec<RunningTask<S>>,
}

struct RunningTask<S> {
    spec: S,
    stop: Drain,
    task: JoinHandle<()>,
}

impl<S> std::fmt::Debug for TaskSet<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TaskSet").field("tasks", &self.tasks.len()).finish_non_exhaustive()
    }
}

impl<S: Clone + PartialEq> TaskSet<S> {
    /// Starts empty. `start` creates a task's future, which should run until its drain begins. `shares` says
    /// whether two specs use the same resource, in which case the new task waits for the old one to finish.
    pub fn new<F: Future<Output = ()> + Send + 'static>(
        start: impl Fn(S, Drain) -> F + Send + 'static,
        shares: fn(&S, &S) -> bool,
    ) -> Self {
        Self { start: Box::new(move |spec, stop| Box::pin(start(spec, stop))), shares, tasks: Vec::new() }
    }

    /// Runs one task for each of `specs`: unchanged tasks continue, obsolete ones stop, and new ones start
    /// once old ones with the same resource have finished. Never blocks. Must be called within a tokio
    /// runtime.
    pub fn apply(&mut self, specs: Vec<S>) {
        let (mut kept, mut ending) = (Vec::new(), Vec::new());
        for running in self.tasks.drain(..) {
            if specs.contains(&running.spec) && !running.task.is_finished() {
                kept.push(running);
            } else {
                running.stop.begin();
                let (ended, wait) = tokio::sync::watch::channel(());
                tokio::spawn(async move {
                    // A panic has already been reported.
                    let _ = running.task.await;
                    drop(ended);
                });
                ending.push((running.spec, wait));
            }
        }
        for spec in specs {
            if kept.iter().any(|running| running.spec == spec) {
                continue;
            }
            let stop = Drain::new();
            let waits = ending.iter().filter(|(old, _)| (self.shares)(old, &spec));
            let waits: Vec<_> = waits.map(|(_, wait)| wait.clone()).collect();
            let work = (self.start)(spec.clone(), stop.clone());
            let task = tokio::spawn(async move {
                for mut wait in waits {
                    // An error means that the sender was dropped, so the old task has finished.
                    let _ = wait.changed().await;
                }
                work.await;
            });
            kept.push(RunningTask { spec, stop, task });
        }
        self.tasks = kept;
    }

    /// Stops all tasks and waits for them. Work still in progress after 5 s, or when `drain` expires, is
    /// cancelled.
    pub async fn end(mut self, drain: &Drain) {
        self.tasks.iter().for_each(|running| running.stop.begin());
        let deadline = tokio::time::Instant::now() + STOP_TIMEOUT;
        for RunningTask { stop, mut task, .. } in self.tasks.drain(..) {
            tokio::select! {
                // A panic has already been reported.
                _ = &mut task => continue,
                () = tokio::time::sleep_until(deadline) => {}
                () = drain.expired() => {}
            }
            stop.expire();
            let _ = task.await;
        }
    }
}

impl<S> Drop for TaskSet<S> {
    fn drop(&mut self) {
        for running in &self.tasks {
            running.stop.begin();
            running.stop.expire();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    #[tokio::test]
    async fn unchanged_tasks_go_on_and_new_ones_wait_for_old_ones() {
        let log: Arc<Mutex<Vec<String>>> = Arc::default();
        let said = log.clone();
        let mut task_set = TaskSet::new(
            move |name: &'static str, stop| {
                let log = said.clone();
                async move {
                    log.lock().unwrap().push(format!("+{name}"));
                    stop.draining().await;
                    tokio::task::yield_now().await;
                    log.lock().unwrap().push(format!("-{name}"));
                }
            },
            |_, _| true,
        );
        let count = |expected: usize| {
            let log = log.clone();
            testkit::eventually("the tasks", Duration::from_secs(20), async move || {
                (log.lock().unwrap().len() == expected).then_some(())
            })
        };
        task_set.apply(vec!["a", "b"]);
        count(2).await;
        task_set.apply(vec!["b", "c"]);
        count(4).await;
        assert_eq!(log.lock().unwrap()[2..], ["-a", "+c"]);
        task_set.end(&Drain::new()).await;
        let log = log.lock().unwrap();
        assert_eq!(log.len(), 6, "{log:?}");
        assert!(log[4..].contains(&"-b".to_owned()) && log[4..].contains(&"-c".to_owned()));
    }

    #[tokio::test]
    async fn tasks_without_a_shared_resource_do_not_wait() {
        let started: Arc<Mutex<Vec<&str>>> = Arc::default();
        let starts = started.clone();
        let mut task_set = TaskSet::new(
            move |name: &'static str, _| {
                let starts = starts.clone();
                async move {
                    starts.lock().unwrap().push(name);
                    std::future::pending().await
                }
            },
            |old, new| old[..1] == new[..1],
        );
        let have = |expected: &'static [&str]| {
            let started = started.clone();
            testkit::eventually("the tasks", Duration::from_secs(20), async move || {
                (*started.lock().unwrap() == expected).then_some(())
            })
        };
        task_set.apply(vec!["a1", "b1"]);
        have(&["a1", "b1"]).await;
        task_set.apply(vec!["a2", "b1", "c1"]);
        have(&["a1", "b1", "c1"]).await;
    }
}
