//! Members in separate processes, which are killed, suspended or shut down.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use cluster::{Event, Manager, Node, Payload, Settings, Status};
use testkit::{Process, Program, eventually};

use crate::harness::{LIMIT, SECRET, builder, listening, next, quick, wait_for};

fn program() -> PathBuf {
    testkit::profile_folder().join("examples/cluster-member")
}

/// At one message per 10 ms, this window fills when a receiver is suspended for 3 s, but not when it briefly
/// gets no CPU.
pub(crate) const WINDOW: usize = 300;

pub(crate) struct Cluster {
    pub(crate) n1: Manager,
    /// `n2`, `n3`.
    pub(crate) others: Vec<Process>,
}

impl Cluster {
    pub(crate) async fn start(settings: Settings) -> Self {
        let windows = format!("{} {}", settings.window_messages, settings.window_bytes);
        let (n1, one) = listening(builder("n1").settings(settings)).await;
        let addrs: Vec<String> =
            (0..2).map(|_| format!("tcp://127.0.0.1:{}", testkit::free_port())).collect();
        let mut others = Vec::new();
        for (at, name) in ["n2", "n3"].into_iter().enumerate() {
            let other = ["n3", "n2"][at];
            let program = Program::new(program()).name(name).env("SECRET", SECRET).env("WINDOWS", &windows);
            let program =
                program.args([name, &addrs[at], &format!("n1={one}"), &format!("{other}={}", addrs[1 - at])]);
            others.push(program.start());
            n1.add_node(Node::new(name, addrs[at].clone())).unwrap();
        }
        let cluster = Self { n1, others };
        cluster.full().await;
        cluster
    }

    async fn full(&self) {
        eventually("all three are members", LIMIT, async || {
            self.n1.status().iter().all(|node| node.status == Status::Online).then_some(())
        })
        .await;
        // n2 and n3 must also see each other.
        self.printed(0, "join n3").await;
        self.printed(1, "join n2").await;
    }

    pub(crate) async fn printed(&self, at: usize, start: &str) -> String {
        let find = || self.others[at].stdout().into_iter().rev().find(|line| line.starts_with(start));
        eventually(format!("it prints {start:?}"), LIMIT, async || find()).await
    }

    /// Requests a member's report and returns one of its figures.
    pub(crate) async fn report(&self, at: usize, what: &str) -> u64 {
        let name = ["n2", "n3"][at];
        let before = self.others[at].stdout().len();
        self.n1.to_node(name, "report").await.unwrap();
        let line = eventually("a report", LIMIT, async || {
            self.others[at].stdout().into_iter().skip(before).find(|line| line.starts_with("report "))
        })
        .await;
        let (_, rest) = line.split_once(&format!("{what}=")).unwrap();
        rest.split(' ').next().unwrap().parse().unwrap()
    }
}

#[tokio::test]
async fn killed_member_leaves_at_once_and_rejoins() {
    let mut cluster = Cluster::start(quick()).await;
    let mut events = cluster.n1.events();
    for round in 0..3 {
        let at = round % 2;
        let name = ["n2", "n3"][at];
        let start = Instant::now();
        cluster.others[at].kill9();
        wait_for(&mut events, "the leave", |event| (*event == Event::Leave(name.into())).then_some(())).await;
        let took = start.elapsed();
        println!("kill -9 of {name} noticed after {took:?}");
        assert!(took < testkit::scaled(Duration::from_secs(5)), "by TCP, not by the read timeout: {took:?}");
        cluster.others[at].restart();
        wait_for(&mut events, "the join", |event| (*event == Event::Join(name.into())).then_some(())).await;
    }
}

#[tokio::test]
async fn clean_leave_is_reported_at_once() {
    let cluster = Cluster::start(quick()).await;
    let mut leaves = cluster.n1.node_leave();
    cluster.n1.to_node("n3", "leave").await.unwrap();
    assert_eq!(&*next(&mut leaves).await, "n3");
    cluster.printed(1, "ended").await;
    cluster.printed(0, "leave n3").await;
    assert!(cluster.n1.quorum(), "two of three");
}

#[tokio::test]
async fn suspended_member_blocks_no_sender_and_gets_what_fits_on_resume() {
    let cluster = Cluster::start(Settings { window_messages: WINDOW, ..quick() }).await;
    let mut events = cluster.n1.events();
    for _ in 0..100 {
        cluster.n1.to_cluster("warm").await.unwrap();
    }
    eventually("all is acknowledged", LIMIT, async || {
        cluster.n1.status().iter().all(|node| node.queue == 0).then_some(())
    })
    .await;
    cluster.others[0].sigstop();
    let (mut kept, mut lost) = (0, 0);
    let mut longest = Duration::ZERO;
    while lost < 10 {
        let start = Instant::now();
        let receipt = cluster.n1.to_cluster(Payload::from(vec![7; 256])).await.unwrap();
        longest = longest.max(start.elapsed());
        assert!(receipt.undelivered.iter().all(|name| &**name == "n2"), "n3 misses nothing");
        if receipt.undelivered.is_empty() {
            kept += 1
        } else {
            lost += 1
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    wait_for(&mut events, "the leave", |event| (*event == Event::Leave("n2".into())).then_some(())).await;
    println!("{kept} kept, {lost} lost; the longest send took {longest:?}");
    assert!(kept >= WINDOW as u64);
    let pause = cluster.report(1, "longest_ms").await;
    println!("the longest pause at n3 was {pause} ms");
    assert!(Duration::from_millis(pause) < testkit::scaled(Duration::from_secs(4)), "n3 waited for n2");
    assert_eq!(cluster.report(1, "missed").await, 0);

    cluster.others[0].sigcont();
    wait_for(&mut events, "the join", |event| (*event == Event::Join("n2".into())).then_some(())).await;
    eventually("it has all that fits", LIMIT, async || {
        (cluster.report(0, "count").await == 100 + kept).then_some(())
    })
    .await;
    assert_eq!(cluster.report(0, "missed").await, lost, "and knows what it misses");
    assert_eq!(cluster.report(0, "disorder").await, 0);
    let n2 = cluster.n1.status().into_iter().find(|node| &*node.name == "n2").unwrap();
    assert_eq!(n2.undelivered, lost);
}
