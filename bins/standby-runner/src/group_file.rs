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
    if given("machines").is_some() || given("backup-dir").is_some() {
        return Ok(None);
    }

    let wanted = given("id");
    let with_that_id = |found: anyhow::Result<Vec<(String, PathBuf)>>| {
        let mut found = found.map_err(|error| format!("{error:#}"))?;
        found.retain(|(id, _)| wanted.as_ref().is_none_or(|wanted| wanted == id));
        Ok::<_, String>(found)
    };
    let memberships = with_that_id(standby_setup::groups_on_this_machine())?;
    let backups = with_that_id(standby_setup::backups_on_this_machine())?;

    let groups = match (subcommand, &memberships[..], &backups[..]) {
        (Some("restore"), ..) | (Some("leave"), [], _) => backups,
        (_, [], [(id, _), ..]) if subcommand.is_some_and(|subcommand| subcommand != "init") => {
            return Err(format!(
                "this machine only keeps a backup of {id}: `standby-runner restore --list` shows how recent that is; run \
                 other commands on a machine of the group"
            ));
        }
        _ => memberships,
    };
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
