//! Holders are killed while messages flow: real processes, real SIGKILL.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Lines, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use gone::message::Origin;
use gone::message::stdin::Form;
use testkit::{Rng, TempDir, eventually};

use crate::support::message::*;

const SENDERS: usize = 4;

/// Not a test: the holder process that the test below keeps restarting. A file stands in for its child, and
/// records each message before it is acknowledged.
#[tokio::test(flavor = "multi_thread")]
async fn holder_process() {
    let Some(file) = std::env::var_os("MESSAGE_TEST_RECORD") else { return };
    let token = std::env::var("MESSAGE_TEST_TOKEN").unwrap().parse().unwrap();
    let mut record = File::create(file).unwrap();
    let inbox = inbox().await;
    let mut receiver = begin(&inbox, "job", token, Form::Frames);
    println!("endpoint {}", inbox.endpoint());
    let mut taken = Vec::new();
    while receiver.recv(&mut taken).await {
        // In small batches, so that some messages are always recorded but not acknowledged.
        for portion in taken.chunks(37) {
            let mut lines = String::new();
            for delivery in portion {
                let Origin::Sender { sender, sequence } = delivery.origin else { panic!("ours") };
                lines.push_str(&format!(
                    "{sender} {sequence} {}\n",
                    std::str::from_utf8(&delivery.data).unwrap()
                ));
            }
            record.write_all(lines.as_bytes()).unwrap();
            receiver.acknowledge(portion[portion.len() - 1].n).unwrap();
            tokio::task::yield_now().await;
        }
        taken.clear();
    }
}

/// Keeps the process's stdout open, because it may still write to it.
struct Process(Child, #[expect(dead_code, reason = "it keeps the pipe open")] Lines<BufReader<ChildStdout>>);

impl Process {
    fn start(record: &Path, token: u64) -> (Self, String) {
        let child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "message_kills::holder_process", "--nocapture"])
            .env("MESSAGE_TEST_RECORD", record)
            .env("MESSAGE_TEST_TOKEN", token.to_string())
            .stdout(Stdio::piped())
            .spawn();
        let mut child = child.unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let endpoint = lines.find_map(|line| {
            let line = line.unwrap();
            line.rsplit_once("endpoint ").map(|(_, endpoint)| endpoint.to_owned())
        });
        (Self(child, lines), endpoint.expect("the holder tells its address"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // SIGKILL.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// What a child recorded: per sender, the numbers in order.
fn recorded(file: &Path) -> HashMap<String, Vec<u64>> {
    let mut all: HashMap<String, Vec<u64>> = HashMap::new();
    let text = fs::read_to_string(file).unwrap();
    // A last line without a newline was only partly written, and not acknowledged.
    for line in text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')) {
        let words: Vec<&str> = line.split(' ').collect();
        assert_eq!(words[1], words[2], "the message is the one that was sent under this number");
        all.entry(words[0].to_owned()).or_default().push(words[1].parse().unwrap());
    }
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn kills_of_holders_lose_nothing_and_repeat_only_what_was_in_flight() {
    let mut rng = Rng::from_env();
    let kills: u64 = std::env::var("MUSTER_KILLS").ok().and_then(|text| text.parse().ok()).unwrap_or(10);
    let messages = 2_500 * kills;
    let folder = TempDir::new();
    let (store, holder) = (Store::default(), Arc::new(AtomicUsize::new(0)));
    let acknowledged = Arc::new(AtomicU64::new(0));
    let mut senders = Vec::new();
    for _ in 0..SENDERS {
        let (outbox, holder, acknowledged) = (store.plain(), Arc::clone(&holder), Arc::clone(&acknowledged));
        senders.push(tokio::spawn(async move {
            let (orders, mut receipts) = tokio::sync::mpsc::channel(10_000);
            let name = outbox.identity().to_string();
            let sending = async {
                for number in 1..=messages {
                    let receipt = outbox.enqueue("job", number.to_string(), WAIT).await.unwrap();
                    orders.send((number, receipt)).await.unwrap();
                }
                drop(orders);
            };
            let mut acknowledged_by = Vec::new();
            let receiving = async {
                while let Some((number, mut receipt)) = receipts.recv().await {
                    let delivered = receipt.settled().await.unwrap();
                    assert_eq!(delivered.sequence, number);
                    acknowledged.fetch_add(1, SeqCst);
                    acknowledged_by.push(holder.load(SeqCst));
                }
            };
            tokio::join!(sending, receiving);
            (name, acknowledged_by)
        }));
    }
    let all = messages * SENDERS as u64;
    let file = |number: u64| folder.join(format!("holder-{number}"));
    for number in 0..=kills {
        let (process, endpoint) = Process::start(&file(number), number + 1);
        store.set(&endpoint, number + 1);
        // Killed at any moment while messages flow; the last one lives until all are delivered.
        let goal = if number == kills { all } else { (all * number + rng.within(1..all)) / (kills + 1) };
        let what = format!("{goal} messages acknowledged by holder {number}");
        eventually(what, 4 * LIMIT, async || (acknowledged.load(SeqCst) >= goal).then_some(())).await;
        drop(process);
        holder.fetch_add(1, SeqCst);
        if rng.percent(50) {
            store.clear();
        }
        tokio::time::sleep(Duration::from_millis(rng.within(0..50))).await;
    }
    let records: Vec<_> = (0..=kills).map(|number| recorded(&file(number))).collect();
    let mut again = 0;
    for sender in senders {
        let (name, acknowledged_by) = sender.await.unwrap();
        let mut recorded_by = vec![None; acknowledged_by.len()];
        for (number, record) in records.iter().enumerate() {
            let Some(numbers) = record.get(&name) else { continue };
            assert!(
                numbers.is_sorted_by(|a, b| a < b),
                "holder {number} has sender {name} in order, none twice"
            );
            for message in numbers.iter().map(|message| usize::try_from(*message).unwrap() - 1) {
                if let Some(before) = recorded_by[message].replace(number) {
                    again += 1;
                    let by = acknowledged_by[message];
                    assert!(
                        by > before,
                        "{message} of {name} was acknowledged by holder {before} and came again"
                    );
                }
            }
        }
        let lost: Vec<_> =
            (0..recorded_by.len()).filter(|message| recorded_by[*message].is_none()).take(5).collect();
        assert_eq!(lost, Vec::<usize>::new(), "acknowledged and recorded by no child, of {name}");
    }
    eprintln!("kills={kills} messages={all} again={again}");
}
