//! The child's life cycle: its environment, signals, and what happens when it exits.

use rustix::process::Signal;
use testkit::{TempDir, eventually};

use crate::harness::{SOON, Setup, fails, folder_lock, holds, lines, prints, record, status};

/// Signals that arrive closer together than this are merged.
const MOMENT: std::time::Duration = std::time::Duration::from_millis(300);

#[tokio::test]
async fn the_child_gets_its_environment_and_its_output_passes_through() {
    let dir = TempDir::new();
    let script =
        "echo $GONE_ID $GONE_EXPIRY_MS $GONE_FENCING_TOKEN; grep THP_enabled /proc/$$/status; ulimit -n
                  echo problem >&2; exec sleep 100";
    let mut runner = Setup::in_folder(&dir).shell(script).start("runner");
    holds(&mut runner).await;
    let token = status(&mut runner).await["token"].to_string();
    // The runner switches huge pages off for itself, not for the child.
    let files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap().to_string();
    let expected = [format!("job 10000 {token}"), "THP_enabled:\t1".to_owned(), files];
    eventually("the child's output", SOON, async || (runner.stdout() == expected).then_some(())).await;
    runner.logs("problem").await;
}

#[tokio::test]
async fn a_child_that_ends_frees_the_lease_for_another() {
    let (_dir, file) = record();
    let dir = TempDir::new();
    let setup = Setup::in_folder(&dir).env("FILE", &file).shell("echo $PPID >> \"$FILE\"; sleep 0.1");
    let (_first, _second) = (setup.start("first"), setup.start("second"));
    let runs =
        eventually("four runs", SOON, async || Some(lines(&file)).filter(|runs| runs.len() >= 4)).await;
    // Each run has its own guard. The first two belong to different runners, because the first runner backs
    // off.
    assert_ne!(runs[0], runs[1]);
}

#[tokio::test]
async fn a_restart_keeps_the_lease_and_its_token() {
    let (_dir, file) = record();
    let dir = TempDir::new();
    let setup = Setup::in_folder(&dir).flags(&["--on-exit", "restart"]).env("FILE", &file);
    let setup = setup.shell("echo $GONE_FENCING_TOKEN >> \"$FILE\"; sleep 0.1");
    let mut first = setup.start("first");
    let second = setup.start("second");
    let runs =
        eventually("three runs", SOON, async || Some(lines(&file)).filter(|runs| runs.len() >= 3)).await;
    assert!(runs.iter().all(|token| *token == runs[0]), "{runs:?}");
    let holders =
        [&mut first].map(|runner| runner.log().join("\n").matches("the command is running").count());
    let standby = second.log().join("\n").matches("the command is running").count();
    assert!(holders[0] == 0 || standby == 0, "one runner ran them all: {holders:?} {standby}");
}

#[tokio::test]
async fn the_childs_code_can_be_the_runners() {
    let dir = TempDir::new();
    let lock = folder_lock(&dir);
    for (script, code) in [("exit 7", 7), ("kill -9 $$", 137)] {
        let call = ["run", "--id", "job", "--lock", &lock, "--on-exit", "exit", "--", "sh", "-c", script];
        let said = fails(code, &call, "").await;
        assert!(said.contains(&format!("the command exited with code {code}")), "{said}");
    }
    let missing = ["run", "--id", "job", "--lock", &lock, "--on-exit", "exit", "--", "/nonexistent/job"];
    let said = fails(127, &missing, "").await;
    assert!(said.contains("command not found"), "{said}");
    let good = ["run", "--id", "job", "--lock", &lock, "--on-exit", "exit", "--", "true"];
    crate::harness::done(&good, "").await;
}

#[tokio::test]
async fn a_host_without_the_command_leaves_the_lease_to_one_that_has_it() {
    let dir = TempDir::new();
    let setup = Setup::in_folder(&dir).flags(&["--on-exit", "restart"]);
    let mut broken = setup.clone().shell("").program("broken").arg("x").start();
    broken.stop().await;
    let call =
        ["run", "--id", "job", "--lock", &folder_lock(&dir), "--expiry", "10s", "--", "/nonexistent/job"];
    let mut broken = testkit::Program::new(env!("CARGO_BIN_EXE_gone-runner")).args(call).start();
    broken.logs("command not found").await;
    let mut good = setup.shell("exec sleep 100").start("good");
    holds(&mut good).await;
}

#[tokio::test]
async fn signals_are_passed_on_and_hup_reloads() {
    let dir = TempDir::new();
    let file = dir.write("runner.toml", "on-exit = 'release'\n");
    let script = "for s in USR1 USR2 WINCH QUIT HUP; do trap \"echo got $s\" $s; done; echo ready
                  while :; do sleep 0.02; done";
    let setup = Setup::in_folder(&dir.join("lock")).flags(&["--config", file.to_str().unwrap()]);
    let mut runner = setup.shell(script).start("runner");
    prints(&runner, "ready").await;
    for (signal, name) in
        [(Signal::USR1, "USR1"), (Signal::USR2, "USR2"), (Signal::WINCH, "WINCH"), (Signal::QUIT, "QUIT")]
    {
        runner.signal(signal);
        prints(&runner, &format!("got {name}")).await;
    }
    dir.write("runner.toml", "on-exit = 'exit'\n");
    runner.hup();
    runner.logs("reloaded").await;
    // The new policy applies to the running child.
    let child = holds(&mut runner).await;
    rustix::process::kill_process(rustix::process::Pid::from_raw(child).unwrap(), Signal::KILL).unwrap();
    assert_eq!(runner.ended(SOON).await.code(), Some(137));
    assert!(!runner.stdout().contains(&"got HUP".to_owned()));
}

#[tokio::test]
async fn a_second_signal_ends_all_at_once() {
    let dir = TempDir::new();
    let setup = Setup::in_folder(&dir).flags(&["--expiry", "60s", "--grace", "30s"]);
    let mut runner = setup.shell("trap '' TERM; echo ready; while :; do sleep 0.1; done").start("runner");
    let child = holds(&mut runner).await;
    prints(&runner, "ready").await;
    runner.signal(Signal::TERM);
    runner.logs("draining").await;
    tokio::time::sleep(MOMENT).await;
    runner.signal(Signal::TERM);
    assert_eq!(runner.ended(SOON).await.code(), Some(1));
    eventually("the child to be gone", SOON, async || {
        (!std::path::Path::new(&format!("/proc/{child}")).exists()).then_some(())
    })
    .await;
}

#[tokio::test]
async fn drained_is_logged_once_the_child_is_dead_and_the_lease_free() {
    let dir = TempDir::new();
    // Longer than the drain itself.
    let flags = ["--expiry", "60s", "--grace", "10s", "--drain-timeout", "100ms"];
    let script = "trap 'sleep 1; exit 0' TERM; echo ready; while :; do sleep 0.02; done";
    let mut runner = Setup::in_folder(&dir).flags(&flags).shell(script).start("runner");
    prints(&runner, "ready").await;
    assert!(runner.stop().await.success());
    let log = runner.log();
    let at = |text: &str| log.iter().position(|line| line.contains(text));
    let (draining, ended, drained) = (at("\"draining\""), at("the command has ended"), at("\"drained\""));
    assert!(draining.is_some() && draining < ended && ended < drained, "{log:?}");
    assert_eq!(at("drain timed out"), None, "{log:?}");
}

#[tokio::test]
async fn as_pid_1_it_reaps_orphaned_processes() {
    let dir = TempDir::new();
    let lock = folder_lock(&dir);
    // The shell is PID 1 and adopts the orphan; then it execs the runner.
    let begin = "export ORPHAN=$(sh -c 'sleep 0.5 >/dev/null & echo $!'); exec \"$@\"";
    let job = "while [ -e /proc/$ORPHAN ]; do sleep 0.05; done; echo reaped; exec sleep 100";
    let inner =
        ["sh", "-c", begin, "sh", env!("CARGO_BIN_EXE_gone-runner"), "run", "--id", "job", "--lock", &lock];
    let runner = testkit::Program::new("unshare")
        .args(["--map-root-user", "--pid", "--fork", "--kill-child", "--mount-proc"])
        .args(inner)
        .args(["--", "sh", "-c", job])
        .start();
    prints(&runner, "reaped").await;
}

#[tokio::test]
async fn a_planned_stop_may_last_longer_than_the_expiry() {
    let dir = TempDir::new();
    let flags = ["--expiry", "5s", "--stop-grace", "60s"];
    let script = "trap 'sleep 7; echo done; exit 0' TERM; echo ready; while :; do sleep 0.02; done";
    let mut runner = Setup::in_folder(&dir).flags(&flags).shell(script).start("runner");
    prints(&runner, "ready").await;
    assert!(runner.stop().await.success());
    assert!(runner.stdout().contains(&"done".to_owned()), "{:?}", runner.log());
}

#[tokio::test]
async fn leftover_processes_are_named_and_a_shell_line_is_not_taken_for_a_command() {
    let dir = TempDir::new();
    let lock = folder_lock(&dir);
    let call = ["run", "--id", "job", "--lock", &lock, "--on-exit", "exit", "--"];
    // Until its exec, the background process has the shell's name.
    let script = "sleep 100 >/dev/null 2>&1 & until grep -qx sleep /proc/$!/comm; do :; done";
    let output = crate::harness::call(&[&call[..], &["sh", "-c", script]].concat(), "").await;
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(said.contains("left this process behind") && said.contains("name=\"sleep\""), "{said}");
    let said = fails(127, &[&call[..], &["echo a | cat"]].concat(), "").await;
    assert!(said.contains("write sh -c 'LINE'"), "{said}");
}

#[tokio::test]
async fn closing_the_terminal_ends_an_interactive_run_and_hup_alone_does_not() {
    let dir = TempDir::new();
    let file = dir.write("runner.toml", "on-exit = 'release'\n");
    // The runner is the session leader on a terminal whose master side is then closed. By then, a reload
    // would fail.
    let script = "import os, pty, sys, time
pid, terminal = pty.fork()
if pid == 0:
    os.execv(sys.argv[1], sys.argv[1:])
output = b''
while b'ready' not in output:
    output += os.read(terminal, 4096)
os.kill(pid, 1)
while b'reloaded' not in output:
    output += os.read(terminal, 4096)
open(os.environ['SETTINGS_FILE'], 'w').write('nonsense')
os.close(terminal)
print('ended with', os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]), flush=True)";
    let terminal = testkit::Program::new("python3")
        .args([
            "-c",
            script,
            env!("CARGO_BIN_EXE_gone-runner"),
            "run",
            "--id",
            "job",
            "--lock",
            &folder_lock(&dir.join("lock")),
            "--config",
            file.to_str().unwrap(),
        ])
        .args(["--", "sh", "-c", "echo ready; exec sleep 100"])
        .env("SETTINGS_FILE", &file)
        .start();
    prints(&terminal, "ended with 0").await;
}

#[tokio::test]
async fn the_variable_of_the_command_can_hold_spaces_and_stdin_can_be_empty() {
    let dir = TempDir::new();
    let command = r#"["sh", "-c", "cat; echo 'a  b'; exec sleep 100"]"#;
    let lock = folder_lock(&dir);
    let runner = testkit::Program::new(env!("CARGO_BIN_EXE_gone-runner"))
        .args(["run", "--id", "job", "--lock", &lock, "--stdin", "none"])
        .env("GONE_RUNNER_COMMAND", command)
        .start();
    prints(&runner, "a  b").await;
    let said = fails(1, &["send", "--id", "job", "--lock", &lock, "hello"], "").await;
    assert!(said.contains("closed its stdin"), "{said}");
}

#[tokio::test]
async fn quotes_in_the_variable_of_the_command_count_as_in_a_shell() {
    let dir = TempDir::new();
    let start = |command: &str| {
        testkit::Program::new(env!("CARGO_BIN_EXE_gone-runner"))
            .args(["run", "--id", "job", "--lock", &folder_lock(&dir)])
            .env("GONE_RUNNER_COMMAND", command)
            .start()
    };
    assert_eq!(start("echo it's").ended(SOON).await.code(), Some(78));
    prints(&start(r#"sh -c 'echo "a  b"; exec sleep 100'"#), "a  b").await;
}
