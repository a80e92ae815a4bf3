//! What `scripts/test` installs, runs and reports. Stand-ins take the places of cargo and apt.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::Command;

use system_tests::root;
use testkit::TempDir;

/// Each stage has one test. It fails in the stage `$FAILS`, and the stage `$CRASHES` ends without results.
const CARGO: &str = r#"
case "$*" in
"nextest list"*)
    echo '{"rust-suites": {"it": {"testcases": {
        "mounts": {"filter-match": {"status": "matches"}}, "other": {"filter-match": {"status": "mismatch"}}}}}}' ;;
"nextest run --config-file"*)
    echo "$6 has the seeds $SEED and $PROPTEST_RNG_SEED"
    [ "$6" != "$CRASHES" ] || exit 7
    [ "$6" != "$FAILS" ] || failure='<failure/>'
    echo "<all><testcase classname='it' name='$6'>$failure</testcase></all>" >"$(dirname "$4")/$6.xml"
    [ -z "$failure" ] ;;
esac"#;

/// A checkout on a machine that cannot mount FUSE.
struct Checkout(TempDir);

impl Checkout {
    fn new() -> Self {
        let checkout = Self(TempDir::new());
        for name in ["scripts", ".config"] {
            symlink(root().join(name), checkout.0.join(name)).unwrap();
        }

        checkout.add_program("cargo", CARGO);
        checkout.add_program("cargo-nextest", "exit 1");
        checkout.add_program("apt-get", "exit 1");
        checkout.add_program("git", "echo $COMMIT");
        checkout.add_program("fusermount3", "echo 'mount failed' >&2; exit 1");
        checkout
    }

    fn add_program(&self, name: &str, script: &str) {
        let path = self.0.write(name, format!("#!/bin/sh\n{script}\n"));
        fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap();
    }

    /// Returns all that the line has printed.
    fn run(&self, line: &str, expected_code: i32) -> String {
        let path = format!("{}:{}", self.0.display(), std::env::var("PATH").unwrap());
        let mut bash = Command::new("bash");
        bash.args(["-c", &format!("exec 2>&1; unset SEED PROPTEST_RNG_SEED; {line}")]);
        let output = bash.env("PATH", path).current_dir(&*self.0).output().unwrap();

        let printed = String::from_utf8(output.stdout).unwrap();
        assert_eq!(output.status.code(), Some(expected_code), "{printed}");
        printed
    }
}

#[test]
fn a_test_that_is_left_out_is_named_and_does_not_count_as_passed() {
    let printed = Checkout::new().run("scripts/test --workspace", 0);

    let (_, left_out) = printed.split_once("LEFT OUT, because").expect(&printed);
    assert!(left_out.contains(":\n  it mounts\n\n2 passed, 0 failed, 1 skipped"), "{printed}");
}

#[test]
fn a_test_that_fails_fails_the_run_and_the_next_stage_still_runs() {
    let printed = Checkout::new().run("FAILS=units-and-simulations scripts/test --workspace", 1);
    assert!(printed.contains("1 passed, 1 failed"), "{printed}");
}

#[test]
fn a_stage_that_ends_without_results_fails_the_run() {
    let printed = Checkout::new().run("CRASHES=daemons scripts/test --workspace", 1);
    assert!(printed.contains("the step 'daemons', with exit code 7"), "{printed}");
}

#[test]
fn all_tests_cannot_pass_without_docker() {
    let checkout = Checkout::new();
    checkout.add_program("docker", "exit 1");

    assert!(checkout.run("scripts/test --all", 1).contains("needs root and a running Docker engine"));
}

#[test]
fn the_seed_follows_from_the_commit_and_a_soak_draws_a_fresh_one() {
    let checkout = Checkout::new();
    let seeds = |variables: &str| {
        checkout.run(&format!("{variables} scripts/test --quick --workspace 2>&1 | grep '^daemons has'"), 0)
    };
    assert_eq!(seeds("COMMIT=a"), seeds("COMMIT=a"));
    assert_ne!(seeds("COMMIT=a"), seeds("COMMIT=b"));
    assert_eq!(seeds("COMMIT=a SEED=5"), "daemons has the seeds 5 and 5\n");

    checkout.add_program("cargo", "echo $SEED");
    let soak = || checkout.run("COMMIT=a scripts/soak --simulation 2>/dev/null", 0);
    assert_ne!(soak(), soak());
}

#[test]
fn a_package_that_apt_does_not_know_keeps_no_other_from_being_installed() {
    let checkout = Checkout::new();
    checkout.add_program("id", "echo 0");
    checkout.add_program(
        "apt-get",
        r#"case "$*" in *unknown*) exit 100 ;; install*) shift 4; touch "$@" ;; esac"#,
    );

    let printed = checkout.run("source scripts/lib/common.sh; apt_install first unknown last", 1);

    assert!(checkout.0.join("first").exists() && checkout.0.join("last").exists(), "{printed}");
    assert!(printed.contains("could not install unknown:"), "{printed}");
}

#[test]
fn images_have_a_c_library_that_can_run_the_programs_of_this_machine() {
    let checkout = Checkout::new();
    for (glibc, suite) in [("2.35", "bookworm"), ("2.36", "bookworm"), ("2.39", "trixie"), ("2.41", "trixie")]
    {
        checkout.add_program("getconf", &format!("echo glibc {glibc}"));
        let base = checkout.run("unset BASE; source scripts/lib/common.sh; base_image", 0);
        assert_eq!(base, format!("debian:{suite}-slim\n"));
    }
}
