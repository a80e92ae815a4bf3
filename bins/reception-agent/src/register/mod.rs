//! `register`: keeps an instance registered while the agent, or its command, runs.

pub mod disconnect;
pub mod event_loop;
pub mod health;
pub mod listing;
mod port;

use anyhow::Context;
use daemon::drain::Drain;
use daemon::forward::Forwarded;
use daemon::lifecycle::Lifecycle;
use daemon::settings::key;
use daemon::signals::{Request, Signals};
use daemon::{Failure, Start};
use supervise::Boottime;

use crate::child::{self, Command};
use crate::config::Config;
use crate::shutdown;

use event_loop::{End, EventLoop};
use listing::{Listing, SameId};

/// Keeps the instance registered until shutdown, or until the command exits.
///
/// # Errors
/// A startup failure, the command's exit code, or 1 for a lost registration with `--on-disconnect exit`.
pub fn run(start: Start<Config>, name: &str) -> anyhow::Result<()> {
    let (Some(instance), Some(on_disconnect)) = (&start.config.instance, start.config.on_disconnect.clone())
    else {
        return Err(Failure::usage("a name is required").into());
    };
    let service = instance.publish_as(name)?;
    let command = Command::of(&start, instance, &service);
    let timeout = start.config.timeout;
    let runtime = threads::runtime(2)?;
    let ended = runtime.block_on(async {
        let mut lifecycle = Lifecycle::new(&start)?;
        let forwarded = Forwarded::install()?;
        let drain_delay = start.loaded.values().duration(key!("drain-delay"));
        if !drain_delay.is_zero() {
            tokio::spawn(drain_on_signal(Signals::install()?, lifecycle.drain.clone()));
        }
        // Start the command before registering, so that no traffic goes to a command that is not running yet.
        // If this process dies, the record goes away and the guard kills the command.
        let child = match &command {
            Some(command) => {
                let spec = command.spec(None, None)?;
                Some(spec.spawn(Boottime::NEVER).await.map_err(|error| child::not_started(&error))?)
            }
            None => None,
        };
        if let Some(child) = &child {
            tracing::info!(pid = child.pid(), guard = child.guard_pid(), "the command is running");
        }
        // Without a command, the service runs elsewhere, where this host may not reach it.
        let is_checked = start.config.own_check.is_some() || start.loaded.values().is_set(key!("check.http"));
        let is_healthy = if child.is_some() && service.port != 0 && !is_checked {
            health::once_port_is_open(&service)
        } else {
            health::watch(start.config.own_check.clone(), &service)
        };
        let same_id = if instance.id_file.is_some() { SameId::GiveWay } else { SameId::Replace };
        let listing = Listing::new(start.config.client.clone(), service, same_id, is_healthy);
        // The drain is over when the registration is removed and the command is dead.
        lifecycle.own_end = shutdown::longest(command.as_ref(), timeout * 2 + drain_delay);
        let (drain, running) = (lifecycle.drain.clone(), lifecycle.drain.guard());
        let prints_id = !start.loaded.values().switch(key!("quiet"));
        let event_loop = EventLoop {
            listing,
            child,
            prints_id,
            on_disconnect,
            timeout,
            drain_delay,
            drain: drain.clone(),
            forwarded,
        };
        let driven = tokio::spawn(async move {
            let end = event_loop.run().await;
            drain.begin();
            drop(running);
            end
        });
        lifecycle.run(|_: Config, _| Ok(())).await;
        shutdown::unless_signalled(driven).await?.context("the registration task failed")
    });
    runtime.shutdown_background();
    match ended? {
        End::Stopped | End::Command(0) => Ok(()),
        End::Command(code) => Err(Failure::code(code, format!("the command exited with code {code}")).into()),
        End::Lost(why) => Err(Failure::running(format!("the registration was lost: {why}")).into()),
        End::IdTaken(rival) => Err(Failure::configuration(format!(
            "--id-file: {rival}. If this instance's data is a copy of that one's, delete the file here to get a new id"
        ))
        .into()),
        End::Output(error) => Err(Failure::running(format!("standard output: {error}")).into()),
    }
}

/// The lifecycle begins its drain only after the delay, but the instance must leave the list before it.
async fn drain_on_signal(mut signals: Signals, drain: Drain) {
    while signals.next().await == Request::Reload {}
    drain.begin();
    // While `signals` lives, a second signal ends the process.
    std::future::pending::<()>().await;
    drop(signals);
}
