//! All daemons together, as deploy/docker-compose.yml composes them: each of them and each demo is killed, frozen, cut
//! off and restarted while clients read and write.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails")]
#![expect(clippy::print_stderr, reason = "what a test has counted is worth seeing")]

mod clients;
mod containers;
mod guide;
mod processes;
mod proxies;
mod scenario;
mod shards;
mod stack;
mod stage;
mod standby;
mod watchers;
mod writer;
mod your_service;

use containers::Containers;
use processes::Processes;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_notice_no_fault_of_any_part() {
    testkit::needs::docker();
    let mut stage = Box::pin(Containers::up()).await;
    Box::pin(scenario::all_well(&stage)).await;
    Box::pin(stage.guide()).await;
    Box::pin(scenario::run(&stage)).await;
    Box::pin(proxies::each_may_die(&mut stage)).await;
    Box::pin(shards::each_group_stores_its_keys(&stage.project)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_notice_no_fault_among_plain_processes() {
    let stage = Box::pin(Processes::up()).await;
    Box::pin(scenario::run(&stage)).await;
}
