//! Conformance suite that every [`reception::backend::Backend`] must pass, on real servers and real files.
//!
//! Records and candidates are driven by the small loops of `drive.rs`, not by the crate's own tasks.

mod churn;
mod drive;
mod elections;
mod expiry;
mod file_lost;
mod file_only;
mod lists;
mod losses;
mod stores;

use testkit::{ConsulServer, EtcdServer, ZooKeeperServer};

use self::stores::{BehindExhibitor, FileDirectory, SharedConsul, SharedEtcd, SharedZooKeeper};

/// Instantiates the suite for a store. `$names` has no other test's service names, and `$own` may be
/// restarted.
macro_rules! suite {
    ($module:ident, $store:ty, $names:ty, $own:ty) => {
        mod $module {
            use super::*;

            type Store = $store;

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn ids_are_the_same_everywhere() {
                lists::ids_are_the_same_everywhere::<Store>().await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn lists_and_names_say_what_is_there() {
                lists::lists_and_names_say_what_is_there::<$names>().await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn values_change_without_a_gap() {
                lists::values_change_without_a_gap::<Store>().await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn watch_shows_only_real_states_and_misses_nothing() {
                churn::watch_shows_only_real_states_and_misses_nothing::<Store>().await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn a_dropped_wait_loses_nothing() {
                churn::a_dropped_wait_loses_nothing::<$names>().await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn leaders_change_hands_with_growing_tokens() {
                elections::leaders_change_hands_with_growing_tokens::<Store>().await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn cancelled_candidate_leaves_the_queue() {
                elections::cancelled_candidate_leaves_the_queue::<Store>().await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn candidates_with_the_same_id_stay_distinct() {
                elections::candidates_with_the_same_id_stay_distinct::<Store>().await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn recovers_from_lost_records_and_server_restarts() {
                losses::recovers_from_lost_records_and_server_restarts::<$own>().await;
            }
        }
    };
}

suite!(file, FileDirectory, FileDirectory, FileDirectory);
suite!(etcd, SharedEtcd, SharedEtcd, EtcdServer);
suite!(consul, SharedConsul, ConsulServer, ConsulServer);
suite!(zookeeper, SharedZooKeeper<false>, SharedZooKeeper<false>, ZooKeeperServer);
suite!(exhibitor, SharedZooKeeper<true>, SharedZooKeeper<true>, BehindExhibitor);
