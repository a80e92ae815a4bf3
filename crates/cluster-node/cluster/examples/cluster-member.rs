//! A cluster member as a separate process, for tests: `cluster-member NAME LISTEN [PEER=ADDRESS]...`. The
//! variable SECRET holds the secret, and WINDOWS the window size in messages and bytes. Prints a line for
//! each event except messages. The message `report` makes it print message statistics, and
//! `flood COUNT BYTES` makes it flood the others.

#![expect(clippy::print_stdout, clippy::unwrap_used, reason = "a program for tests")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::{Event, Keyring, Manager, Message, Node, Payload, Settings, Target};

/// Statistics of the messages received from one node.
#[derive(Debug, Default)]
struct SenderStats {
    count: u64,
    last: u64,
    missed: u64,
    disorder: u64,
    at: Option<Instant>,
    longest: Duration,
}

impl SenderStats {
    fn note(&mut self, message: &Message) {
        let pause = self.at.replace(Instant::now()).map(|at| at.elapsed()).unwrap_or_default();
        self.longest = self.longest.max(pause);
        self.count += 1;
        self.missed += message.missed;
        self.disorder += u64::from(message.sequence <= self.last);
        self.last = message.sequence;
    }

    /// One line about all senders.
    fn report(all: &BTreeMap<Arc<str>, Self>) -> String {
        let sum = |of: fn(&Self) -> u64| all.values().map(of).sum::<u64>();
        let longest = all.values().map(|sender| sender.longest).max().unwrap_or_default().as_millis();
        let (count, missed, disorder) =
            (sum(|sender| sender.count), sum(|sender| sender.missed), sum(|sender| sender.disorder));
        format!("report count={count} missed={missed} disorder={disorder} longest_ms={longest}")
    }
}

/// Broadcasts messages as fast as they are accepted; `order` is `COUNT BYTES`. Returns how many were
/// undelivered to some peer.
async fn flood(manager: &Manager, order: &str) -> u64 {
    let (count, bytes) = order.split_once(' ').unwrap();
    let (mut left, mut lost) = (count.parse::<usize>().unwrap(), 0);
    let payload = Payload::from(vec![7_u8; bytes.parse().unwrap()]);
    let batch: Vec<_> = (0..500).map(|_| (Target::Cluster, payload.clone())).collect();
    while left > 0 {
        let capacity = manager.room();
        let outcomes = manager.send_batch(&batch[..left.min(500)]);
        lost += outcomes.iter().filter(|sent| !sent.as_ref().unwrap().undelivered.is_empty()).count() as u64;
        left -= outcomes.len();
        if outcomes.is_empty() {
            capacity.await;
        }
    }
    lost
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() {
    let mut args = std::env::args().skip(1);
    let (name, listen) = (args.next().unwrap(), args.next().unwrap());
    let windows = std::env::var("WINDOWS").unwrap();
    let (messages, bytes) = windows.split_once(' ').unwrap();
    let settings = Settings {
        window_messages: messages.parse().unwrap(),
        window_bytes: bytes.parse().unwrap(),
        ping_interval: Duration::from_millis(200),
        read_timeout: Duration::from_secs(10),
        connect_interval: Duration::from_millis(200),
        ..Settings::default()
    };
    let keyring = Keyring::new([std::env::var("SECRET").unwrap()]).unwrap();
    let mut builder = Manager::builder(name.as_str()).keyring(keyring).settings(settings);
    for peer in args {
        let (name, addr) = peer.split_once('=').unwrap();
        builder = builder.node(Node::new(name, addr));
    }
    let manager = Arc::new(builder.start().unwrap());
    println!("listening {}", manager.listen(listen).await.unwrap());
    let mut events = manager.events();
    let mut senders = BTreeMap::<Arc<str>, SenderStats>::new();
    while let Some(event) = events.next().await {
        match event {
            Event::Message(message) if &message.payload[..] == b"report" => {
                senders.entry(message.node).or_default().missed += message.missed;
                println!("{}", SenderStats::report(&senders));
            }
            Event::Message(message) if message.payload.starts_with(b"flood ") => {
                let (manager, order) = (Arc::clone(&manager), message.payload.slice(6..));
                tokio::spawn(async move {
                    let lost = flood(&manager, std::str::from_utf8(&order).unwrap()).await;
                    println!("flooded lost={lost}");
                });
            }
            Event::Message(message) if &message.payload[..] == b"leave" => {
                manager.shutdown(Duration::from_secs(1)).await;
            }
            Event::Message(message) => senders.entry(Arc::clone(&message.node)).or_default().note(&message),
            Event::Join(node) => println!("join {node}"),
            Event::Leave(node) => println!("leave {node}"),
            Event::Quorum(quorum) => println!("quorum {quorum}"),
            Event::Undelivered(lost) => println!("undelivered {} {}", lost.node, lost.count),
            Event::Log(line) => println!("log {}", line.message),
            other => println!("{other:?}"),
        }
    }
    println!("ended");
}
