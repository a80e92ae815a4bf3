//! All files of this machine that belong to one id. `find` looks for them, since it cannot be misled by a user who
//! puts a link in the place of a directory meanwhile.

use std::fs::{File, Permissions};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use managed_service::{Tool, sync_file_system};
use mirror::MountInfo;
use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};

use crate::accounts::Kind;

const LOCAL_FILE_SYSTEMS: [&str; 8] = ["btrfs", "ext2", "ext3", "ext4", "f2fs", "tmpfs", "xfs", "zfs"];
/// The ids in these are those of containers, or of groups of machines.
const WITH_OTHER_IDS: [&str; 10] = [
    "/dev",
    "/sys",
    "/var/lib/containerd",
    "/var/lib/containers",
    "/var/lib/docker",
    "/var/lib/incus",
    "/var/lib/lxc",
    "/var/lib/lxd",
    "/var/lib/machines",
    "/var/lib/standby-runner",
];
const DOCKER_SETTINGS: &str = "/etc/docker/daemon.json";
const LARGEST_DOCKER_SETTINGS: u64 = 1 << 20;
const LONGEST_SEARCH: Duration = Duration::from_secs(3600);

pub(super) struct OwnedFiles {
    kind: Kind,
    id: u32,
    /// The mount points of the file systems that are searched.
    tops: Vec<PathBuf>,
    skipped: Vec<PathBuf>,
}

/// The mode of a file that has a set-id bit.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct SpecialMode {
    path: PathBuf,
    inode: u64,
    mode: u32,
}

impl OwnedFiles {
    pub(super) fn new(kind: Kind, id: u32, state_dirs: &[PathBuf]) -> anyhow::Result<Self> {
        let elsewhere =
            WITH_OTHER_IDS.iter().map(PathBuf::from).chain(docker_data_root()).chain(state_dirs.to_vec());
        let mut skipped: Vec<PathBuf> = elsewhere.map(|path| path.canonicalize().unwrap_or(path)).collect();

        let (local, foreign): (Vec<_>, Vec<_>) = mirror::mounts_of("self")?.into_iter().partition(is_local);
        // An automatic mount lies on top of its trigger.
        let is_covered =
            |mount: &MountInfo| mount.kind == "autofs" && local.iter().any(|one| one.path == mount.path);
        skipped.extend(foreign.into_iter().filter(|mount| !is_covered(mount)).map(|mount| mount.path));
        skipped.retain(|path| path != Path::new("/"));

        let mut tops: Vec<PathBuf> = local.into_iter().map(|mount| mount.path).collect();
        tops.retain(|top| top.exists() && !skipped.iter().any(|outer| top.starts_with(outer)));
        Ok(Self { kind, id, tops, skipped })
    }

    pub(super) fn special_modes(&self) -> anyhow::Result<Vec<SpecialMode>> {
        let listed = self.find(&["-type", "f", "-perm", "/6000", "-printf", r"%i %m %p\0"])?;
        Ok(listed.split('\0').filter_map(SpecialMode::parse).collect())
    }

    pub(super) fn give_to(&self, new: u32) -> anyhow::Result<()> {
        let colon = if self.kind == Kind::User { "" } else { ":" };
        // With the plus, the number is never taken for a name.
        let from = format!("--from={colon}+{}", self.id);
        self.find(&["-execdir", "chown", "--no-dereference", &from, &format!("{colon}+{new}"), "{}", "+"])
            .map(drop)
    }

    pub(super) fn sync(&self) -> anyhow::Result<()> {
        self.tops.iter().filter(|top| top.is_dir()).try_for_each(|top| sync_file_system(top))
    }

    fn find(&self, action: &[&str]) -> anyhow::Result<String> {
        let is_below_another =
            |top: &&PathBuf| self.tops.iter().any(|other| other != *top && top.starts_with(other));
        let outermost =
            self.tops.iter().filter(|top| !is_below_another(top)).map(|top| top.display().to_string());
        let prunings = self
            .skipped
            .iter()
            .flat_map(|path| ["-path".into(), pattern(path), "-prune".into(), "-o".into()]);
        let test = if self.kind == Kind::User { "-uid" } else { "-gid" };

        // `-execdir` refuses to work if PATH has a relative entry.
        let find = Tool::new("env").with(["PATH=/usr/bin:/bin", "find"]).with(outermost);
        let find = find
            .with(["-ignore_readdir_race"])
            .with(prunings)
            .with([test, &self.id.to_string()])
            .with(action);

        // It also fails if a directory is removed while it looks.
        find.output_within(LONGEST_SEARCH).or_else(|_| find.output_within(LONGEST_SEARCH))
    }
}

impl SpecialMode {
    fn parse(entry: &str) -> Option<Self> {
        let [inode, mode, path] = entry.splitn(3, ' ').collect::<Vec<_>>()[..] else { return None };
        Some(Self { path: path.into(), inode: inode.parse().ok()?, mode: u32::from_str_radix(mode, 8).ok()? })
    }

    /// Another file that has taken its place must not get these bits.
    pub(super) fn restore(&self) -> anyhow::Result<()> {
        let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
        let Ok(file) = File::options().read(true).custom_flags(flags).open(&self.path) else { return Ok(()) };
        if file.metadata()?.ino() != self.inode {
            return Ok(());
        }

        file.set_permissions(Permissions::from_mode(self.mode))
            .with_context(|| format!("cannot give {} its mode {:o} again", self.path.display(), self.mode))
    }
}

fn is_local(mount: &MountInfo) -> bool {
    // Deeper in the tree, an overlay is a container's.
    let is_overlay_of_system = mount.kind == "overlay" && mount.path.parent() == Some(Path::new("/"));
    let is_own_kind = is_overlay_of_system || LOCAL_FILE_SYSTEMS.contains(&mount.kind.as_str());
    mount.path == Path::new("/") || is_own_kind && !mount.is_read_only
}

fn docker_data_root() -> Option<PathBuf> {
    let text = text_file::read(Path::new(DOCKER_SETTINGS), LARGEST_DOCKER_SETTINGS).ok()?;
    serde_json::from_str::<serde_json::Value>(&text).ok()?["data-root"].as_str().map(PathBuf::from)
}

/// Matches exactly this path.
fn pattern(path: &Path) -> String {
    let escaped = |c: char| if r"\*?[".contains(c) { format!(r"\{c}") } else { c.to_string() };
    path.to_string_lossy().chars().map(escaped).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn set_id_bits_outlast_a_change_of_owner_and_skipped_places_are_left_alone() {
        let top = testkit::TempDir::new();
        fs::create_dir(top.join("co[p]y")).unwrap();
        let [program, in_copy] = ["a program", "co[p]y/program"].map(|name| top.write(name, ""));
        for file in [&program, &in_copy] {
            fs::set_permissions(file, Permissions::from_mode(0o4755)).unwrap();
        }
        let mode = |file: &Path| file.metadata().unwrap().mode() & 0o7777;

        // Any user may give a file to itself, and that clears the bit too.
        let id = program.metadata().unwrap().uid();
        let files = OwnedFiles {
            kind: Kind::User,
            id,
            tops: vec![top.to_path_buf()],
            skipped: vec![top.join("co[p]y")],
        };
        let modes = files.special_modes().unwrap();
        files.give_to(id).unwrap();
        assert_eq!((mode(&program), mode(&in_copy)), (0o755, 0o4755));

        modes.iter().try_for_each(SpecialMode::restore).unwrap();
        assert_eq!((modes.len(), mode(&program)), (1, 0o4755));
    }
}
