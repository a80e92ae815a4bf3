//! Runs the stop command of a service without a slice, if systemd has killed the runner's guard before it could.
//!
//! Such a runner may not be root, so it leaves the command in the temporary directory. That is the same for all
//! processes of one start of its unit, and so is the invocation's id.

use std::ffi::OsString;
use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::PathBuf;

use rustix::fs::OFlags;
use supervise::Fence;

fn path() -> Option<PathBuf> {
    Some(std::env::temp_dir().join(format!("muster-stop-{}", std::env::var("INVOCATION_ID").ok()?)))
}

pub(crate) fn record(fence: &Fence) {
    let Some(path) = path().filter(|_| !fence.stop_command.is_empty()) else { return };

    let file = File::options().write(true).create_new(true).mode(0o600).open(&path);
    if let Err(error) = file.and_then(|file| Ok(serde_json::to_writer(file, &fence.stop_command)?)) {
        tracing::warn!(%error, "cannot write {}: if this runner is killed, its service may go on running", path.display());
    }
}

/// For `ExecStopPost=`.
pub(crate) fn run_recorded() {
    let Some(path) = path() else { return };
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
    let Ok(file) = File::options().read(true).custom_flags(flags).open(&path) else { return };

    // Anyone can create a file there.
    let is_ours = file
        .metadata()
        .is_ok_and(|file| file.uid() == rustix::process::geteuid().as_raw() && file.mode() & 0o077 == 0);
    let has_ended_in_order = std::env::var("SERVICE_RESULT").is_ok_and(|result| result == "success");
    if is_ours
        && !has_ended_in_order
        && let Ok(stop_command) = serde_json::from_reader::<_, Vec<OsString>>(file)
    {
        Fence { stop_command, ..Fence::default() }.close();
    }
    let _ = fs::remove_file(path);
}
