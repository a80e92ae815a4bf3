//! The drop-ins, the target and the templates that tie units to a runner.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use daemon::durable;

use crate::slice::Slice;
use crate::sync::sync_file_system;

/// Of two drop-ins with the same option, the one that sorts last wins.
pub(super) const DROP_IN: &str = "zz-muster.conf";
/// The file in the slice's directory that has the runner's variables.
pub(super) const ENVIRONMENT: &str = "environment";

/// The name of each template is that of the slice, and one of these.
const WITNESS: &str = "-witness@";
const RELOADER: &str = "-reloader@";

/// The unit that [tells what was asked](super::requests) of this one. Without a name, it is the template.
pub(super) fn witness_of(slice: &Slice, unit: &str) -> String {
    format!("muster-{}{WITNESS}{unit}.target", slice.name())
}

/// The unit that [lets a reload of this one succeed](reloader) on any machine. Without a name, it is the template.
pub(super) fn reloader_of(slice: &Slice, unit: &str) -> String {
    format!("muster-{}{RELOADER}{unit}.service", slice.name())
}

/// Whether it is a witness or a reloader, and so belongs to no service.
pub(super) fn is_companion(unit: &str) -> bool {
    unit.starts_with("muster-") && (unit.contains(WITNESS) || unit.contains(RELOADER))
}

/// Writes them into a directory of units, and returns whether anything has changed.
pub(super) fn write(
    directory: &Path,
    slice: &Slice,
    started: &[String],
    all: &[String],
) -> anyhow::Result<bool> {
    let drop_ins = all.iter().map(|unit| (drop_in_path(directory, unit), drop_in(slice, unit)));
    let own_units = own_units(slice, started).map(|(name, text)| (directory.join(name), text));

    let mut has_changed = false;
    for (path, text) in own_units.into_iter().chain(drop_ins) {
        if !fs::read(&path).is_ok_and(|old| old == text.as_bytes()) {
            // A drop-in that a power cut has lost would let the unit start at the next boot.
            durable::write_with_directories(&path, text.as_bytes(), 0o644)
                .with_context(|| format!("cannot write {}", path.display()))?;
            has_changed = true;
        }
    }
    Ok(has_changed)
}

pub(super) fn drop_in_path(directory: &Path, unit: &str) -> PathBuf {
    directory.join(format!("{unit}.d/{DROP_IN}"))
}

/// Removes what [`write`] has written, also for units that have ceased to be parts of the service.
pub(super) fn remove(directory: &Path, slice: &Slice) -> anyhow::Result<()> {
    // Whether the units are enabled has to be on disk before they lose their condition.
    sync_file_system(directory)?;

    let entries = directory.read_dir().with_context(|| format!("cannot read {}", directory.display()))?;
    let drop_ins: Vec<PathBuf> = entries
        .flatten()
        .map(|entry| entry.path().join(DROP_IN))
        .filter(|path| belongs_to(slice, path))
        .collect();
    let own_units = own_units(slice, &[]).map(|(name, _)| directory.join(name));

    for path in drop_ins.iter().chain(&own_units).filter(|path| path.exists()) {
        fs::remove_file(path).with_context(|| format!("cannot remove {}", path.display()))?;
    }
    for of_unit in drop_ins.iter().filter_map(|path| path.parent()) {
        // It stays if it has other drop-ins.
        let _ = fs::remove_dir(of_unit);
    }
    sync_file_system(directory)
}

/// Removes one unit's drop-in, if it is this slice's. Returns whether it was.
pub(super) fn remove_own_drop_in(directory: &Path, slice: &Slice, unit: &str) -> anyhow::Result<bool> {
    let path = drop_in_path(directory, unit);
    if !belongs_to(slice, &path) {
        return Ok(false);
    }

    fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))?;
    // It stays if it has other drop-ins.
    let _ = fs::remove_dir(directory.join(format!("{unit}.d")));
    sync_file_system(directory).map(|()| true)
}

fn belongs_to(slice: &Slice, drop_in: &Path) -> bool {
    let tie = format!("PartOf={}", slice.target());
    fs::read_to_string(drop_in).is_ok_and(|text| text.lines().any(|line| line == tie))
}

/// It has a condition and not an assertion, so that a package's script which starts the unit does not fail.
fn drop_in(slice: &Slice, unit: &str) -> String {
    let common = format!(
        "# Written by Muster, so that this unit runs only on the machine that has the lease.\n\
         # To run it without Muster again, delete this file, and run `systemctl daemon-reload`.\n\
         [Unit]\n\
         ConditionPathExists={}\n\
         PartOf={}\n\
         Wants={}\n",
        slice.permit().display(),
        slice.target(),
        witness_of(slice, unit)
    );

    match unit.rsplit('.').next() {
        Some("service") => format!(
            "{common}\
             PropagatesReloadTo={reloader}\n\
             After={reloader}\n\
             \n\
             [Service]\n\
             Slice={}\n\
             # The runner restarts it. systemd's own restart would not check the condition.\n\
             Restart=no\n\
             RestartForceExitStatus=\n\
             EnvironmentFile=-{}\n",
            slice.unit(),
            slice.file(ENVIRONMENT).display(),
            reloader = reloader_of(slice, unit)
        ),
        Some("socket") => format!("{common}\n[Socket]\nSlice={}\n", slice.unit()),
        _ => common,
    }
}

/// Each with its name and its text.
fn own_units(slice: &Slice, started: &[String]) -> [(String, String); 3] {
    [
        (slice.target(), target(slice, started)),
        (witness_of(slice, ""), witness(slice)),
        (reloader_of(slice, ""), reloader(slice)),
    ]
}

/// systemd keeps the order of units only if they are started or stopped in one transaction.
fn target(slice: &Slice, started: &[String]) -> String {
    // A unit that requires a missing one gets no job, and would seem to have been stopped.
    let witnesses: Vec<String> = started.iter().map(|unit| witness_of(slice, unit)).collect();

    format!(
        "# Written by Muster.\n\
         [Unit]\n\
         Description=The units of {}\n\
         Wants={}\n\
         Wants={}\n",
        slice.name(),
        witnesses.join(" "),
        started.join(" ")
    )
}

/// It stops before its unit begins to stop, and starts when the unit's start has succeeded or failed.
fn witness(slice: &Slice) -> String {
    format!(
        "# Written by Muster, which tells by this target whether a unit was stopped or has ended by itself.\n\
         [Unit]\n\
         Description=%i is meant to run\n\
         DefaultDependencies=no\n\
         StartLimitIntervalSec=0\n\
         ConditionPathExists={}\n\
         PartOf=%i\n\
         After=%i\n",
        slice.permit().display()
    )
}

/// systemd fails the reload of an inactive unit, whatever its conditions are. But that job waits for the reload of
/// this unit, which asks for a start meanwhile. systemd merges the two jobs into a start, and skips that.
fn reloader(slice: &Slice) -> String {
    format!(
        "# Written by Muster, so that `systemctl reload` succeeds on a machine that does not have the lease.\n\
         [Unit]\n\
         Description=Skips reloads of %i while it runs elsewhere\n\
         DefaultDependencies=no\n\
         \n\
         [Service]\n\
         Type=oneshot\n\
         RemainAfterExit=yes\n\
         Slice=system.slice\n\
         ExecStart=/bin/true\n\
         ExecReload=-/bin/sh -c 'test -e \"$$1\" || systemctl start --no-block -- \"$$2\"' sh {} %i\n",
        slice.permit().display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_unit_gets_its_options_once() {
        let directory = testkit::TempDir::new();
        let slice = Slice::new("gone", "job").unwrap();
        let all = ["job.service", "job.socket", "job.timer"].map(String::from);
        let read = |name: &str| fs::read_to_string(directory.join(name)).unwrap();

        assert!(write(&directory, &slice, &all[1..], &all).unwrap());
        assert!(!write(&directory, &slice, &all[1..], &all).unwrap());

        let [service, socket, timer] = all.map(|unit| read(&format!("{unit}.d/{DROP_IN}")));
        assert!(timer.contains("\nConditionPathExists=/run/muster/gone-job/runs-on-this-machine\n"));
        assert!(!timer.contains("Slice=") && service.starts_with(&timer.replace("job.timer", "job.service")));
        assert!(
            service.contains("[Service]\nSlice=muster-gone-job.slice\n")
                && service.contains("\nRestart=no\n")
        );
        assert!(socket.ends_with("[Socket]\nSlice=muster-gone-job.slice\n"));
        assert!(read("muster-gone-job.target").ends_with("Wants=job.socket job.timer\n"));

        remove(&directory, &slice).unwrap();
        assert_eq!(directory.read_dir().unwrap().count(), 0);
    }
}
