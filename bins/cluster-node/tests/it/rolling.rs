//! Rolling restarts of the nodes while applications keep running.

use std::collections::{BTreeMap, HashSet};
use std::io::Write;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use cluster::app::{App, Sender};
use cluster::{Event, Target};
use tokio::task::JoinHandle;

use crate::apps::{endpoint, spawn};
use crate::client::{Client, lines};
use crate::harness::*;

/// A sender's pause between bursts. A burst is one message, or as many as `MUSTER_BURST` says.
const SEND_INTERVAL: Duration = Duration::from_millis(1);

fn number(variable: &str) -> u64 {
    std::env::var(variable).map_or(1, |text| text.parse().unwrap())
}

/// What an application received.
#[derive(Default)]
struct Received {
    messages: Vec<String>,
    /// Number of messages reported as undelivered, by node.
    undelivered: BTreeMap<String, u64>,
    gaps: u64,
}

/// Reads until the last message of each sender has come.
fn receive(mut app: App, senders: usize) -> JoinHandle<Received> {
    tokio::spawn(async move {
        let (mut received, mut ended) = (Received::default(), 0);
        while ended < senders {
            match app.next().await.expect("events go on") {
                Event::Message(message) => {
                    let text = String::from_utf8(message.payload.to_vec()).unwrap();
                    ended += usize::from(text.ends_with("end"));
                    received.gaps += message.missed;
                    received.messages.push(text);
                }
                Event::Undelivered(lost) => {
                    *received.undelivered.entry(lost.node.to_string()).or_default() += lost.count
                }
                Event::Gap(count) => received.gaps += count.max(1),
                _ => {}
            }
        }
        received
    })
}

/// Broadcasts numbers until `stop` is set; returns how many.
async fn send(sender: Sender, stop: Arc<AtomicBool>) -> u64 {
    let (mut number, burst, refused) = (0_u64, number("MUSTER_BURST"), Arc::new(AtomicU64::new(0)));
    while !stop.load(SeqCst) {
        let answer = sender.send(Target::Cluster, format!("rust {number}")).await.unwrap();
        let refused = Arc::clone(&refused);
        tokio::spawn(async move {
            let accepted = answer.await.is_ok_and(|receipt| receipt.undelivered.is_empty());
            refused.fetch_add(u64::from(!accepted), SeqCst);
        });
        number += 1;
        if number % burst == 0 {
            tokio::time::sleep(SEND_INTERVAL).await;
        }
    }
    sender.send(Target::Cluster, "rust end").await.unwrap().await.unwrap();
    assert_eq!(refused.load(SeqCst), 0, "each message was taken for all");
    number
}

/// `MUSTER_ROUNDS` sets how many times all nodes are restarted (default 1).
#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_loses_no_message_of_applications() {
    let rounds = number("MUSTER_ROUNDS");
    let plan = Plan::of(3).flags(&["--app-patience", "60s", "--read-timeout", "60s"]);
    let mut nodes = spawn(&plan, 3).await;
    let at = |node: usize| endpoint(&plan, node);

    let sender = App::connect(&at(1), 0).await.unwrap();
    let received: Vec<_> =
        [App::connect(&at(1), 2000).await.unwrap(), App::connect(&at(3), 2000).await.unwrap()]
            .into_iter()
            .zip([1, 2])
            .map(|(app, senders)| receive(app, senders))
            .collect();
    let (output, errors) = (plan.dir.join("received"), plan.dir.join("sender"));
    let _python = Client::start(&at(2), &[], Stdio::null(), &output);
    crate::apps::sessions(&nodes[1], 1).await;
    let mut python_sender = Client::start(&at(2), &["send"], Stdio::piped(), &errors);
    crate::apps::sessions(&nodes[1], 2).await;

    let (stop, begin) = (Arc::new(AtomicBool::new(false)), Instant::now());
    let sending = tokio::spawn(send(sender.sender(), Arc::clone(&stop)));
    let (mut stdin, stopped) = (python_sender.0.stdin.take().unwrap(), Arc::clone(&stop));
    let feeding = std::thread::spawn(move || {
        let (mut number, burst) = (0_u64, number("MUSTER_BURST"));
        while !stopped.load(SeqCst) {
            writeln!(stdin, "python {number}").unwrap();
            number += 1;
            if number % burst == 0 {
                std::thread::sleep(SEND_INTERVAL);
            }
        }
        writeln!(stdin, "python end").unwrap();
        number
    });
    for _ in 0..rounds {
        for at in 0..3 {
            tokio::time::sleep(Duration::from_millis(200)).await;
            let ended = nodes[at].process.stop().await;
            assert!(ended.success(), "{ended}");
            nodes[at].restart().await;
            joined(&nodes).await;
        }
    }
    stop.store(true, SeqCst);
    let (of_rust, of_python) = (sending.await.unwrap(), feeding.join().unwrap());
    let rate = (of_rust + of_python) as f64 / begin.elapsed().as_secs_f64();
    let status = testkit::eventually("all answers", SOON, async || python_sender.0.try_wait().unwrap()).await;
    assert!(status.success(), "{status}");

    let all = |name: &str, count: u64| -> Vec<String> {
        (0..count).map(|number| format!("{name} {number}")).chain([format!("{name} end")]).collect()
    };
    let complete = |who: &str, came: &[String], name: &str, count: u64| {
        let came: Vec<&String> = came.iter().filter(|text| text.starts_with(name)).collect();
        let expected = all(name, count);
        let known: HashSet<&String> = came.iter().copied().collect();
        let missing: Vec<_> = expected.iter().filter(|text| !known.contains(text)).collect();
        assert!(missing.is_empty(), "{who}: {} of {count} are missing: {missing:?}", missing.len());
        assert!(came.iter().copied().eq(&expected), "{who}: in order, and each once");
    };
    testkit::eventually("the last messages", SOON, async || {
        lines(&output).iter().any(|line| line == "rust end").then_some(())
    })
    .await;
    let gap = lines(&output).into_iter().find(|line| line.starts_with("# gap"));
    assert_eq!(gap, None, "n2");
    complete("n2", &lines(&output), "rust", of_rust);
    for (who, received) in ["n1", "n3"].into_iter().zip(received) {
        let received =
            tokio::time::timeout(testkit::scaled(SOON), received).await.expect("all messages").unwrap();
        // A delivered message is also reported as undelivered if its acknowledgement was lost; here nothing
        // is missing.
        println!("{who} got reports of {:?} as perhaps undelivered", received.undelivered);
        assert_eq!(received.gaps, 0, "{who}");
        complete(who, &received.messages, "python", of_python);
        if who == "n3" {
            complete(who, &received.messages, "rust", of_rust);
        }
    }
    println!("{of_rust} and {of_python} messages, {rate:.0} a second, {rounds} rounds");
}
