//! The directories in which a number is not one of this machine's accounts: it is a container's, or another machine's.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use managed_service::{Service, places};
use safe_path::Handle;
use serde::Deserialize;
use standby_backup::LIST_OF_SINGLE_FILES;

use crate::settings::Settings;

const OF_CONTAINERS_AND_GROUPS: [&str; 8] = [
    "/var/lib/containerd",
    "/var/lib/containers",
    DOCKER_DATA_ROOT,
    "/var/lib/incus",
    "/var/lib/lxc",
    "/var/lib/lxd",
    "/var/lib/machines",
    "/var/lib/standby-runner",
];
const DOCKER_DATA_ROOT: &str = "/var/lib/docker";
const DOCKER_SETTINGS: &str = "/etc/docker/daemon.json";
const LARGEST_DOCKER_FILE: u64 = 16 << 20;

/// The entries by which a directory of ours is known, wherever it has been put: a state directory, a backup, one
/// copy of a backup, and restored files.
const SIGNS_OF_OURS: [&[&str]; 4] =
    [&["standby-runner.format"], &["changes", "copies"], &["files", "point.json"], &[LIST_OF_SINGLE_FILES]];

#[derive(Default)]
pub(super) struct ForeignIds {
    /// Those that are known by their path.
    pub(super) places: Vec<PathBuf>,
    /// The directories that containers have mounted.
    pub(super) mounted: Vec<PathBuf>,
    /// The directories of each group, by which a plain copy of its files is known.
    pub(super) layouts: Vec<Vec<PathBuf>>,
}

impl ForeignIds {
    pub(super) fn of_this_machine(groups: &[&Settings]) -> Self {
        let data_root = docker_data_root();
        let projects = groups.iter().filter(|group| matches!(group.service(), Service::Compose(_)));
        let mounted =
            projects.flat_map(|project| project.directories()).cloned().chain(bind_mounts(&data_root));

        let state_dirs = groups.iter().map(|group| group.state_dir().clone());
        let places =
            OF_CONTAINERS_AND_GROUPS.iter().map(PathBuf::from).chain(state_dirs).chain([data_root.clone()]);

        let resolved = |path: PathBuf| safe_path::real_path(&path).unwrap_or(path);
        Self {
            places: places.map(resolved).collect(),
            mounted: mounted.map(resolved).collect(),
            layouts: groups.iter().map(|group| group.directories().to_vec()).collect(),
        }
    }

    /// Whether a container has its files here. One that mounts `/`, `/var/log` or a person's `home` is only a guest.
    pub(super) fn is_of_container(&self, path: &Path, home: Option<&Path>) -> bool {
        let is_of_host = places::is_shared(path)
            || places::is_volatile(path)
            || home.is_some_and(|home| home.starts_with(path));
        self.mounted.iter().any(|mounted| mounted == path) && !is_of_host
    }

    /// Whether this directory, which has these names, is a backup or a copy of some group.
    pub(super) fn is_copy(&self, directory: &Handle, names: &[OsString]) -> bool {
        let has_sign = |sign: &&str| {
            names.iter().any(|name| name == sign)
                && directory.entry(sign).open().is_ok_and(|sign| is_our_work(&sign))
        };
        let is_ours = SIGNS_OF_OURS.iter().any(|signs| signs.iter().all(has_sign));

        is_ours || self.layouts.iter().any(|layout| is_plain_copy(directory, names, layout))
    }
}

/// Any user could leave such a name in `/tmp`.
fn is_our_work(file: &Handle) -> bool {
    file.metadata().is_ok_and(|found| found.uid() == rustix::process::geteuid().as_raw())
}

/// `backup` and `restore` write each of a group's directories under its whole path, and no other directory.
/// Somebody may have added a note or a list of checksums.
fn is_plain_copy(directory: &Handle, names: &[OsString], layout: &[PathBuf]) -> bool {
    let inner_paths: Vec<&Path> = layout.iter().filter_map(|path| path.strip_prefix("/").ok()).collect();
    let leads_to_one = |name: &OsString| inner_paths.iter().any(|path| path.starts_with(name));
    let is_file = |name: &OsString| directory.entry(name).metadata().is_ok_and(|found| found.is_file());

    names.iter().any(leads_to_one)
        && names.iter().all(|name| leads_to_one(name) || is_file(name))
        && inner_paths.iter().all(|path| directory.below(path).is_ok())
        && is_our_work(directory)
}

fn docker_data_root() -> PathBuf {
    let configured = || {
        let text = text_file::read(Path::new(DOCKER_SETTINGS), LARGEST_DOCKER_FILE).ok()?;
        serde_json::from_str::<serde_json::Value>(&text).ok()?["data-root"].as_str().map(PathBuf::from)
    };
    configured().unwrap_or(DOCKER_DATA_ROOT.into())
}

/// What Docker keeps on disk of a container. Unlike `docker inspect`, it can be read while the engine is stopped.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Container {
    mount_points: BTreeMap<String, MountPoint>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct MountPoint {
    source: PathBuf,
    #[serde(rename = "RW")]
    is_writable: bool,
}

/// The paths of the host that any container may write to, whether it runs or not.
fn bind_mounts(data_root: &Path) -> Vec<PathBuf> {
    let read = |directory: PathBuf| {
        let text = text_file::read(&directory.join("config.v2.json"), LARGEST_DOCKER_FILE).ok()?;
        serde_json::from_str::<Container>(&text).ok()
    };
    let directories = data_root.join("containers").read_dir().into_iter().flatten().flatten();
    let containers = directories.filter_map(|entry| read(entry.path()));

    let mounts = containers.flat_map(|container| container.mount_points.into_values());
    mounts.filter(|mount| mount.is_writable && mount.source.is_absolute()).map(|mount| mount.source).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_owns_what_it_may_write_to_unless_that_is_the_hosts() {
        let data_root = testkit::TempDir::new();
        let sources = ["/srv/blog/db", "/", "/var/log/nginx", "/home/ann"];
        let mut mounts: Vec<String> = sources
            .iter()
            .map(|source| format!(r#""{source}": {{"Source": "{source}", "RW": true}}"#))
            .collect();
        mounts.push(
            r#""/conf": {"Source": "/etc/wiki", "RW": false}, "/volume": {"Source": "", "RW": true}"#.into(),
        );
        std::fs::create_dir_all(data_root.join("containers/1")).unwrap();
        data_root
            .write("containers/1/config.v2.json", format!(r#"{{"MountPoints": {{{}}}}}"#, mounts.join(",")));

        let foreign = ForeignIds { mounted: bind_mounts(&data_root), ..ForeignIds::default() };
        let is_of_container =
            |path: &&str| foreign.is_of_container(Path::new(path), Some(Path::new("/home/ann")));

        assert_eq!(foreign.mounted.len(), sources.len());
        assert_eq!(sources.into_iter().filter(is_of_container).collect::<Vec<_>>(), ["/srv/blog/db"]);
    }
}
