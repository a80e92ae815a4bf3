//! Dispatches to the subcommands.

use std::io::Write;

use daemon::settings::key;
use daemon::{Failure, Start};
use managed_service::Service;

use crate::config::Config;
use crate::{keygen, once, run, send, status};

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
        Some("keygen") => keygen::run(&mut std::io::stdout().lock()),
        _ => Err(Failure::usage("a subcommand is required: run, once, send, status or keygen").into()),
    }
}

fn print_status(start: &Start<Config>, to: &mut impl Write) -> anyhow::Result<()> {
    let Config { id, lock, compat, timeout, .. } = &start.config;
    let Some(id) = id else { return Err(Failure::usage("--id is required").into()) };
    let values = start.loaded.values();
    status::run(lock.as_ref(), id, *compat, *timeout, values.switch(key!("json")), to)?;

    if let Some(warning) = Service::Command(values.texts(key!("command"))).hidden_call_warning() {
        writeln!(std::io::stderr(), "warning: {warning}")?;
    }
    Ok(())
}
