//! Ends one run of the service.

use std::time::Duration;

use rustix::process::Signal;
use standby::{Plan, Resignation, SILENCE};
use supervise::Status;
use tokio::time::{sleep, timeout};

use super::held_calls;
use crate::protocol::Stop;
use crate::run::state::node::Node;
use crate::run::state::term::{Service, Term};

/// Why the service stops, as far as that decides how long it may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Occasion {
    /// It works, and so does its mirror.
    Planned,
    /// It has failed, or so has something that it needs.
    Urgent,
    /// Nothing that it writes from now on would reach a standby.
    CutOff,
}

impl Occasion {
    fn of(plan: &Plan, is_turn_wanted: bool) -> Self {
        use Resignation::*;
        match plan.resign {
            Some(Leaving | Switchover | Damaged | UplinkLost) => Self::Planned,
            Some(DiskFailed | NotEligible | Isolated) => Self::CutOff,
            Some(DiskFull | DiskHangs | ServiceFailed | LeaseLost | Behind) => Self::Urgent,
            None if plan.pause || is_turn_wanted => Self::Planned,
            None => Self::Urgent,
        }
    }
}

pub(super) async fn stop(node: &Node, term: &Term, service: &Service) {
    let Service { child, traffic, over, is_killed_on_request, .. } = service;
    let plan = node.plan();
    let occasion = Occasion::of(&plan, *term.is_turn_wanted.borrow());
    *node.stop.lock() = Some(Stop::Running);
    if plan.mount && occasion == Occasion::Planned {
        tokio::join!(traffic.settle_within(node.tuning().request_wait), term.jobs.drain(node));
    }

    if occasion != Occasion::CutOff {
        let _ = child.stop();
    }
    let mut is_time_up = false;
    let killed = async {
        until_time_is_up(node, term, occasion).await;
        is_time_up = true;
        let _ = child.kill();
    };
    let ended = async {
        // Its last answers may be at the gate. But some services do not exit until their clients have gone.
        let _ = timeout(node.run.timing.grace, async {
            child.wait().await;
            traffic.settle_after_exit().await;
        })
        .await;
        over.cancel();
        child.wait().await
    };
    let exit = tokio::select! {
        exit = ended => exit,
        never = held_calls::release_after_kill(node, term, killed) => match never {},
    };

    // The guard kills it by itself if the lease ends meanwhile.
    let has_died_by_force = is_time_up || exit.status == Status::Signal(Signal::KILL.as_raw());
    let was_killed = occasion == Occasion::Planned && has_died_by_force && !*is_killed_on_request.lock();
    if was_killed {
        tracing::warn!("the service was killed before it had stopped: {}", Stop::ADVICE);
    }
    *node.stop.lock() = was_killed.then_some(Stop::Killed);
    let _ = timeout(SILENCE, traffic.ended()).await;
}

async fn until_time_is_up(node: &Node, term: &Term, occasion: Occasion) {
    let grace = node.run.stop_grace;
    match occasion {
        Occasion::Planned => _ = timeout(grace.planned, until_mirror_fails(node, term, grace.urgent)).await,
        Occasion::Urgent => sleep(grace.urgent).await,
        Occasion::CutOff => {}
    }
}

/// Without its mount the service must not write. Without standbys it cannot sync, and more time would not help.
async fn until_mirror_fails(node: &Node, term: &Term, patience: Duration) {
    const LOOK_EVERY: Duration = Duration::from_millis(100);

    let mut stuck_for = Duration::ZERO;
    while term.is_mounted() && stuck_for < patience {
        sleep(LOOK_EVERY).await;
        let is_stuck = !node.plan().mount && !term.held_calls.is_empty();
        stuck_for = if is_stuck { stuck_for + LOOK_EVERY } else { Duration::ZERO };
    }
}
