//! One test for each store, in which records and terms really expire. The parts wait side by side.
//!
//! Exhibitor has none: it only finds the servers for the ZooKeeper driver.

use std::time::Duration;

use reception::Options;

use super::losses::dead_instances_are_removed_within_the_bounds;
use super::stores::{FileDirectory, LIMIT, SharedConsul, SharedEtcd, SharedZooKeeper, Store};
use crate::{term, zookeeper};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn file() {
    dead_instances_are_removed_within_the_bounds(&FileDirectory::start().await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd() {
    let store = SharedEtcd::start().await;
    // Both outlast a stall of 2 s.
    let options = Options { ttl: SharedEtcd::TTL, timeout: Duration::from_secs(3), ..Options::default() };
    tokio::join!(
        dead_instances_are_removed_within_the_bounds(&store),
        term::cut_off_and_healed(&store.0, options, LIMIT),
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consul() {
    let store = SharedConsul::start().await;
    let options = Options { ttl: SharedConsul::TTL, ..Options::default() };
    // Twice the TTL, the lock delay, and time for a busy machine.
    let limit = Duration::from_secs(60);
    tokio::join!(
        dead_instances_are_removed_within_the_bounds(&store),
        term::cut_off_and_healed(&store.0, options, limit),
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn zookeeper() {
    let store = SharedZooKeeper::<false>::start().await;
    tokio::join!(
        dead_instances_are_removed_within_the_bounds(&store),
        zookeeper::election::a_leader_that_is_cut_off_steps_down_before_the_next_one_leads(&store.0),
    );
}
