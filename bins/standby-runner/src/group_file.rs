//! Finds a group's settings, so that daily commands need no flags.

use std::path::PathBuf;

/// The settings file for a command that names neither a file nor a store: that of this machine's only group, or of the
/// one that `--id` names.
pub(crate) fn find(
    subcommand: Option<&str>,
    given: &dyn Fn(&str) -> Option<String>,
) -> Result<Option<PathBuf>, String> {
    if matches!(subcommand, Some("run" | "setup" | "join")) || given("lock").is_some() {
        return Ok(None);
    }

    let mut groups = standby_setup::groups_on_this_machine().map_err(|error| format!("{error:#}"))?;
    let wanted = given("id");
    groups.retain(|(id, _)| wanted.as_ref().is_none_or(|wanted| wanted == id));
    match &groups[..] {
        [] => Ok(None),
        [(_, file)] => Ok(Some(file.clone())),
        _ if wanted.is_some() => {
            Err("several settings files have that --id: name one with --config".to_owned())
        }
        _ => {
            let ids: Vec<&str> = groups.iter().map(|(id, _)| id.as_str()).collect();
            Err(format!("this machine is in the groups {}: name one with --id", ids.join(", ")))
        }
    }
}
