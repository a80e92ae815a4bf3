//! Runs the instance's health check.

use std::time::Duration;

use reception::Service;
use supervise::{Io, Spec};
use tokio::sync::watch;

use crate::checks::OwnCheck;
use crate::child;

/// The longest pause between checks until the first one passes, so that a new instance is listed soon.
const STARTUP_INTERVAL: Duration = Duration::from_millis(500);

/// Whether the instance is healthy, which it is not until its check has passed. Without a check it always is.
/// Checking ends when the receiver is dropped.
pub fn watch(check: Option<OwnCheck>, service: &Service) -> watch::Receiver<bool> {
    let (sender, is_healthy) = watch::channel(check.is_none());
    let Some(check) = check else { return is_healthy };

    let shell =
        child::without_agent_variables(Spec::new("/bin/sh").arg("-c").stdout(Io::Null).stderr(Io::Null));
    let shell =
        child::environment(service).into_iter().fold(shell, |shell, (key, value)| shell.env(key, value));
    tokio::spawn(async move {
        tokio::select! {
            () = keep_checking(&check, &shell, &sender) => {}
            () = sender.closed() => {}
        }
    });
    is_healthy
}

/// The instance is healthy from the moment its port is open.
pub fn once_port_is_open(service: &Service) -> watch::Receiver<bool> {
    let (sender, is_healthy) = watch::channel(false);
    let Service { address, port, .. } = service.clone();

    tokio::spawn(async move {
        tokio::select! {
            () = super::port::until_open(&address, port) => drop(sender.send_replace(true)),
            () = sender.closed() => {}
        }
    });
    is_healthy
}

async fn keep_checking(check: &OwnCheck, shell: &Spec, is_healthy: &watch::Sender<bool>) {
    let mut interval = check.interval.min(STARTUP_INTERVAL);
    let mut logged = None;
    loop {
        let problem = runner::health::problem(&check.check, check.timeout, shell).await;
        let passes = problem.is_none();
        if passes {
            interval = check.interval;
        }

        if problem != logged {
            match &problem {
                Some(problem) => {
                    tracing::warn!(problem, "the health check fails, so the instance is not listed")
                }
                None => tracing::info!("the health check passes"),
            }
            logged = problem;
        }
        is_healthy.send_if_modified(|was_healthy| std::mem::replace(was_healthy, passes) != passes);

        tokio::time::sleep(interval).await;
    }
}
