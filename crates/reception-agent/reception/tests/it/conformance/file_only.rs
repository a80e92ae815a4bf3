//! Failure modes specific to the file backend.

use std::collections::VecDeque;
use std::fs;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use reception::backend::{Backend, Renewal};
use reception::{Error, Options, Scope};
use rustix::fs::{FlockOperation, flock};
use testkit::{Program, TempDir, eventually};

use super::drive::{HeldRecord, Observed, ids, name, service};
use super::losses::NOISE;
use super::stores::LIMIT;

/// Environment variable with the directory in which the child process registers.
const ELSEWHERE: &str = "RECEPTION_TEST_HOLDS";

fn dial(folder: &Path) -> Arc<dyn Backend> {
    dial_within(folder, Duration::from_secs(10))
}

fn dial_within(folder: &Path, timeout: Duration) -> Arc<dyn Backend> {
    let options = Options { timeout, ..Options::default() };
    reception::backend::file::dial(&format!("file:{}", folder.display()), &options).unwrap()
}

fn records(folder: &Path) -> Vec<PathBuf> {
    let mut found: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    found.sort();
    found
}

/// The child process: holds a record until it is killed.
async fn hold(folder: &Path) {
    let backend = dial(folder);
    let _record = HeldRecord::register(&backend, &service("web", "elsewhere")).await;
    std::future::pending::<()>().await;
}

/// The child process reruns this test, with the directory in its environment.
#[tokio::test]
async fn a_killed_process_is_gone_within_the_bound() {
    if let Some(folder) = std::env::var_os(ELSEWHERE) {
        return hold(Path::new(&folder)).await;
    }
    let folder = TempDir::new();
    let (web, own) = (name("web"), dial(&folder));
    let here = HeldRecord::register(&own, &service("web", "here")).await;
    let watch = Observed::of(own.watch(&web));
    for _ in 0..5 {
        let other = Program::new(std::env::current_exe().unwrap())
            .args([
                "--exact",
                "conformance::file_only::a_killed_process_is_gone_within_the_bound",
                "--nocapture",
            ])
            .env(ELSEWHERE, &*folder);
        let mut other = other.start();
        watch.until("both", LIMIT, |observed| ids(observed) == ["here", "elsewhere"]).await;
        // A stopped process still counts as alive.
        other.sigstop();
        assert_eq!(ids(&own.list(&web, Scope::Passing).await.unwrap()), ["here", "elsewhere"]);
        other.kill9();
        let limit = own.bounds().instance + NOISE;
        watch.until("the dead to be gone", limit, |observed| ids(observed) == ["here"]).await;
        assert_eq!(records(&folder.join("web")).len(), 1, "what the dead left is removed");
    }
    here.leave().await;
}

#[tokio::test]
async fn a_record_lasts_as_long_as_its_copied_descriptor() {
    let folder = TempDir::new();
    let (web, own) = (name("web"), dial(&folder));
    let mut record = own.register(&service("web", "one"));
    assert!(record.kept().is_none());
    record.enter().await.unwrap();
    // Simulates a guard that outlives its runner. The other child must not inherit the descriptor.
    let kept: OwnedFd = record.kept().unwrap();
    let mut guard = Command::new("sleep").arg("60").stdin(Stdio::from(kept)).spawn().unwrap();
    let mut child = Command::new("sleep").arg("60").spawn().unwrap();
    drop(record);
    tokio::time::sleep(Duration::from_millis(700)).await;
    assert_eq!(ids(&own.list(&web, Scope::Passing).await.unwrap()), ["one"]);
    let watch = Observed::of(own.watch(&web));
    watch.until("what the guard keeps", LIMIT, |observed| ids(observed) == ["one"]).await;
    guard.kill().unwrap();
    guard.wait().unwrap();
    watch.until("the record to end with the guard", LIMIT, |observed| observed.instances.is_empty()).await;
    child.kill().unwrap();
    child.wait().unwrap();
}

#[tokio::test]
async fn a_lost_lock_is_a_lost_record() {
    let folder = TempDir::new();
    let (web, own) = (name("web"), dial(&folder));
    let mut record = own.register(&service("web", "one"));
    let first = record.enter().await.unwrap();
    assert_eq!(record.enter().await.unwrap(), first, "what stands is adopted");
    assert!(matches!(record.renew().await.unwrap(), Renewal::Kept(_)));
    let watch = Observed::of(own.watch(&web));
    watch.until("the record", LIMIT, |observed| ids(observed) == ["one"]).await;
    // Unlock as a guard does before it exits, which causes no inotify event.
    flock(record.kept().unwrap(), FlockOperation::Unlock).unwrap();
    assert!(matches!(record.renew().await.unwrap(), Renewal::Lost(_)));
    watch.until("nobody", LIMIT, |observed| observed.instances.is_empty()).await;
    assert!(matches!(record.renew().await.unwrap(), Renewal::Lost(_)));
    let second = record.enter().await.unwrap();
    assert!(second.created > first.created);
    // Another process's record with the same id replaces it.
    let mut other = dial(&folder).register(&service("web", "one"));
    let third = other.enter().await.unwrap();
    let list = own.list(&web, Scope::Passing).await.unwrap();
    assert_eq!(list.instances.iter().map(|one| one.created).collect::<Vec<_>>(), [third.created]);
    assert!(matches!(record.renew().await.unwrap(), Renewal::Lost(_)));
    record.leave().await.unwrap();
    assert!(
        matches!(other.renew().await.unwrap(), Renewal::Kept(_)),
        "an owner that lost it removes nothing"
    );
    // A moved record is lost too.
    let path = records(&folder.join("web")).pop().unwrap();
    fs::rename(&path, folder.join("elsewhere")).unwrap();
    assert!(matches!(other.renew().await.unwrap(), Renewal::Lost(_)));
}

#[tokio::test]
async fn foreign_files_stay_and_dead_records_are_removed() {
    let folder = TempDir::new();
    let (web, own) = (name("web"), dial(&folder));
    let record = HeldRecord::register(&own, &service("web", "one")).await;
    let within = folder.join("web");
    let number = "00000000000000000009";
    let value = r#"{"address":"h","port":1,"attributes":null}"#;
    fs::write(within.join("notes.txt"), value).unwrap();
    fs::write(within.join(format!("{number}-.json")), value).unwrap();
    fs::write(within.join(format!("{number}-half.json")), &value[..20]).unwrap();
    fs::create_dir(within.join(format!("{number}-folder.json"))).unwrap();
    std::os::unix::fs::symlink("notes.txt", within.join(format!("{number}-link.json"))).unwrap();
    let pipe = within.join(format!("{number}-pipe.json"));
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    fs::write(folder.join("a file among folders"), value).unwrap();
    let before = records(&within);
    let dead = within.join(format!("{number}-dead.json"));
    fs::write(&dead, value).unwrap();
    fs::write(within.join(".fresh"), "half a rec").unwrap();

    assert_eq!(ids(&own.list(&web, Scope::Passing).await.unwrap()), ["one"]);
    assert_eq!(own.names().await.unwrap().names, [web]);
    assert!(!dead.exists());
    let more = HeldRecord::register(&own, &service("web", "more")).await;
    assert!(more.created() > 9, "a number that somebody has is not given out");
    more.leave().await;
    assert_eq!(records(&within), before);
    record.leave().await;
}

#[tokio::test]
async fn what_cannot_be_done_is_said_with_its_path() {
    let folder = TempDir::new();
    let (web, one) = (name("web"), service("web", "one"));
    let file = folder.write("file", "");
    for bad in [file.clone(), file.join("below")] {
        let backend = dial(&bad);
        let refused = [
            backend.list(&web, Scope::Passing).await.map(drop),
            backend.register(&one).enter().await.map(drop),
        ];
        for error in refused.into_iter().filter_map(Result::err) {
            assert!(matches!(&error, Error::Refused { what, .. } if what.contains("file")), "{error:?}");
        }
    }
    assert!(dial(&file).register(&one).enter().await.is_err());

    let own = dial(&folder.join("services"));
    let record = HeldRecord::register(&own, &one).await;
    // Simulates a process that was stopped while holding the sequence lock.
    let sequence = fs::OpenOptions::new().write(true).open(folder.join("services/.sequence")).unwrap();
    flock(&sequence, FlockOperation::LockExclusive).unwrap();
    let hurried = dial_within(&folder.join("services"), Duration::from_secs(1));
    eventually("the reason to be reported in time", LIMIT, async || {
        let error = hurried.register(&service("web", "two")).enter().await.unwrap_err();
        assert!(!error.is_permanent(), "{error}");
        error.to_string().contains("stopped").then_some(())
    })
    .await;
    assert_eq!(ids(&own.list(&web, Scope::Passing).await.unwrap()), ["one"], "to read needs no lock");
    flock(&sequence, FlockOperation::Unlock).unwrap();
    sequence.set_len(0).unwrap();
    let two = HeldRecord::register(&own, &service("web", "two")).await;
    assert!(two.created() > record.created(), "the queue keeps its order without the sequence");
    fs::write(folder.join("services/.sequence"), "twelve\n").unwrap();
    let error = own.register(&service("web", "three")).enter().await.unwrap_err();
    assert!(error.is_permanent() && error.to_string().contains("twelve"), "{error}");
}

#[tokio::test]
async fn numbers_grow_over_names_prefixes_and_the_end_of_all_records() {
    let folder = TempDir::new();
    let mut last = 0;
    for number in 0..20 {
        let prefix = (number % 3 != 0).then(|| format!("team-{}", number % 3));
        let options = Options { prefix, ..Options::default() };
        let url = format!("file://{}", folder.display());
        let own = reception::backend::file::dial(&url, &options).unwrap();
        let record = HeldRecord::register(&own, &service(&format!("name-{}", number % 4), "one")).await;
        assert!(record.created() > last);
        last = record.created();
        assert_eq!(own.names().await.unwrap().names.len(), 1, "a prefix is a store of its own");
        record.leave().await;
    }
}

/// Joins and leaves alternate, so at every moment there are `MANY` or `MANY + 1` instances.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_is_that_of_one_moment() {
    const MANY: usize = 30;
    let folder = TempDir::new();
    let (web, own) = (name("web"), dial(&folder));
    let mut queue = VecDeque::new();
    let join = async |number: usize, queue: &mut VecDeque<_>| {
        let mut record = own.register(&service("web", &number.to_string()));
        record.enter().await.unwrap();
        queue.push_back(record);
    };
    for number in 0..MANY {
        join(number, &mut queue).await;
    }
    let over = Arc::new(AtomicBool::new(false));
    let (other, stop) = (dial(&folder), over.clone());
    let reader = tokio::spawn(async move {
        let mut lists = 0;
        while !stop.load(Ordering::Relaxed) {
            let list = other.list(&web, Scope::Passing).await.unwrap();
            assert!((MANY..=MANY + 1).contains(&list.instances.len()), "{} instances", list.instances.len());
            lists += 1;
        }
        lists
    });
    for number in MANY..MANY + 500 {
        join(number, &mut queue).await;
        queue.pop_front().unwrap().leave().await.unwrap();
    }
    over.store(true, Ordering::Relaxed);
    assert!(reader.await.unwrap() > 10, "nobody looked");
}
