//! The unit in which this process runs.

use std::path::Path;

use managed_service::Tool;
use proc_info::Process;

use super::disk::LocalDisk;
use crate::group_files::units::{dependencies_file, with_state_dir};
use crate::host::disk::Disk;

/// Has this runner's unit wait for the disk of its state directory, also after that has moved. A unit that the
/// installer has not set up is left alone. It blocks.
///
/// # Errors
/// If the unit's drop-in cannot be changed.
pub fn follow_state_dir(state_dir: &Path) -> anyhow::Result<()> {
    let cgroup = Process::Pid(std::process::id().cast_signed()).cgroup().unwrap_or_default();
    let unit = cgroup.rsplit('/').next().filter(|unit| unit.starts_with("standby-runner@"));
    let Some(file) = unit.map(dependencies_file) else { return Ok(()) };
    let Some(text) = LocalDisk.read(&file)? else { return Ok(()) };

    let changed = with_state_dir(&text, state_dir);
    if changed != text {
        LocalDisk.write(&file, &changed, 0o644)?;
        Tool::new("systemctl").with(["daemon-reload"]).output()?;
    }
    Ok(())
}
