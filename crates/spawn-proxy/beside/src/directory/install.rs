//! Puts a copy in the place of the service's files (rule 6).
//!
//! The directory itself is never renamed, since it may be a mount point. So entries move one by one, and the record says
//! how far that has come. The copy is synced before the first one moves, and a crash only delays the rest.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::Context;
use daemon::private;

use super::{Directory, FORMAT, PROGRESS, Phase, RESPONSES, Record, listing};
use crate::protocol::Admission;

const INCOMING: &str = "incoming";
const REPLACED: &str = "replaced";
const KEPT: &str = "kept";

impl Directory {
    /// Where a copy is made.
    pub(crate) fn incoming(&self) -> PathBuf {
        self.own(INCOMING)
    }

    /// Makes room for a new copy. What the last refill has moved aside goes too, unless it is kept for good.
    pub(crate) fn prepare_incoming(&self) -> anyhow::Result<()> {
        self.finish_install()?;
        listing::remove(&self.own(REPLACED))?;
        listing::remove(&self.incoming())?;

        private::create_dir(&self.own(""))?;
        Ok(fs::create_dir(self.incoming())?)
    }

    /// Returns where the old files are, if there were any.
    pub(crate) fn install(
        &self,
        admission: Admission,
        keeps_old_for_good: bool,
    ) -> anyhow::Result<Option<PathBuf>> {
        let aside = self.begin_install(admission, keeps_old_for_good)?;
        self.finish_install()?;
        Ok(Some(aside).filter(|aside| aside.exists()))
    }

    pub(super) fn begin_install(
        &self,
        admission: Admission,
        keeps_old_for_good: bool,
    ) -> anyhow::Result<PathBuf> {
        let aside = if keeps_old_for_good {
            let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
            Path::new(KEPT).join(now.as_millis().to_string())
        } else {
            REPLACED.into()
        };

        self.sync()?;
        self.write_record(&Record {
            format: FORMAT,
            admission,
            phase: Phase::MovingOut { aside: aside.clone() },
        })?;
        Ok(self.own("").join(aside))
    }

    /// Goes on from wherever an installation stands.
    pub(super) fn finish_install(&self) -> anyhow::Result<()> {
        while self.advance_install()? {}
        Ok(())
    }

    /// Takes one step, and returns whether there was any.
    pub(super) fn advance_install(&self) -> anyhow::Result<bool> {
        let Some(record) = self.read_record()? else { return Ok(false) };

        let phase = match &record.phase {
            Phase::MovingOut { aside } => {
                move_entries(&self.root, &self.own("").join(aside))?;
                self.sync()?;
                Phase::MovingIn
            }
            Phase::MovingIn => {
                move_entries(&self.incoming(), &self.root)?;
                listing::remove(&self.own(PROGRESS))?;
                listing::remove(&self.own(RESPONSES))?;

                // Some services insist on the owner and the mode of their directory, which not everybody can set.
                let copied = self.incoming().metadata()?;
                let _ = chown(&self.root, Some(copied.uid()), Some(copied.gid()));
                let _ = fs::set_permissions(&self.root, copied.permissions());

                self.stopped()?
            }
            Phase::Running { .. } | Phase::Stopped { .. } | Phase::Lost => return Ok(false),
        };
        self.write_record(&Record { phase, ..record })?;
        Ok(true)
    }
}

fn move_entries(from: &Path, to: &Path) -> anyhow::Result<()> {
    let entries: Vec<_> = listing::top(from)?.collect::<Result<_, _>>()?;
    if !entries.is_empty() {
        fs::create_dir_all(to)?;
    }

    for entry in entries {
        move_entry(&entry.path(), &to.join(entry.file_name()))
            .with_context(|| format!("cannot move {} to {}", entry.path().display(), to.display()))?;
    }
    Ok(())
}

/// A directory gets another parent only while it is writable itself.
fn move_entry(from: &Path, to: &Path) -> io::Result<()> {
    match fs::rename(from, to) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied && from.symlink_metadata()?.is_dir() => {
            let permissions = from.metadata()?.permissions();
            fs::set_permissions(from, Permissions::from_mode(permissions.mode() | 0o200))?;

            let moved = fs::rename(from, to);
            fs::set_permissions(if moved.is_ok() { to } else { from }, permissions)?;
            moved
        }
        moved => moved,
    }
}
