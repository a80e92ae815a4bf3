//! Conformance suite that every [`reception::backend::Backend`] must pass, on real servers and real files.
//!
//! Records and candidates are driven by the small loops of `drive.rs`, not by the crate's own tasks.

mod churn;
mod drive;
mod elections;
mod file_lost;
mod file_only;
mod lists;
mod losses;
mod stores;

/// Instantiates the suite for a store. Only the test of restarts needs the second type.
macro_rules! suite {
    ($module:ident, $store:ty, $own:ty) => {
        mod $module {
            type Store = $store;

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn ids_are_the_same_everywhere() {
                super::lists::ids_are_the_same_everywhere::<Store>().await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn lists_and_names_say_what_is_there() {
                super::lists::lists_and_names_say_what_is_there::<Store>().await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn values_change_without_a_gap() {
                super::lists::values_change_without_a_gap::<Store>().await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn watch_shows_only_real_states_and_misses_nothing() {
                super::churn::watch_shows_only_real_states_and_misses_nothing::<Store>().await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn a_dropped_wait_loses_nothing() {
                super::churn::a_dropped_wait_loses_nothing::<Store>().await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn leaders_change_hands_with_growing_tokens() {
                super::elections::leaders_change_hands_with_growing_tokens::<Store>().await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn cancelled_candidate_leaves_the_queue() {
                super::elections::cancelled_candidate_leaves_the_queue::<Store>().await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn candidates_with_the_same_id_stay_distinct() {
                super::elections::candidates_with_the_same_id_stay_distinct::<Store>().await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn dead_instances_are_removed_within_the_bounds() {
                super::losses::dead_instances_are_removed_within_the_bounds::<Store>().await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn recovers_from_lost_records_and_server_restarts() {
                super::losses::recovers_from_lost_records_and_server_restarts::<$own>().await;
            }
        }
    };
}

suite!(file, super::stores::FileDirectory, super::stores::FileDirectory);
suite!(etcd, super::stores::SharedEtcd, testkit::EtcdServer);
suite!(consul, testkit::ConsulServer, testkit::ConsulServer);
suite!(zookeeper, super::stores::SharedZooKeeper<false>, testkit::ZooKeeperServer);
suite!(exhibitor, super::stores::SharedZooKeeper<true>, super::stores::BehindExhibitor);
