//! Three proxies behind HAProxy: each of them dies under load, then Redis's master, and no write is lost.

use std::time::Duration;

use testkit::{Load, eventually, seed};

use crate::containers::Containers;
use crate::scenario::{caught_up, nothing_lost};
use crate::stage::{SOON, Stage};

/// More writes than the writers can have in flight.
const SOME: usize = 50;

pub(crate) async fn each_may_die(stage: &mut Containers) {
    let haproxy = stage.add_proxies();
    let load = Load::to(haproxy, seed()).writers(4).retry().pause(Duration::from_millis(50));
    let writers = load.paths((0..20_000).map(|key| format!("/kv/shared-{key}"))).start();
    let go_on = async |after: &str| {
        let before = writers.count();
        eventually(format!("writes to go on {after}"), SOON, async || {
            (writers.count() > before + SOME).then_some(())
        })
        .await;
    };
    go_on("with three proxies").await;
    for name in ["spawn-proxy", "spawn-proxy-2", "spawn-proxy-3"] {
        stage.kill(name).await;
        go_on(&format!("without {name}")).await;
        stage.start(name).await;
        stage.healthy(name).await;
    }
    // This Redis is the first master.
    stage.kill("log-redis-1").await;
    go_on("without Redis's master").await;
    stage.start("log-redis-1").await;
    let written = writers.stop().await;
    caught_up(stage).await;
    nothing_lost(stage, "shared-", &written).await;
}
