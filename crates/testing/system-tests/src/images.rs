//! The images in which tests run the programs of this machine.

use std::fs::File;
use std::io::Write;
use std::process::{Command, Stdio};

use crate::root;

/// The Debian whose C library can run the programs that are linked here.
pub fn base_image() -> String {
    let output = Command::new(root().join("scripts/images")).arg("--print-base").output();
    let output = output.expect("scripts/images can be started");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

/// Builds an image from the text of a Dockerfile, which gets [`base_image`] as the argument `BASE`.
pub fn build_image(tag: &str, dockerfile: &str) {
    // Tests that need the same image take turns, so that all but the first find it in the cache.
    let lock = std::env::current_exe().and_then(File::open).expect("a test can open its program");
    lock.lock().expect("a file can be locked");

    let mut build = Command::new("docker")
        .args(["build", "--quiet", "--build-arg", &format!("BASE={}", base_image()), "--tag", tag, "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .expect("docker can be started");

    let input = build.stdin.as_mut().expect("stdin is a pipe");
    input.write_all(dockerfile.as_bytes()).expect("docker reads the Dockerfile");
    assert!(build.wait().is_ok_and(|status| status.success()), "the image {tag} was not built");
}
