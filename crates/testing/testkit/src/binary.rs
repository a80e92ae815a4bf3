//! Locates the workspace's binaries, and builds them if needed.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

/// The path of a workspace binary, built with the running test's profile.
///
/// For tests in other packages, which cannot use `env!("CARGO_BIN_EXE_name")`. Builds the binary if it is
/// missing or older than its package's sources. Changes in its dependencies are not detected: run the
/// workspace's tests, which build everything first.
pub fn binary(package: &str, name: &str) -> PathBuf {
    let folder = profile_folder();
    let path = folder.join(name);
    let built = path.metadata().and_then(|meta| meta.modified()).ok();
    let changed = newest(&sources(package));
    if built.is_none_or(|built| changed.is_some_and(|changed| built < changed)) {
        build(&folder, package, name);
    }
    assert!(path.is_file(), "{} was not built", path.display());
    path
}

/// The path of a program of the last release, where `scripts/lib/last-release.sh` leaves it.
pub fn last_release(name: &str) -> PathBuf {
    let program = profile_folder().with_file_name("releases/afc4d275").join(name);
    assert!(program.exists(), "this test needs {}, which `scripts/test --all` builds", program.display());
    program
}

/// `target/debug` or `target/release`, whichever the running test or program lies in or below.
pub fn profile_folder() -> PathBuf {
    let own = std::env::current_exe().expect("a process knows its executable");
    let folder = own.ancestors().find(|folder| folder.ends_with("debug") || folder.ends_with("release"));
    folder.expect("cargo builds below target/PROFILE").to_path_buf()
}

fn sources(package: &str) -> PathBuf {
    let root =
        Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3).expect("this crate lies in crates/testing");
    let daemon = root.join("bins").join(package).join("src");
    if daemon.is_dir() { daemon } else { root.join("crates/testing").join(package).join("src") }
}

fn newest(folder: &Path) -> Option<SystemTime> {
    let entries = std::fs::read_dir(folder).ok()?;
    entries
        .flatten()
        .filter_map(|entry| {
            let path = entry.path();
            if path.is_dir() { newest(&path) } else { entry.metadata().ok()?.modified().ok() }
        })
        .max()
}

fn build(folder: &Path, package: &str, name: &str) {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command.args(["build", "--quiet", "--package", package, "--bin", name]);
    if folder.ends_with("release") {
        command.arg("--release");
    }
    if let Some(target) = folder.parent() {
        command.env("CARGO_TARGET_DIR", target);
    }
    let status = command.current_dir(env!("CARGO_MANIFEST_DIR")).status().expect("cargo can be run");
    assert!(status.success(), "building {name} of {package} failed: {status}");
}
