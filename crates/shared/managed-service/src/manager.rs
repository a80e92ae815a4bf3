//! What a driver needs of systemd and of compose.

use std::time::Instant;

use crate::report::{Requests, Started};
use crate::tool::Tool;

/// The variables that the runners give a command. Units and containers get them too.
const VARIABLES: [&str; 5] =
    ["STANDBY_ID", "STANDBY_EPOCH", "GONE_ID", "GONE_FENCING_TOKEN", "GONE_EXPIRY_MS"];

/// Runs the parts of one service.
pub(crate) trait Manager {
    fn start(&mut self) -> anyhow::Result<()>;

    fn progress(&mut self) -> anyhow::Result<Progress>;

    /// What others had asked of the parts at the last call of [`Self::progress`].
    fn requests(&self) -> Requests {
        Requests::default()
    }

    /// When [`Self::progress`] has something to do, even if no process ends before.
    fn next_look(&self) -> Option<Instant> {
        None
    }

    /// The command that stops all parts in their order. Whatever is left afterwards is killed by the guard.
    fn stop_command(&self) -> Tool;

    /// Runs the service's own reload command. False if it has none.
    fn reload(&mut self) -> bool;
}

/// The state of a service as a whole.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// A part is starting, stopping or restarting.
    Changing,
    Running {
        main_pids: Vec<i32>,
        started: Started,
    },
    /// A part has failed or ended, so the whole has.
    Ended {
        code: i32,
        reason: String,
    },
}

/// The runner's variables that this driver has got.
pub(crate) fn runner_variables() -> Vec<(&'static str, String)> {
    VARIABLES.into_iter().filter_map(|name| Some((name, std::env::var(name).ok()?))).collect()
}
