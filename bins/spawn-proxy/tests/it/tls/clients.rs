//! TLS for proxy clients and API callers.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use testkit::http::{Ask, ask};
use testkit::{Act, Pki, RecorderNode, Rule, TempDir, eventually};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{foreign, text};
use crate::auth::{ALICE, login_of, with_users};
use crate::harness::{Flags, SOON};
use crate::lifecycle::{call, stderr};

#[tokio::test]
async fn reads_and_writes_come_by_both_versions_and_nodes_learn_which() {
    for (http2, via) in [(false, "1.1 spawn-proxy"), (true, "2 spawn-proxy")] {
        // A proxy of its own, because after writes a read may go to whichever node has responded first.
        let nodes = RecorderNode::start_many(2);
        nodes.iter().for_each(RecorderNode::keep_headers);
        let dir = TempDir::new();
        let pki = Pki::new(&dir);
        let proxy = Flags::new().nodes(&nodes).tls(&pki).start_in(dir).await;

        let mut client = pki.open(proxy.addr, http2, None).await.unwrap();
        let read = client.ask(ask("GET", "/seen").header("X-Mine", via)).await.unwrap();
        assert_eq!((read.status, read.text()), (200, "n1 /seen 0\n".to_owned()));
        let head = client.ask(ask("HEAD", "/seen")).await.unwrap();
        assert_eq!((head.status, head.body.len()), (200, 0));
        let reads = nodes[0].read_entries();
        let own = reads.iter().rev().find(|entry| entry.header("x-mine") == Some(via)).unwrap();
        assert_eq!(own.header("x-forwarded-proto"), Some("https"));
        assert_eq!((own.header("via"), own.header("host")), (Some(via), Some("localhost")));

        // One body that is buffered in memory, and one that is spooled to disk.
        for length in [9u64, 300_000] {
            let body = vec![b'x'; usize::try_from(length).unwrap()];
            let write = client.ask(ask("POST", "/kv/a").body(body)).await.unwrap();
            assert_eq!((write.status, write.text()), (200, "ok\n".to_owned()), "{http2} {length}");
        }
        let unread = client.ask(ask("BREW", "/pot")).await.unwrap();
        assert_eq!(unread.status, 501);
        for node in &nodes {
            eventually("both writes to arrive", SOON, async || {
                let all = node.entries();
                let [.., small, large] = &all[..] else { return None };
                let https = [small, large].iter().all(|e| e.header("x-forwarded-proto") == Some("https"));
                (https && (small.length, large.length) == (9, 300_000)).then_some(())
            })
            .await;
        }
    }
}

#[tokio::test]
async fn accepted_write_has_an_https_location_and_healthcheck_works_over_tls() {
    let node = RecorderNode::start("n");
    let dir = TempDir::new();
    let pki = Pki::new(&dir);
    let proxy = Flags::new().node(node.addr()).tls(&pki).and(&["--ack", "queued"]).start_in(dir).await;
    let accepted = pki.ask_http2(proxy.addr, ask("PUT", "/kv/a").body("v")).await.unwrap();
    let location = accepted.header("location").unwrap().to_owned();
    assert_eq!((accepted.status, &*location), (202, &*format!("https://{}/updates/1", proxy.api)));
    let (answer, _) = pki.ask(proxy.api, ask("GET", "/updates/1"), false).await.unwrap();
    assert_eq!(answer.json()["data"]["results"][0]["sequence"], 1);

    let port = proxy.api.port().to_string();
    let command = ["healthcheck", "--api-port", &port];
    let (certificate, key) = (text(&pki.certificate), text(&pki.key));
    for [cert_flag, key_flag] in [["--tls-cert", "--tls-key"], ["--api-tls-cert", "--api-tls-key"]] {
        let all = [&command[..], &[cert_flag, certificate, key_flag, key]].concat();
        // The proxy starts listening shortly before it is ready.
        eventually("it to be ready", SOON, async || call(&all).status.success().then_some(())).await;
    }
    assert!(!call(&command).status.success(), "without TLS there is no answer");
}

#[tokio::test]
async fn streams_flow_as_they_come() {
    let node = RecorderNode::start("n");
    // Reading this stream to its end would take minutes.
    let events = vec![Bytes::from_static(b"data: x\n\n"); 2000];
    node.rule(Rule::new(Act::Stream(events, Duration::from_millis(100))).path("/events"));
    let dir = TempDir::new();
    let pki = Pki::new(&dir);
    let proxy = Flags::new().node(node.addr()).tls(&pki).start_in(dir).await;
    for http2 in [false, true] {
        let mut client = pki.open(proxy.addr, http2, None).await.unwrap();
        let answer = client.send(ask("GET", "/events")).await.unwrap();
        let mut body = answer.into_body();
        for _ in 0..3 {
            let event = body.frame().await.unwrap().unwrap().into_data().unwrap();
            assert!(event.starts_with(b"data: x\n\n"), "{event:?}");
        }
    }
}

#[tokio::test]
async fn an_upgrade_is_tunnelled() {
    let node = RecorderNode::start("n");
    node.rule(Rule::new(Act::Echo).path("/ws"));
    let dir = TempDir::new();
    let pki = Pki::new(&dir);
    let proxy = Flags::new().node(node.addr()).tls(&pki).start_in(dir).await;
    let stream = tokio::net::TcpStream::connect(proxy.addr).await.unwrap();
    let mut stream = pki.connect(stream, Some("http/1.1"), false).await.unwrap();
    upgrade(&mut stream).await;
}

/// Upgrades `/ws` and checks that a word is echoed.
pub(super) async fn upgrade(stream: &mut (impl AsyncReadExt + AsyncWriteExt + Unpin)) {
    let request = b"GET /ws HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n";
    stream.write_all(request).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    assert!(head.starts_with(b"HTTP/1.1 101"), "{}", String::from_utf8_lossy(&head));
    stream.write_all(b"ping").await.unwrap();
    let mut back = [0; 4];
    stream.read_exact(&mut back).await.unwrap();
    assert_eq!(&back, b"ping");
}

#[tokio::test]
async fn clients_of_the_proxy_need_a_certificate_where_that_is_configured() {
    let node = RecorderNode::start("n");
    let dir = TempDir::new();
    let (pki, (others, _dir)) = (Pki::new(&dir), foreign());
    let asks = ["--proxy-client-ca", text(&pki.authority)];
    let proxy = Flags::new().node(node.addr()).tls(&pki).and(&asks).start_in(dir).await;
    for http2 in [false, true] {
        let answered = async |client: Option<&Pki>| {
            pki.open(proxy.addr, http2, client).await?.ask(ask("GET", "/x")).await.map(|answer| answer.status)
        };
        assert_eq!(answered(Some(&pki)).await.unwrap(), 200);
        for unknown in [None, Some(&others)] {
            assert!(answered(unknown).await.is_err(), "{http2} {}", unknown.is_none());
        }
    }
    assert_eq!(node.count(), 0);
    // API callers need no certificate.
    assert_eq!(pki.ask(proxy.api, ask("PUT", "/nodes/h/1").body("{}"), false).await.unwrap().0.status, 201);
}

#[tokio::test]
async fn a_certificate_opens_the_api_on_any_address_to_changes() {
    let dir = TempDir::new();
    let (pki, (others, _dir)) = (Pki::new(&dir), foreign());
    let asks = ["--tls-client-ca", text(&pki.authority), "--api-host", "0.0.0.0"];
    let proxy = Flags::new().tls(&pki).and(&asks).start_in(dir).await;
    let change = || ask("PUT", "/nodes/h/1").body("{}");
    let without = pki.ask(proxy.api, change(), false).await.unwrap().0;
    assert_eq!(without.status, 403);
    assert!(without.text().contains("certificate"), "{}", without.text());
    // The proxy starts listening shortly before it is ready.
    eventually("it to be ready", SOON, async || {
        (pki.ask(proxy.api, ask("GET", "/readyz"), false).await.unwrap().0.status != 503).then_some(())
    })
    .await;
    for target in ["/nodes", "/readyz"] {
        assert_eq!(pki.ask(proxy.api, ask("GET", target), false).await.unwrap().0.status, 200, "{target}");
    }
    let mut foreigner = pki.open(proxy.api, false, Some(&others)).await;
    let foreign = match &mut foreigner {
        Ok(connection) => connection.ask(change()).await.map(|answer| answer.status),
        Err(error) => Err(std::io::Error::other(error.to_string())),
    };
    assert!(foreign.is_err(), "{foreign:?}");
    assert_eq!(pki.ask(proxy.api, change(), true).await.unwrap().0.status, 201);
    // Proxy clients need no certificate.
    assert_eq!(pki.ask(proxy.addr, ask("GET", "/x"), false).await.unwrap().0.status, 503);
}

#[tokio::test]
async fn config_check_reports_invalid_tls_files() {
    let dir = TempDir::new();
    let (pki, (others, _dir)) = (Pki::new(&dir), foreign());
    let (certificate, key) = (text(&pki.certificate), text(&pki.key));
    // A key on the unsupported curve secp256k1.
    let other_curve = "MC4CAQEEIAEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBoAcGBSuBBAAK";
    let other_curve =
        format!("-----BEGIN EC PRIVATE KEY-----\n{other_curve}\n-----END EC PRIVATE KEY-----\n");
    let other_curve = dir.write("secp256k1.pem", other_curve);
    let wrong: [(&[&str], &str); 8] = [
        (&["--tls-cert", certificate], "set tls.key too"),
        (&["--api-tls-key", key], "set tls.api-cert too"),
        (&["--tls-client-ca", certificate], "set tls.cert and tls.key too"),
        (
            &["--proxy-client-ca", certificate, "--api-tls-cert", certificate, "--api-tls-key", key],
            "tls.cert",
        ),
        (&["--tls-cert", certificate, "--tls-key", text(&others.key)], "is not the key of the certificate"),
        (&["--tls-cert", "/no/such", "--tls-key", key], "/no/such: cannot be read"),
        (
            &["--tls-cert", certificate, "--tls-key", text(&other_curve)],
            "secp256k1.pem: contains no key of a supported type",
        ),
        (&["--nodes-tls-ca", key], "contains no PEM certificate"),
    ];
    for (flags, said) in wrong {
        let checked = call(&[&["-t"], flags].concat());
        assert_eq!(checked.status.code(), Some(78), "{flags:?}: {}", stderr(&checked));
        let message = stderr(&checked);
        assert!(message.contains(said), "{flags:?}: {message}");
        let once: std::collections::HashSet<_> = message.lines().collect();
        assert_eq!(once.len(), message.lines().count(), "{message}");
    }
}

#[tokio::test]
async fn pages_of_the_api_change_things_by_both_versions_and_others_do_not() {
    let dir = TempDir::new();
    let pki = Pki::new(&dir);
    let proxy = with_users(&dir, "").tls(&pki).start_in(dir).await;
    for http2 in [false, true] {
        let mut client = pki.open(proxy.api, http2, None).await.unwrap();
        let mut from = async |page: &str, ask: Ask| client.ask(ask.header("Origin", page)).await.unwrap();
        let (own, foreign) = ("https://localhost", "https://evil.example");
        assert_eq!(from(foreign, login_of(ALICE)).await.status, 403, "{http2}");
        let login = from(own, login_of(ALICE)).await;
        assert_eq!(login.status, 200, "{http2}: {}", login.text());
        let cookie = login.header("set-cookie").unwrap();
        assert!(cookie.ends_with("; Secure"), "{cookie}");
        let cookie = cookie.split(';').next().unwrap().to_owned();
        let change = || ask("PUT", "/nodes/h/1").body("{}").header("Cookie", &cookie);
        assert_eq!(from(foreign, change()).await.status, 403, "{http2}");
        let changed = from(own, change()).await;
        assert!(matches!(changed.status, 201 | 202), "{http2}: {}", changed.text());
    }
}
