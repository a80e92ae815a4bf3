//! `claim`: takes a directory on a shared volume, and becomes the command.

use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::Context;
use beside::Claim;
use daemon::{Failure, Start, key};

use crate::config::Config;

/// `reception-agent register` reads it, and so keeps the copy's name for as long as its data.
const ID_FILE: &str = "RECEPTION_AGENT_ID_FILE";

/// Returns only if it fails.
pub(crate) fn run(start: &Start<Config>) -> anyhow::Result<()> {
    let values = start.loaded.values();
    let volume = values.opt_path(key!("claim.volume"));
    let link = values.opt_path(key!("claim.data"));

    let (volume, link) =
        volume.zip(link).ok_or_else(|| Failure::configuration("claim needs both --volume and --data"))?;
    let (program, arguments) = start
        .arguments
        .all("command")
        .split_first()
        .ok_or_else(|| Failure::usage("name a command after --"))?;

    let claim = Claim::take(&volume, &rustix::system::uname().nodename().to_string_lossy())?;
    claim.link_from(&link)?;
    claim.keep_through_exec()?;
    tracing::info!(dir = %claim.data().display(), "this replica has its directory");

    start.one_shot();
    let error = Command::new(program).args(arguments).env(ID_FILE, claim.id_file()).exec();
    Err(error).with_context(|| format!("cannot run {program}"))
}
