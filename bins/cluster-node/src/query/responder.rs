//! Replies to queries with the `--on-query` command, or leaves them to the applications.

use std::sync::Arc;

use prometheus_client::metrics::gauge::Gauge;
use supervise::{Boottime, Child, Io};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::Semaphore;

use super::Calls;
use super::wire::{LARGEST_PAYLOAD, Query, REPLY, Reply};
use crate::hook;

/// The most runs of the command at one time.
const MOST_RUNS: usize = 16;

/// Handles the queries that reach this node.
#[derive(Clone, Debug)]
pub struct Responder {
    calls: Calls,
    /// A line for `sh -c`.
    command: Option<String>,
    /// The limit of open files that the daemon was started with.
    open_files: Option<u64>,
    runs: Arc<Semaphore>,
    /// The numbers of open event streams and of connected applications.
    listeners: [Gauge; 2],
}

impl Responder {
    /// Without a command, queries go to the `listeners`.
    pub fn new(
        calls: Calls,
        command: Option<String>,
        open_files: Option<u64>,
        listeners: [Gauge; 2],
    ) -> Self {
        Self { calls, command, open_files, runs: Arc::new(Semaphore::new(MOST_RUNS)), listeners }
    }

    /// Sees to a reply. Returns false if that is up to the applications, which then need the event.
    pub fn respond(&self, from: &Arc<str>, query: Query) -> bool {
        tracing::info!(by = &**from, query = query.name, bytes = query.payload.len(), "received a query");

        let Some(command) = self.command.clone() else {
            let has_listeners = self.listeners.iter().any(|count| count.get() > 0);
            if !has_listeners {
                let error = "nothing replies to queries there: start that node with --on-query".to_owned();
                self.send(from, &query, &query.failed(error));
            }
            return !has_listeners;
        };
        let Ok(permit) = Arc::clone(&self.runs).try_acquire_owned() else {
            let error = format!("its on-query command is running {MOST_RUNS} times already: ask again later");
            self.send(from, &query, &query.failed(error));
            return true;
        };

        let (responder, from) = (self.clone(), Arc::clone(from));
        tokio::spawn(async move {
            let reply = responder.run(&command, &from, &query).await;
            drop(permit);
            responder.send(&from, &query, &reply);
        });
        true
    }

    fn send(&self, to: &str, query: &Query, reply: &Reply) {
        if let Some(error) = &reply.error {
            tracing::warn!(by = to, query = query.name, "a query failed: {error}");
        }
        let Err(error) = self.calls.send(to, REPLY, reply.encode()) else { return };

        tracing::warn!(by = to, query = query.name, %error, "cannot send the reply to a query");
        // A reply that exceeds `--max-message` may leave room for this.
        let _ = self.calls.send(to, REPLY, query.failed(format!("cannot send the reply: {error}")).encode());
    }

    /// The command is killed when the asking node stops waiting.
    async fn run(&self, command: &str, from: &str, query: &Query) -> Reply {
        let spec = hook::shell(command, self.open_files)
            .stdout(Io::Pipe)
            .grace(std::time::Duration::ZERO)
            .env("CLUSTER_SELF", self.calls.manager.name())
            .env("CLUSTER_QUERY", &query.name)
            .env("CLUSTER_FROM", from);
        let mut child = match spec.spawn(Boottime::now() + query.timeout()).await {
            Ok(child) => child,
            Err(error) => return query.failed(format!("the on-query command could not be started: {error}")),
        };

        let output = exchange(&mut child, &as_input(&query.payload)).await;
        if output.len() > LARGEST_PAYLOAD {
            // It may have ended already.
            let _ = child.kill();
            child.wait().await;
            return query.failed(format!("the on-query command printed more than {LARGEST_PAYLOAD} bytes"));
        }

        let failure = child.wait().await.succeeded(query.timeout()).err();
        let error = failure.map(|how| format!("the on-query command {how}"));
        Reply { id: query.id.clone(), error, payload: output.into() }
    }
}

/// Text ends with a line break, without which a shell's `read` drops the last line. Other payloads stay as they are.
fn as_input(payload: &[u8]) -> Vec<u8> {
    let is_text = str::from_utf8(payload).is_ok_and(|text| !text.is_empty() && !text.contains('\0'));
    let line_break = if is_text && !payload.ends_with(b"\n") { "\n" } else { "" };
    [payload, line_break.as_bytes()].concat()
}

/// Feeds the child, and reads its output up to one byte beyond the limit.
async fn exchange(child: &mut Child, input: &[u8]) -> Vec<u8> {
    let mut output = Vec::new();
    let (Some(mut stdin), Some(stdout)) = (child.stdin(), child.stdout()) else { return output };

    let feed = async move {
        // The command need not read it.
        let _ = stdin.write_all(input).await;
        drop(stdin);
        std::future::pending().await
    };
    let mut stdout = stdout.take(LARGEST_PAYLOAD as u64 + 1);
    tokio::select! {
        // A pipe fails only by ending.
        _ = stdout.read_to_end(&mut output) => {}
        () = feed => {}
    }
    output
}
