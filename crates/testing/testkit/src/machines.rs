//! Runs a page of the manual on three machines in namespaces.

use std::path::Path;
use std::time::Duration;

use crate::{Program, TempDir};

/// Runs each block of `page` that begins with `# On ADDRESS` or `# On each machine` there.
///
/// `setup` is shell code that comes first, with the stand-ins that the page needs, and `files` are put on the path.
/// `checks` has shell code to run before the section with a title, or for an empty title at the end.
pub async fn run_on_machines(
    page: &str,
    setup: &str,
    files: &[&Path],
    checks: &[(&str, &str)],
    limit: Duration,
) {
    crate::needs::root();
    assert!(checks.iter().all(|(title, _)| page.contains(title)), "a section was renamed");
    let mut script = [include_str!("machines.sh"), setup].concat();
    let before = |section: &str| -> String {
        let is_due = |title: &str| section.starts_with(title) && title.is_empty() == section.is_empty();
        checks.iter().filter(|(title, _)| is_due(title)).map(|(_, code)| format!("{code}\n")).collect()
    };
    for section in page.split("\n## ").chain([""]) {
        script += &before(section);
        for block in section.split("```sh\n# On ").skip(1) {
            let block = block.split("```").next().and_then(|block| block.split_once('\n'));
            let (place, commands) = block.expect("the block has lines");
            let hosts = if place.starts_with("each machine") { "10.0.0.{1,2,3}" } else { place };
            script += &format!("on {hosts} <<'BLOCK'\n{commands}BLOCK\n");
        }
    }
    let dir = TempDir::new();
    let apart = Program::new("unshare").args(["--net", "--mount-proc", "--pid", "--kill-child", "bash"]);
    let mut run = apart.folder(&*dir).arg(dir.write("page", script)).args(files).start();
    assert!(run.ended(limit).await.success());
}
