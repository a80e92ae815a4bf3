//! Tests the commands in the README and the guides.
//!
//! Our programs must accept every flag of every command that calls them. The guides' commands are also run in
//! order in a [`Session`] and must print what the page shows. A block that is not run must say why.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use system_tests::{Block, DAEMONS, Mark, blocks, files, read};
use testkit::{TempDir, binary};

use crate::session::{Session, commands};

fn shell(block: &Block) -> bool {
    ["sh", "console"].contains(&block.language.as_str())
}

/// Writes shims that only validate their arguments up to `--`. Returns their directory, for `PATH`.
fn shims(folder: &TempDir) -> String {
    std::fs::create_dir(folder.join("bin")).unwrap();
    for name in DAEMONS {
        let path = folder.join("bin").join(name);
        let real = binary(name, name);
        let script = format!(
            "#!/bin/bash\nwords=()\nfor word; do [ \"$word\" = -- ] && break; words+=(\"$word\"); done\n\
             said=$({real} \"${{words[@]}}\" --help 2>&1 >/dev/null) || echo \"{name} $*: $said\" >>{wrong}\n\
             echo {name} >>{called}\n",
            real = real.display(),
            wrong = folder.join("wrong").display(),
            called = folder.join("called").display(),
        );
        std::fs::write(&path, script).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
    }
    folder.join("bin").display().to_string()
}

#[test]
fn every_command_of_ours_is_understood() {
    let folder = TempDir::new();
    let path = shims(&folder);
    let mut pages = files("docs/guide", ".md");
    pages.extend(files("docs/operations", ".md"));
    pages.push("README.md".into());
    let mut asked = 0;
    for page in &pages {
        let shown =
            blocks(&read(page)).into_iter().filter(|block| shell(block) && block.mark != Mark::Prepare);
        for (command, _) in shown.flat_map(|block| commands(&block)) {
            // Only the shims are on `PATH`, so a page's `rm` or `cp` is not found.
            assert!(!command.contains("> /"), "{}: writes to the system: {command}", page.display());
            asked += DAEMONS.iter().map(|name| command.matches(&format!("{name} ")).count()).sum::<usize>();
            let mut bash = Command::new("/usr/bin/timeout");
            bash.args(["60", "/bin/bash", "-c", &command]).env("PATH", &path).current_dir(&*folder);
            bash.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
            // Ignore the exit status: other programs are missing on purpose.
            bash.status().expect("bash can be run");
        }
    }
    let wrong = std::fs::read_to_string(folder.join("wrong")).unwrap_or_default();
    assert!(wrong.is_empty(), "{wrong}");
    let called = std::fs::read_to_string(folder.join("called")).unwrap_or_default().lines().count();
    assert!(called * 2 > asked && called > 15, "of about {asked} calls only {called} were tried");
}

/// The guides that are run, either below or by a test of their own.
const RUN: [&str; 19] = [
    "cluster-node",
    "compose",
    "consul-template",
    "gone-runner",
    "installed",
    "keyrouter",
    "keyrouter-proxies",
    "migrating-from-spawn",
    "reception-agent",
    "sharding",
    "spawn-proxy",
    "spawn-proxy-beside",
    "spawn-proxy-copies",
    "spawn-proxy-machines",
    "stack",
    "standby-runner",
    "standby-runner-backup",
    "standby-runner-manual",
    "your-service",
];

#[test]
fn every_command_of_the_guides_is_run_or_says_why_not() {
    let mut problems = Vec::new();
    for page in files("docs/guide", ".md") {
        let name = page.file_stem().unwrap().to_string_lossy().into_owned();
        let shown: Vec<Block> = blocks(&read(&page)).into_iter().filter(shell).collect();
        let silent = shown.iter().filter(|block| block.mark == Mark::None);
        problems
            .extend(silent.map(|block| format!("{name}: no word on how this is tested:\n{}", block.text)));
        if !shown.is_empty() && !RUN.contains(&name.as_str()) {
            problems.push(format!("{name}: nobody goes through this page"));
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

/// Runs a guide's commands, replacing these ports with free ones.
fn go_through(name: &str, ports: &[u16]) {
    let page: PathBuf = Path::new("docs/guide").join(name).with_extension("md");
    let folder = TempDir::new();
    let mut session = Session::new(&folder, ports);
    for block in blocks(&read(&page)) {
        session.go_through(&page, &block);
    }
}

#[test]
fn the_guide_of_keyrouter_is_true() {
    go_through("keyrouter", &[8080]);
}

#[test]
fn the_guide_to_sticky_sessions_is_true() {
    go_through("keyrouter-proxies", &[8000, 8001, 8080, 8081, 8082, 8083]);
}

#[test]
fn the_guide_to_sharding_is_true() {
    go_through("sharding", &[8080, 7101, 7102, 7103, 7201, 7202, 7203, 8011, 8012, 8021, 8022, 8031, 8032]);
}

#[test]
fn the_guide_to_modes_and_repairs_is_true() {
    go_through("spawn-proxy-copies", &[]);
}

#[test]
fn the_guide_of_spawn_proxy_is_true() {
    go_through("spawn-proxy", &[7117, 7118, 8081, 8082, 8083, 8084]);
}

#[test]
fn the_guide_to_wrappers_is_true() {
    go_through("spawn-proxy-beside", &[7117, 7118, 7201, 7202, 7203, 8081, 8082, 8083]);
}

#[test]
fn the_guide_of_reception_agent_is_true() {
    go_through("reception-agent", &[7130, 8000, 8080]);
}

#[test]
fn the_guide_of_gone_runner_is_true() {
    go_through("gone-runner", &[6379]);
}

#[test]
fn the_guide_of_cluster_node_is_true() {
    go_through(
        "cluster-node",
        &[9651, 9652, 9653, 9654, 9655, 9661, 9662, 9663, 9481, 9482, 9483, 9484, 9485, 9491],
    );
}

#[test]
fn the_guide_for_users_of_spawn_is_true() {
    go_through("migrating-from-spawn", &[]);
}
