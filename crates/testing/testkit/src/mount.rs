//! Tells whether tests can mount.

use std::fs::File;
use std::process::Command;

/// Whether this process may mount FUSE and other file systems. If not, it prints a line by which
/// `scripts/test` lists the test as skipped. With `CI=true` it panics instead.
#[expect(clippy::print_stderr, reason = "scripts/test looks for the line")]
pub fn can_mount() -> bool {
    // In a namespace of its own, so that nothing is left behind.
    let probe = Command::new("unshare").args(["--mount", "mount", "-t", "tmpfs", "probe", "/tmp"]).output();
    let missing = match File::options().read(true).write(true).open("/dev/fuse") {
        Err(error) => format!("/dev/fuse: {error}"),
        Ok(_) if probe.is_ok_and(|probe| probe.status.success()) => return true,
        Ok(_) => "the right to mount".to_owned(),
    };
    assert!(!std::env::var("CI").is_ok_and(|ci| ci == "true"), "this test needs {missing}");
    eprintln!("SKIPPED: it needs {missing}");
    false
}
