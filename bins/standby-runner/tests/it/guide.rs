//! Runs the commands of the guide on three machines in namespaces, while a client writes.

use std::path::Path;

use crate::harness::{RUNNER, SOON};

const CHECKS: [(&str, &str); 4] = [
    ("Give clients one address", "start_writing"),
    ("Back up", "cp acknowledged in-backup"),
    ("Restore a backup", "stop_writing; has_all acknowledged"),
    ("", "has_all in-backup"),
];

#[tokio::test]
async fn the_guide_is_true() {
    needs_fuse!();
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let page = std::fs::read_to_string(here.join("../../docs/guide/standby-runner.md")).unwrap();
    let files = [Path::new(RUNNER), &here.join("tests/it/notes.py")];
    testkit::run_on_machines(&page, include_str!("guide.sh"), &files, &CHECKS, SOON * 4).await;
}
