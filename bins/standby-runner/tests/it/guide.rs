//! Runs the commands of the guide on three machines in namespaces, while a client writes.

use std::path::Path;
use std::time::Duration;

use crate::harness::RUNNER;

/// Only ends a run that hangs. The guide takes under a minute alone, but five times as long on a loaded machine.
const WHOLE_GUIDE: Duration = Duration::from_secs(600);

const CHECKS: [(&str, &str); 5] = [
    ("Give clients one address", "start_writing"),
    ("Back up", "cp acknowledged in-backup"),
    ("Upgrade the service", "has_nightly_backups"),
    ("Restore a backup", "stop_writing; has_all acknowledged"),
    ("", "has_all in-backup"),
];

/// Keeps the blocks that are marked as only shown from being run.
fn without_shown_blocks(page: &str) -> String {
    let mut parts = page.split("<!-- only shown");
    let start = parts.next().unwrap_or_default().to_owned();
    parts.fold(start, |page, part| page + &part.replacen("```sh", "```", 1))
}

#[tokio::test]
async fn the_guide_is_true() {
    testkit::needs::root();
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let read = |name: &str| std::fs::read_to_string(here.join("../../docs/guide").join(name)).unwrap();
    let (guide, manual) = (read("standby-runner.md"), read("standby-runner-manual.md"));

    // These machines have no systemd, so the group is set up by hand. The daily work is the same.
    let (setting_up, ending) = manual.split_at(manual.find("## Replace a machine").unwrap());
    let daily_work = &guide
        [guide.find("## Give clients one address").unwrap()..guide.find("## Replace a machine").unwrap()];
    let page = without_shown_blocks(&[setting_up, daily_work, ending].concat());

    let files = [Path::new(RUNNER), &here.join("tests/it/notes.py")];
    testkit::run_on_machines(&page, include_str!("guide.sh"), &files, &CHECKS, WHOLE_GUIDE).await;
}
