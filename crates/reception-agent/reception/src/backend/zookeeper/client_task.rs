//! Spawns the task that serves a ZooKeeper client, so that its runtime can shut down without a panic.
//!
//! The client's watchers panic if that task is dropped before them. A runtime that shuts down drops its tasks in any
//! order, while another of its threads may still poll a watcher.

use std::future::poll_fn;
use std::mem::ManuallyDrop;
use std::pin::pin;

use spawns::{Spawn, Task};

/// Runs `connecting`, which spawns the client's task.
pub(super) async fn connect<T>(connecting: impl Future<Output = T>) -> T {
    let mut connecting = pin!(connecting);
    poll_fn(|context| {
        let _scope = spawns::enter(&LeakOnShutdown);
        connecting.as_mut().poll(context)
    })
    .await
}

/// The task stays on the caller's runtime, so that the session expires when that runtime hangs or ends. Only a task
/// that has finished is dropped.
struct LeakOnShutdown;

impl Spawn for LeakOnShutdown {
    fn spawn(&self, task: Task) {
        let mut serving = ManuallyDrop::new(Box::into_pin(task.future));
        tokio::spawn(async move {
            serving.as_mut().await;
            drop(ManuallyDrop::into_inner(serving));
        });
    }
}
