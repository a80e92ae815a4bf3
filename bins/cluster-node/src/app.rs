//! The subcommands.

use daemon::{Failure, Start};

use crate::config::Config;
use crate::{doctor, keygen, print_members, print_replies, run};

/// Runs the requested subcommand, or the daemon.
///
/// # Errors
/// The failure, as one sentence with its exit code.
pub fn run(start: Start<Config>) -> anyhow::Result<()> {
    if start.subcommand.is_some() {
        start.one_shot();
    }
    let mut out = std::io::stdout().lock();
    match (&start.config, start.subcommand) {
        (Config::Keygen { public_of }, _) => keygen::run(public_of.as_deref(), &mut out),
        (Config::Client { required }, Some("query")) => print_replies::run(&start, required, &mut out),
        (Config::Client { required }, _) => print_members::run(&start.loaded, required, &mut out),
        (Config::Node(config), Some("doctor")) => {
            doctor::run(config, start.arguments.get("peer").unwrap_or_default(), &mut out)
        }
        (Config::Node(config), None) => {
            drop(out);
            let config = config.clone();
            run::run(start, &config)
        }
        (Config::Node(_), Some(other)) => Err(Failure::usage(format!("unknown subcommand {other}")).into()),
    }
}
