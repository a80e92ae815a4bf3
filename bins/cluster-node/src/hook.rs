//! What the commands of `--on-change` and `--on-query` have in common.

use supervise::{Io, Spec};

/// A shell for `command`, with a pipe as its stdin. `open_files` is the limit that the daemon was started with.
pub fn shell(command: &str, open_files: Option<u64>) -> Spec {
    let spec = Spec::new("/bin/sh").args(["-c", command]).stdin(Io::Pipe);

    // The command must not send notifications to systemd on behalf of the node.
    let spec = ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"].into_iter().fold(spec, Spec::env_remove);
    open_files.into_iter().fold(spec, Spec::open_files)
}
