//! `ketama` gives each key the owner that twemproxy and libmemcached give it.

mod peers;

use testkit::{Program, TempDir};

use crate::harness::{Router, SOON, service};

const CACHES: [&str; 3] = ["cache1:11211", "cache2:11211", "cache3:11212"];

fn with_algorithm(algorithm: &str, services: &str) -> String {
    format!("Algorithm = '{algorithm}'\n{services}")
}

async fn owners(router: &Router, service: &str) -> Vec<String> {
    let mut owners = Vec::new();
    for number in 0..60 {
        owners.extend(router.nodes(service, &format!("key-{number}"), 1).await);
    }
    owners
}

#[tokio::test]
async fn the_usual_port_of_memcached_is_hashed_only_as_part_of_a_name() {
    let named = |name: &str, suffix: &str| {
        format!(
            "[[Services]]\nName = '{name}'\nNodes = [{{ Name = 'cache1{suffix}', Address = 'cache1:11211' }}, \
             {{ Name = 'cache2{suffix}', Address = 'cache2:11211' }}, 'cache3:11212']\n"
        )
    };
    let services = [service("plain", &CACHES), named("hosts", ""), named("addresses", ":11211")].concat();
    let router = Router::start(&services, &["--algorithm", "ketama"]).await;

    assert_eq!(owners(&router, "plain").await, owners(&router, "hosts").await);
    assert_ne!(owners(&router, "plain").await, owners(&router, "addresses").await);
}

#[tokio::test]
async fn diff_knows_a_node_on_the_usual_port_under_both_algorithms() {
    let dir = TempDir::new();
    let old = dir.write("old.toml", with_algorithm("ketama", &service("s", &CACHES)));
    let new = dir.write("new.toml", with_algorithm("ring", &service("s", &CACHES)));

    let mut diff =
        Program::new(env!("CARGO_BIN_EXE_keyrouter")).args(["diff", "--json"]).args([old, new]).start();
    assert!(diff.ended(SOON).await.success());

    let report: serde_json::Value = serde_json::from_str(&diff.stdout().concat()).unwrap();
    assert_eq!(report["services"][0]["nodes"].as_array().unwrap().len(), 3, "{report}");
}

#[tokio::test]
async fn a_reload_applies_a_hash_tag_and_changes_the_generation() {
    let untagged = service("s", &CACHES);
    let router = Router::spawn(&untagged, &[]).await;
    let before = owners(&router, "s").await;
    let generation = router.generation("s").await;

    router.write(&format!("{untagged}HashTag = '()'\n"));
    router.hup_and_loaded().await;

    for (number, owner) in before.iter().enumerate() {
        assert_eq!(router.nodes("s", &format!("cart(key-{number})"), 1).await, [owner.as_str()]);
    }
    assert_ne!(router.generation("s").await, generation);
    assert_eq!(router.info("s").await["hash_tag"], "()");
}
