//! The commands of `exec`. They need the mount and not the service, so that they can repair a service that is
//! paused or cannot start.

use std::io;
use std::time::Duration;

use runner::will::Will;
use standby::{Resignation, SILENCE};
use tokio::time::timeout;

use crate::peer::Stream;
use crate::run::state::node::Node;
use crate::run::state::term::{Jobs, Term};

impl Jobs {
    /// Waits for the commands that are running, for as long as the reason to resign allows.
    pub(crate) async fn drain(&self, node: &Node) {
        let plan = node.plan();
        let limit = match plan.resign {
            // Without enough standbys, no command could be confirmed.
            _ if !plan.mount => Duration::ZERO,
            Some(Resignation::Leaving | Resignation::Switchover) => node.tuning().drain_timeout,
            // The command may be the repair, but another machine may need none.
            Some(Resignation::ServiceFailed) => node.run.timing.expiry / 2,
            _ => Duration::ZERO,
        };
        let _ = timeout(limit, self.running.ended()).await;
    }

    /// Once the machine resigns, lets the commands finish if there is time, and ends the rest.
    pub(crate) async fn end_with_term(&self, node: &Node) {
        node.until(|plan| plan.resign.is_some()).await;
        self.drain(node).await;
        self.over.cancel();
        let _ = timeout(SILENCE, self.running.ended()).await;
    }
}

/// Accompanies one command. Its exit code passes the gate like a response.
pub(crate) async fn attend(
    node: &Node,
    term: &Term,
    epoch: u64,
    Stream { mut sender, mut receiver }: Stream,
) -> io::Result<()> {
    if term.epoch != epoch || node.plan().resign.is_some() {
        return sender.refuse("the service is moving to another machine: try again there").await;
    }
    if !term.is_mounted() {
        return sender.refuse("the files are not mounted yet: see `standby-runner status`").await;
    }

    let _running = term.jobs.running.open();
    let _no_early_release = term.will.as_ref().map(Will::suspend);
    sender.accept().await?;
    let done = term.jobs.over.run_until_cancelled(async {
        receiver.frame().await?;
        node.replicated(term).await
    });
    let done = done.await.unwrap_or(Err(io::Error::other("this machine is no longer the primary")));
    sender.answer(done.map_err(|error| error.to_string())).await?;

    // The mount stays until the command is dead, which the caller shows by hanging up.
    receiver.frame().await.map(drop)
}
