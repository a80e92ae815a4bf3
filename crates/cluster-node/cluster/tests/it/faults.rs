//! Network and process faults: links that are cut, healed or silent, and suspended nodes.

use std::time::{Duration, Instant};

use cluster::{Builder, Event, Events, Manager, Node, NodeStatus, Payload, Settings, Status, Target};
use testkit::{FaultLink, Rng, eventually};

use crate::harness::{LIMIT, builder, full, listening, members, next, quick};
use crate::processes::{Cluster, WINDOW};

/// A number from the environment, which the long form of a test raises.
fn number(name: &str, usual: usize) -> usize {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(usual)
}

/// A node with a short read timeout.
fn alert(name: &str) -> Builder {
    builder(name).settings(Settings { read_timeout: Duration::from_secs(2), ..quick() })
}

/// Two nodes that reach each other only through breakable links.
async fn linked() -> (Manager, Manager, [FaultLink; 2]) {
    let (n1, one) = listening(alert("n1")).await;
    let (n2, two) = listening(alert("n2")).await;
    let link = |addr: &str| FaultLink::to(addr.strip_prefix("tcp://").unwrap().parse().unwrap());
    let links = [link(&one), link(&two)];
    n1.add_node(Node::new("n2", format!("tcp://{}", links[1].addr()))).unwrap();
    n2.add_node(Node::new("n1", format!("tcp://{}", links[0].addr()))).unwrap();
    (n1, n2, links)
}

#[tokio::test]
async fn links_are_cut_and_healed_and_every_message_arrives_once() {
    let mut rng = Rng::from_env();
    let (n1, n2, links) = linked().await;
    full(&[&n1, &n2]).await;
    let mut messages = n2.from_cluster();
    let reader = tokio::spawn(async move {
        let mut count = 0_u64;
        loop {
            let message = next(&mut messages).await;
            if &message.payload[..] == b"last" {
                return count;
            }
            count += 1;
            assert_eq!((message.sequence, message.missed), (count, 0));
        }
    });
    let mut sent = 0;
    let faults = async {
        for _ in 0..24 {
            let link = rng.pick(&links);
            match rng.within(0..3) {
                0 => link.reset(),
                1 => link.cut(),
                _ => link.blackhole(),
            }
            tokio::time::sleep(Duration::from_millis(rng.within(0..300))).await;
            links.iter().for_each(FaultLink::heal);
            tokio::time::sleep(Duration::from_millis(rng.within(0..200))).await;
        }
    };
    let traffic = async {
        loop {
            assert!(n1.to_node("n2", "x").await.unwrap().undelivered.is_empty());
            sent += 1;
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! { () = faults => {}, () = traffic => {} }
    full(&[&n1, &n2]).await;
    n1.to_node("n2", "last").await.unwrap();
    assert_eq!(reader.await.unwrap(), sent);
}

#[tokio::test]
async fn silent_link_is_dropped_and_reconnected() {
    let (n1, n2, links) = linked().await;
    full(&[&n1, &n2]).await;
    let mut leaves = n1.node_leave();
    links.iter().for_each(FaultLink::blackhole);
    assert_eq!(&*next(&mut leaves).await, "n2");
    assert_eq!(members(&n1), 0);
    links.iter().for_each(FaultLink::heal);
    full(&[&n1, &n2]).await;
}

#[tokio::test]
async fn raised_read_timeout_holds_for_established_links() {
    let (n1, n2, links) = linked().await;
    full(&[&n1, &n2]).await;
    for node in [&n1, &n2] {
        node.update_settings(Settings { read_timeout: Duration::from_secs(60), ..quick() }).unwrap();
    }
    let (mut leaves, mut messages) = ([n1.node_leave(), n2.node_leave()], n2.from_cluster());
    links.iter().for_each(FaultLink::blackhole);
    // More than twice their initial read timeout.
    tokio::time::sleep(Duration::from_secs(5)).await;
    links.iter().for_each(FaultLink::heal);
    n1.to_node("n2", "x").await.unwrap();
    next(&mut messages).await;
    assert!(leaves.iter_mut().all(|leaves| leaves.try_next().is_none()));
}

/// Three nodes, with a breakable link for each direction between each pair.
async fn three() -> (Vec<Manager>, Vec<(usize, usize, FaultLink)>) {
    let mut nodes = Vec::new();
    for name in ["n1", "n2", "n3"] {
        nodes.push(listening(alert(name)).await);
    }
    let mut links = Vec::new();
    for (from, to) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
        let link = FaultLink::to(nodes[to].1.strip_prefix("tcp://").unwrap().parse().unwrap());
        nodes[from].0.add_node(Node::new(nodes[to].0.name(), format!("tcp://{}", link.addr()))).unwrap();
        links.push((from, to, link));
    }
    (nodes.into_iter().map(|(manager, _)| manager).collect(), links)
}

/// A node's quorum events, each with the number of members at that time.
fn quorums(events: &mut Events, members: &mut usize) -> Vec<(bool, usize)> {
    let mut reported = Vec::new();
    while let Some(event) = events.try_next() {
        match event {
            Event::Join(_) => *members += 1,
            Event::Leave(_) => *members -= 1,
            Event::Quorum(quorum) => reported.push((quorum, *members)),
            _ => {}
        }
    }
    reported
}

#[tokio::test]
async fn partitioned_minority_has_no_quorum_until_it_rejoins() {
    let (mut rng, rounds) = (Rng::from_env(), number("MUSTER_KILLS", 4));
    let (nodes, links) = three().await;
    full(&nodes.iter().collect::<Vec<_>>()).await;
    let mut streams: Vec<_> = nodes.iter().map(|node| (node.events(), 0)).collect();
    for _ in 0..rounds {
        let (alone, silently) = (rng.within(0..3) as usize, rng.percent(50));
        for (_, _, link) in links.iter().filter(|(from, to, _)| *from == alone || *to == alone) {
            if silently { link.blackhole() } else { link.cut() }
        }
        let state = |at: usize| (members(&nodes[at]), nodes[at].quorum());
        eventually("each part to know itself", LIMIT, async || {
            let right = |at: usize| state(at) == if at == alone { (0, false) } else { (1, true) };
            (0..3).all(right).then_some(())
        })
        .await;
        links.iter().for_each(|(_, _, link)| link.heal());
        full(&nodes.iter().collect::<Vec<_>>()).await;
        assert!(nodes.iter().all(Manager::quorum));
        for (events, members) in &mut streams {
            for (quorum, members) in quorums(events, members) {
                assert_eq!(quorum, members >= 1, "two of three are a quorum");
            }
        }
    }
    println!("kills={rounds}");
}

/// Sends `count` messages of `bytes` bytes from n1, or from all three nodes, and checks that each node gets
/// all of the others' messages. Returns a line with the time taken.
async fn all_arrive(count: usize, bytes: usize, senders: usize) -> String {
    let usual = quick();
    let window_messages = number("MUSTER_WINDOW", usual.window_messages);
    let window_bytes = usual.window_bytes.max(window_messages * (bytes + 64));
    let cluster = Cluster::start(Settings { window_messages, window_bytes, ..usual }).await;
    let mut events = cluster.n1.events();
    let begin = Instant::now();
    for name in ["n2", "n3"].iter().take(senders - 1) {
        cluster.n1.to_node(name, format!("flood {count} {bytes}")).await.unwrap();
    }
    let sending = async {
        let payload = Payload::from(vec![7_u8; bytes]);
        let batch: Vec<_> = (0..500).map(|_| (Target::Cluster, payload.clone())).collect();
        let (mut left, mut lost) = (count, 0);
        while left > 0 {
            let capacity = cluster.n1.room();
            let outcomes = cluster.n1.send_batch(&batch[..left.min(500)]);
            lost += outcomes.iter().filter(|sent| !sent.as_ref().unwrap().undelivered.is_empty()).count();
            left -= outcomes.len();
            if outcomes.is_empty() {
                capacity.await;
            }
        }
        lost
    };
    // The messages that n1 itself receives.
    let reading = async {
        let (mut batch, mut came) = (Vec::new(), 0);
        let mut last = std::collections::BTreeMap::new();
        while came < (senders - 1) * count {
            assert!(events.next_many(&mut batch, 1024).await > 0);
            for event in batch.drain(..) {
                if let Event::Message(message) = event {
                    assert_eq!(message.missed, 0, "{} misses none of {}", "n1", message.node);
                    assert!(last.insert(message.node, message.sequence) < Some(message.sequence), "in order");
                    came += 1;
                }
            }
        }
    };
    let (lost, ()) = tokio::join!(sending, reading);
    assert_eq!(lost, 0, "not taken: somebody had no processor for 130 ms, and the windows were full");
    for at in 0..2 {
        // A sender does not receive its own messages.
        let others = if at + 1 < senders { senders - 1 } else { senders };
        let expected = (others * count) as u64;
        eventually("all to arrive", LIMIT * 30, async || {
            tokio::time::sleep(Duration::from_millis(100)).await;
            (cluster.report(at, "count").await >= expected).then_some(())
        })
        .await;
        let figures = [
            cluster.report(at, "count").await,
            cluster.report(at, "missed").await,
            cluster.report(at, "disorder").await,
        ];
        assert_eq!(figures, [expected, 0, 0], "count, missing, out of order at n{}", at + 2);
    }
    for at in 0..senders - 1 {
        assert_eq!(cluster.printed(at, "flooded").await, "flooded lost=0");
    }
    let took = begin.elapsed();
    let rate = (senders * count) as f64 / took.as_secs_f64();
    format!(
        "{count} x {bytes} B from {senders} of 3: all there in order within {took:.1?}, {rate:.0}/s in all"
    )
}

/// Long form: `MUSTER_MESSAGES=1000000` messages of 64 bytes, and a fifth as many of 1 KiB. If the machine is
/// so busy that receivers stall, `MUSTER_WINDOW=1000000` makes the windows hold that many messages.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_message_between_processes_is_missing() {
    let count = number("MUSTER_MESSAGES", 20_000);
    for (count, bytes) in [(count, 64), (count / 5, 1024)] {
        for senders in [1, 3] {
            println!("{}", all_arrive(count, bytes, senders).await);
        }
    }
    println!("kills=0");
}

/// Measures the worst wake-up delay of a 1 ms sleep on this machine, until it is dropped.
struct WakeUps(std::sync::Arc<std::sync::atomic::AtomicU64>, std::sync::Arc<()>);

impl WakeUps {
    fn watch() -> Self {
        let (latest, alive) = (std::sync::Arc::default(), std::sync::Arc::new(()));
        let watch = Self(std::sync::Arc::clone(&latest), alive);
        let held = std::sync::Arc::downgrade(&watch.1);
        std::thread::spawn(move || {
            while held.strong_count() > 0 {
                let begin = Instant::now();
                std::thread::sleep(Duration::from_millis(1));
                let late = begin.elapsed().saturating_sub(Duration::from_millis(1));
                let late = u64::try_from(late.as_micros()).unwrap();
                latest.fetch_max(late, std::sync::atomic::Ordering::Relaxed);
            }
        });
        watch
    }

    fn latest(&self) -> Duration {
        Duration::from_micros(self.0.load(std::sync::atomic::Ordering::Relaxed))
    }
}

/// Repeatedly suspends one receiver while messages flow. Returns the longest pause at the other receiver, and
/// a summary line. Messages are sent in bursts of `count`, with a pause of `rest` after each.
async fn longest_pause(settings: Settings, count: usize, rest: Duration) -> (Duration, String) {
    let rounds = number("MUSTER_KILLS", 2);
    let cluster = Cluster::start(settings).await;
    let wake_ups = WakeUps::watch();
    let lost = std::cell::Cell::new(0);
    let load = async {
        let batch = vec![(Target::Cluster, Payload::from(vec![7; 256])); count];
        loop {
            let capacity = cluster.n1.room();
            let outcomes = cluster.n1.send_batch(&batch);
            let missed_by = outcomes.iter().flat_map(|sent| sent.as_ref().unwrap().undelivered.iter());
            lost.set(lost.get() + missed_by.filter(|name| &***name == "n2").count());
            if outcomes.len() < count {
                capacity.await;
            }
            tokio::time::sleep(rest).await;
        }
    };
    let stops = async {
        for _ in 0..rounds {
            let before = lost.get();
            cluster.others[0].sigstop();
            eventually("its window to be full", LIMIT, async || (lost.get() > before).then_some(())).await;
            cluster.others[0].sigcont();
            eventually("it to be back", LIMIT, async || {
                let back = |node: &NodeStatus| !node.stalled && node.status == Status::Online;
                cluster.n1.status().iter().all(back).then_some(())
            })
            .await;
        }
    };
    tokio::select! { () = load => {}, () = stops => {} }
    let pause = Duration::from_millis(cluster.report(1, "longest_ms").await);
    let missed = cluster.report(1, "missed").await;
    assert!(missed == 0 || rest.is_zero(), "n3 misses {missed}");
    let late = wake_ups.latest();
    let summary = format!(
        "longest pause at n3: {pause:?}, and it misses {missed}; this machine woke a sleeper late by {late:?} at the latest\nkills={rounds}"
    );
    (pause, summary)
}

/// The longest pause allowed: shorter than waiting for the suspended node to time out. Use
/// `MUSTER_GAP_MS=150` on an idle machine.
fn bound() -> Duration {
    testkit::scaled(Duration::from_millis(number("MUSTER_GAP_MS", 4000) as u64))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn suspended_node_causes_no_pause_for_the_others() {
    let window = Settings { window_messages: WINDOW, ..quick() };
    let (pause, summary) = longest_pause(window, 1, Duration::from_millis(10)).await;
    println!("{summary}");
    assert!(pause < bound(), "{pause:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn suspended_node_causes_no_pause_at_full_rate() {
    let (pause, summary) = longest_pause(quick(), 500, Duration::ZERO).await;
    println!("{summary}");
    assert!(pause < bound(), "{pause:?}");
}
