//! Passes `setup`, `join`, `token` and `leave` to the crate `standby-setup`. They need no group's settings to begin with.

use std::net::IpAddr;
use std::path::PathBuf;

use daemon::settings::{Problems, Values, key};
use daemon::{Failure, Start};
use managed_service::Service;
use standby_setup::{JoinOptions, SetupOptions};

/// The subcommands of the installer.
pub const SUBCOMMANDS: [&str; 5] = ["setup", "join", "token", "leave", "invite"];

/// What the table of settings cannot check by itself.
#[derive(Debug)]
pub struct Config {
    service: Option<Service>,
    address: Option<IpAddr>,
    replaced: Option<IpAddr>,
}

impl daemon::settings::Config for Config {
    fn from_values(values: &Values, problems: &mut Problems) -> Option<Self> {
        let mut ip = |key| {
            let text = values.knows(key).then(|| values.opt_text(key))??;
            let not_an_ip = |_| problems.report(values, key, format!("'{text}' is not an IP address"));
            text.parse().map_err(not_an_ip).ok()
        };
        let address = ip(key!("address"));
        let replaced = ip(key!("replace"));

        let service =
            values.knows(key!("unit")).then(|| runner::service::read_installed(values, problems)).flatten();
        Some(Self { service, address, replaced })
    }
}

/// Runs the subcommand.
///
/// # Errors
/// Why it failed, in one sentence.
pub fn run(start: Start<Config>) -> anyhow::Result<()> {
    if start.subcommand != Some("invite") {
        start.one_shot();
    }
    let values = start.loaded.values();
    let Config { service, address, replaced } = &start.config;
    let is_confirmed = values.knows(key!("yes")) && values.switch(key!("yes"));
    let group = || values.opt_text(key!("id")).ok_or(Failure::running("no group is set up on this machine"));

    threads::runtime(1)?.block_on(async {
        match start.subcommand.unwrap_or_default() {
            "setup" => {
                let options = SetupOptions {
                    service: service
                        .clone()
                        .ok_or(Failure::usage("name the service with --unit or --compose"))?,
                    name: values.opt_text(key!("id")),
                    directories: values.texts(key!("directories")).into_iter().map(PathBuf::from).collect(),
                    address: *address,
                    lock: values.opt_text(key!("lock")),
                    is_confirmed,
                };
                standby_setup::setup(options).await
            }
            "join" => {
                let token = start.arguments.get("token").unwrap_or_default();
                let is_witness = values.switch(key!("witness"));
                standby_setup::join(
                    token,
                    JoinOptions { address: *address, replaced: *replaced, is_witness, is_confirmed },
                )
                .await
            }
            "token" => standby_setup::print_token(&group()?).await,
            "leave" => standby_setup::leave(&group()?, is_confirmed).await,
            _ => standby_setup::invite(&group()?).await,
        }
    })
}
