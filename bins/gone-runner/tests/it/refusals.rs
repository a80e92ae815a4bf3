//! What would be a guess, or could run a job twice, is refused.

use testkit::{Program, RedisServer, TempDir};

use crate::harness::{SOON, done, fails, folder_lock, prints, tell_redis};

#[tokio::test]
async fn only_keygen_works_without_a_store() {
    for line in [
        "run --id a -- true",
        "once --id a --wait -- true",
        "send --id a hi",
        "status --id a",
        "step-down --id a",
        "list",
    ] {
        let said = fails(2, &line.split(' ').collect::<Vec<_>>(), "").await;
        assert!(said.contains("--lock redis://10.0.0.5:6379"), "{line}: {said}");
    }
    done(&["keygen"], "").await;
}

#[tokio::test]
async fn once_needs_a_schedule() {
    let dir = TempDir::new();
    let said = fails(2, &["once", "--id", "job", "--lock", &folder_lock(&dir), "--", "true"], "").await;
    assert!(said.contains("`once --every 24h`"), "{said}");
}

#[tokio::test]
async fn a_host_that_lacks_the_program_does_not_compete() {
    let dir = TempDir::new();
    let lock = folder_lock(&dir);
    let text = dir.write("text", "");

    for (program, code) in [("no-such-program", 127), (text.to_str().unwrap(), 126)] {
        fails(code, &["once", "--id", "job", "--lock", &lock, "--every", "1h", "--", program], "").await;
    }
    assert_eq!(done(&["list", "--json", "--lock", &lock], "").await, "[]\n");
}

#[tokio::test]
async fn a_call_behind_an_overdue_run_fails() {
    let dir = TempDir::new();
    let lock = folder_lock(&dir);
    let line = |every| ["once", "--id", "job", "--lock", &lock, "--at-least", "0s", "--every", every, "--"];
    let hung = Program::new(env!("CARGO_BIN_EXE_gone-runner"))
        .args(line("1h"))
        .args(["sh", "-c", "sleep 0.5; echo hangs; exec sleep 600"])
        .start();
    prints(&hung, "hangs").await;

    let said = done(&[&line("1h")[..], &["true"]].concat(), "").await;
    assert!(said.starts_with("job runs on "), "{said}");
    let said = fails(1, &[&line("400ms")[..], &["true"]].concat(), "").await;
    assert!(said.contains("has not ended"), "{said}");
}

#[tokio::test]
async fn a_redis_that_may_forget_a_run_is_refused() {
    let redis = RedisServer::start().await;
    let lock = redis.url();
    let once = ["once", "--id", "job", "--lock", &lock, "--fresh", "--wait", "--", "true"];

    tell_redis(redis.addr(), "CONFIG SET maxmemory-policy allkeys-lru").await;
    done(&once, "").await;

    tell_redis(redis.addr(), "CONFIG SET maxmemory 100mb").await;
    let said = fails(78, &once, "").await;
    assert!(said.contains("maxmemory-policy allkeys-lru"), "{said}");

    tell_redis(redis.addr(), "CONFIG SET maxmemory-policy volatile-lru").await;
    done(&once, "").await;
}

#[tokio::test]
async fn a_job_that_its_runner_could_not_kill_cannot_change_its_user() {
    let dir = TempDir::new();
    let lock = folder_lock(&dir);
    let as_ordinary_user: &[&str] =
        if rustix::process::geteuid().is_root() { &["--bounding-set", "-kill"] } else { &[] };
    let own_status = std::fs::read_to_string("/proc/self/status").unwrap();
    let inherited = own_status.lines().find(|line| line.starts_with("NoNewPrivs")).unwrap();

    for call in ["run --on-exit exit", "once --at-least 0s"] {
        for (flags, expected) in [(&[][..], "NoNewPrivs:\t1"), (&["--ignore-fencing"], inherited)] {
            let mut runner = Program::new("setpriv")
                .args(as_ordinary_user)
                .arg(env!("CARGO_BIN_EXE_gone-runner"))
                .args(call.split(' '))
                .args(flags)
                .args(["--id", "job", "--lock", &lock, "--", "grep", "NoNewPrivs", "/proc/self/status"])
                .start();
            prints(&runner, expected).await;
            runner.ended(SOON).await;
        }
    }
}
