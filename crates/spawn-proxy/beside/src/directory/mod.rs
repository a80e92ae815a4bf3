//! The service's directory, and what the wrapper keeps in it. It blocks.
//!
//! | in `.spawn/` | content |
//! | --- | --- |
//! | `record` | The admission, and whether the service runs or with which files it has stopped. |
//! | `progress` | How far it has come with the writes. It is overwritten in place for each one. |
//! | `responses/` | After an orderly stop, the responses that the proxy may ask for again. |
//! | `incoming/` | The copy that a refill is making. |
//! | `replaced/`, `kept/TIME/` | What refills have moved aside. |

mod install;
pub(crate) mod listing;
#[cfg(test)]
mod tests;

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context, bail, ensure};
use daemon::{durable, private};
use rustix::fs::Access;
use serde::{Deserialize, Serialize};

use crate::protocol::{Admission, Condition, Data, Progress, Recorded};

/// The name under which a wrapper keeps its own files in the service's directory.
pub const OWN: &str = ".spawn";
pub(crate) const RECORD: &str = "record";
pub(crate) const PROGRESS: &str = "progress";
pub(crate) const RESPONSES: &str = "responses";
const FORMAT: u32 = 1;
const MAX_WITNESSES: usize = 16;

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Record {
    format: u32,
    admission: Admission,
    phase: Phase,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Phase {
    /// A wrapper that finds this has crashed. The *witnesses* are names at the top of the directory. If neither they
    /// nor others are left, somebody has run `rm DIR/*`, which spares the record.
    Running { witnesses: Vec<String> },
    /// With the digest of the files.
    Stopped { files: String },
    /// The files were removed under the service.
    Lost,
    /// A refill moves the old files to this directory in `.spawn`.
    MovingOut { aside: PathBuf },
    /// A refill moves the new files in.
    MovingIn,
}

/// What is stored of the service while it runs.
struct RunFiles {
    record: Record,
    progress: Progress,
    progress_file: File,
}

/// A directory that this wrapper has to itself.
pub(crate) struct Directory {
    root: PathBuf,
    /// Has the lock.
    handle: Mutex<Arc<File>>,
    run: Mutex<Option<RunFiles>>,
}

impl Directory {
    /// Creates the directory if need be, and finishes a refill that a crash has interrupted.
    pub(crate) fn open(root: &Path) -> anyhow::Result<Self> {
        let handle = open_locked(root)?;
        let root = root.canonicalize().with_context(|| format!("cannot open {}", root.display()))?;

        let directory = Self { root, handle: Mutex::new(handle.into()), run: Mutex::default() };
        directory.finish_install()?;
        Ok(directory)
    }

    /// A person may remove the directory itself, or mount a volume there. The lock and the syncs must follow.
    fn follow_root(&self) -> anyhow::Result<()> {
        let identity = |metadata: fs::Metadata| (metadata.dev(), metadata.ino());
        let mut handle = self.handle();

        if self.root.metadata().ok().map(identity) != Some(identity(handle.metadata()?)) {
            *handle = open_locked(&self.root)?.into();
        }
        Ok(())
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// A descriptor that keeps the directory locked.
    pub(crate) fn lock(&self) -> io::Result<File> {
        self.handle().try_clone()
    }

    /// The path of one of the wrapper's own files.
    pub(crate) fn own(&self, name: &str) -> PathBuf {
        self.root.join(OWN).join(name)
    }

    pub(crate) fn has_record(&self) -> bool {
        self.own(RECORD).exists()
    }

    /// What it has, while the service is stopped.
    pub(crate) fn inspect(&self) -> anyhow::Result<Data> {
        self.follow_root()?;

        let Some(record) = self.read_record()? else {
            let has_files = listing::top(&self.root)?.next().is_some();
            return Ok(if has_files { Data::Unrecorded } else { Data::Empty });
        };

        let condition = match &record.phase {
            Phase::Stopped { files } if *files == self.digest()? => Condition::Intact,
            Phase::Running { witnesses } if self.has_any(witnesses) => Condition::Crashed,
            _ => Condition::Changed,
        };
        Ok(Data::Recorded(Recorded {
            admission: record.admission,
            condition,
            progress: self.read_progress(),
        }))
    }

    /// Records that the service runs. It is durable on return.
    pub(crate) fn begin_run(&self, admission: Admission, progress: Progress) -> anyhow::Result<()> {
        private::create_dir(&self.own(""))?;
        let progress_file = private::file_options().create(true).write(true).open(self.own(PROGRESS))?;
        write_progress(&progress_file, progress)?;

        let record =
            Record { format: FORMAT, admission, phase: Phase::Running { witnesses: self.witnesses()? } };
        self.write_record(&record)?;
        self.sync()?;

        *self.run() = Some(RunFiles { record, progress, progress_file });
        Ok(())
    }

    /// Whether the record or all of the files have been removed under the running service. A write may remove the last
    /// file, so the answer counts only while none is in flight.
    pub(crate) fn has_vanished(&self) -> bool {
        let run = self.run();
        let Some(Phase::Running { witnesses }) = run.as_ref().map(|run| &run.record.phase) else {
            return false;
        };
        !self.has_record() || !self.has_any(witnesses)
    }

    /// Makes a response survive a power cut, with all that the service has written (rule 4).
    pub(crate) fn commit(&self, progress: Progress, syncs_all: bool) -> anyhow::Result<()> {
        let mut run = self.run();
        let run_files = run.as_mut().context("the service has ended")?;

        // Concurrent writes may get here in any order.
        run_files.progress.settled = run_files.progress.settled.max(progress.settled);
        run_files.progress.newest = run_files.progress.newest.max(progress.newest);
        write_progress(&run_files.progress_file, run_files.progress)?;
        self.renew_witnesses(&mut run_files.record)?;

        let own_sync = (!syncs_all).then(|| run_files.progress_file.try_clone()).transpose()?;
        drop(run);
        match own_sync {
            Some(progress_file) => Ok(progress_file.sync_data()?),
            None => self.sync(),
        }
    }

    /// Records how the run has ended. After a crash the record stays as it is.
    pub(crate) fn end_run(&self, condition: Condition) -> anyhow::Result<()> {
        let Some(RunFiles { record, .. }) = self.run().take() else { return Ok(()) };

        let phase = match condition {
            Condition::Intact => self.stopped()?,
            Condition::Changed if self.has_record() => Phase::Lost,
            Condition::Changed | Condition::Crashed => return Ok(()),
        };
        self.write_record(&Record { phase, ..record })
    }

    /// The files must be on the disk before a record vouches for them.
    fn stopped(&self) -> anyhow::Result<Phase> {
        self.sync()?;
        Ok(Phase::Stopped { files: self.digest()? })
    }

    pub(crate) fn sync(&self) -> anyhow::Result<()> {
        let handle = self.handle().clone();
        rustix::fs::syncfs(handle).with_context(|| format!("cannot sync {}", self.root.display()))
    }

    fn digest(&self) -> anyhow::Result<String> {
        Ok(listing::digest(&listing::all(&self.root)?))
    }

    fn handle(&self) -> MutexGuard<'_, Arc<File>> {
        self.handle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn run(&self) -> MutexGuard<'_, Option<RunFiles>> {
        self.run.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn witnesses(&self) -> io::Result<Vec<String>> {
        let names = listing::top(&self.root)?
            .filter_map(|entry| entry.map(|entry| entry.file_name().into_string().ok()).transpose());

        // A shell's `*` spares hidden files.
        names
            .filter(|name| !name.as_ref().is_ok_and(|name| name.starts_with('.')))
            .take(MAX_WITNESSES)
            .collect()
    }

    fn renew_witnesses(&self, record: &mut Record) -> anyhow::Result<()> {
        let Phase::Running { witnesses } = &record.phase else { return Ok(()) };
        if witnesses.first().is_some_and(|first| self.has(first)) {
            return Ok(());
        }

        let phase = Phase::Running { witnesses: self.witnesses()? };
        if phase != record.phase {
            record.phase = phase;
            self.write_record(record)?;
        }
        Ok(())
    }

    /// A service that compacts its data replaces files without any write, so other files count too.
    fn has_any(&self, witnesses: &[String]) -> bool {
        witnesses.is_empty()
            || witnesses.iter().any(|name| self.has(name))
            || self.witnesses().is_ok_and(|others| !others.is_empty())
    }

    fn has(&self, name: &str) -> bool {
        self.root.join(name).symlink_metadata().is_ok()
    }

    /// A record that is damaged counts as none, so that its data is left to a person.
    fn read_record(&self) -> anyhow::Result<Option<Record>> {
        let path = self.own(RECORD);
        let stored = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            stored => stored.with_context(|| format!("cannot read {}", path.display()))?,
        };

        let json: serde_json::Value = serde_json::from_slice(&stored).unwrap_or_default();
        ensure!(
            json["format"].as_u64() <= Some(FORMAT.into()),
            "{} is from a newer release of spawn-proxy: run that one",
            path.display()
        );
        Ok(serde_json::from_value(json).ok())
    }

    fn write_record(&self, record: &Record) -> anyhow::Result<()> {
        let path = self.own(RECORD);
        durable::write(&path, &serde_json::to_vec(record)?, 0o600)
            .with_context(|| format!("cannot write {}", path.display()))
    }

    /// Without a file that can be read, the node has responded to no write that could vouch for it.
    fn read_progress(&self) -> Progress {
        serde_json::from_slice(&fs::read(self.own(PROGRESS)).unwrap_or_default()).unwrap_or_default()
    }
}

fn open_locked(root: &Path) -> anyhow::Result<File> {
    let cannot_open = || format!("cannot open {}", root.display());
    fs::create_dir_all(root).with_context(cannot_open)?;
    let handle = File::open(root).with_context(cannot_open)?;
    rustix::fs::access(root, Access::WRITE_OK).with_context(|| {
        format!("cannot write to {}: give it to the user who runs the wrapper", root.display())
    })?;

    match handle.try_lock() {
        Err(TryLockError::WouldBlock) => {
            bail!(
                "another wrapper or its service uses {}: give each copy a directory of its own",
                root.display()
            )
        }
        locked => locked.with_context(cannot_open)?,
    }
    Ok(handle)
}

/// It always has the same length, within one sector, so a power cut cannot tear it.
fn write_progress(file: &File, progress: Progress) -> io::Result<()> {
    let json = serde_json::to_string(&progress)?;
    file.write_all_at(format!("{json:79}\n").as_bytes(), 0)
}
