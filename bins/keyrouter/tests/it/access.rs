//! Access control: open access, bearer tokens and client certificates.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use testkit::http::{Response, ask};
use testkit::other_user::{self, STRANGER};
use testkit::{Pki, TempDir};

use crate::commands::{keyrouter, text};
use crate::harness::{Router, error, service};

const TOKEN: &str = "0123456789abcdef";

#[tokio::test]
async fn with_a_token_file_lookups_ask_for_it_and_admin_routes_do_not() {
    let dir = TempDir::new();
    let token = dir.write("token", TOKEN);
    let file = dir.write("services.toml", service("s", &["a:1"]));
    let router = Router::spawn_in(dir, file, &["--api-token-file", token.to_str().unwrap()]).await;
    for target in ["/service", "/service/s?key=k&min=1&max=1", "/nodes/s"] {
        let refused = router.get(target).await;
        assert_eq!((refused.status, refused.header("www-authenticate")), (401, Some("Bearer")), "{target}");
        assert!(error(&refused).contains("token"));
        let allowed = ask("GET", target).header("Authorization", format!("Bearer {TOKEN}"));
        assert_eq!(allowed.of(router.addr).await.status, 200, "{target}");
    }
    // It listens a moment before it is ready.
    testkit::eventually("it to be ready", crate::harness::SOON, async || {
        (router.get("/readyz").await.status == 200).then_some(())
    })
    .await;
    for target in ["/livez", "/healthz", "/readyz", "/metrics", "/version"] {
        assert_eq!(router.get(target).await.status, 200, "{target}");
    }
    // A new token takes effect on reload.
    std::fs::write(&token, "fedcba9876543210").unwrap();
    router.hup_and_loaded().await;
    let with = |token: &str| ask("GET", "/service").header("Authorization", format!("Bearer {token}"));
    assert_eq!(with(TOKEN).of(router.addr).await.status, 401);
    assert_eq!(with("fedcba9876543210").of(router.addr).await.status, 200);
}

#[tokio::test]
async fn pages_of_the_named_origin_may_ask() {
    let dir = TempDir::new();
    let token = dir.write("token", TOKEN);
    let file = dir.write("services.toml", service("s", &["a:1"]));
    let flags = ["--api-token-file", token.to_str().unwrap(), "--cors-origin", "https://app.example"];
    let router = Router::start_in(dir, file, &flags).await;
    // A CORS preflight carries no token.
    let before = ask("OPTIONS", LOOKUP)
        .header("Origin", "https://app.example")
        .header("Access-Control-Request-Method", "GET")
        .header("Access-Control-Request-Headers", "authorization")
        .of(router.addr)
        .await;
    assert_eq!(before.status, 204);
    assert_eq!(before.header("access-control-allow-methods"), Some("GET, HEAD, POST"));
    assert_eq!(before.header("access-control-allow-headers"), Some("authorization, content-type"));
    let lookup = |origin: &str| {
        ask("GET", LOOKUP).header("Origin", origin).header("Authorization", format!("Bearer {TOKEN}"))
    };
    let answer = lookup("https://app.example").of(router.addr).await;
    assert_eq!(
        (answer.status, answer.header("access-control-allow-origin")),
        (200, Some("https://app.example"))
    );
    assert!(
        answer
            .header("access-control-expose-headers")
            .is_some_and(|names| names.contains("Keyrouter-Generation"))
    );
    let other = lookup("https://other.example").of(router.addr).await;
    assert_eq!(other.header("access-control-allow-origin"), None);
    let change = ask("POST", "/confirm-empty/s").header("Origin", "https://app.example");
    let change = change.header("Authorization", format!("Bearer {TOKEN}")).of(router.addr).await;
    assert_eq!(change.status, 403, "they may ask, and no more");
}

/// Starts a process with TLS; also returns the PKI that issued its certificates.
pub(crate) async fn with_tls(flags: &[&str]) -> (Router, Pki) {
    let dir = TempDir::new();
    let pki = Pki::new(&dir);
    let file = dir.write("services.toml", service("s", &["a:1"]));
    let mut all =
        vec!["--tls-cert", pki.certificate.to_str().unwrap(), "--tls-key", pki.key.to_str().unwrap()];
    all.extend(flags);
    (Router::spawn_in(dir, file, &all).await, pki)
}

const LOOKUP: &str = "/service/s?key=k&min=1&max=1";

async fn lookup(router: &Router, pki: &Pki, with_certificate: bool) -> Response {
    pki.ask(router.addr, ask("GET", LOOKUP), with_certificate).await.unwrap().0
}

#[tokio::test]
async fn within_tls_a_reload_takes_new_certificates() {
    let (router, pki) = with_tls(&[]).await;
    assert_eq!(lookup(&router, &pki, false).await.text(), "[\"a:1\"]\n");
    let shown = async || pki.ask(router.addr, ask("GET", "/livez"), false).await.unwrap().1;
    let before = shown().await;
    pki.renew();
    assert_eq!(shown().await, before);
    router.process.hup();
    testkit::eventually("the new certificate", crate::harness::SOON, async || {
        (shown().await != before).then_some(())
    })
    .await;
    // A certificate that does not match its key is not applied.
    let renewed = shown().await;
    std::fs::write(&pki.key, "no key").unwrap();
    router.process.hup();
    let refused = async || {
        let metrics = pki.ask(router.addr, ask("GET", "/metrics"), false).await.unwrap().0.text();
        metrics.contains("config_reload_failures_total 1").then_some(())
    };
    testkit::eventually("the bad key to be refused", crate::harness::SOON, refused).await;
    assert_eq!(shown().await, renewed);
}

#[tokio::test]
async fn confirm_empty_sends_the_token_only_to_the_configured_certificate() {
    let dir = TempDir::new();
    let token = dir.write("token", TOKEN);
    let flags = ["--api-token-file", token.to_str().unwrap()];
    let (router, pki) = with_tls(&flags).await;
    let address = router.addr.to_string();
    let tls = ["--tls-cert", pki.certificate.to_str().unwrap(), "--tls-key", pki.key.to_str().unwrap()];
    let confirm = || {
        let output = keyrouter(&[&["confirm-empty", "s", "--address", &address], &tls[..], &flags].concat());
        assert_eq!(output.status.code(), Some(1));
        text(&output.stderr)
    };
    // Only a caller with the token learns this.
    let said = confirm();
    assert!(said.contains("no nodes are held"), "{said}");
    pki.renew();
    let said = confirm();
    assert!(said.contains("the token was not sent") && said.contains(tls[1]), "{said}");
    // A probe has no secret to lose, so it accepts the old certificate.
    let probe = [&["healthcheck", "--address", &address], &tls[..]].concat();
    testkit::eventually("it to be ready", crate::harness::SOON, async || {
        keyrouter(&probe).status.success().then_some(())
    })
    .await;
}

#[tokio::test]
async fn confirm_empty_names_the_certificate_of_another_tls_server() {
    let dir = TempDir::new();
    let token = dir.write("token", TOKEN);
    let other_dir = TempDir::new();
    let ours = Pki::new(&dir);
    let stranger = testkit::RecorderNode::start("stranger");
    stranger.set_tls(Some(Pki::new(&other_dir).server(&["localhost"])));

    let address = stranger.addr().to_string();
    let flags = ["confirm-empty", "s", "--address", &address, "--api-token-file", token.to_str().unwrap()];
    let tls = ["--tls-cert", ours.certificate.to_str().unwrap(), "--tls-key", ours.key.to_str().unwrap()];
    let output = keyrouter(&[&flags[..], &tls].concat());

    let said = text(&output.stderr);
    assert!(output.status.code() == Some(1) && said.contains("is not the one in"), "{said}");
    assert_eq!(stranger.reads(), 0);
}

#[tokio::test]
async fn commands_without_tls_flags_learn_that_the_daemon_expects_tls() {
    let (router, _pki) = with_tls(&[]).await;
    let address = router.addr.to_string();
    for command in [&["confirm-empty", "s"][..], &["healthcheck"]] {
        let output = keyrouter(&[command, &["--address", &address]].concat());
        let said = text(&output.stderr);
        assert!(output.status.code() == Some(1) && said.contains("expects TLS"), "{said}");
    }
}

#[tokio::test]
async fn confirm_empty_names_the_flag_that_does_not_match_the_daemon() {
    let (dir, own) = (TempDir::new(), TempDir::new());
    let (token, wrong) = (dir.write("token", TOKEN), own.write("token", "fedcba9876543210"));
    let file = dir.write("services.toml", service("s", &["a:1"]));
    let router = Router::start_in(dir, file, &["--api-token-file", token.to_str().unwrap()]).await;
    let address = router.addr.to_string();
    let pki = Pki::new(&own);
    let tls = ["--tls-cert", pki.certificate.to_str().unwrap(), "--tls-key", pki.key.to_str().unwrap()];
    for (flags, expected) in [
        (&[][..], "give its file with --api-token-file"),
        (&["--api-token-file", wrong.to_str().unwrap()], "is not the daemon's"),
        (&tls, "does not use TLS"),
    ] {
        let output = keyrouter(&[&["confirm-empty", "s", "--address", &address], flags].concat());
        let said = text(&output.stderr);
        assert!(output.status.code() == Some(1) && said.contains(expected), "{said}");
    }
}

#[test]
fn confirm_empty_sends_no_token_in_plain_text_to_a_tls_server() {
    let dir = TempDir::new();
    let token = dir.write("token", TOKEN);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let lines = BufReader::new(&stream).lines().map(Result::unwrap);
        let head: String = lines.take_while(|line| !line.is_empty()).collect();
        // The alert `decode_error`.
        stream.write_all(b"\x15\x03\x03\x00\x02\x02\x32").unwrap();
        head
    });
    let flags = ["--address", &address, "--api-token-file", token.to_str().unwrap()];
    let said = text(&keyrouter(&[&["confirm-empty", "s"], &flags[..]].concat()).stderr);
    assert!(said.contains("expects TLS"), "{said}");
    let head = server.join().unwrap();
    assert!(!head.contains(TOKEN), "{head}");
}

#[test]
fn confirm_empty_fails_at_another_web_server_and_keeps_its_token() {
    let dir = TempDir::new();
    let token = dir.write("token", TOKEN);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (send, heads) = std::sync::mpsc::channel::<String>();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            send.send(lines.take_while(|line| !line.is_empty()).collect()).unwrap();
            stream.write_all(b"HTTP/1.0 200 OK\r\n\r\nwelcome").unwrap();
        }
    });
    let output = keyrouter(&[
        "confirm-empty",
        "s",
        "--address",
        &address,
        "--api-token-file",
        token.to_str().unwrap(),
    ]);
    let said = text(&output.stderr);
    assert!(
        output.status.code() == Some(1) && said.contains("does not respond as the API of keyrouter"),
        "{said}"
    );
    let heads: Vec<String> = heads.try_iter().collect();
    assert!(heads.len() == 1 && !heads[0].contains(TOKEN), "{heads:?}");
}

#[tokio::test]
async fn with_an_authority_lookups_ask_for_a_certificate_and_admin_routes_do_not() {
    let dir = TempDir::new();
    let pki = Pki::new(&dir);
    let file = dir.write("services.toml", service("s", &["a:1"]));
    let flag = |path: &std::path::Path| path.to_str().unwrap().to_owned();
    let (certificate, key, authority) = (flag(&pki.certificate), flag(&pki.key), flag(&pki.authority));
    let flags = ["--tls-cert", &certificate, "--tls-key", &key, "--tls-client-ca", &authority];
    let router = Router::start_in(dir, file, &flags).await;
    assert_eq!(lookup(&router, &pki, true).await.status, 200);
    let refused = lookup(&router, &pki, false).await;
    assert!(refused.status == 403 && error(&refused).contains("certificate"), "{}", refused.text());
    testkit::eventually("it to be ready, without a certificate", crate::harness::SOON, async || {
        let admin = pki.ask(router.addr, ask("GET", "/readyz"), false).await.unwrap().0;
        (admin.status == 200).then_some(())
    })
    .await;
}

#[tokio::test]
async fn an_authority_that_a_reload_brings_has_clients_connect_again() {
    let dir = TempDir::new();
    let config = dir.write("keyrouter.toml", "");
    let (router, pki) = with_tls(&["--config", config.to_str().unwrap()]).await;
    let mut clients = Vec::new();
    for http2 in [false, true] {
        let mut client = pki.open(router.addr, http2, Some(&pki)).await.unwrap();
        assert_eq!(client.ask(ask("GET", LOOKUP)).await.unwrap().status, 200);
        clients.push(client);
    }
    std::fs::write(&config, format!("tls.client-ca = {:?}\n", pki.authority)).unwrap();
    router.process.hup();
    testkit::eventually("a certificate to be required", crate::harness::SOON, async || {
        (lookup(&router, &pki, false).await.status == 403).then_some(())
    })
    .await;
    for client in &mut clients {
        assert_eq!(client.ask(ask("GET", LOOKUP)).await.unwrap().status, 403);
        testkit::eventually("the connection to end", crate::harness::SOON, async || {
            client.ask(ask("GET", LOOKUP)).await.is_err().then_some(())
        })
        .await;
    }
    assert_eq!(lookup(&router, &pki, true).await.status, 200);
}

#[tokio::test]
async fn tls_begins_and_ends_with_a_restart() {
    let dir = TempDir::new();
    let pki = Pki::new(&dir);
    let tls = format!("tls.cert = {:?}\ntls.key = {:?}\n", pki.certificate, pki.key);
    let file = dir.write("services.toml", service("s", &["a:1"]));
    let config = dir.write("keyrouter.toml", "");
    let mut router = Router::spawn_in(dir, file, &["--config", config.to_str().unwrap()]).await;
    std::fs::write(&config, format!("{tls}tls.client-ca = {:?}\n", pki.authority)).unwrap();
    router.hup_and_loaded().await;
    router.process.logs("reload failed").await;
    let (status, ok, detail) = router.condition("configuration").await;
    assert!(status == 200 && !ok && detail.contains("restart"), "{detail}");
    assert_eq!(router.nodes("s", "k", 1).await, ["a:1"]);
}

#[tokio::test]
async fn another_local_user_may_look_up_and_confirms_nothing_until_admitted() {
    let dir = TempDir::new();
    let file = dir.write("services.toml", service("s", &["a:1"]));
    let router = Router::spawn_in(dir, file, &["--api-local-user", "4712"]).await;

    let (status, body) = other_user::call(STRANGER, router.addr, "POST", "/confirm-empty/s").await;
    assert!(status == 403 && body.contains("api.local-users"), "{status} {body}");
    assert_eq!(other_user::call(STRANGER, router.addr, "GET", LOOKUP).await.0, 200);
    assert_ne!(other_user::call(4712, router.addr, "POST", "/confirm-empty/s").await.0, 403);
}
