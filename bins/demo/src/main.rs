//! `demo`: a small HTTP key-value store that knows nothing about clustering.

#![forbid(unsafe_code)]

mod ask;
mod journal;
mod serve;
mod store;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use clap::{Arg, Command, value_parser};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

#[derive(Debug)]
struct Flags {
    name: String,
    address: String,
    max_body: usize,
    data: Option<PathBuf>,
    is_health_check: bool,
}

/// Not derived: that feature of clap would keep the daemons from sharing their build with one that has the demo.
fn command() -> Command {
    let flag = |name, variable, value_name| Arg::new(name).long(name).env(variable).value_name(value_name);

    Command::new("demo")
        .version(env!("CARGO_PKG_VERSION"))
        .about("A small key-value store: PUT, GET and DELETE /kv/KEY, GET /info, GET and PUT /dump")
        .args([
            flag("name", "DEMO_NAME", "NAME").default_value("demo").help("Name to report in /info"),
            flag("address", "DEMO_ADDRESS", "ADDRESS")
                .default_value("127.0.0.1:8080")
                .help("Listen address: HOST:PORT, [::1]:PORT, or :PORT for all interfaces; port 0 picks a free port"),
            flag("max-body", "DEMO_MAX_BODY", "MAX_BODY")
                .value_parser(value_parser!(usize))
                .default_value("1048576")
                .help("Maximum size of a value, in bytes; larger ones get 413"),
            flag("data", "DEMO_DATA", "FILE")
                .value_parser(value_parser!(PathBuf))
                .help("File that persists the values across restarts; without it they are kept in memory only"),
        ])
        .subcommand(Command::new("healthcheck").about("Check the demo at --address; exit 0 if it responds, 1 otherwise"))
}

impl Flags {
    fn parse() -> Self {
        let mut given = command().get_matches();
        Self {
            name: given.remove_one("name").expect("it has a default"),
            address: given.remove_one("address").expect("it has a default"),
            max_body: given.remove_one("max-body").expect("it has a default"),
            data: given.remove_one("data"),
            is_health_check: given.subcommand_name() == Some("healthcheck"),
        }
    }
}

#[expect(clippy::print_stderr, reason = "a failed start is reported on stderr")]
fn main() -> ExitCode {
    let flags = Flags::parse();
    let done = if flags.is_health_check { ask::ask(&flags.address) } else { run(flags) };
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
