//! `elect`: joins a leader election and runs the command while this agent leads.

pub mod event_loop;
pub mod state_machine;

use std::io::{self, Write};
use std::time::Duration;

use anyhow::Context;
use daemon::drain::Drain;
use daemon::forward::Forwarded;
use daemon::lifecycle::Lifecycle;
use daemon::{Failure, Start};
use reception::{Candidate, Elector, Service};
use serde_json::json;
use supervise::Boottime;
use tokio::time::Instant;

use crate::child::Command;
use crate::config::Config;
use crate::outage_log::{self, OutageLog};
use crate::term_times::TermTimes;
use crate::{shutdown, timer};
use event_loop::EventLoop;
use state_machine::Leadership;

/// Takes part in the election until shutdown.
///
/// # Errors
/// A startup failure, or exit code 1 if the output cannot be written.
pub fn run(start: Start<Config>, name: &str) -> anyhow::Result<()> {
    let Some(instance) = &start.config.instance else {
        return Err(Failure::usage("a name is required").into());
    };
    let service = instance.publish_as(name)?;
    let command = Command::of(&start, instance, &service);
    let terms = start.config.terms(instance.grace);
    let timeout = start.config.timeout * 2;
    let runtime = threads::runtime(2)?;
    let ended = runtime.block_on(async {
        let mut lifecycle = Lifecycle::new(&start)?;
        let forwarded = Forwarded::install()?;
        let elector = start.config.client.elector(service);
        // The drain ends once the command is dead and the candidate has left the queue.
        lifecycle.own_end = shutdown::longest(command.as_ref(), timeout);
        let (drain, running) = (lifecycle.drain.clone(), lifecycle.drain.guard());
        let candidacy = tokio::spawn(async move {
            let ended = match command {
                Some(command) => {
                    let leading = Leadership::new(terms);
                    let event_loop =
                        EventLoop { elector, leading, command, timeout, drain: drain.clone(), forwarded };
                    event_loop.run().await;
                    Ok(())
                }
                None => {
                    let ended = announce(&elector, terms, &drain).await;
                    cancel(&elector, timeout).await;
                    ended
                }
            };
            drain.begin();
            drop(running);
            ended
        });
        lifecycle.run(|_: Config, _| Ok(())).await;
        shutdown::unless_signalled(candidacy).await?.context("the election task failed")
    });
    runtime.shutdown_background();
    Ok(ended??)
}

/// Prints the leadership state, then each change, until shutdown. Reports leadership only for as long as
/// others may rely on it.
async fn announce(elector: &Elector, terms: TermTimes, drain: &Drain) -> Result<(), Failure> {
    let Service { name, id, .. } = elector.service();
    let what = format!("the election of {name}");
    let (begin, mut failures) = (Instant::now(), OutageLog::default());
    let (mut changes, mut printed, mut candidate) = (elector.changes(), None, Candidate::Away(None));
    loop {
        let ends = drain.is_draining();
        let leads = terms.leads(&candidate, Boottime::now()).filter(|_| !ends);
        let state = leads.map(|(token, _)| token);
        if printed != Some(state) {
            printed = Some(state);
            let line =
                json!({ "name": name, "id": id, "leader": state.is_some(), "token": state.unwrap_or(0) });
            let mut to = io::stdout().lock();
            let written = writeln!(to, "{line}").and_then(|()| to.flush());
            // During shutdown the reader may already have exited.
            if !ends {
                written.map_err(|error| Failure::running(format!("standard output: {error}")))?;
            }
        }
        if ends {
            return Ok(());
        }
        outage_log::log(failures.update(begin.elapsed(), failure_of(&candidate)), &what);
        let end = leads.map_or(Boottime::NEVER, |(_, end)| end);
        let due = failures.due().map(|due| begin + due);
        tokio::select! {
            Some(changed) = changes.next() => candidate = changed,
            () = drain.draining() => {}
            () = end.reached(), if leads.is_some() => {}
            () = timer::until(due) => {}
        }
    }
}

/// Leaves the queue, waiting at most `timeout` for an unreachable store.
async fn cancel(elector: &Elector, timeout: Duration) {
    if tokio::time::timeout(timeout, elector.cancel()).await.is_err() {
        tracing::warn!(
            "cannot remove this candidate from the store; its queue entry will expire after its ttl"
        );
    }
}

/// The error that keeps the candidate out of the queue, if any.
fn failure_of(candidate: &Candidate) -> Option<String> {
    match candidate {
        Candidate::Away(Some(why)) => Some(why.to_string()),
        _ => None,
    }
}
