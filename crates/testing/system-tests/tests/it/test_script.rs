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
        for name in ["scripts", ".config", "Cargo.toml"] {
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
fn a_whole_run_prints_its_failures_and_not_each_test_that_passes() {
    let checkout = Checkout::new();
    let output = r#"printf '%s\n' '   Compiling tokio v1.0.0' '        PASS [   0.024s] (  1/2) it quiet' \
        '        FAIL [   0.024s] (  2/2) it loud' '    it has panicked' >&2"#;
    checkout.add_program("cargo", &format!("{output}\n{CARGO}"));
    checkout.add_program("env", r#"while [ "$1" != cargo ]; do shift; done; exec "$@""#);

    let whole = checkout.run("scripts/test --quick", 0);
    assert!(whole.contains("it loud\n    it has panicked"), "{whole}");
    assert!(!whole.contains("it quiet") && !whole.contains("tokio"), "{whole}");
    assert!(checkout.run("scripts/test --quick -p common", 0).contains("it quiet"));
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
    checkout.add_program("id", "echo 0");
    for needed in ["mkfs.ext4", "mkfs.xfs", "mkfs.btrfs"] {
        checkout.add_program(needed, "exit 1");
    }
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
fn only_the_packages_whose_probes_fail_are_missing() {
    let needs = "sh=a '/bin/s?=b' python3:json=c $(command -v python3):json=d 'no-such|sh=e' \
                 no-such=f /no/such=f python3:no_such=g pkg-config:no-such=h";
    let printed = Checkout::new().run(&format!("source scripts/lib/common.sh; missing_packages {needs}"), 0);
    assert_eq!(printed, "f\ng\nh\n");
}

#[test]
fn apt_is_asked_again_until_another_has_released_its_locks() {
    let checkout = Checkout::new();
    checkout.add_program("id", "echo 0");
    checkout.add_program("sleep", "");
    checkout.add_program(
        "apt-get",
        r#"echo >>"tries-$1"; [ "$(wc -l <"tries-$1")" -ge 3 ] || { echo "E: Could not get lock" >&2; exit 100; }"#,
    );

    let printed = checkout.run("source scripts/lib/common.sh; apt_install redis-server", 0);

    assert!(printed.contains("waiting for another apt") && !printed.contains("failed"), "{printed}");
    assert_eq!(checkout.run("cat tries-update tries-install | wc -l", 0), "6\n");
}

#[test]
fn only_the_servers_of_added_packages_are_disabled() {
    let checkout = Checkout::new();
    checkout.add_program("id", "echo 0");
    checkout.add_program("apt-get", "echo 'Inst added (1 Debian)'; echo 'Inst upgraded [1] (2 Debian)'");
    checkout.add_program(
        "dpkg-query",
        "printf '%s\\n' /usr/bin/$2 /etc/init.d/$2 /lib/systemd/system/$2.service /lib/systemd/system/$2@.service",
    );
    for tool in ["systemctl", "update-rc.d"] {
        checkout.add_program(tool, r#"echo "$*" >>calls"#);
    }

    checkout.run("source scripts/lib/common.sh; apt_install added", 0);

    assert_eq!(checkout.run("cat calls", 0), "added disable\n--quiet disable added.service\n");
}

#[test]
fn a_user_who_is_not_root_gets_one_command_for_all_missing_packages() {
    let checkout = Checkout::new();
    checkout.add_program("id", "echo 1000");
    checkout.add_program("sudo", "exit 1");
    // The scripts ask with `command -v`, and bash takes a function from the environment.
    let lacks_all = "command() { case $2 in cc | curl | redis-server) false ;; *) builtin command \"$@\" ;; esac; }; \
                     export -f command; unset MUSTER_BIN";

    for script in ["run", "test", "bench", "soak"] {
        let printed = checkout.run(&format!("{lacks_all}; scripts/{script}"), 1);
        let commands: Vec<&str> = printed.lines().filter(|line| line.contains("apt-get")).collect();

        let [command] = commands[..] else { panic!("{script}: {printed}") };
        for part in ["sudo apt-get update &&", " build-essential", " curl", " redis-server"] {
            assert!(command.contains(part), "{script}: {printed}");
        }
    }
}

#[test]
fn help_installs_and_builds_nothing() {
    let checkout = Checkout::new();
    for tool in ["apt-get", "cargo", "micromamba", "rustup", "sudo"] {
        checkout.add_program(tool, "echo $0 >>calls; exit 1");
    }

    let scripts = root().join("scripts").read_dir().unwrap().map(|entry| entry.unwrap());
    let names =
        scripts.filter(|entry| entry.path().is_file()).map(|entry| entry.file_name().into_string().unwrap());
    let modes = ["bench --standby", "soak --standby", "soak --proxies", "soak --services", "test --all"];

    // The help of scripts/compose is that of Compose, which needs Docker.
    for line in names.filter(|name| name != "compose").chain(modes.map(str::to_owned)) {
        assert!(!checkout.run(&format!("scripts/{line} --help"), 0).is_empty(), "{line}");
        assert!(!checkout.0.join("calls").exists(), "{line}: {}", checkout.run("cat calls", 0));
    }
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
