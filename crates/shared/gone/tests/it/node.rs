//! The library: a handler on one node of several, and messages to it wherever it runs.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gone::lease::Timing;
use gone::message::{Encryption, SendOptions};
use gone::node::{Gone, RunError, Runner, Running, Settings};
use testkit::{Share, Store, eventually};
use zmq_link::KeyPair;

use crate::support::Raw;

const SOON: Duration = Duration::from_secs(30);
const ID: &str = "job";

/// What the handlers saw: which node ran under which token, and which node got each message.
#[derive(Default)]
struct Record {
    leases: Mutex<Vec<(usize, u64)>>,
    taken: Mutex<Vec<(usize, String)>>,
    running: AtomicUsize,
}

async fn node(redis: &Share, settings: &Settings) -> Gone {
    let lock = gone::lock::dial(&redis.url()).unwrap();
    Gone::with("tcp://127.0.0.1:0", lock, settings.clone()).await.unwrap()
}

fn settings(encryption: Encryption) -> Settings {
    let mut settings = Settings::new(encryption);
    settings.timing = Timing::of(Duration::from_secs(8));
    settings.fresh = true;
    settings
}

/// Takes messages until its lease is over, or until it is sent `end`.
fn run(gone: &Gone, number: usize, record: &Arc<Record>) -> Running {
    let record = record.clone();
    gone.run_one(ID, move |mut runner: Runner| {
        let record = record.clone();
        async move {
            assert_eq!(record.running.fetch_add(1, Ordering::SeqCst), 0, "two at once");
            record.leases.lock().unwrap().push((number, runner.token));
            loop {
                tokio::select! {
                    message = runner.data.recv() => {
                        let Some(message) = message else { break };
                        let text = String::from_utf8(message.to_vec()).unwrap();
                        record.taken.lock().unwrap().push((number, text.clone()));
                        if text == "end" {
                            runner.data.acknowledge();
                            break;
                        }
                    }
                    () = runner.exit.wait() => break,
                }
            }
            record.running.fetch_sub(1, Ordering::SeqCst);
        }
    })
    .unwrap()
}

async fn leases(record: &Record, count: usize) -> Vec<(usize, u64)> {
    eventually(format!("{count} leases"), SOON, async || {
        let leases = record.leases.lock().unwrap().clone();
        (leases.len() >= count).then_some(leases)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_runs_the_handler_and_messages_find_it() {
    let redis = Store::Redis.share().await;
    let settings = settings(Encryption::Key(KeyPair::generate().unwrap()));
    let record = Arc::new(Record::default());
    let (first, second) = (node(&redis, &settings).await, node(&redis, &settings).await);
    let one = run(&first, 1, &record);
    leases(&record, 1).await;
    let two = run(&second, 2, &record);
    for number in 0..50 {
        let from = if number % 2 == 0 { &first } else { &second };
        from.send_data(ID, format!("m{number}")).await.unwrap();
    }
    let taken = record.taken.lock().unwrap().clone();
    assert_eq!(taken, (0..50).map(|number| (1, format!("m{number}"))).collect::<Vec<_>>());
    // After a graceful stop the other node takes over, and a message survives the hand-over.
    let waiting = SendOptions { timeout: Some(SOON), only_absence: false, wait: true };
    let (sent, ()) = tokio::join!(second.send_with(ID, "after", waiting), one.stop());
    sent.unwrap();
    let observed = leases(&record, 2).await;
    assert!(observed[0].0 == 1 && observed[1].0 == 2 && observed[1].1 > observed[0].1, "{observed:?}");
    eventually("the message", SOON, async || {
        record.taken.lock().unwrap().iter().any(|(_, text)| text == "after").then_some(())
    })
    .await;
    two.stop().await;
    assert_eq!(record.running.load(Ordering::SeqCst), 0);
    assert!(first.send_data(ID, "nobody").await.unwrap_err().to_string().contains("nobody holds job"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_that_ends_is_run_again_under_a_higher_token() {
    let redis = Store::Redis.share().await;
    let settings = settings(Encryption::PlainText);
    let record = Arc::new(Record::default());
    let gone = node(&redis, &settings).await;
    let running = run(&gone, 1, &record);
    leases(&record, 1).await;
    assert!(matches!(gone.run_one(ID, |_| async {}), Err(RunError::Twice(id)) if id == ID));
    gone.send_data(ID, "end").await.unwrap();
    let observed = leases(&record, 2).await;
    assert!(observed[1].1 > observed[0].1, "{observed:?}");
    assert!(!running.is_over());
    running.stop().await;
    // Once stopped, the id can be run on this node again.
    run(&gone, 2, &record).stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_that_does_not_end_is_dropped_when_the_lease_is_anothers() {
    let redis = Store::Redis.share().await;
    let settings = settings(Encryption::PlainText);
    let gone = node(&redis, &settings).await;
    let (ran, lost) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    struct Ends(Arc<AtomicUsize>);
    impl Drop for Ends {
        fn drop(&mut self) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }
    let (began, ended) = (ran.clone(), lost.clone());
    let _running = gone
        .run_one(ID, move |runner: Runner| {
            let (began, ends) = (began.clone(), Ends(ended.clone()));
            async move {
                let _ends = ends;
                assert_eq!(runner.extend(), Ok(()));
                began.fetch_add(1, Ordering::SeqCst);
                std::future::pending::<()>().await;
            }
        })
        .unwrap();
    eventually("a lease", SOON, async || (ran.load(Ordering::SeqCst) == 1).then_some(())).await;
    let _: i64 = Raw::connect(&redis.url()).await.ask(&["HSET", "gone:{job}", "owner", "another"]).await;
    eventually("the end of it", SOON, async || (lost.load(Ordering::SeqCst) == 1).then_some(())).await;
    assert_eq!(ran.load(Ordering::SeqCst), 1);
}
