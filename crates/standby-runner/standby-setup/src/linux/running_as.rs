//! The units that run as an account. They have to pause while its id changes, or they would lose their files.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use anyhow::{Context, bail};
use managed_service::Tool;
use proc_info::{Process, Status};
use service_needs::AccountKind as Kind;

use crate::fit::accounts::Renumbering;

/// systemd's own limit for a start or a stop is usually much shorter.
const LONGEST_JOB: Duration = Duration::from_secs(15 * 60);

/// Fails if a process has the account's id, and could not be stopped and started again.
pub(super) fn units(renumbering: &Renumbering) -> anyhow::Result<BTreeSet<String>> {
    let Renumbering { kind, name, old, .. } = renumbering;
    let namespace = |process: Process| fs::read_link(format!("/proc/{process}/ns/pid")).ok();
    let service_of = |process: Process| service_in(&process.cgroup()?);
    let own_unit = service_of(Process::Own);

    let mut units = BTreeSet::new();
    for process in proc_info::pids()?.map(Process::Pid) {
        // In a container, the same number is another account.
        let has_id = process.status().is_some_and(|status| has_id(&status, *kind, *old));
        if !has_id || namespace(process) != namespace(Process::Own) {
            continue;
        }

        match service_of(process).filter(|unit| Some(unit) != own_unit.as_ref()) {
            Some(unit) => drop(units.insert(unit)),
            // A session only keeps the old group until it ends.
            None if *kind == Kind::Group => {}
            None => bail!(
                "the user {name} needs another id than {old}, but has the process {process} ({}): end that, and run this \
                 as root from a session that is not {name}'s",
                process.name()
            ),
        }
    }
    Ok(units)
}

fn has_id(status: &Status, kind: Kind, id: u32) -> bool {
    match kind {
        Kind::User => [status.ruid, status.euid, status.suid, status.fuid].contains(&id),
        Kind::Group => {
            [status.rgid, status.egid, status.sgid, status.fgid].contains(&id) || status.groups.contains(&id)
        }
    }
}

/// The system's service that has this cgroup. One of a user or of a runner is not ours to restart.
fn service_in(cgroup: &str) -> Option<String> {
    let mut inner = cgroup.rsplit_once("/system.slice/")?.1.split('/');
    inner.find(|name| name.ends_with(".service")).map(str::to_owned)
}

pub(super) fn active_units() -> anyhow::Result<BTreeSet<String>> {
    let options =
        ["list-units", "--plain", "--no-legend", "--state=active", "--type=service,socket,timer,path"];
    let listed = Tool::new("systemctl").with(options).output()?;
    Ok(listed.lines().filter_map(|line| line.split_whitespace().next()).map(str::to_owned).collect())
}

/// These units, and the active sockets and timers that would start them again.
pub(super) fn with_triggers(
    units: &BTreeSet<String>,
    active: &BTreeSet<String>,
) -> anyhow::Result<BTreeSet<String>> {
    let shown = Tool::new("systemctl")
        .with(["show", "--value", "--property=TriggeredBy", "--"])
        .with(units)
        .output()?;
    let triggers = shown.split_whitespace().filter(|trigger| active.contains(*trigger)).map(str::to_owned);
    Ok(triggers.chain(units.clone()).collect())
}

pub(super) fn stop(units: &BTreeSet<String>) -> anyhow::Result<()> {
    Tool::new("systemctl").with(["stop", "--"]).with(units).output_within(LONGEST_JOB).map(drop)
}

/// A socket refuses to start once its service runs, so the services come last.
pub(super) fn start(units: &BTreeSet<String>) -> anyhow::Result<()> {
    let (services, triggers): (Vec<_>, Vec<_>) = units.iter().partition(|unit| unit.ends_with(".service"));
    let start = |units: Vec<&String>| match units[..] {
        [] => Ok(String::new()),
        _ => Tool::new("systemctl").with(["start", "--"]).with(units).output_within(LONGEST_JOB),
    };

    let of_triggers = start(triggers);
    start(services)
        .and(of_triggers)
        .map(drop)
        .context("a unit that was stopped for the new ids has not started again")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_has_each_of_its_ids() {
        let mut status = Process::Own.status().unwrap();
        status.euid = 60_101;
        status.groups = vec![60_110, 60_111];

        assert!(has_id(&status, Kind::User, 60_101) && has_id(&status, Kind::Group, 60_111));
        assert!(!has_id(&status, Kind::User, 60_111) && !has_id(&status, Kind::Group, 60_101));
    }

    #[test]
    fn only_a_service_of_the_system_can_be_restarted() {
        assert_eq!(service_in("/system.slice/etcd.service").unwrap(), "etcd.service");
        assert_eq!(service_in("/system.slice/system-db.slice/db@a.service/inner").unwrap(), "db@a.service");
        assert_eq!(service_in("/user.slice/user-1000.slice/user@1000.service/init.scope"), None);
        assert_eq!(service_in("/muster.slice/muster-standby.slice/muster-standby-a.slice/a.service"), None);
    }
}
