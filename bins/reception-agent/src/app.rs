//! Dispatches to the subcommands.

use daemon::settings::key;
use daemon::{Failure, Start};
use reception::{Name, Scope};

use crate::config::Config;
use crate::query::{self, Query};
use crate::store::ELECTION_NEEDS_A_STORE;
use crate::{elect, register, render_now, serve, watch};

/// Runs the selected subcommand.
///
/// # Errors
/// A one-sentence message with its exit code.
pub fn run(start: Start<Config>) -> anyhow::Result<()> {
    let json = start.loaded.values().knows(key!("json")) && start.loaded.values().switch(key!("json"));
    let name = start.arguments.get("name").unwrap_or_default().to_owned();
    let checked = || Name::new(&name).map_err(|error| Failure::usage(error.to_string()));
    match start.subcommand {
        Some("register") => register::run(start, &name),
        Some("elect") => elect::run(start, &name),
        Some("serve") => serve::run(start),
        Some("render") => render_now::run(&start),
        Some("watch") => watch::run(start, &checked()?, json),
        Some("list") => {
            let scope = if start.loaded.values().switch(key!("all")) { Scope::All } else { Scope::Passing };
            answer(&start, &Query::List(checked()?, scope, start.config.with_tags.clone()), json)
        }
        Some("services") => answer(&start, &Query::Services, json),
        Some("leader") if !start.loaded.values().is_set(key!("backend")) => {
            Err(Failure::usage(format!("--backend is required: {ELECTION_NEEDS_A_STORE}")).into())
        }
        Some("leader") => answer(&start, &Query::Leader(checked()?), json),
        _ => Err(Failure::usage(
            "a subcommand is required: register, list, watch, services, leader, elect, serve or render",
        )
        .into()),
    }
}

fn answer(start: &Start<Config>, query: &Query, json: bool) -> anyhow::Result<()> {
    start.one_shot();
    query::run(&start.config.client, query, json, &mut std::io::stdout().lock())
}
