//! Looks at the directories that a runner's mounts cover, while the service goes on using those mounts.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::Context;
use service_needs::bare::is_covered;

/// It lives until its input is closed, so it also ends with a command that is killed.
const UNMOUNT_AND_WAIT: &str = r#"umount --lazy --no-mtab -- "$@" && echo && read -r _"#;

/// This machine's files as a process sees them that has unmounted some places in a namespace of its own.
pub(super) struct UncoveredView {
    /// `None` if no place was covered.
    process: Option<Child>,
}

impl UncoveredView {
    /// The places must have no symbolic links in their paths.
    pub(super) fn of(places: &[PathBuf]) -> anyhow::Result<Self> {
        let mut covered = Vec::new();
        for place in places {
            covered.extend(is_covered(place)?.then_some(place));
        }
        let Some(first) = covered.first() else { return Ok(Self { process: None }) };
        let failed = || format!("cannot look below the mount at {} with `unshare`", first.display());

        let mut command = Command::new("unshare");
        command
            .args(["--mount", "--propagation", "private", "sh", "-c", UNMOUNT_AND_WAIT, "sh"])
            .args(&covered);
        let mut process =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().with_context(failed)?;

        let output = process.stdout.take();
        let view = Self { process: Some(process) };
        output.with_context(failed)?.read_exact(&mut [0]).with_context(failed)?;
        Ok(view)
    }

    pub(super) fn path_of(&self, place: &Path) -> PathBuf {
        let mut path = PathBuf::from(format!("/proc/{}/root", self.process_name()));
        path.as_mut_os_string().push(place);
        path
    }

    pub(super) fn mount_inside(&self, place: &Path) -> anyhow::Result<Option<PathBuf>> {
        let mounts = mirror::mounts_of(&self.process_name()).context("cannot read the table of mounts")?;
        Ok(mounts.into_iter().map(|mount| mount.path).find(|path| path.starts_with(place) && path != place))
    }

    fn process_name(&self) -> String {
        self.process.as_ref().map_or("self".to_owned(), |process| process.id().to_string())
    }
}

impl Drop for UncoveredView {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            // This closes its input first.
            let _ = process.wait();
        }
    }
}
