//! All files of this machine that belong to one account.

use std::collections::BTreeSet;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use managed_service::sync_file_system;
use mirror::MountInfo;
use safe_path::{Entry, Handle};
use serde::{Deserialize, Serialize};
use service_needs::AccountKind as Kind;

use super::foreign_ids::ForeignIds;

const LOCAL_FILE_SYSTEMS: [&str; 8] = ["btrfs", "ext2", "ext3", "ext4", "f2fs", "tmpfs", "xfs", "zfs"];
const OF_THE_KERNEL: [&str; 2] = ["/dev", "/sys"];
const SET_ID_BITS: u32 = 0o6000;

pub(super) struct OwnedFiles<'a> {
    kind: Kind,
    id: u32,
    home: Option<PathBuf>,
    /// The mount points of the file systems that are searched.
    tops: Vec<PathBuf>,
    /// The mount points that are not searched. They are not even opened, since a file server may hang.
    skipped: Vec<PathBuf>,
    foreign: &'a ForeignIds,
}

/// The mode of a file that has a set-id bit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct SpecialMode {
    path: PathBuf,
    inode: u64,
    mode: u32,
}

impl<'a> OwnedFiles<'a> {
    pub(super) fn new(
        kind: Kind,
        id: u32,
        home: Option<PathBuf>,
        foreign: &'a ForeignIds,
    ) -> anyhow::Result<Self> {
        let (local, others): (Vec<_>, Vec<_>) = mirror::mounts_of("self")?.into_iter().partition(is_local);
        // An automatic mount lies on top of its trigger.
        let is_covered =
            |mount: &MountInfo| mount.kind == "autofs" && local.iter().any(|one| one.path == mount.path);

        let mut skipped = foreign.places.clone();
        skipped.extend(OF_THE_KERNEL.map(PathBuf::from));
        skipped.extend(others.into_iter().filter(|mount| !is_covered(mount)).map(|mount| mount.path));
        skipped.retain(|path| path != Path::new("/"));

        let mut tops: Vec<PathBuf> = local.into_iter().map(|mount| mount.path).collect();
        tops.retain(|top| !skipped.iter().any(|outer| top.starts_with(outer)) && top.is_dir());
        Ok(Self { kind, id, home, tops, skipped, foreign })
    }

    /// Returns the backups and the containers' directories that it has come across and left alone.
    ///
    /// A change of owner clears the set-id bits. So `note` gets each such mode first, for a run that is interrupted.
    pub(super) fn give_to(
        &self,
        new: u32,
        note: &mut dyn FnMut(SpecialMode) -> anyhow::Result<()>,
    ) -> anyhow::Result<BTreeSet<PathBuf>> {
        let mut left_alone = BTreeSet::new();
        let mut pending = self.outermost_tops();

        while let Some(path) = pending.pop() {
            let Some(file) = open_if_unchanged(&path)? else { continue };
            let found = file.metadata().with_context(|| cannot_read(&path))?;
            let names =
                if found.is_dir() { file.names().with_context(|| cannot_read(&path))? } else { Vec::new() };

            if self.foreign.is_of_container(&path, self.home.as_deref())
                || self.foreign.is_copy(&file, &names)
            {
                left_alone.insert(path);
                continue;
            }
            if self.owns(&found) {
                self.change_owner(&path, &file, &found, new, note)?;
            }

            for name in names {
                let inner = path.join(&name);
                if !self.skipped.contains(&inner) && self.needs_visit(&file.entry(name)) {
                    pending.push(inner);
                }
            }
        }
        Ok(left_alone)
    }

    pub(super) fn sync(&self) -> anyhow::Result<()> {
        self.tops.iter().try_for_each(|top| sync_file_system(top))
    }

    fn outermost_tops(&self) -> Vec<PathBuf> {
        let is_below_another =
            |top: &&PathBuf| self.tops.iter().any(|other| other != *top && top.starts_with(other));
        let outermost: BTreeSet<&PathBuf> = self.tops.iter().filter(|top| !is_below_another(top)).collect();
        outermost.into_iter().cloned().collect()
    }

    fn owns(&self, file: &Metadata) -> bool {
        self.id == if self.kind == Kind::User { file.uid() } else { file.gid() }
    }

    /// Most files are settled by this one call. The visit looks again, and reports what cannot be read.
    fn needs_visit(&self, entry: &Entry) -> bool {
        entry.metadata().ok().is_none_or(|found| found.is_dir() || self.owns(&found))
    }

    fn change_owner(
        &self,
        path: &Path,
        file: &Handle,
        found: &Metadata,
        new: u32,
        note: &mut dyn FnMut(SpecialMode) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mode = found.mode() & 0o7777;
        let is_special = found.is_file() && mode & SET_ID_BITS != 0;
        // The note is JSON, which takes only text.
        if is_special && path.to_str().is_some() {
            note(SpecialMode { path: path.to_owned(), inode: found.ino(), mode })?;
        }

        let changed = match self.kind {
            Kind::User => file.set_owner(Some(new), None),
            Kind::Group => file.set_owner(None, Some(new)),
        };
        let restored = changed.and_then(|()| if is_special { file.set_mode(mode) } else { Ok(()) });
        restored.with_context(|| format!("cannot change the owner of {}", path.display()))
    }
}

impl SpecialMode {
    /// Another file that has taken its place must not get these bits.
    pub(super) fn restore(&self) -> anyhow::Result<()> {
        let Some(file) = open_if_unchanged(&self.path)? else { return Ok(()) };
        if file.metadata()?.ino() != self.inode {
            return Ok(());
        }

        file.set_mode(self.mode)
            .with_context(|| format!("cannot give {} its mode {:o} again", self.path.display(), self.mode))
    }
}

/// `None` if it is gone, or a link has taken the place of a directory above it.
fn open_if_unchanged(path: &Path) -> anyhow::Result<Option<Handle>> {
    let root = Path::new("/");
    match Handle::directory(root)?.below(path.strip_prefix(root)?) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            Ok(None)
        }
        opened => opened.map(Some).with_context(|| cannot_read(path)),
    }
}

fn cannot_read(path: &Path) -> String {
    format!("cannot read {}", path.display())
}

fn is_local(mount: &MountInfo) -> bool {
    // Deeper in the tree, an overlay is a container's.
    let is_overlay_of_system = mount.kind == "overlay" && mount.path.parent() == Some(Path::new("/"));
    let is_own_kind = is_overlay_of_system || LOCAL_FILE_SYSTEMS.contains(&mount.kind.as_str());
    mount.path == Path::new("/") || is_own_kind && !mount.is_read_only
}

#[cfg(test)]
mod as_root {
    use std::process::Command;

    use super::*;

    const OLD: u32 = 54_101;
    const NEW: u32 = 54_102;

    /// Makes these files for the old id in directories of root, and renumbers them.
    fn renumber(
        top: &Path,
        files: &[&str],
        more: &str,
        foreign: &ForeignIds,
    ) -> (BTreeSet<PathBuf>, Vec<SpecialMode>) {
        let script = format!(r#"for file; do install -D -o {OLD} /dev/null "$file"; done; {more}"#);
        assert!(
            Command::new("sh")
                .args(["-ec", &script, "sh"])
                .args(files)
                .current_dir(top)
                .status()
                .unwrap()
                .success()
        );

        let tops = vec![top.to_owned()];
        let owned = OwnedFiles { kind: Kind::User, id: OLD, home: None, tops, skipped: Vec::new(), foreign };
        let mut noted = Vec::new();
        let left_alone = owned.give_to(NEW, &mut |mode| {
            noted.push(mode);
            Ok(())
        });
        (left_alone.unwrap(), noted)
    }

    #[test]
    fn backups_copies_and_the_files_of_containers_keep_their_owners() {
        testkit::needs::root();
        // Not in `/tmp`, where a container is only a guest.
        let top = tempfile::tempdir_in("/var/lib").unwrap();
        let top = top.path();
        let foreign = ForeignIds {
            mounted: vec![top.join("blog")],
            layouts: vec![vec!["/etc/wiki".into(), "/var/lib/wiki".into()]],
            ..ForeignIds::default()
        };

        let of_others = [
            "backup/copies/new.partial/files/page",
            "offsite/latest/files/page",
            "by-hand/data/page",
            "restored/etc/wiki/settings",
            "restored/var/lib/wiki/page",
            "blog/page",
        ];
        let own = [
            "app/etc/wiki/settings",
            "app/var/lib/wiki/page",
            "app/log/today",
            "spool/standby-runner.format",
        ];
        let signs = "mkdir backup/changes; touch offsite/latest/point.json by-hand/standby-runner.format restored/README";
        let (left_alone, _) = renumber(top, &[&of_others[..], &own].concat(), signs, &foreign);

        let owner = |file: &str| top.join(file).metadata().unwrap().uid();
        assert_eq!(of_others.map(owner), [OLD; 6]);
        assert_eq!(own.map(owner), [NEW; 4]);
        assert_eq!(
            left_alone,
            ["backup", "blog", "by-hand", "offsite/latest", "restored"].map(|name| top.join(name)).into()
        );
    }

    #[test]
    fn set_id_bits_outlast_the_change_and_no_link_is_followed() {
        testkit::needs::root();
        let whole = testkit::TempDir::new();
        let top = whole.canonicalize().unwrap().join("searched");
        std::fs::create_dir(&top).unwrap();

        let more = format!("chmod 4755 program; ln -s ../outside link; chown -h {OLD} link");
        let (_, noted) = renumber(&top, &["program", "../outside/file"], &more, &ForeignIds::default());

        let found = |path: &str| top.join(path).symlink_metadata().unwrap();
        assert_eq!(["program", "link", "../outside/file"].map(|path| found(path).uid()), [NEW, NEW, OLD]);
        assert_eq!(found("program").mode() & 0o7777, 0o4755);

        // As after an interruption between the two changes.
        std::os::unix::fs::chown(top.join("program"), Some(NEW), None).unwrap();
        noted.iter().try_for_each(SpecialMode::restore).unwrap();
        assert_eq!(found("program").mode() & 0o7777, 0o4755);
    }
}
