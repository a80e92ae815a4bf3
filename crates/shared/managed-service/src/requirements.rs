//! What a slice needs of the machine. Each check changes nothing, and its error names what is missing.

use std::path::Path;

use anyhow::ensure;
use rustix::fs::{Access, access};

use crate::slice::CGROUPS;

/// The first version of Linux with `cgroup.kill`.
const FIRST_KERNEL: (u32, u32) = (5, 14);

pub(crate) fn of_slice() -> anyhow::Result<()> {
    ensure!(
        rustix::process::geteuid().is_root(),
        "the runner is not root: start it as root, or from a unit that `service install` has written for these settings"
    );

    let release = rustix::system::uname().release().to_string_lossy().into_owned();
    ensure!(
        is_recent(&release),
        "this is Linux {release}: upgrade to 5.14 or later, which can kill a cgroup"
    );

    ensure!(
        Path::new(CGROUPS).join("cgroup.controllers").exists(),
        "{CGROUPS} is not cgroup v2: boot with systemd.unified_cgroup_hierarchy=1"
    );
    for directory in [CGROUPS, "/run"] {
        ensure!(
            access(directory, Access::WRITE_OK).is_ok(),
            "{directory} is read-only for the runner: start it on the host, and outside a sandbox"
        );
    }
    Ok(())
}

pub(crate) fn of_units() -> anyhow::Result<()> {
    ensure!(Path::new("/run/systemd/system").is_dir(), "systemd does not run on this machine");
    of_slice()
}

fn is_recent(release: &str) -> bool {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(|number| number.parse().unwrap_or(0));
    let major = numbers.next().unwrap_or(0);
    let minor = numbers.next().unwrap_or(0);
    (major, minor) >= FIRST_KERNEL
}

#[cfg(test)]
mod tests {
    use super::is_recent;

    #[test]
    fn the_kernel_is_compared_by_numbers() {
        assert!(is_recent("5.14.0-427.el9.x86_64") && is_recent("6.1.0-18-amd64") && is_recent("10.0"));
        assert!(!is_recent("5.10.0-28-amd64") && !is_recent("5.4.0") && !is_recent("4.19.300"));
    }
}
