//! A test host: a container without a network that runs systemd as PID 1.

use std::process::{Command, Output};
use std::time::Duration;

use testkit::{TempDir, eventually, scaled};

/// It boots like the machines of the installer's tests, but does not wait for a network.
const START: &str = concat!("touch /run/has-network\n", include_str!("../installed/boot.sh"));
const OPTIONS: [&str; 14] = [
    "--detach",
    "--rm",
    "--network",
    "none",
    "--cap-add",
    "SYS_ADMIN",
    "--security-opt",
    "seccomp=unconfined",
    "--security-opt",
    "apparmor=unconfined",
    "--tmpfs",
    "/run:exec",
    "--cgroupns",
    "private",
];
const IMAGE: &str = "muster/systemd-test";
const DOCKERFILE: &str = "ARG BASE
FROM $BASE
RUN apt-get update && apt-get install -y --no-install-recommends curl libzmq5 systemd && rm -rf /var/lib/apt/lists/*
RUN echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/no-syncs
";
/// The package has 200 MB of unoptimised programs, which take minutes to install on a busy machine.
const LONGEST_COMMAND: Duration = Duration::from_secs(600);

/// A running container, removed on drop.
pub(crate) struct Host(String);

impl Host {
    /// Starts the container.
    pub(crate) fn start(folder: &TempDir) -> Self {
        system_tests::build_image(IMAGE, DOCKERFILE);

        let mut run = Command::new("docker");
        run.arg("run").args(OPTIONS).arg("--volume").arg(format!("{}:/given:ro", folder.display()));
        run.arg("--device=/dev/fuse");
        let output = run.args([IMAGE, "sh", "-c", START]).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Self(String::from_utf8(output.stdout).unwrap().trim().to_owned())
    }

    pub(crate) fn run(&self, command: &str) -> Output {
        let seconds = scaled(LONGEST_COMMAND).as_secs().to_string();
        let bounded = ["exec", &self.0, "timeout", &seconds, "sh", "-c", command];
        Command::new("docker").args(bounded).output().unwrap()
    }

    /// Runs a command and returns its stdout. Panics on failure.
    pub(crate) fn sh(&self, command: &str) -> String {
        let output = self.run(command);
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{command}: {said}{}", String::from_utf8_lossy(&output.stderr));
        said
    }

    pub(crate) async fn until(&self, command: &str) {
        eventually(command, Duration::from_secs(60), async || {
            self.run(command).status.success().then_some(())
        })
        .await;
    }
}

impl Drop for Host {
    #[expect(clippy::print_stderr, reason = "a failed test shows what its daemons logged")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", String::from_utf8_lossy(&self.run("journalctl --lines 60").stdout));
        }
        // The container may be gone already.
        let _ = Command::new("docker").args(["rm", "--force", &self.0]).output();
    }
}
