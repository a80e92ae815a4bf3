//! `run --schedule`: one run for each time, on one host.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;
use testkit::http::get;
use testkit::{FaultLink, Process, RedisServer, Store, TempDir, eventually};

use crate::harness::{SOON, Setup, done, fails, folder_lock, lines, record, tell_redis};

const EVERY_SECOND: &[&str] = &["--schedule", "* * * * * *"];
const NOTE_THE_TIME: &str = r#"echo "$GONE_SCHEDULED_TIME $GONE_FENCING_TOKEN" >> "$OUT""#;

async fn has_runs(file: &Path, count: usize) {
    eventually(format!("{count} runs"), SOON, async || (lines(file).len() >= count).then_some(())).await;
}

async fn metric(runner: &mut Process, name: &str) -> i64 {
    let metrics = get(runner.listening("api").await, "/metrics").await.text();
    let prefix = format!("gone_runner_{name}_timestamp_seconds ");
    metrics.lines().find_map(|line| line.strip_prefix(&prefix)).unwrap().parse().unwrap()
}

/// A schedule with one time in the next year, `wait` from now, and that time.
fn only_time_after(wait: Duration) -> (String, Timestamp) {
    let time = Timestamp::from_second((Timestamp::now() + wait).as_second()).unwrap();
    (time.strftime("%-S %-M %-H %-d %-m *").to_string(), time)
}

#[tokio::test]
async fn no_time_runs_twice_through_moves_and_kills_in_every_store() {
    let (redis, consul, etcd) =
        (Store::Redis.share().await, Store::Consul.share().await, Store::Etcd.share().await);
    let dir = TempDir::new();

    let story = async |lock: String| {
        let (_dir, file) = record();
        let setup =
            Setup::over(&lock).flags(EVERY_SECOND).flags(&["--fresh"]).env("OUT", &file).shell(NOTE_THE_TIME);
        let _first = setup.start("first");
        has_runs(&file, 2).await;

        let mut second = setup.start("second");
        second.listening("api").await;
        done(&["step-down", "--id", "job", "--lock", &lock], "").await;
        has_runs(&file, lines(&file).len() + 1).await;
        second.kill9();
        has_runs(&file, lines(&file).len() + 3).await;

        let runs = lines(&file);
        let (times, mut tokens): (Vec<_>, Vec<_>) = runs.iter().filter_map(|run| run.split_once(' ')).unzip();
        tokens.dedup();
        assert!(times.is_sorted_by(|one, next| one < next) && tokens.len() == 3, "{lock}: {runs:?}");
        assert!(!done(&["list", "--lock", &lock], "").await.contains(":schedule"));
    };
    tokio::join!(story(redis.url()), story(consul.url()), story(etcd.url()), story(folder_lock(&dir)));
}

#[tokio::test]
async fn a_missed_time_runs_once_on_a_host_that_can_start_it() {
    let ((_dir, file), lock_dir) = (record(), TempDir::new());
    let (expression, time) = only_time_after(Duration::from_secs(5));
    let setup =
        Setup::in_folder(&lock_dir).flags(&["--schedule", &expression]).env("TZ", "UTC0").env("OUT", &file);

    let script = lock_dir.write("script", "#!/no/such/interpreter\n");
    std::fs::set_permissions(&script, PermissionsExt::from_mode(0o755)).unwrap();
    let mut lacks_interpreter = setup.clone().env("GONE_RUNNER_COMMAND", script).start("first");
    lacks_interpreter.logs("the command was not started").await;
    lacks_interpreter.stop().await;

    let setup = setup.shell(NOTE_THE_TIME);
    let mut late = setup.start("late");
    eventually("the success", SOON, async || (metric(&mut late, "last_success").await > 0).then_some(()))
        .await;
    late.stop().await;

    let mut next = setup.start("next");
    let following = next.logs("following the schedule").await;
    assert!(!following.contains(&format!("\"next\":\"{time}")), "{following}");
    assert!(metric(&mut next, "last_success").await >= time.as_second());
    assert!(metric(&mut next, "success_due").await > Timestamp::now().as_second());
    assert!(matches!(&lines(&file)[..], [run] if run.starts_with(&time.to_string())));
}

#[tokio::test]
async fn a_runner_that_loses_its_lease_between_runs_competes_again() {
    let redis = RedisServer::start().await;
    let link = FaultLink::to(redis.addr());
    let setup = Setup::over(&format!("redis://{}", link.addr())).flags(&["--expiry", "2s", "--fresh"]);
    let mut runner = setup.flags(&["--schedule", "@yearly"]).shell("true").start("runner");
    runner.logs("following the schedule").await;
    let api = runner.listening("api").await;
    let acquisitions = async || get(api, "/status").await.json()["lease"]["acquisitions"].as_u64().unwrap();

    let before = acquisitions().await;
    link.cut();
    runner.logs("the lease is ending").await;
    link.heal();
    eventually("another lease", SOON, async || (acquisitions().await > before).then_some(())).await;
}

#[tokio::test]
async fn a_run_that_hangs_is_stopped_and_leaves_a_success_overdue() {
    let ((_dir, file), lock_dir) = (record(), TempDir::new());
    let setup =
        Setup::in_folder(&lock_dir).flags(EVERY_SECOND).flags(&["--at-most", "500ms"]).env("OUT", &file);
    let mut runner = setup.shell(&format!("{NOTE_THE_TIME}; exec sleep 600")).start("runner");

    has_runs(&file, 3).await;
    assert_eq!(metric(&mut runner, "last_success").await, 0);
    assert!((1..Timestamp::now().as_second()).contains(&metric(&mut runner, "success_due").await));
}

#[tokio::test]
async fn a_schedule_that_cannot_be_kept_is_refused() {
    let redis = RedisServer::start().await;
    let lock = redis.url();
    let refusal = async |code, flags: &[&str]| {
        fails(code, &[&["run", "--id", "job", "--lock", &lock], flags, &["--", "true"]].concat(), "").await
    };

    assert!(refusal(2, &["--schedule", "3am"]).await.contains("as in '0 3 * * *'"));
    assert!(refusal(78, &["--schedule", "@daily", "--on-exit", "exit"]).await.contains("does not work with"));
    assert!(refusal(78, &["--at-most", "1h"]).await.contains("needs --schedule"));

    fails(127, &["run", "--id", "job", "--lock", &lock, "--schedule", "@daily", "--", "no-such-program"], "")
        .await;

    let mut lost =
        Setup::over(&lock).flags(EVERY_SECOND).env("TZ", "Europe/Berlim").shell("true").start("lost");
    lost.logs("does not know the time zone").await;

    tell_redis(redis.addr(), "CONFIG SET maxmemory 100mb maxmemory-policy allkeys-lru").await;
    assert!(refusal(78, EVERY_SECOND).await.contains("may forget that the job has run"));
}
