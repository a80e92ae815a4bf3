//! Flags that the legacy spawn has.

use std::process::Command;

#[test]
fn lowercase_v_prints_the_version() {
    let run = |flag| Command::new(env!("CARGO_BIN_EXE_spawn-proxy")).arg(flag).output().unwrap();
    let output = run("-v");
    assert!(output.status.success());
    assert_eq!(output.stdout, run("--version").stdout);
}
