//! The slice of a service, and the directory in `/run` that has its permit.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use proc_info::Process;
use serde::{Deserialize, Serialize};
use supervise::Fence;

use crate::tool::Tool;

pub(crate) const CGROUPS: &str = "/sys/fs/cgroup";
const DIRECTORIES: &str = "/run/muster";
/// systemd shows this name when it refuses to start a unit.
const PERMIT: &str = "runs-on-this-machine";
/// What [`close_abandoned`] needs to know.
const STOP_COMMAND: &str = "stop-command.json";
/// Leaves room for the prefix and the suffix in a unit's name.
const LONGEST_NAME: usize = 200;
/// How long [`close_abandoned`] usually keeps a directory locked, at most.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);
const MOST_SLICES_OF_AN_ID: usize = 64;

/// Names all that belongs to one service on this machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Slice {
    /// Such as `standby-wiki`.
    name: String,
}

impl Slice {
    /// `owner` is one word for the daemon.
    pub(crate) fn new(owner: &str, id: &str) -> anyhow::Result<Self> {
        // A dash would make this slice a part of another, and the end of `wiki` would kill `wiki-2`.
        let escape = |byte: u8| match byte.is_ascii_alphanumeric() {
            true => char::from(byte).to_string(),
            false => format!("_{byte:02x}"),
        };
        let escaped: String = id.bytes().map(escape).collect();

        if escaped.len() > LONGEST_NAME {
            bail!("the id is too long for the name of a slice: choose a shorter one");
        }
        Ok(Self { name: format!("{owner}-{escaped}") })
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn owner(&self) -> &str {
        self.name.split('-').next().unwrap_or_default()
    }

    pub(crate) fn unit(&self) -> String {
        format!("muster-{}.slice", self.name)
    }

    /// The unit that starts and stops all units of the service together.
    pub(crate) fn target(&self) -> String {
        format!("muster-{}.target", self.name)
    }

    /// Its place below systemd's own cgroup. Each dash in the name of a slice is one level.
    pub(crate) fn relative_cgroup(&self) -> String {
        format!("muster.slice/muster-{}.slice/{}", self.owner(), self.unit())
    }

    pub(crate) fn cgroup(&self) -> PathBuf {
        let of_init = cgroup_of(1).filter(|cgroup| cgroup.ends_with("init.scope"));
        let top = of_init.as_deref().and_then(Path::parent).unwrap_or(Path::new(CGROUPS));
        top.join(self.relative_cgroup())
    }

    /// False only for a process that is known to be elsewhere.
    pub(crate) fn may_contain(&self, pid: i32) -> bool {
        cgroup_of(pid).is_none_or(|cgroup| cgroup.starts_with(self.cgroup()))
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.directory().join(name)
    }

    pub(crate) fn permit(&self) -> PathBuf {
        self.file(PERMIT)
    }

    /// Writes a file that only root can read, and returns its path.
    pub(crate) fn write_private(&self, name: &str, content: &str) -> anyhow::Result<PathBuf> {
        let path = self.file(name);
        let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&path);
        file.and_then(|mut file| file.write_all(content.as_bytes()))
            .with_context(|| format!("cannot write {}", path.display()))?;
        Ok(path)
    }

    fn directory(&self) -> PathBuf {
        Path::new(DIRECTORIES).join(&self.name)
    }

    pub(crate) fn fence(&self, stop_command: &Tool) -> Fence {
        Fence {
            permit: Some(self.permit()),
            cgroup: Some(self.cgroup()),
            stop_command: stop_command.0.iter().map(OsString::from).collect(),
            spares_after_exit: false,
        }
    }

    /// Makes the slice this process's own.
    pub(crate) fn claim(self) -> anyhow::Result<Claim> {
        let began = Instant::now();
        while began.elapsed() < LOCK_TIMEOUT {
            if let Some(claim) = self.try_claim()? {
                return Ok(claim);
            }
            std::thread::sleep(LOCK_TIMEOUT / 100);
        }
        bail!("another runner on this machine has the same id, and so {}: stop that one", self.unit())
    }

    /// Claims this slice, or one with a number added. That lets several runners of one id share a machine.
    pub(crate) fn claim_any(self) -> anyhow::Result<Claim> {
        let numbered =
            (2..=MOST_SLICES_OF_AN_ID).map(|number| Self { name: format!("{}__{number}", self.name) });
        for slice in std::iter::once(self.clone()).chain(numbered) {
            if let Some(claim) = slice.try_claim()? {
                return Ok(claim);
            }
        }
        bail!("{MOST_SLICES_OF_AN_ID} runners on this machine have the same id: stop some")
    }

    /// Also ends whatever a runner that died with its guard has left running.
    fn try_claim(&self) -> anyhow::Result<Option<Claim>> {
        let Some(lock) = self.try_lock()? else { return Ok(None) };

        // An engine that was told to mount the permit in the old way has made a directory in its place.
        let _ = fs::remove_dir(self.permit());
        if self.permit().exists() || self.is_populated() {
            tracing::warn!("a runner has died without ending its service: killing {}", self.unit());
            self.fence(&self.recorded_stop_command().unwrap_or(Tool(Vec::new()))).close();
        }
        Ok(Some(Claim { slice: self.clone(), _lock: lock }))
    }

    /// Closes the fence of a runner that has died, and returns whether every step has succeeded. An empty slice is not
    /// enough, because the guard may have been killed before it had told the manager.
    pub(crate) fn close_for_certain(&self) -> bool {
        let (Ok(Some(_lock)), Ok(stop_command)) = (self.try_lock(), self.recorded_stop_command()) else {
            return false;
        };
        self.fence(&stop_command).close()
    }

    /// `None` if another process has the lock.
    fn try_lock(&self) -> anyhow::Result<Option<File>> {
        let directory = self.directory();
        // An engine that remaps users has to find the permit.
        let lock = DirBuilder::new()
            .recursive(true)
            .mode(0o711)
            .create(&directory)
            .and_then(|()| File::open(&directory));
        let lock = lock.with_context(|| format!("cannot create {}", directory.display()))?;
        Ok(lock.try_lock().is_ok().then_some(lock))
    }

    fn recorded_stop_command(&self) -> io::Result<Tool> {
        Ok(serde_json::from_slice(&fs::read(self.file(STOP_COMMAND))?)?)
    }

    pub(crate) fn is_populated(&self) -> bool {
        fs::read_to_string(self.cgroup().join("cgroup.events"))
            .is_ok_and(|events| events.contains("populated 1"))
    }
}

/// A slice that no other runner can claim, until this is dropped or its process ends.
#[derive(Debug)]
pub(crate) struct Claim {
    pub(crate) slice: Slice,
    _lock: File,
}

impl Claim {
    /// The slice's fence. It is recorded, for the case that this process dies together with its guard.
    pub(crate) fn fence(&self, stop_command: &Tool) -> anyhow::Result<Fence> {
        self.slice.write_private(STOP_COMMAND, &serde_json::to_string(stop_command)?)?;
        Ok(self.slice.fence(stop_command))
    }
}

/// Ends the services of all runners that are gone. systemd kills a runner's guard as soon as the runner has died, so
/// the runner's unit calls this afterwards.
pub(crate) fn close_abandoned() {
    let entries = fs::read_dir(DIRECTORIES).into_iter().flatten().flatten();
    let slices = entries.filter_map(|entry| Some(Slice { name: entry.file_name().into_string().ok()? }));

    // Side by side, so that a service which is slow to die does not keep another alive.
    std::thread::scope(|scope| {
        for slice in slices {
            scope.spawn(move || slice.try_claim());
        }
    });
}

pub(crate) fn cgroup_of(pid: i32) -> Option<PathBuf> {
    let path = Process::Pid(pid).cgroup()?;
    Some(Path::new(CGROUPS).join(path.strip_prefix('/')?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_slice_lies_within_another() {
        let cgroup = |id| Slice::new("standby", id).unwrap().relative_cgroup();

        assert_eq!(cgroup("wiki"), "muster.slice/muster-standby.slice/muster-standby-wiki.slice");
        assert_eq!(cgroup("wiki-2"), "muster.slice/muster-standby.slice/muster-standby-wiki_2d2.slice");
        assert_ne!(cgroup("wiki_2d2"), cgroup("wiki-2"));
        assert!(cgroup("../ä").ends_with("-_2e_2e_2f_c3_a4.slice"));
        assert!(Slice::new("gone", &"/".repeat(100)).is_err());
    }
}
