//! The names under which the mounts appear in the system's table.

use mirror::MountInfo;
pub(crate) use service_needs::bare::MOUNT_PREFIX as PREFIX;
use standby::Record;

/// The name of the present primary's mount, by which `exec` finds it.
pub(crate) fn mount_name(record: &Record) -> String {
    format!("{PREFIX}:{}:{}", record.group.0, record.epoch)
}

/// Whether a runner has made this mount.
pub(crate) fn is_ours(mount: &MountInfo) -> bool {
    mount.name.to_string_lossy().starts_with(PREFIX)
}
