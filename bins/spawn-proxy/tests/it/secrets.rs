//! Secrets stay out of the log, the open routes, and files that other users can read.

use std::os::unix::fs::{MetadataExt, PermissionsExt};

use testkit::http::ask;
use testkit::leaks::{MARK, SECRET, Search, assert_unmarked, marked, marked_files, secret_file, tree};
use testkit::{Act, Pki, Raw, RecorderNode, Rule, Store, TempDir, eventually};

use crate::harness::{Flags, Proxy, SOON};

/// The routes that show requests of clients.
const LISTS: [&str; 5] = ["/updates", "/updates/1", "/dead-letters", "/divergences", "/divergences/reads"];

/// Only this mode lists the writes to which nodes respond with different bodies.
const BROADCAST: [&str; 2] = ["--mode", "broadcast"];

/// Two nodes that answer differently, with a secret. The second refuses `/dead`.
fn differing_nodes() -> Vec<RecorderNode> {
    let nodes = RecorderNode::start_many(2);
    nodes[1].rule(Rule::new(Act::Status(500)).path("/dead"));
    for node in &nodes {
        let cookie = vec![("Set-Cookie".to_owned(), format!("session={MARK}"))];
        node.rule(Rule::new(Act::Answer(200, cookie, format!("{MARK} {}", node.name()).into())));
    }
    nodes
}

/// Sends marked requests until a caller with the token finds them in every list.
async fn fill_lists(proxy: &Proxy) {
    let shows_secret = async |path: &str| {
        let list = ask("GET", path).header("Authorization", format!("Bearer {SECRET}")).of(proxy.api).await;
        list.text().contains(&format!("?u=ann&password={MARK}")).then_some(())
    };
    // Reads first: they are not compared once a node has a dead letter.
    eventually("a read divergence", SOON, async || {
        marked("GET", &format!("/read;jsessionid={MARK}")).of(proxy.addr).await;
        shows_secret("/divergences/reads").await
    })
    .await;
    for path in ["/write", "/dead", "/last"] {
        assert_eq!(marked("POST", path).of(proxy.addr).await.status, 200);
    }
    assert_eq!(ask("PUT", "/large").body(MARK.repeat(10_000)).of(proxy.addr).await.status, 200);
    assert_eq!(marked("GET", &format!("ftp://ann:{MARK}@shop/")).of(proxy.addr).await.status, 400);
    for path in LISTS {
        eventually(format!("{path} to show the secret"), SOON, async || shows_secret(path).await).await;
    }
}

async fn no_secret_leaks(flags: Flags) {
    let (nodes, dir) = (differing_nodes(), TempDir::new());
    let (token, verify) =
        (secret_file(&dir, "token"), "reads.verify = 1.0\nreads.verify-headers = ['set-cookie']");
    let config = dir.write("spawn.toml", format!("api.token-file = {token:?}\n{verify}"));
    let more = ["--config", config.to_str().unwrap(), "--max-attempts", "1", "--log-level", "debug"];
    let proxy = flags.nodes(&nodes).and(&BROADCAST).and(&more).spawn_in(dir).await;
    let mut events = Raw::connect(proxy.api).await.within(SOON);
    events.send("GET /events HTTP/1.0\r\n\r\n").await;
    events.read_until(b"event: begin").await.unwrap();
    fill_lists(&proxy).await;
    let mut seen = String::new();
    for kind in ["update", "dead-letter", "divergence", "read-divergence"] {
        while !seen.contains(&format!("event: {kind}\n")) {
            seen.push_str(&String::from_utf8(events.read_until(b"\n\n").await.unwrap()).unwrap());
        }
    }
    assert_unmarked("/events", seen.as_bytes());
    let first = &proxy.results("/updates/1").await[0];
    assert_eq!((&first["id"], &first["path"]), (&"***".into(), &"/write?u=***&password=***&***".into()));
    let paths = [&LISTS[..], &["/nodes", "/queues", "/info", "/metrics?format=json"]].concat();
    let (process, api, dir) = (&proxy.process, proxy.api, &proxy.dir);
    Search { process, api, paths: &paths, name: "", config: &config, dir }.finds_nothing().await;
}

#[tokio::test]
async fn no_secret_leaks_with_a_log_in_files() {
    no_secret_leaks(Flags::new()).await;
}

#[tokio::test]
async fn no_secret_leaks_with_a_log_in_redis() {
    let redis = Store::Redis.share().await;
    no_secret_leaks(crate::shared_log::flags(&redis)).await;
}

#[tokio::test]
async fn event_stream_with_secrets_ends_when_a_reload_requires_a_token() {
    let dir = TempDir::new();
    let config = dir.write("spawn.toml", "");
    let proxy = Flags::new().and(&["--config", config.to_str().unwrap()]).spawn_in(dir).await;
    let mut events = Raw::connect(proxy.api).await.within(SOON);
    events.send("GET /events HTTP/1.0\r\n\r\n").await;
    events.read_until(b"event: begin").await.unwrap();
    proxy.dir.write("spawn.toml", format!("api.token-file = {:?}", secret_file(&proxy.dir, "token")));
    proxy.process.hup();
    assert!(tokio::time::timeout(testkit::scaled(SOON), events.closed()).await.unwrap());
}

#[tokio::test]
async fn data_directory_is_private_and_becomes_so_again() {
    let node = RecorderNode::start("n");
    let mut proxy = Flags::new().node(node.addr()).spawn().await;
    marked("POST", "/login").of(proxy.addr).await;
    ask("PUT", "/large").body(MARK.repeat(10_000)).of(proxy.addr).await;
    let data = proxy.dir.join("data");
    for _ in 0..2 {
        assert!(proxy.process.stop().await.success());
        assert!(marked_files(&data).len() >= 2);
        for path in tree(&data) {
            let (private, open) = if path.is_dir() { (0o700, 0o755) } else { (0o600, 0o644) };
            assert_eq!(path.metadata().unwrap().mode() & 0o777, private, "{}", path.display());
            std::fs::set_permissions(path, PermissionsExt::from_mode(open)).unwrap();
        }
        proxy.restart().await;
    }
}

#[tokio::test]
async fn stored_answer_goes_only_to_the_same_credentials() {
    let redis = Store::Redis.share().await;
    for flags in [Flags::new(), crate::shared_log::flags(&redis)] {
        let (node, dir) = (differing_nodes().remove(0), TempDir::new());
        // Certificates of both authorities are accepted.
        let other_dir = TempDir::new();
        let (ann, ben) = (Pki::new(&dir), Pki::new(&other_dir));
        let both =
            dir.write("both.pem", [&ann, &ben].map(|pki| std::fs::read(&pki.authority).unwrap()).concat());
        let flags = flags.node(node.addr()).tls(&ann).and(&["--proxy-client-ca", both.to_str().unwrap()]);
        let mut proxy = flags.spawn_in(dir).await;
        for restarted in [false, true] {
            let post = async |client: &Pki, fields: &[(&str, &str)]| {
                let request = ask("POST", "/api-keys").header("Idempotency-Key", 1).body("");
                let request =
                    fields.iter().fold(request, |request, (name, value)| request.header(name, value));
                ann.open(proxy.addr, restarted, Some(client)).await.unwrap().ask(request).await.unwrap()
            };
            let own = [("Authorization", "Bearer ann"), ("Cookie", "session=ann")];
            let answer = post(&ann, &own).await;
            assert!(answer.text().contains(MARK), "{answer:?}");
            assert_eq!(answer.header("idempotency-replayed").is_some(), restarted);
            let renewed = [("Authorization", "Bearer renewed"), own[1]];
            for (client, fields) in [(&ben, &own[..]), (&ann, &renewed), (&ann, &own[..1]), (&ann, &[])] {
                let refusal = post(client, fields).await;
                assert_eq!((refusal.status, refusal.header("spawn-sequence")), (422, None), "{fields:?}");
                assert_unmarked(
                    "the refusal",
                    format!("{:?} {}", refusal.headers, refusal.text()).as_bytes(),
                );
            }
            proxy.process.stop().await;
            proxy.restart().await;
        }
        assert_eq!(node.count(), 1);
    }
}

#[tokio::test]
async fn secrets_leave_the_disk_of_a_quiet_proxy() {
    let (nodes, dir) = (differing_nodes(), TempDir::new());
    let config = dir.write("spawn.toml", "[updates]\nretain = '2s'\nremember = '2s'");
    let mut proxy = Flags::new()
        .nodes(&nodes)
        .and(&BROADCAST)
        .and(&["--config", config.to_str().unwrap()])
        .spawn_in(dir)
        .await;
    let data = proxy.dir.join("data");
    for path in ["/first", "/after-a-restart"] {
        assert_eq!(marked("POST", path).of(proxy.addr).await.status, 200);
        assert!(!marked_files(&data).is_empty());
        eventually("the secrets to be gone", SOON, async || marked_files(&data).is_empty().then_some(()))
            .await;
        let divergence = proxy.results("/divergences").await.pop().unwrap();
        assert_eq!(divergence["path"], format!("{path}?u=***&password=***&***"));
        proxy.restart().await;
    }
}
