//! Upstream TLS, from the proxy to its nodes.

use testkit::http::{ask, get};
use testkit::recorder::{duplicates, inversions_per_path, missing};
use testkit::{Act, Load, Pki, RecorderNode, Rule, TempDir, eventually, seed};

use super::clients::upgrade;
use super::{foreign, text};
use crate::harness::{Flags, Proxy, ProxyProcess, SOON};

const HOST: &[&str] = &["127.0.0.1"];

fn https(node: &RecorderNode) -> String {
    format!("https://{}", node.addr())
}

/// Starts a proxy that trusts `pki`'s CA, in front of one https node.
async fn before(node: &RecorderNode, pki: &Pki, dir: TempDir) -> Proxy {
    Flags::new().and(&["--node", &https(node), "--nodes-tls-ca", text(&pki.authority)]).start_in(dir).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn https_nodes_and_others_get_the_same_writes_in_order() {
    let nodes = RecorderNode::start_many(3);
    let dir = TempDir::new();
    let pki = Pki::new(&dir);
    nodes[..2].iter().for_each(|node| node.set_tls(Some(pki.server(HOST))));
    let flags = Flags::new().and(&["--node", &https(&nodes[0]), "--node", &https(&nodes[1])]);
    let flags = flags.node(nodes[2].addr()).and(&["--nodes-tls-ca", text(&pki.authority)]);
    let proxy = flags.and(&["--round-robin"]).start_in(dir).await;
    let seed = seed();
    let paths = (0..40).map(|n| format!("/kv/{}", n % 8));
    let report = Load::to(proxy.addr, seed).writers(8).requests(600).paths(paths).body(2000).run().await;
    assert_eq!(report.answered(200), 600, "seed {seed}");
    // A node that is behind gets no reads.
    proxy.caught_up().await;
    for number in 0..30 {
        assert_eq!(proxy.get(&format!("/read/{number}")).await.status, 200);
    }
    let records: Vec<_> = nodes.iter().map(RecorderNode::entries).collect();
    assert_eq!(inversions_per_path(&records), [], "seed {seed}");
    assert_eq!(duplicates(&records), [], "seed {seed}");
    for (node, record) in nodes.iter().zip(&records) {
        assert_eq!(missing(report.accepted(), record), [] as [String; 0], "seed {seed}");
        assert!(node.reads() >= 10, "reads take turns");
        // Connections are reused: one per health check, and at most one per concurrent write.
        assert!(node.connections() < 500, "{} connections", node.connections());
    }
}

#[tokio::test]
async fn an_upgrade_reaches_an_https_node() {
    let node = RecorderNode::start("n");
    let dir = TempDir::new();
    let pki = Pki::new(&dir);
    node.set_tls(Some(pki.server(HOST)));
    node.rule(Rule::new(Act::Echo).path("/ws"));
    let proxy = before(&node, &pki, dir).await;
    upgrade(&mut tokio::net::TcpStream::connect(proxy.addr).await.unwrap()).await;
}

#[tokio::test]
async fn a_node_whose_certificate_is_wrong_is_out_until_it_is_right() {
    let dir = TempDir::new();
    let (pki, (others, _dir)) = (Pki::new(&dir), foreign());
    let wrong = [
        (Some(pki.server(&["elsewhere.example"])), "its certificate is not valid for '127.0.0.1'"),
        (Some(others.server(HOST)), "issued by a CA that is not trusted"),
        (Some(pki.expired_server(HOST)), "its certificate has expired"),
        (Some(pki.authority_server(HOST)), "is a CA certificate (CA:TRUE)"),
        (Some(pki.asking_server(HOST)), "CertificateRequired"),
        (None, "it does not speak TLS"),
    ];
    let nodes = RecorderNode::start_many(wrong.len());
    let good = RecorderNode::start("good");
    let mut flags = Flags::new().node(good.addr()).and(&["--nodes-tls-ca", text(&pki.authority)]);
    for (node, (tls, _)) in nodes.iter().zip(&wrong) {
        node.set_tls(tls.clone());
        flags = flags.and(&["--node", &https(node)]);
    }
    let mut proxy = flags.spawn_in(dir).await;
    for node in &nodes {
        proxy.healthy(node.addr(), false).await;
    }
    assert_eq!(proxy.put("/kv/a", "v").await.status, 200);
    for (node, (_, said)) in nodes.iter().zip(&wrong) {
        let own = node.addr().to_string();
        let error = eventually(format!("{said} to be reported"), SOON, async || {
            let queues = proxy.results("/queues").await;
            let queue = queues.iter().find(|queue| queue["node"] == own).unwrap();
            assert_eq!(queue["pending"], 1);
            queue["last_error"].as_str().map(ToOwned::to_owned)
        })
        .await;
        assert!(error.contains(said) && error.contains(&own), "{error}");
        assert!(proxy.process.logs(&own).await.contains("health check"));
        assert_eq!(node.count(), 0);
    }
    let reads: Vec<_> = nodes.iter().map(RecorderNode::reads).collect();
    assert_eq!(reads, [0; 6], "no request reached a node that is not trusted");
    // With valid certificates the pending write is delivered, exactly once.
    nodes.iter().for_each(|node| node.set_tls(Some(pki.server(HOST))));
    proxy.caught_up().await;
    for node in &nodes {
        proxy.healthy(node.addr(), true).await;
        assert_eq!(node.entries().iter().filter(|entry| entry.applied).count(), 1);
    }
}

#[tokio::test]
async fn node_stays_in_use_after_renewing_its_certificate() {
    let mut node = RecorderNode::start("n");
    let dir = TempDir::new();
    let pki = Pki::new(&dir);
    node.set_tls(Some(pki.server(HOST)));
    let proxy = before(&node, &pki, dir).await;
    for round in 1..4 {
        assert_eq!(proxy.put("/kv/a", "v").await.status, 200);
        assert_eq!(node.count(), round);
        node.stop();
        node.set_tls(Some(pki.server(HOST)));
        node.restart();
        proxy.healthy(node.addr(), true).await;
    }
}

#[tokio::test]
async fn reload_changes_node_ca_and_client_certificate() {
    let nodes = RecorderNode::start_many(2);
    let dir = TempDir::new();
    let (pki, (others, _dir)) = (Pki::new(&dir), foreign());
    nodes[0].set_tls(Some(pki.asking_server(&["nodes.internal"])));
    nodes[1].set_tls(Some(pki.server(&["nodes.internal"])));
    let all: Vec<String> = nodes.iter().map(|node| format!("{:?}", https(node))).collect();
    // Checks are an hour apart, so only the reload itself can bring a node back.
    let file = |ca: &Pki, more: &str| {
        let ca = text(&ca.authority);
        format!(
            "nodes = [{}]\nnodes-tls.ca = {ca:?}\nhealth-check.seconds = \"1h\"\n{more}\n",
            all.join(", ")
        )
    };
    let path = dir.write("spawn.toml", file(&others, ""));
    let flags = Flags::new().and(&["--config", text(&path), "--check-sec", "1h"]);
    let proxy = flags.spawn_in(dir).await;
    let up = async |expected: [bool; 2]| {
        for (node, expected) in nodes.iter().zip(expected) {
            proxy.healthy(node.addr(), expected).await;
        }
    };
    let reload = |content: String| {
        std::fs::write(&path, content).unwrap();
        proxy.process.hup();
    };
    up([false, false]).await;
    let name = "nodes-tls.server-name = \"nodes.internal\"";
    reload(file(&pki, name));
    up([false, true]).await;
    let (certificate, key) = (text(&pki.client_certificate), text(&pki.client_key));
    let own = format!("{name}\nnodes-tls.cert = {certificate:?}\nnodes-tls.key = {key:?}");
    reload(file(&pki, &own));
    up([true, true]).await;
    assert_eq!(proxy.put("/kv/a", "v").await.status, 200);
    proxy.caught_up().await;
    // A node that is no longer trusted gets no requests, even on pooled connections.
    reload(file(&others, &own));
    eventually("connections made before not to be used", SOON, async || {
        (proxy.get("/x").await.status != 200).then_some(())
    })
    .await;
}

#[tokio::test]
async fn api_shows_and_changes_tls_of_a_node() {
    let node = RecorderNode::start("n");
    let dir = TempDir::new();
    let pki = Pki::new(&dir);
    let flags = Flags::new().node(node.addr()).and(&["--nodes-tls-ca", text(&pki.authority)]);
    let mut proxy = flags.spawn_in(dir).await;
    assert_eq!(proxy.put("/kv/a", "1").await.status, 200);
    assert!(!get(proxy.api, "/nodes").await.text().contains("tls"));
    // The node switches to TLS and keeps its identity and its queue.
    node.set_tls(Some(pki.server(HOST)));
    assert_eq!(proxy.change(node.addr(), "{\"tls\":true}").await, 202);
    assert_eq!(proxy.results("/nodes").await[0]["tls"], true);
    assert_eq!(proxy.put("/kv/a", "2").await.status, 200);
    proxy.caught_up().await;
    proxy.restart().await;
    assert_eq!(proxy.results("/nodes").await[0]["tls"], true);
    assert_eq!(proxy.put("/kv/a", "3").await.status, 200);
    let mut sequences: Vec<_> = node.entries().iter().map(|entry| entry.sequence.unwrap()).collect();
    // A delivery in flight when the proxy was killed may be repeated.
    sequences.dedup();
    assert_eq!(sequences, [1, 2, 3]);
    let refused = ask("PUT", "/nodes/h/1").body("{\"tls\":\"yes\"}").of(proxy.api).await;
    assert_eq!(refused.status, 400);
}

#[tokio::test]
async fn without_an_authority_of_its_own_the_systems_are_trusted() {
    let node = RecorderNode::start("n");
    let dir = TempDir::new();
    let pki = Pki::new(&dir);
    node.set_tls(Some(pki.server(HOST)));
    // OpenSSL and others find the system's CAs through these variables.
    let program = Flags::new().and(&["--node", &https(&node)]).program(&dir);
    let process = program.env("SSL_CERT_FILE", &pki.authority).env("SSL_CERT_DIR", dir.join("none")).start();
    let proxy = ProxyProcess::of(process, dir).await;
    proxy.healthy(node.addr(), true).await;
    assert_eq!(proxy.get("/x").await.status, 200);
}
