//! Reloads under load: no lookup is dropped, and each sees one consistent version of the file.

use testkit::Raw;

use crate::harness::{Router, SOON, nodes, service};

const LOADS: usize = 20;

/// A service of 1,000 nodes named after the version, and another service that never changes.
fn version(number: usize) -> String {
    [service("changes", &nodes(&format!("v{number}"), 1000)), service("stays", &nodes("n", 3))].concat()
}

/// Queries both services in a loop until it sees the last version.
async fn client(addr: std::net::SocketAddr) {
    let mut connection = Raw::connect(addr).await;
    let (mut lookups, mut newest) = (0, 0);
    let (mut stays, mut changes) = (None, std::collections::HashMap::new());
    while newest < LOADS {
        let ask = |service: &str| {
            format!("GET /service/{service}?key=k{lookups}&min=3&max=3 HTTP/1.1\r\nHost: x\r\n\r\n")
        };
        connection.send(ask("stays")).await;
        let answer = connection.answer().await.unwrap();
        let generation = answer.header("keyrouter-generation").unwrap().to_owned();
        assert_eq!(
            (answer.status, stays.get_or_insert_with(|| generation.clone())),
            (200, &mut generation.clone())
        );
        connection.send(ask("changes")).await;
        let answer = connection.answer().await.unwrap();
        assert_eq!(answer.status, 200, "{}", answer.text());
        let generation = answer.header("keyrouter-generation").unwrap().to_owned();
        let versions: Vec<usize> = answer
            .json()
            .as_array()
            .unwrap()
            .iter()
            .map(|node| node.as_str().unwrap()[1..].split('-').next().unwrap().parse().unwrap())
            .collect();
        assert!(versions.iter().all(|version| *version == versions[0]), "{versions:?}");
        let known = changes.entry(generation.clone()).or_insert(versions[0]);
        assert_eq!(*known, versions[0], "generation {generation}");
        assert!(versions[0] >= newest, "{} after {newest}", versions[0]);
        newest = versions[0];
        lookups += 2;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reloads_drop_no_lookup_and_are_atomic() {
    let router = Router::spawn(&version(0), &[]).await;
    let clients: Vec<_> = (0..16).map(|_| tokio::spawn(client(router.addr))).collect();
    for number in 1..=LOADS {
        router.write(&version(number));
        router.hup_and_loaded().await;
    }
    for client in clients {
        tokio::time::timeout(testkit::scaled(SOON), client).await.expect("each sees the last one").unwrap();
    }
}
