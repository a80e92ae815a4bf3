//! Clients that ask a router of the last release, and those that ask a new one, are sent to the same nodes.

use common::ring::Algorithm;
use testkit::{Program, TempDir};

use crate::harness::{Router, nodes, service};

#[tokio::test]
async fn both_releases_place_each_key_alike() {
    let services = service("cache", &nodes("cache", 7));

    for algorithm in Algorithm::ALL {
        let flags = ["--algorithm", &algorithm.to_string()];
        let new = Router::spawn(&services, &flags).await;

        let old = Program::new(testkit::last_release("keyrouter")).args(["--address", "127.0.0.1:0"]);
        let old = old.args(flags).arg("--services").arg(&new.file).start();
        let old = Router::of(old, TempDir::new(), new.file.clone()).await;

        for key in (0..100).map(|number| format!("key-{number}")) {
            assert_eq!(
                new.nodes("cache", &key, 3).await,
                old.nodes("cache", &key, 3).await,
                "{algorithm} {key}"
            );
        }
    }
}
