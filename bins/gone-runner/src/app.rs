//! Dispatches to the subcommands.

use std::io::Write;

use daemon::settings::key;
use daemon::{Failure, Start};
use gone::lock::Id;
use managed_service::Service;
use terminal_text::printable;

use crate::config::Config;
use crate::{keygen, list, once, run, send, status, step_down};

/// Runs the subcommand.
///
/// # Errors
/// Why it failed, in one sentence, with the exit code.
pub fn run(start: Start<Config>) -> anyhow::Result<()> {
    if start.subcommand != Some("run") {
        start.one_shot();
    }
    match start.subcommand {
        Some("run") => run::run(start),
        Some("once") => once::run(&start),
        Some("send") => send::run(&start),
        Some("status") => print_status(&start, &mut std::io::stdout().lock()),
        Some("list") => list::run(
            &start.config,
            start.loaded.values().switch(key!("json")),
            &mut std::io::stdout().lock(),
        ),
        Some("step-down") => {
            let from = start.loaded.values().opt_text(key!("from"));
            step_down::run(&start.config, id_of(&start)?, from.as_deref(), &mut std::io::stdout().lock())
        }
        Some("keygen") => keygen::run(&mut std::io::stdout().lock()),
        _ => Err(Failure::usage(
            "a subcommand is required: run, once, send, status, list, step-down or keygen",
        )
        .into()),
    }
}

fn id_of(start: &Start<Config>) -> Result<&Id, Failure> {
    start.config.id.as_ref().ok_or_else(|| Failure::usage("--id is required"))
}

fn print_status(start: &Start<Config>, to: &mut impl Write) -> anyhow::Result<()> {
    let values = start.loaded.values();
    status::run(&start.config, id_of(start)?, values.switch(key!("json")), to)?;

    if let Some(warning) = Service::Command(values.texts(key!("command"))).hidden_call_warning() {
        writeln!(std::io::stderr(), "warning: {}", printable(&warning))?;
    }
    Ok(())
}
