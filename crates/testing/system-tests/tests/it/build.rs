//! What `scripts/run` builds.

use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::Command;

use system_tests::root;
use testkit::TempDir;

/// Runs `scripts/run` with a cargo that prints its arguments and fails. Returns them.
fn cargo_arguments(arguments: &[&str]) -> String {
    let tree = TempDir::new();
    symlink(root().join("scripts"), tree.join("scripts")).unwrap();
    let cargo = tree.write("cargo", "#!/bin/sh\necho \"cargo $*\" >&2\nexit 101\n");
    std::fs::set_permissions(cargo, std::fs::Permissions::from_mode(0o755)).unwrap();
    let path = format!("{}:{}", tree.display(), std::env::var("PATH").unwrap());
    let mut run = Command::new(tree.join("scripts/run"));
    let output = run.args(arguments).env("PATH", path).env_remove("MUSTER_BIN").output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(101), "{said}");
    said.lines().find_map(|line| line.strip_prefix("cargo build ")).unwrap().to_owned()
}

#[test]
fn the_tour_is_optimised_only_on_request_and_shows_progress_without_a_terminal() {
    for (arguments, optimised) in
        [(&[][..], false), (&["--detach"], false), (&["--release"], true), (&["--detach", "--release"], true)]
    {
        let built = cargo_arguments(arguments);
        assert_eq!(built.contains("--release"), optimised, "{built}");
        assert!(!built.contains("--quiet"), "{built}");
    }
}
