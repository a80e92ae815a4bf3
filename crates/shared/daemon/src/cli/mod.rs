//! The command line: flags generated from the settings table, the common subcommands, exit codes, and the
//! entry point that a daemon's `main` calls.
mod command;
mod embedded;
mod entry;
mod healthcheck;
mod help;
mod running;
mod service;
mod unused;
mod written;

use std::collections::BTreeMap;

pub use command::{command, parse};
pub use embedded::Embedded;
pub use entry::{Start, main};
pub use running::{Answer, ApiRequest, ask_running, call_running};

/// A parsed command line.
#[derive(Debug)]
pub struct Call {
    /// The daemon's own subcommand, or `None` if none was given.
    pub subcommand: Option<&'static str>,
    /// The flag values, not yet parsed.
    pub flags: crate::settings::Flags,
    /// The positional arguments of the subcommand.
    pub arguments: Arguments,
    /// The requested action.
    pub(crate) action: Action,
    /// Why it is refused, if it has flags that would have no effect.
    pub(crate) refusal: Option<String>,
}

/// The positional arguments of a subcommand, by their declared names.
#[derive(Debug, Clone, Default)]
pub struct Arguments(BTreeMap<&'static str, Vec<String>>);

impl Arguments {
    /// The first value of this argument; `None` if it was not given.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.all(name).first().map(String::as_str)
    }

    /// All values of this argument; empty if it was not given.
    pub fn all(&self, name: &str) -> &[String] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }
}

/// The action that the command line requests.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Run,
    Check,
    Print,
    Healthcheck,
    Completions(clap_complete::Shell),
    ManPage,
    /// Print the help of the program and of its subcommands.
    LongHelp,
    Reference,
    Routes,
    Service(service::Request),
}
