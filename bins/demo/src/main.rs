//! `demo`: a small HTTP key-value store that knows nothing about clustering.

#![forbid(unsafe_code)]

mod ask;
mod journal;
mod serve;
mod store;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use clap::{Parser, Subcommand};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

/// A small key-value store: PUT, GET and DELETE /kv/KEY, GET /info, GET and PUT /dump.
#[derive(Debug, Parser)]
#[command(version)]
struct Flags {
    /// Name to report in /info
    #[arg(long, env = "DEMO_NAME", default_value = "demo")]
    name: String,
    /// Listen address: HOST:PORT, [::1]:PORT, or :PORT for all interfaces; port 0 picks a free port
    #[arg(long, env = "DEMO_ADDRESS", default_value = "127.0.0.1:8080")]
    address: String,
    /// Maximum size of a value, in bytes; larger ones get 413
    #[arg(long, env = "DEMO_MAX_BODY", default_value_t = 1024 * 1024)]
    max_body: usize,
    /// File that persists the values across restarts; without it they are kept in memory only
    #[arg(long, env = "DEMO_DATA", value_name = "FILE")]
    data: Option<PathBuf>,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Check the demo at --address; exit 0 if it responds, 1 otherwise
    Healthcheck,
}

#[expect(clippy::print_stderr, reason = "a failed start is reported on stderr")]
fn main() -> ExitCode {
    let flags = Flags::parse();
    let done = match flags.command {
        Some(Command::Healthcheck) => ask::ask(&flags.address),
        None => run(flags),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("demo: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(flags: Flags) -> anyhow::Result<()> {
    let (journal, store) = match &flags.data {
        Some(path) => {
            let (journal, store) = journal::Journal::open(path)?;
            (Some(journal), store)
        }
        None => (None, store::Store::default()),
    };
    let mut signals = Signals::new([SIGTERM, SIGINT]).context("cannot install signal handlers")?;
    let runtime = tokio::runtime::Runtime::new().context("cannot start the runtime")?;
    let listener = runtime.block_on(serve::listen(&flags.address))?;
    runtime.spawn(serve::serve(listener, serve::Service::new(flags.name, flags.max_body, store, journal)));
    signals.forever().next();
    // Nothing to drain: acknowledged writes are already in the journal, if there is one.
    runtime.shutdown_background();
    Ok(())
}
