//! The kinds of machine on which a runner is not expected to work. Otherwise that would show only after the service
//! has been stopped.

use std::path::{Path, PathBuf};

use anyhow::bail;
use managed_service::{Service, Tool};

const SELINUX_MODE: &str = "/sys/fs/selinux/enforce";
const DATA_OF_SNAPS: &str = "/var/snap";
/// systemd writes the name of the container's manager there.
const CONTAINER_MANAGER: &str = "/run/systemd/container";

pub(super) fn check(service: &Service) -> anyhow::Result<()> {
    let is_enforcing = first_line(SELINUX_MODE).is_some_and(|mode| mode == "1");
    let data_of_docker = matches!(service, Service::Compose(_)).then(data_of_docker).flatten();

    match obstacle(is_enforcing, data_of_docker.as_deref()) {
        Some(obstacle) => bail!("{obstacle}, or add --ignore-platform to try it anyway"),
        None => Ok(()),
    }
}

fn obstacle(is_enforcing: bool, data_of_docker: Option<&Path>) -> Option<&'static str> {
    if is_enforcing {
        return Some(
            "SELinux is enforcing, and mirrored files lose their labels, so it would deny the service its data: make it \
             permissive with `setenforce 0` and in /etc/selinux/config",
        );
    }

    data_of_docker.is_some_and(|directory| directory.starts_with(DATA_OF_SNAPS)).then_some(
        "Docker is installed as a snap, whose confinement hides the runner's files and mounts from it: install Docker from \
         your distribution's or Docker's own packages",
    )
}

/// `None` if Docker does not respond, which a later step explains.
fn data_of_docker() -> Option<PathBuf> {
    let printed = Tool::new("docker").with(["info", "--format", "{{.DockerRootDir}}"]).output().ok()?;
    Some(printed.trim().into())
}

/// The kernel's own reason would send root looking for capabilities that only the host can grant.
pub(super) fn explain_refused_bpf(error: std::io::Error) -> anyhow::Error {
    match first_line(CONTAINER_MANAGER) {
        Some(manager) => anyhow::Error::from(error).context(format!(
            "this machine is a container ({manager}) that forbids BPF: use a virtual machine, or have its host allow that"
        )),
        None => error.into(),
    }
}

fn first_line(file: &str) -> Option<String> {
    Some(std::fs::read_to_string(file).ok()?.lines().next()?.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_enforcing_selinux_and_a_snap_of_docker_are_obstacles() {
        let with_docker = |directory: &str| obstacle(false, Some(Path::new(directory)));

        assert!(obstacle(true, None).unwrap().contains("SELinux"));
        assert!(with_docker("/var/snap/docker/common/var-lib-docker").unwrap().contains("snap"));
        assert_eq!(with_docker("/var/snapshots/docker"), None);
        assert_eq!(obstacle(false, None), None);
    }
}
