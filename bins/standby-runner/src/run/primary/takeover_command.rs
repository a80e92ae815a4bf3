//! Runs `on-takeover` on a new primary, until it has succeeded once.

use std::convert::Infallible;
use std::time::Duration;

use runner::will::Will;
use supervise::Boottime;
use tokio::time::{sleep, timeout};

use super::start;
use crate::config::LOCK_VARIABLE;
use crate::run::state::board::{Observations, Section};
use crate::run::state::node::Node;
use crate::run::state::term::{Fence, Term};

const LONGEST_ATTEMPT: Duration = Duration::from_secs(60);
/// The pause doubles from the first value up to the second.
const SHORTEST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// Dropping this future kills the command.
pub(crate) async fn run(node: &Node, term: &Term, fence: &Fence) -> Infallible {
    let section = node.board.section();
    if let Some(line) = &node.run.on_takeover {
        show(&section, "`on-takeover` has not finished yet".to_owned());

        // A primary that cannot serve, or gives the lease back at once, must not draw the clients to itself.
        node.until(|plan| plan.resign.is_none() && (plan.serve || plan.pause)).await;
        node.unless(|plan| plan.resign.is_some(), until_success(node, term, fence, line, &section)).await;
    }
    std::future::pending().await
}

fn show(section: &Section, trouble: String) {
    section.publish(Observations { takeover_troubles: vec![trouble], ..Observations::default() });
}

async fn until_success(node: &Node, term: &Term, fence: &Fence, line: &str, section: &Section) {
    let mut pause = SHORTEST_PAUSE;
    loop {
        let attempt = timeout(LONGEST_ATTEMPT, attempt(node, term, fence, line)).await;
        let Err(how) = attempt.unwrap_or(Err(format!("did not finish within {LONGEST_ATTEMPT:?}"))) else {
            break;
        };

        tracing::warn!("`on-takeover` {how}, and runs again in {pause:?}");
        show(section, format!("`on-takeover` {how}, and is being repeated: its output is in the log"));
        sleep(pause).await;
        pause = LONGEST_PAUSE.min(pause * 2);
    }

    tracing::info!("`on-takeover` has succeeded");
    section.publish(Observations::default());
}

/// Its guard has the lease's deadline, so it cannot take an address back from a successor.
async fn attempt(node: &Node, term: &Term, fence: &Fence, line: &str) -> Result<(), String> {
    let words = ["sh", "-c", line].map(str::to_owned);
    let mut spec = runner::command::spec(&words, LOCK_VARIABLE).grace(node.run.timing.grace);
    for (key, value) in start::environment(node, term) {
        spec = spec.env(key, value);
    }

    let _no_early_release = term.will.as_ref().map(Will::suspend);
    let mut deadlines = fence.deadline.subscribe();
    let deadline = *deadlines.borrow_and_update();
    let child =
        spec.spawn(Boottime::BOOT + deadline).await.map_err(|error| format!("did not start ({error})"))?;

    loop {
        tokio::select! {
            exit = child.wait() => return exit.succeeded(node.run.timing.expiry),
            // If the guard is gone, so is the command.
            Ok(()) = deadlines.changed() => {
                let _ = child.rearm(Boottime::BOOT + *deadlines.borrow_and_update());
            }
        }
    }
}
