//! Lookups for proxies, and placement by zones and shards, over HTTP and from the command line.

use std::collections::{BTreeMap, HashSet};
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use serde_json::json;
use testkit::http::ask;

use crate::commands::{keyrouter, text};
use crate::harness::{Router, error, nodes, service};

fn service_of(nodes: impl Iterator<Item = String>) -> String {
    format!("[[Services]]\nName = 's'\nNodes = [{}]\n", nodes.collect::<Vec<_>>().join(",\n"))
}

/// Sixteen shards on four hosts; `s4` is at this address.
fn shards(s4: &str) -> String {
    let address = |shard| if shard == 4 { s4.to_owned() } else { format!("h{}:1", shard % 4) };
    service_of((0..16).map(|shard| format!("{{ Shard = 's{shard}', Address = '{}' }}", address(shard))))
}

fn keys() -> Vec<String> {
    (0..1000).map(|number| format!("user-{number}")).collect()
}

async fn batch(router: &Router, keys: &[String], max: usize) -> BTreeMap<String, Vec<String>> {
    let answer = router.post_json("/batch/s", json!({ "keys": keys, "max": max }).to_string()).await;
    serde_json::from_value(answer.json()).unwrap()
}

#[tokio::test]
async fn key_header_is_taken_byte_for_byte_and_headers_name_the_nodes() {
    let router = Router::start(&service("s", &nodes("n", 50)), &[]).await;
    let keys = ["q+Zk/w==", "a&b", "50%-off", "%41", "a;b", "two words", "é", "a, b", ""].map(String::from);
    for (key, expected) in batch(&router, &keys, 3).await {
        // The query's key is ignored, even if it is malformed.
        for query in ["", "&key=other", "&key=%"] {
            let target = format!("/service/s?min=1&max=3{query}");
            let answer = ask("GET", &target).header("Keyrouter-Key", &key).of(router.addr).await;
            assert_eq!(answer.json(), json!(expected), "{key}");
            let named =
                ["keyrouter-node", "keyrouter-next-node", "keyrouter-shard"].map(|name| answer.header(name));
            assert_eq!(named, [Some(&*expected[0]), Some(&*expected[1]), None]);
        }
    }
    let one = ask("HEAD", "/service/s?key=k&min=1&max=1").of(router.addr).await;
    assert_eq!(one.header("keyrouter-node"), Some(&*router.nodes("s", "k", 1).await[0]));
    assert_eq!(one.header("keyrouter-next-node"), None);
    assert_eq!(router.get("/service/s?min=0&max=0").await.header("keyrouter-node"), None);
}

#[tokio::test]
async fn an_address_that_fits_no_header_is_only_in_the_body() {
    for address in ["a\r\nSet-Cookie: b".to_owned(), "a".repeat(2000)] {
        let router = Router::start(&service("s", &[&address]), &["--algorithm", "keyrouter-0.2"]).await;
        let answer = router.get("/service/s?min=1&max=1").await;
        assert_eq!((answer.json(), answer.header("keyrouter-node")), (json!([address]), None));
    }
}

#[tokio::test]
async fn zones_spread_the_copies_and_keep_the_owners() {
    let addresses = || ["a", "b", "c"].into_iter().flat_map(|zone| nodes(zone, 3));
    let router = Router::spawn(&service("s", &addresses().collect::<Vec<_>>()), &[]).await;
    let (before, generation) = (batch(&router, &keys(), 3).await, router.generation("s").await);
    router.write(&service_of(
        addresses().map(|node| format!("{{ Address = '{node}', Zone = '{}' }}", &node[..1])),
    ));
    router.hup_and_loaded().await;
    assert_ne!(router.generation("s").await, generation, "clients must drop their cached answers");
    assert_eq!(router.info("s").await["nodes"][0], json!({ "address": "a-0:80", "zone": "a", "weight": 1 }));
    let after = batch(&router, &keys(), 3).await;
    for (key, copies) in &after {
        assert_eq!(copies.iter().map(|node| &node[..1]).collect::<HashSet<_>>().len(), 3, "{copies:?}");
        assert_eq!(copies[0], before[key][0]);
    }
    assert_eq!(router.nodes("s", "user-7", 3).await, after["user-7"]);
}

#[tokio::test]
async fn a_moved_shard_takes_only_its_own_keys_and_diff_lists_them() {
    let router = Router::spawn(&shards("h0:1"), &[]).await;
    assert_eq!(router.info("s").await["nodes"][4], json!({ "shard": "s4", "address": "h0:1", "weight": 1 }));
    let before = batch(&router, &keys(), 9).await;
    assert!(before.values().all(|hosts| hosts.len() == 4 && hosts.iter().collect::<HashSet<_>>().len() == 4));
    assert!(error(&router.get("/service/s?key=k&min=5&max=5").await).contains("the service has 4"));
    let mut of_s4 = String::new();
    for key in keys() {
        if router.get(&format!("/service/s?key={key}&min=1&max=1")).await.header("keyrouter-shard")
            == Some("s4")
        {
            of_s4 += &format!("{key}\th0:1\th9:1\ts\n");
        }
    }
    assert!((30..100).contains(&of_s4.lines().count()), "one of sixteen: {of_s4}");

    let files = [("old", shards("h0:1")), ("new", shards("h9:1")), ("keys", keys().join("\n"))];
    let [old, new, list] = files.map(|(name, content)| router.dir.write(name, content).display().to_string());
    assert_eq!(text(&keyrouter(&["diff", &old, &new, "--keys", &list]).stdout), of_s4);
    router.write(&shards("h9:1"));
    router.hup_and_loaded().await;
    let after = batch(&router, &keys(), 1).await;
    let moved = keys().into_iter().filter(|key| before[key][0] != after[key][0]);
    let moved: Vec<_> =
        moved.map(|key| format!("{key}\t{}\t{}\ts\n", before[&key][0], after[&key][0])).collect();
    assert_eq!(moved.concat(), of_s4);
    for (keys, named) in [("0", "between 1 and"), ("/none/such", "/none/such")] {
        let failed = keyrouter(&["diff", &old, &new, "--keys", keys]);
        assert!(failed.status.code() == Some(2) && text(&failed.stderr).contains(named), "{failed:?}");
    }
}

#[tokio::test]
async fn lookup_answers_each_key_on_stdin_before_the_next_is_written() {
    let router = Router::start(&shards("h0:1"), &[]).await;
    let mut lookup = Command::new(env!("CARGO_BIN_EXE_keyrouter"));
    lookup.args(["lookup", "s", "-", "--max", "2", "--services"]).arg(&router.file);
    let mut child = lookup.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let (mut to, mut from) =
        (child.stdin.take().unwrap(), BufReader::new(child.stdout.take().unwrap()).lines());
    for (key, nodes) in batch(&router, &keys()[..50], 2).await {
        to.write_all(format!("{key}\n\n").as_bytes()).unwrap();
        assert_eq!(from.next().unwrap().unwrap(), format!("{key}\t{}", nodes.join("\t")));
    }
    drop(to);
    assert!(child.wait().unwrap().success());
}
