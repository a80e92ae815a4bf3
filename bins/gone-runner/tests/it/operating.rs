//! What an operator does with running jobs: `list`, `step-down`, and the last run in `status`.

use std::time::Duration;

use gone::message::Encryption;
use gone::message::step_down::{StepDown, StepDownClient};
use serde_json::Value;
use testkit::{Process, Program, RedisServer, Store, TempDir, eventually};

use crate::harness::{SOON, Setup, call, done, fails, folder_lock, holds, prints, status, tell_redis};

async fn json(args: &[&str]) -> Value {
    serde_json::from_str(&done(&[args, &["--json"]].concat(), "").await).unwrap()
}

async fn last_run(lock: &str, id: &str) -> Value {
    json(&["status", "--id", id, "--lock", lock]).await["last_run"].take()
}

fn once<'a>(lock: &'a str, id: &'a str, rest: &[&'a str]) -> Vec<&'a str> {
    [&["once", "--id", id, "--lock", lock, "--fresh", "--at-least", "0s"], rest].concat()
}

async fn stands_by(runner: &mut Process) {
    eventually("the runner to see the holder", SOON, async || {
        (status(runner).await["why"] == "another runner holds the lease").then_some(())
    })
    .await;
}

/// Other jobs may be in the store.
pub(crate) async fn jobs_are_listed_and_moved(lock: &str) {
    const SERVICE: &str = "mail/out-1 {\u{e9}}";
    let setup = Setup::over(lock).flags(&["--fresh", "--id", SERVICE]).shell("exec cat");
    let mut first = setup.start("first");
    holds(&mut first).await;
    let mut second = setup.start("second");
    stands_by(&mut second).await;
    done(&once(lock, "backup", &["--every", "1h", "--", "true"]), "").await;
    fails(3, &once(lock, "backup", &["--", "sh", "-c", "exit 3"]), "").await;

    let listed = json(&["list", "--lock", lock]).await;
    let jobs = listed.as_array().unwrap();
    let job =
        |id: &str| jobs.iter().find(|job| job["id"] == id).unwrap_or_else(|| panic!("no {id} in {listed}"));
    assert_eq!(job(SERVICE)["holder"], status(&mut first).await["address"]);
    assert_eq!(job("backup")["state"], "free");
    assert_eq!(job("backup")["last_run"]["code"], 3);
    assert!(!listed.to_string().contains("backup:"), "the notes are listed: {listed}");

    let said = done(&["step-down", "--id", SERVICE, "--lock", lock], "").await;
    holds(&mut second).await;
    assert!(said.trim_end().ends_with(status(&mut second).await["address"].as_str().unwrap()), "{said}");
    let former = status(&mut first).await;
    assert_eq!((&former["child"]["pid"], &former["lease"]["losses"]), (&Value::Null, &0.into()));
}

#[tokio::test]
async fn jobs_are_listed_and_moved_in_a_directory_and_in_redis() {
    let dir = TempDir::new();
    assert_eq!(done(&["list", "--lock", &folder_lock(&dir)], "").await, "the store has no jobs\n");

    jobs_are_listed_and_moved(&folder_lock(&dir)).await;
    jobs_are_listed_and_moved(&Store::Redis.share().await.url()).await;
}

#[tokio::test]
async fn jobs_are_listed_and_moved_in_consul_and_etcd() {
    for store in [Store::Consul, Store::Etcd] {
        let share = store.share().await;
        assert_eq!(json(&["list", "--lock", &share.url()]).await, Value::Array(Vec::new()));
        jobs_are_listed_and_moved(&share.url()).await;
    }
}

#[tokio::test]
async fn a_job_that_cannot_be_read_does_not_hide_the_others() {
    let server = RedisServer::start().await;
    for id in ["mine", "theirs"] {
        done(&once(&server.url(), id, &["--", "true"]), "").await;
    }
    let user = "ACL SETUSER reader on nopass ~gone:{mine} &gone:{mine}:* +@all";
    assert_eq!(tell_redis(server.addr(), user).await, "+OK\r\n");
    let lock = format!("redis://reader:any@{}", server.addr());
    let gone_runner = Program::new(env!("CARGO_BIN_EXE_gone-runner")).env("GONE_RUNNER_LOCK", lock);

    let mut list = gone_runner.clone().arg("list").start();
    assert_eq!(list.ended(SOON).await.code(), Some(1));
    assert_eq!(list.stdout()[1..], ["mine  free   -       cannot be read"]);
    assert!(list.log().concat().contains("cannot read theirs"), "{:?}", list.log());

    let mut status = gone_runner.args(["status", "--id", "mine"]).start();
    assert!(status.ended(SOON).await.success());
    assert!(status.log().concat().contains("mine:exit"), "{:?}", status.log());
}

#[tokio::test]
async fn status_tells_how_the_last_run_ended() {
    let dir = TempDir::new();
    let lock = folder_lock(&dir);
    let lacks_interpreter = dir.write("script", "#!/no/such/interpreter\n");
    std::fs::set_permissions(&lacks_interpreter, std::os::unix::fs::PermissionsExt::from_mode(0o755))
        .unwrap();
    let runs: [(&[&str], &str, u8, &str); 5] = [
        (&["--", "true"], "succeeded", 0, "succeeded on "),
        (&["--", "sh", "-c", "exit 124"], "failed", 124, "failed with code 124 on "),
        (&["--at-most", "100ms", "--", "sleep", "100"], "timed-out", 124, "timed out"),
        (&["--", "sh", "-c", "kill -9 $$"], "killed", 137, "was killed by signal 9"),
        (&["--", lacks_interpreter.to_str().unwrap()], "not-started", 127, "could not start"),
    ];

    for (flags, outcome, code, words) in runs {
        let before = jiff::Timestamp::now().as_second();
        call(&once(&lock, "job", flags), "").await;

        let run = last_run(&lock, "job").await;
        assert_eq!((&run["outcome"], &run["code"]), (&outcome.into(), &code.into()));
        let ended: jiff::Timestamp = run["ended_at"].as_str().unwrap().parse().unwrap();
        assert!((before..=jiff::Timestamp::now().as_second()).contains(&ended.as_second()), "{run}");
        let text = done(&["status", "--id", "job", "--lock", &lock], "").await;
        assert!(text.contains(&format!("\nlast run: {words}")), "{text}");
    }
}

#[tokio::test]
async fn a_run_whose_runner_was_told_to_stop_is_recorded_as_stopped() {
    let dir = TempDir::new();
    let lock = folder_lock(&dir);
    let command = once(&lock, "job", &["--", "sh", "-c", "echo began; exec sleep 100"]);
    let mut host = Program::new(env!("CARGO_BIN_EXE_gone-runner")).args(command).start();
    prints(&host, "began").await;

    assert_eq!(host.stop().await.code(), Some(1));
    assert_eq!(last_run(&lock, "job").await["outcome"], "stopped");
}

#[tokio::test]
async fn a_run_whose_host_died_does_not_pass_for_the_success_before_it() {
    let dir = TempDir::new();
    let lock = folder_lock(&dir);
    done(&once(&lock, "job", &["--", "true"]), "").await;

    let command = once(&lock, "job", &["--", "sh", "-c", "echo began; sleep 100"]);
    let mut host = Program::new(env!("CARGO_BIN_EXE_gone-runner")).args(command).start();
    prints(&host, "began").await;
    assert_eq!(last_run(&lock, "job").await["outcome"], "succeeded", "a run that goes on is not the last");
    let refusal = fails(1, &["step-down", "--id", "job", "--lock", &lock], "").await;
    assert!(refusal.contains("is a run of `once`"), "{refusal}");

    host.kill9();
    eventually("the run to have no result", SOON, async || {
        (last_run(&lock, "job").await["outcome"] == "unknown").then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_call_that_is_told_an_earlier_result_leaves_the_last_run_as_it_was() {
    let dir = TempDir::new();
    let lock = folder_lock(&dir);
    let command = ["once", "--id", "job", "--lock", &lock, "--fresh", "--wait", "--", "echo", "ran"];
    assert_eq!(done(&command, "").await, "ran\n");
    let run = last_run(&lock, "job").await;

    assert!(done(&command, "").await.starts_with("job succeeded on "));
    assert_eq!(last_run(&lock, "job").await, run);
}

#[tokio::test]
async fn a_job_that_no_other_runner_takes_returns_and_step_down_fails() {
    let dir = TempDir::new();
    let mut runner = Setup::in_folder(&dir)
        .flags(&["--expiry", "2s", "--on-exit", "exit"])
        .shell("exec cat")
        .start("only");
    let child = holds(&mut runner).await;

    let said = fails(1, &["step-down", "--id", "job", "--lock", &folder_lock(&dir)], "").await;
    assert!(said.contains("no other runner took job"), "{said}");
    assert_ne!(holds(&mut runner).await, child);
}

/// Starts a runner that holds the job, and then `second` as its standby.
async fn holder_and_standby(dir: &TempDir, second: Setup) -> [Process; 2] {
    let mut first = Setup::in_folder(dir).shell("exec cat").start("first");
    holds(&mut first).await;
    let mut second = second.start("second");
    stands_by(&mut second).await;
    [first, second]
}

async fn step_down_fails_with(successor: impl Fn(Setup) -> Setup) {
    let dir = TempDir::new();
    let [_first, mut second] = holder_and_standby(&dir, successor(Setup::in_folder(&dir))).await;
    let address = status(&mut second).await["address"].take();

    let said = fails(1, &["step-down", "--id", "job", "--lock", &folder_lock(&dir)], "").await;
    assert!(said.contains(&format!("{} took job, but", address.as_str().unwrap())), "{said}");
}

#[tokio::test]
async fn step_down_fails_if_the_job_does_not_work_at_the_successor() {
    tokio::join!(
        step_down_fails_with(|setup| setup.shell("sleep 0.5; exec /no/such/program")),
        step_down_fails_with(|setup| setup.flags(&["--on-exit", "restart"]).shell("sleep 0.5; exit 1")),
        step_down_fails_with(|setup| setup
            .flags(&["--check-cmd", "false", "--check-interval", "1s"])
            .shell("exec cat")),
    );
}

#[tokio::test]
async fn step_down_waits_beyond_its_timeout_for_a_job_that_gets_ready_slowly() {
    let dir = TempDir::new();
    let ready = dir.join("ready");
    let check = format!("test -e {}", ready.display());
    let flags = ["--check-cmd", &check, "--check-interval", "1s", "--check-start", "1m"];
    let script = format!("sleep 16; touch {}; exec cat", ready.display());
    let _runners = holder_and_standby(&dir, Setup::in_folder(&dir).flags(&flags).shell(&script)).await;

    done(&["step-down", "--id", "job", "--lock", &folder_lock(&dir), "--timeout", "3s"], "").await;
    assert!(ready.exists());
}

#[tokio::test]
async fn the_name_of_a_host_stands_for_all_of_its_runners_and_a_port_for_one() {
    let dir = TempDir::new();
    let lock = folder_lock(&dir);
    let [mut first, mut second] = holder_and_standby(&dir, Setup::in_folder(&dir).shell("exec cat")).await;
    let step_down = ["step-down", "--id", "job", "--lock", &lock, "--from"];

    let said = fails(1, &[&step_down[..], &[&gone_runner::host::own_name()]].concat(), "").await;
    assert!(said.contains("too: stop that runner"), "{said}");
    holds(&mut second).await;

    stands_by(&mut first).await;
    let address = status(&mut second).await["address"].take();
    let said = done(&[&step_down[..], &[address.as_str().unwrap()]].concat(), "").await;
    assert!(said.starts_with("job: moved from tcp://"), "{said}");
    holds(&mut first).await;
}

#[tokio::test]
async fn step_down_waits_beyond_its_timeout_for_a_job_that_stops_slowly() {
    let dir = TempDir::new();
    let script = "trap 'sleep 4; echo done; exit' TERM; echo began; while :; do sleep 0.1; done";
    let setup = Setup::in_folder(&dir).flags(&["--stop-grace", "1m"]).shell(script);
    let first = setup.start("first");
    prints(&first, "began").await;
    let mut second = setup.start("second");
    stands_by(&mut second).await;

    done(&["step-down", "--id", "job", "--lock", &folder_lock(&dir), "--timeout", "3s"], "").await;
    prints(&first, "done").await;
    prints(&second, "began").await;
}

#[tokio::test]
async fn the_job_stays_without_the_key_the_owner_or_the_right_host() {
    let dir = TempDir::new();
    let lock = folder_lock(&dir);
    let mut runner = Setup::in_folder(&dir).shell("exec cat").start("holder");
    let child = holds(&mut runner).await;
    let step_down = ["step-down", "--id", "job", "--lock", &lock];

    let said = done(&[&step_down[..], &["--from", "203.0.113.9"]].concat(), "").await;
    assert!(said.contains("not by 203.0.113.9"), "{said}");

    // This one fails without a DNS query.
    let said = fails(1, &[&step_down[..], &["--from", "web..9"]].concat(), "").await;
    assert!(said.contains("that name does not resolve"), "{said}");

    let key = dir.write("key", done(&["keygen"], "").await);
    std::fs::set_permissions(&key, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    let with_key = ["--key-file", key.to_str().unwrap(), "--timeout", "1s"];
    let said = fails(1, &[&step_down[..], &with_key].concat(), "").await;
    assert!(said.contains("--key-file"), "{said}");

    // All of this is known to anyone who can reach the runner.
    let known = status(&mut runner).await;
    let request =
        StepDown { id: "job".into(), token: known["token"].as_u64().unwrap(), owner: "0".repeat(32) };
    let mut client =
        StepDownClient::connect(known["address"].as_str().unwrap(), &Encryption::PlainText).await.unwrap();
    assert!(!client.ask(&request, Duration::from_secs(1)).await);

    assert_eq!(holds(&mut runner).await, child);
}
