//! Runs the commands of the guide on three machines in namespaces, while a client writes.

use std::path::Path;

use testkit::{Program, TempDir};

use crate::harness::{RUNNER, SOON};

/// What the test does before a section.
const CHECKS: [(&str, &str); 3] = [
    ("Give clients one address", "start_writing"),
    ("Back up", "cp acknowledged in-backup"),
    ("Restore a backup", "stop_writing; has_all acknowledged"),
];

#[tokio::test]
async fn the_guide_is_true() {
    needs_fuse!();
    let (dir, here) = (TempDir::new(), Path::new(env!("CARGO_MANIFEST_DIR")));
    let page = std::fs::read_to_string(here.join("../../docs/guide/standby-runner.md")).unwrap();
    assert!(CHECKS.iter().all(|(title, _)| page.contains(title)));
    let mut script = include_str!("machines.sh").to_owned();
    for section in page.split("\n## ") {
        script.extend(
            CHECKS
                .iter()
                .filter(|(title, _)| section.starts_with(title))
                .map(|(_, line)| format!("{line}\n")),
        );
        for block in section.split("```sh\n# On ").skip(1) {
            let (place, commands) = block.split_once("```").unwrap().0.split_once('\n').unwrap();
            let hosts = if place.starts_with("each machine") { "10.0.0.{1,2,3}" } else { place };
            script += &format!("on {hosts} <<'BLOCK'\n{commands}BLOCK\n");
        }
    }
    script += "has_all in-backup\n";
    let apart = Program::new("unshare")
        .args(["--net", "--mount-proc", "--pid", "--kill-child", "bash"])
        .folder(&*dir);
    let mut run =
        apart.arg(dir.write("guide", script)).arg(RUNNER).arg(here.join("tests/it/notes.py")).start();
    assert!(run.ended(SOON * 4).await.success());
}
