//! The drop-ins and the target that tie units to a runner.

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

/// Writes them into a directory of units, and returns whether anything has changed.
pub(super) fn write(
    directory: &Path,
    slice: &Slice,
    started: &[String],
    all: &[String],
) -> anyhow::Result<bool> {
    let drop_ins = all.iter().map(|unit| (drop_in_path(directory, unit), drop_in(slice, unit)));
    let target = (directory.join(slice.target()), target(slice, started));

    let mut has_changed = false;
    for (path, text) in drop_ins.chain([target]) {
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

    let tie = format!("PartOf={}", slice.target());
    let is_ours =
        |path: &PathBuf| fs::read_to_string(path).is_ok_and(|text| text.lines().any(|line| line == tie));
    let entries = directory.read_dir().with_context(|| format!("cannot read {}", directory.display()))?;
    let drop_ins: Vec<PathBuf> =
        entries.flatten().map(|entry| entry.path().join(DROP_IN)).filter(is_ours).collect();

    for path in drop_ins.iter().chain([&directory.join(slice.target())]).filter(|path| path.exists()) {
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
    if !fs::read(&path).is_ok_and(|text| text == drop_in(slice, unit).as_bytes()) {
        return Ok(false);
    }

    fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))?;
    // It stays if it has other drop-ins.
    let _ = fs::remove_dir(directory.join(format!("{unit}.d")));
    sync_file_system(directory).map(|()| true)
}

/// It has a condition and not an assertion, so that a package's script which starts the unit does not fail.
fn drop_in(slice: &Slice, unit: &str) -> String {
    let common = format!(
        "# Written by Muster, so that this unit runs only on the machine that has the lease.\n\
         # To run it without Muster again, delete this file, and run `systemctl daemon-reload`.\n\
         [Unit]\n\
         ConditionPathExists={}\n\
         PartOf={}\n",
        slice.permit().display(),
        slice.target()
    );

    match unit.rsplit('.').next() {
        Some("service") => format!(
            "{common}\n\
             [Service]\n\
             Slice={}\n\
             # The runner restarts it. systemd's own restart would not check the condition.\n\
             Restart=no\n\
             RestartForceExitStatus=\n\
             EnvironmentFile=-{}\n",
            slice.unit(),
            slice.file(ENVIRONMENT).display()
        ),
        Some("socket") => format!("{common}\n[Socket]\nSlice={}\n", slice.unit()),
        _ => common,
    }
}

/// systemd keeps the order of units only if they are started or stopped in one transaction.
fn target(slice: &Slice, started: &[String]) -> String {
    format!(
        "# Written by Muster.\n\
         [Unit]\n\
         Description=The units of {}\n\
         Wants={}\n",
        slice.name(),
        started.join(" ")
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
        assert!(!timer.contains("Slice=") && service.starts_with(&timer));
        assert!(
            service.contains("[Service]\nSlice=muster-gone-job.slice\n")
                && service.contains("\nRestart=no\n")
        );
        assert!(socket.ends_with("[Socket]\nSlice=muster-gone-job.slice\n"));
        assert!(read("muster-gone-job.target").ends_with("Wants=job.socket job.timer\n"));
    }
}
