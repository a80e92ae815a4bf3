//! Hosts that run the program of the last release get this one, one at a time.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use testkit::beats::now;
use testkit::{Beats, Process, Program, Share, Store, TempDir, eventually};

use crate::harness::{EXE, SOON, Setup, done, holds, lines, record};

fn old() -> PathBuf {
    testkit::last_release("gone-runner")
}

fn new() -> PathBuf {
    EXE.into()
}

/// A job on Redis, with the flags that all of its runners and senders have.
struct Job {
    redis: Share,
    flags: Vec<String>,
    beats: Beats,
    messages: (TempDir, PathBuf),
}

impl Job {
    async fn new(flags: &[&str]) -> Self {
        let flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
        Self { redis: Store::Redis.share().await, flags, beats: Beats::new(), messages: record() }
    }

    async fn start(&self, executable: &Path, name: &str) -> Process {
        let flags: Vec<&str> = self.flags.iter().map(String::as_str).collect();
        let setup = Setup::over(&self.redis.url()).flags(&flags).flags(&["--fresh"]).beating(&self.beats);
        let setup = setup.env("ROLE", "beat and record").env("RECORD", &self.messages.1);

        let mut runner = setup.program_of(executable, name).start();
        runner.listening("api").await;
        runner
    }

    async fn call(&self, executable: &Path, subcommand: &str, arguments: &[&str]) -> bool {
        let program = Program::new(executable).args([subcommand, "--id", "job", "--lock", &self.redis.url()]);
        program.args(&self.flags).args(arguments).start().ended(SOON * 2).await.success()
    }

    /// Whether a message from this program is acknowledged. If so, the job must have it.
    async fn is_reached_by(&self, executable: &Path) -> bool {
        let message = format!("message-{}", now());
        if !self.call(executable, "send", &["--timeout", "5s", &message]).await {
            return false;
        }

        let has_arrived = || lines(&self.messages.1).iter().any(|line| line.ends_with(&message));
        eventually("the job to get the message", SOON, async || has_arrived().then_some(())).await;
        true
    }

    /// Moves the job between the releases in each way: by a stop, by `step-down`, and by a kill.
    async fn upgrade(&self, do_old_senders_reach_a_new_holder: bool) {
        let mut first = self.start(&old(), "old-a").await;
        holds(&mut first).await;
        let mut second = self.start(&old(), "old-b").await;

        first.stop().await;
        holds(&mut second).await;
        let mut first = self.start(&new(), "new-a").await;
        assert!(self.is_reached_by(&old()).await);
        assert!(self.is_reached_by(&new()).await);

        assert!(self.call(&new(), "step-down", &[]).await);
        holds(&mut first).await;
        assert!(self.is_reached_by(&new()).await);
        assert_eq!(self.is_reached_by(&old()).await, do_old_senders_reach_a_new_holder);

        first.kill9();
        holds(&mut second).await;
        first.restart();
        assert!(self.is_reached_by(&new()).await);

        second.kill9();
        holds(&mut first).await;
        let mut second = self.start(&new(), "new-b").await;
        first.stop().await;
        holds(&mut second).await;
        assert!(self.is_reached_by(&new()).await);

        self.beats.after(now(), SOON).await;
        assert!(self.beats.assert_one_at_a_time() >= 5);
    }
}

#[tokio::test]
async fn with_a_key_file_both_releases_exchange_messages() {
    let dir = TempDir::new();
    let key = dir.write("key", done(&["keygen"], "").await);
    std::fs::set_permissions(&key, Permissions::from_mode(0o600)).unwrap();

    Job::new(&["--key-file", key.to_str().unwrap()]).await.upgrade(true).await;
}

#[tokio::test]
async fn without_one_new_senders_reach_the_holders_of_both() {
    Job::new(&[]).await.upgrade(false).await;
}

#[tokio::test]
async fn a_run_of_once_counts_for_the_other_release() {
    for [earlier, later] in [[old(), new()], [new(), old()]] {
        let job = Job::new(&[]).await;
        let runs = &job.messages.1;
        let script = format!("echo run >> {}", runs.display());
        let arguments = ["--fresh", "--every", "1h", "--at-least", "0s", "--", "sh", "-c", &script];

        assert!(job.call(&earlier, "once", &arguments).await);
        assert!(job.call(&later, "once", &arguments).await);
        assert_eq!(lines(runs), ["run"]);
    }
}
