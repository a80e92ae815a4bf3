//! All daemons together, as deploy/docker-compose.yml composes them: each of them and each demo is killed, frozen, cut
//! off and restarted while clients read and write.
//!
//! The test uses containers if Docker and Compose are available, otherwise plain processes, and prints which.
//! `MUSTER_COMPOSED=containers` or `processes` forces the choice.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails")]
#![expect(clippy::print_stderr, reason = "which form ran, and what it counted, is worth seeing")]

mod clients;
mod containers;
mod processes;
mod proxies;
mod scenario;
mod shards;
mod stage;
mod standby;
mod watchers;

use containers::Containers;
use processes::Processes;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_notice_no_fault_of_any_part() {
    let wanted = std::env::var("MUSTER_COMPOSED").unwrap_or_default();
    let containers = wanted != "processes" && containers::can_be_had();
    assert!(containers || wanted != "containers", "no Docker engine with Compose answers");
    if containers {
        eprintln!("COMPOSED=containers");
        let mut stage = Box::pin(Containers::up()).await;
        Box::pin(scenario::all_well(&stage)).await;
        Box::pin(stage.guide()).await;
        Box::pin(scenario::run(&stage)).await;
        Box::pin(proxies::each_may_die(&mut stage)).await;
        Box::pin(shards::each_group_stores_its_keys(&stage.project)).await;
    } else {
        eprintln!("COMPOSED=processes");
        let stage = Box::pin(Processes::up()).await;
        Box::pin(scenario::run(&stage)).await;
    }
}
