//! Real services from Debian, each with its profile, through the loss of the primary.
//!
//! The trials are in `scripts/soak.d/services`. `scripts/soak --services` runs those of all profiles.

use std::process::Command;

const TRIALS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/soak.d/services/main.py");

fn works(profile: &str) {
    let arguments = ["-B", TRIALS, "--proxy", env!("CARGO_BIN_EXE_spawn-proxy"), profile];
    let trial = Command::new("python3").args(arguments).output().expect("python3 can be run");
    assert!(trial.status.success(), "{}", String::from_utf8_lossy(&trial.stderr));
}

#[test]
fn git_takes_pushes_through_a_failover() {
    works("git");
}

#[test]
fn a_pushgateway_keeps_its_metrics_through_a_failover() {
    works("pushgateway");
}

#[test]
fn a_registry_finishes_an_upload_after_a_failover() {
    works("registry");
}

#[test]
fn a_webdav_lock_holds_after_a_failover() {
    works("webdav");
}
