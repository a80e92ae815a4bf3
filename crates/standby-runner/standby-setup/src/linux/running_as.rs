//! The units that run as an account. They have to pause while its id changes, or they would lose their files.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use managed_service::Tool;

use crate::accounts::{Kind, Renumbering};

/// systemd's own limit for a start or a stop is usually much shorter.
const LONGEST_JOB: Duration = Duration::from_secs(15 * 60);

/// Fails if a process has the account's id, and could not be stopped and started again.
pub(super) fn units(renumbering: &Renumbering) -> anyhow::Result<BTreeSet<String>> {
    let Renumbering { kind, name, old, .. } = renumbering;
    let read = |process: &Path, file: &str| fs::read_to_string(process.join(file)).unwrap_or_default();
    let namespace = |process: &Path| fs::read_link(process.join("ns/pid")).ok();

    let this = Path::new("/proc/self");
    let own_unit = service_in(&read(this, "cgroup"));
    let is_process = |entry: &fs::DirEntry| entry.file_name().to_string_lossy().parse::<u32>().is_ok();

    let mut units = BTreeSet::new();
    for entry in fs::read_dir("/proc")?.flatten().filter(is_process) {
        let process = entry.path();
        // In a container, the same number is another account.
        if !has_id(&read(&process, "status"), *kind, *old) || namespace(&process) != namespace(this) {
            continue;
        }

        match service_in(&read(&process, "cgroup")).filter(|unit| Some(unit) != own_unit.as_ref()) {
            Some(unit) => drop(units.insert(unit)),
            // A session only keeps the old group until it ends.
            None if *kind == Kind::Group => {}
            None => bail!(
                "the user {name} needs another id than {old}, but has the process {} ({}): end that, and run this \
                 as root from a session that is not {name}'s",
                entry.file_name().display(),
                read(&process, "comm").trim()
            ),
        }
    }
    Ok(units)
}

/// `status` is the file of that name in `/proc`.
fn has_id(status: &str, kind: Kind, id: u32) -> bool {
    let keys: &[&str] = if kind == Kind::User { &["Uid"] } else { &["Gid", "Groups"] };
    let rows = status.lines().filter_map(|line| line.split_once(':')).filter(|(key, _)| keys.contains(key));
    rows.flat_map(|(_, ids)| ids.split_whitespace()).any(|found| found.parse() == Ok(id))
}

/// The system's service in a process's file `cgroup`. One of a user or of a runner is not ours to restart.
fn service_in(cgroups: &str) -> Option<String> {
    let path = cgroups.lines().find_map(|line| line.strip_prefix("0::"))?;
    let mut inner = path.rsplit_once("/system.slice/")?.1.split('/');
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
        let status = "Pid:\t7\nUid:\t0\t101\t0\t0\nGid:\t5\t5\t5\t5\nGroups:\t110 111\n";

        assert!(has_id(status, Kind::User, 101) && has_id(status, Kind::Group, 111));
        assert!(!has_id(status, Kind::User, 7) && !has_id(status, Kind::Group, 101));
    }

    #[test]
    fn only_a_service_of_the_system_can_be_restarted() {
        let service = |path: &str| service_in(&format!("0::{path}\n"));

        assert_eq!(service("/system.slice/etcd.service").unwrap(), "etcd.service");
        assert_eq!(service("/system.slice/system-db.slice/db@a.service/inner").unwrap(), "db@a.service");
        assert_eq!(service("/user.slice/user-1000.slice/user@1000.service/init.scope"), None);
        assert_eq!(service("/muster.slice/muster-standby.slice/muster-standby-a.slice/a.service"), None);
    }
}
