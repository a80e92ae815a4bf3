//! Dispatches to the subcommands.

use std::io::Write;

use daemon::settings::{Values, key};
use daemon::{Failure, Start};
use gone::lock::Id;
use managed_service::Service;
use terminal_text::printable;

use crate::config::{Call, Config};
use crate::{keygen, list, once, run, send, status, step_down};

/// Runs the subcommand.
///
/// # Errors
/// Why it failed, in one sentence, with the exit code.
pub fn run(start: Start<Call>) -> anyhow::Result<()> {
    if start.subcommand != Some("run") {
        start.one_shot();
    }
    let Call::WithStore(config) = &start.config else { return keygen::run(&mut std::io::stdout().lock()) };
    let values = start.loaded.values();

    match start.subcommand {
        Some("run") => run::run(&start, config),
        Some("once") => once::run(&start, config),
        Some("send") => send::run(&start, config),
        Some("status") => print_status(config, values, &mut std::io::stdout().lock()),
        Some("list") => list::run(config, values.switch(key!("json")), &mut std::io::stdout().lock()),
        Some("step-down") => {
            let from = values.opt_text(key!("from"));
            step_down::run(config, id_of(config)?, from.as_deref(), &mut std::io::stdout().lock())
        }
        _ => Err(Failure::usage(
            "a subcommand is required: run, once, send, status, list, step-down or keygen",
        )
        .into()),
    }
}

fn id_of(config: &Config) -> Result<&Id, Failure> {
    config.id.as_ref().ok_or_else(|| Failure::usage("--id is required"))
}

fn print_status(config: &Config, values: &Values, to: &mut impl Write) -> anyhow::Result<()> {
    status::run(config, id_of(config)?, values.switch(key!("json")), to)?;

    if let Some(warning) = Service::Command(values.texts(key!("command"))).hidden_call_warning() {
        writeln!(std::io::stderr(), "warning: {}", printable(&warning))?;
    }
    Ok(())
}
