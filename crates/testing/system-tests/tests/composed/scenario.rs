//! The faults of the scenario, and the invariants that are checked during and after it.

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::Arc;
use std::time::{Duration, Instant};

use testkit::{Load, Report, Rng, eventually, seed};

use crate::clients::{self, Outages, Readers, Seen};
use crate::stage::{SOON, Stage, beats, get, ready, try_get};
use crate::watchers::{self, Watch};

/// The duration of a fault: long enough to be detected.
const WHILE: Duration = Duration::from_secs(4);
/// The expiry of the job's lease.
const EXPIRY: Duration = Duration::from_secs(10);
/// The longest outage that the job always survives: the holder renews every 3.33 s and stops the job 7.35 s
/// after the last renewal.
const BEARABLE: Duration = Duration::from_secs(3);

pub(crate) async fn run<S: Stage>(stage: &S) {
    let seed = seed();
    let places = stage.places();
    all_well(stage).await;
    clients::write_standing(places.proxy).await;
    caught_up(stage).await;

    let (proxy_outages, watch) = (Arc::new(Outages::default()), Watch::default());
    let readers = Readers::start(places.proxy, 4, &mut Rng::new(seed), &proxy_outages);
    let load = Load::to(places.proxy, seed).writers(4).retry().pause(Duration::from_millis(50));
    let writers = load.paths((0..20_000).map(|key| format!("/kv/written-{key}"))).start();
    // Each future is boxed: together they would overflow the test's stack.
    let faults = Box::pin(async {
        tokio::join!(
            // The read path gets one fault at a time. The other components are independent.
            Box::pin(async {
                demos_and_proxy(stage, &proxy_outages).await;
                router_and_agent(stage, &watch).await;
            }),
            Box::pin(job(stage)),
            Box::pin(nodes(stage, &watch))
        );
        // Finish with a rolling restart of everything.
        Box::pin(rolling(stage, &proxy_outages, &watch)).await;
        all_well(stage).await;
        watch.stop();
    });
    tokio::join!(faults, Box::pin(watch.keyrouter(stage)), Box::pin(watch.quorum(stage)));

    let (read, written) = (readers.stop().await, writers.stop().await);
    caught_up(stage).await;
    told(&read, &written, &watch);
    assert_eq!(read.wrong, Vec::<String>::new(), "reads");
    assert_eq!(*watch.wrong.lock().unwrap(), Vec::<String>::new(), "lookups and quorum");
    nothing_lost(stage, "written-", &written).await;
    one_job(stage);
}

fn told(read: &Seen, written: &Report, watch: &Watch) {
    eprintln!(
        "reads={} second={} waited={} writes={} lookups={}",
        read.reads,
        read.second,
        read.waited,
        written.sent.len(),
        watch.lookups.lock().unwrap()
    );
}

/// Waits until every component is ready and working.
pub(crate) async fn all_well<S: Stage>(stage: &S) {
    let places = stage.places();
    ready("spawn-proxy", places.proxy_api).await;
    ready("reception-agent", places.agent).await;
    eventually("spawn-proxy to use all three demos", SOON, async || {
        let answer = get(stage, "spawn-proxy", places.proxy_api, "/readyz").await?;
        answer.text().contains("3 of 3 usable").then_some(())
    })
    .await;
    ready("keyrouter", places.keyrouter).await;
    eventually("keyrouter to know all three demos", SOON, async || {
        let target = "/service/demo?key=k&min=3&max=3";
        let answer = get(stage, "keyrouter", places.keyrouter, target).await?;
        (answer.status == 200).then_some(())
    })
    .await;
    all_members(stage).await;
    for (runner, number) in places.runners.iter().zip(1..) {
        ready(&format!("gone-runner-{number}"), *runner).await;
    }
    beating(stage, |_, _| true).await;
}

/// Waits until every demo has every write.
pub(crate) async fn caught_up<S: Stage>(stage: &S) {
    eventually("all writes to be delivered", SOON, async || {
        let queues = get(stage, "spawn-proxy", stage.places().proxy_api, "/queues").await?.json();
        let queues = queues["data"]["results"].as_array()?.clone();
        (queues.len() == 3 && queues.iter().all(|queue| queue["pending"] == 0)).then_some(())
    })
    .await;
}

/// Each demo dies, hangs and loses its network; then the proxy dies.
async fn demos_and_proxy<S: Stage>(stage: &S, outages: &Outages) {
    stage.kill("demo-1").await;
    tokio::time::sleep(WHILE).await;
    stage.start("demo-1").await;
    back(stage).await;
    stage.freeze("demo-2").await;
    tokio::time::sleep(WHILE).await;
    stage.thaw("demo-2").await;
    back(stage).await;
    stage.cut("demo-3").await;
    tokio::time::sleep(WHILE).await;
    stage.heal("demo-3").await;
    back(stage).await;

    outages.begin();
    stage.kill("spawn-proxy").await;
    stage.start("spawn-proxy").await;
    ready("spawn-proxy", stage.places().proxy_api).await;
    outages.end();
    back(stage).await;
}

/// Waits until the proxy uses all demos. Twice: a gracefully restarted demo is taken out with a delay.
async fn back<S: Stage>(stage: &S) {
    for _ in 0..2 {
        eventually("the demo to be used again", SOON, async || {
            let answer = get(stage, "spawn-proxy", stage.places().proxy_api, "/readyz").await?;
            answer.text().contains("3 of 3 usable").then_some(())
        })
        .await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// The job fails over when its host dies, is cut off from the lock or hangs, but not when Redis restarts.
async fn job<S: Stage>(stage: &S) {
    let (_, token, host) = beating(stage, |_, _| true).await;
    stage.kill(&host).await;
    let (_, second, other) = beating(stage, |beat, _| beat > token).await;
    assert_ne!(host, other, "a dead host runs nothing");
    stage.start(&host).await;

    stage.cut(&other).await;
    let (_, third, host) = beating(stage, |beat, _| beat > second).await;
    assert_ne!(host, other, "who does not reach the lock runs nothing");
    stage.heal(&other).await;

    freeze_between_writes(stage, &host).await;
    let (_, fourth, other) = beating(stage, |beat, _| beat > third).await;
    assert_ne!(host, other, "who stands still runs nothing");
    stage.thaw(&host).await;

    let down = Instant::now();
    stage.kill("redis").await;
    stage.start("redis").await;
    let outage = down.elapsed();
    // By then the holder has either renewed the lease or lost it.
    tokio::time::sleep(EXPIRY).await;
    let (_, last, _) = beating(stage, |_, _| true).await;
    // A busy Docker engine may take longer to start Redis than the lease survives.
    assert!(last == fourth || outage > BEARABLE, "an outage of {outage:?} moved the job");
}

/// Freezes the job's host, but not mid-write: it would hold the file lock and block all other writers.
async fn freeze_between_writes<S: Stage>(stage: &S, host: &str) {
    let lock = File::open(stage.places().job.join("lock")).expect("the job has written");
    stage.freeze(host).await;
    while lock.try_lock().is_err() {
        stage.thaw(host).await;
        stage.freeze(host).await;
    }
}

/// Waits for a new heartbeat of the job whose token and host satisfy `fits`.
async fn beating<S: Stage>(stage: &S, fits: impl Fn(u64, &str) -> bool) -> (usize, u64, String) {
    let (before, ..) = beats(&stage.places().job);
    eventually("the job to beat", SOON, async || {
        let (count, token, host) = beats(&stage.places().job);
        (count > before && fits(token, &host)).then_some((count, token, host))
    })
    .await
}

/// With one node out, the others keep their quorum. With two out, the last one loses it.
async fn nodes<S: Stage>(stage: &S, watch: &Watch) {
    let excuse = |number: usize| watch.excused.lock().unwrap().insert(number);
    let recovered = async |number: usize| {
        all_members(stage).await;
        watch.excused.lock().unwrap().remove(&number);
    };
    excuse(0);
    stage.kill("cluster-node-1").await;
    missed(stage, 0).await;
    stage.start("cluster-node-1").await;
    recovered(0).await;
    excuse(1);
    stage.freeze("cluster-node-2").await;
    missed(stage, 1).await;
    stage.thaw("cluster-node-2").await;
    recovered(1).await;
    excuse(2);
    stage.cut("cluster-node-3").await;
    missed(stage, 2).await;
    excuse(1);
    stage.cut("cluster-node-2").await;
    eventually("the last node to lose its quorum", SOON, async || {
        (!watchers::quorum(stage, 0).await?).then_some(())
    })
    .await;
    stage.heal("cluster-node-2").await;
    eventually("the quorum to be back", SOON, async || watchers::quorum(stage, 0).await?.then_some(())).await;
    stage.heal("cluster-node-3").await;
    // Once all faults are healed, every node must have a quorum again.
    all_members(stage).await;
    watch.excused.lock().unwrap().clear();
}

/// Waits until both others have noticed that a node is out.
async fn missed<S: Stage>(stage: &S, number: usize) {
    eventually(format!("cluster-node-{} to be missed", number + 1), SOON, async || {
        for other in (0..3).filter(|other| *other != number) {
            if watchers::members(stage, other).await? > 1 {
                return None;
            }
        }
        Some(())
    })
    .await;
}

/// Waits until each node sees both others.
async fn all_members<S: Stage>(stage: &S) {
    eventually("all three nodes to be members", SOON, async || {
        for node in 0..3 {
            if watchers::members(stage, node).await? < 2 {
                return None;
            }
        }
        Some(())
    })
    .await;
}

/// Kills Consul, the agent and keyrouter in turn. keyrouter serves the last list, also after its restart.
async fn router_and_agent<S: Stage>(stage: &S, watch: &Watch) {
    stage.kill("consul").await;
    tokio::time::sleep(WHILE).await;
    stage.start("consul").await;
    stage.kill("reception-agent").await;
    stage.start("reception-agent").await;
    ready("reception-agent", stage.places().agent).await;
    watch.router_outages.begin();
    stage.kill("keyrouter").await;
    stage.start("keyrouter").await;
    ready("keyrouter", stage.places().keyrouter).await;
    watch.router_outages.end();
}

/// Gracefully restarts every component, one at a time.
async fn rolling<S: Stage>(stage: &S, outages: &Outages, watch: &Watch) {
    let places = stage.places();
    for name in ["demo-1", "demo-2", "demo-3"] {
        stage.restart(name).await;
        back(stage).await;
    }
    outages.begin();
    stage.restart("spawn-proxy").await;
    ready("spawn-proxy", places.proxy_api).await;
    outages.end();
    watch.router_outages.begin();
    stage.restart("keyrouter").await;
    ready("keyrouter", places.keyrouter).await;
    watch.router_outages.end();
    stage.restart("reception-agent").await;
    ready("reception-agent", places.agent).await;
    for number in 0..3 {
        watch.excused.lock().unwrap().insert(number);
        stage.restart(&format!("cluster-node-{}", number + 1)).await;
        all_members(stage).await;
        watch.excused.lock().unwrap().remove(&number);
    }
    for (at, number) in places.runners.iter().zip(1..) {
        let name = format!("gone-runner-{number}");
        stage.restart(&name).await;
        ready(&name, *at).await;
        beating(stage, |_, _| true).await;
    }
    stage.restart("redis").await;
    stage.restart("consul").await;
}

/// Asserts that all demos hold the same data: for each key with prefix `begin`, its last write by sequence.
pub(crate) async fn nothing_lost<S: Stage>(stage: &S, begin: &str, written: &Report) {
    let mut newest = BTreeMap::new();
    for sent in &written.sent {
        let testkit::Outcome::Answered { status, sequence: Some(sequence) } = sent.outcome else {
            panic!("a writer that tries on is answered: {sent:?}");
        };
        assert!(status < 300, "{sent:?}");
        let key = sent.target.trim_start_matches("/kv/").to_owned();
        let last = newest.entry(key).or_insert((sequence, &sent.key));
        if last.0 < sequence {
            *last = (sequence, &sent.key);
        }
    }
    let mut dumps = Vec::new();
    for demo in stage.places().demos {
        dumps.push(try_get(stage, "demo", demo, "/dump").await.expect("a demo answers").json());
    }
    assert!(dumps[0] == dumps[1] && dumps[1] == dumps[2], "the demos hold the same");
    let dump = dumps[0].as_object().unwrap();
    let wrong: Vec<_> = newest
        .iter()
        .filter(|(key, (_, value))| {
            dump.get(*key).and_then(|held| held.as_str()?.split('.').next()) != Some(value)
        })
        .collect();
    assert!(wrong.is_empty(), "{} of {} keys are wrong: {wrong:?}", wrong.len(), newest.len());
    let strangers = dump.keys().filter(|key| key.starts_with(begin) && !newest.contains_key(*key));
    assert_eq!(strangers.count(), 0, "nothing is there that nobody wrote");
}

/// Asserts that tokens never decrease, and that a replaced job tried no write unless its host was frozen.
fn one_job<S: Stage>(stage: &S) {
    let job = &stage.places().job;
    let text = std::fs::read_to_string(job.join("beats")).expect("the job has beaten");
    let tokens: Vec<u64> =
        text.lines().map(|line| line.split_once(' ').unwrap().0.parse().unwrap()).collect();
    assert!(tokens.is_sorted(), "an old holder wrote after a new one");
    let refused = std::fs::read_to_string(job.join("refused")).unwrap_or_default();
    let allowed = usize::from(stage.freezes_hosts());
    assert!(refused.lines().count() <= allowed, "two ran at a time:\n{refused}");
    let terms = tokens.windows(2).filter(|pair| pair[0] != pair[1]).count() + 1;
    eprintln!("beats={} terms={terms} refused={}", tokens.len(), refused.lines().count());
}
