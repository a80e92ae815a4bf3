//! SIGHUP: a valid file is applied atomically, and an invalid one changes nothing.

use testkit::http::ask;
use testkit::{TempDir, eventually};
use tokio::io::AsyncWriteExt;

use crate::access::with_tls;
use crate::commands::{keyrouter, text};
use crate::harness::{Router, SOON, error, nodes, program, service};

#[tokio::test]
async fn a_bad_file_leaves_the_last_good_one_and_says_so() {
    let good = service("s", &nodes("n", 3));
    let router = Router::spawn(&good, &[]).await;
    let before = router.nodes("s", "k", 3).await;
    for (bad, named) in [
        ("[[Services]]\nName = 's'\nNodes = ['a:1'", "services.toml:3"),
        ("[[Services]]\nName = 's'\n[[Services]]\nName = 's'\n", "services.toml:3"),
        ("[[Services]]\nName = 7\n", "services.toml:2"),
        ("[[Services]]\nName = 's'\nNodez = []\n", "Nodes"),
        ("[[Services]]\nNodes = []\n", "Name"),
        ("[[Services]]\nName = 's'\nNodes = [{ Address = 'a', Weight = -1 }]\n", "Weight"),
    ] {
        router.write(bad);
        router.hup_and_loaded().await;
        let (status, ok, detail) = router.condition("services-file").await;
        assert_eq!((status, ok), (200, false), "{bad}");
        assert!(detail.contains(named), "{bad}: {detail}");
        assert_eq!(router.metric("keyrouter_services_file_ok").await, 0.0);
        assert_eq!(router.nodes("s", "k", 3).await, before, "{bad}");
    }
    std::fs::remove_file(&router.file).unwrap();
    router.hup_and_loaded().await;
    let (status, ok, detail) = router.condition("services-file").await;
    assert!(status == 200 && !ok && detail.contains("services.toml"), "{detail}");
    assert_eq!(router.nodes("s", "k", 3).await, before);
    router.write(&good);
    router.hup_and_loaded().await;
    let (status, ok, _) = router.condition("services-file").await;
    assert_eq!((status, ok), (200, true));
    assert_eq!(router.metric("keyrouter_services_file_ok").await, 1.0);
}

#[tokio::test]
async fn without_a_good_file_it_waits_for_one() {
    let dir = TempDir::new();
    let file = dir.join("services.toml");
    let router = Router::spawn_in(dir, file, &[]).await;
    let (status, ok, detail) = router.condition("services").await;
    assert!(status == 503 && !ok, "{detail}");
    for target in ["/service", "/service/s?key=k&min=1&max=1", "/nodes/s"] {
        let answer = router.get(target).await;
        assert_eq!((answer.status, answer.header("retry-after")), (503, Some("1")), "{target}");
        assert!(error(&answer).contains("/readyz"));
    }
    assert_eq!(router.get("/livez").await.status, 200);
    router.write(&service("s", &["a:1"]));
    router.hup_and_loaded().await;
    assert_eq!(router.get("/readyz").await.status, 200);
    assert_eq!(router.nodes("s", "k", 1).await, ["a:1"]);
}

#[tokio::test]
async fn services_come_and_go_with_the_file_and_generations_stand_for_their_nodes() {
    let (a, b) = (service("a", &["a:1"]), service("b", &["b:1", "b:2"]));
    let router = Router::spawn(&[&*a, &*b].concat(), &[]).await;
    let of = async |name: &str| router.generation(name).await;
    let (first_a, first_b) = (of("a").await, of("b").await);
    // Reordering services and nodes changes only the listing.
    router.write(&[service("b", &["b:2", "b:1"]), a.clone()].concat());
    router.hup_and_loaded().await;
    assert_eq!((of("a").await, of("b").await), (first_a, first_b));
    assert_eq!(router.get("/service").await.text(), "[\"b\",\"a\"]\n");
    assert_eq!(router.info("b").await["nodes"][0]["address"], "b:2");
    // Add a node.
    router.write(&[&*a, &*service("b", &["b:1", "b:2", "b:3"])].concat());
    router.hup_and_loaded().await;
    assert!(of("a").await == first_a && of("b").await != first_b);
    assert_eq!(router.nodes("b", "k", 9).await.len(), 3);
    // Remove the service, then add it back.
    router.write(&a);
    router.hup_and_loaded().await;
    assert_eq!(router.get("/service/b?key=k&min=0&max=1").await.status, 404);
    assert_eq!(router.get("/service").await.text(), "[\"a\"]\n");
    router.write(&[&*a, &*b].concat());
    router.hup_and_loaded().await;
    assert_eq!(of("b").await, first_b, "the same nodes, the same generation");
    let other = Router::spawn(&[&*b, &*a].concat(), &[]).await;
    assert_eq!(other.generation("b").await, first_b, "on every router");
    // Weights and algorithms are changes too.
    let before = of("a").await;
    router.write(&a.replace("Nodes", "Algorithm = 'rendezvous'\nNodes"));
    router.hup_and_loaded().await;
    assert_ne!(of("a").await, before);
}

#[tokio::test]
async fn the_service_wins_over_the_file_which_wins_over_the_flag() {
    let file = [
        "Algorithm = 'rendezvous'\n".to_owned(),
        service("file", &["a:1"]),
        service("own", &["a:1"]).replace("Nodes", "Algorithm = 'ring'\nNodes"),
    ];
    let router = Router::spawn(&file.concat(), &["--algorithm", "keyrouter-0.2"]).await;
    let algorithm = async |name: &str| router.info(name).await["algorithm"].as_str().unwrap().to_owned();
    assert_eq!((algorithm("file").await, algorithm("own").await), ("rendezvous".into(), "ring".into()));
    router.write(&service("file", &["a:1"]));
    router.hup_and_loaded().await;
    assert_eq!(algorithm("file").await, "keyrouter-0.2");
}

#[tokio::test]
async fn service_keeps_its_nodes_until_confirm_empty() {
    let none: [&str; 0] = [];
    let (full, other) = (service("s", &["a:1"]), service("other", &["o:1"]));
    let empty = service("s", &none);
    let router = Router::spawn(&[&*full, &*other].concat(), &["--hold-empty"]).await;
    let reload = async |text: &str| {
        router.write(text);
        router.hup_and_loaded().await;
        (router.nodes("s", "k", 1).await.len(), router.nodes("other", "k", 1).await.len())
    };
    // Health checks fail, then the instances are deregistered.
    for text in [&empty, "# no services", "no good", &empty] {
        assert_eq!(reload(text).await, (1, 1), "{text}");
    }
    let (status, ok, detail) = router.condition("services-file").await;
    assert!(status == 200 && !ok && detail.contains(r#""s", "other""#), "{detail}");
    assert_eq!(router.metric("keyrouter_services_file_ok").await, 0.0);
    // Run the subcommand with the daemon's settings.
    let address = router.addr.to_string();
    let confirm = |service: &str| {
        let output = keyrouter(&["confirm-empty", service, "--address", &address]);
        (output.status.code(), text(&output.stdout), text(&output.stderr))
    };
    assert_eq!(confirm("s"), (Some(0), "s: 0 nodes\n".into(), String::new()));
    let (code, _, said) = confirm("s");
    assert!(code == Some(1) && said.contains("no nodes are held for \"s\""), "{said}");
    assert_eq!(reload(&empty).await, (0, 1), "each by itself");
    assert_eq!(reload(&[&*full, &*other].concat()).await, (1, 1));
    assert!(router.condition("services-file").await.1);
}

#[tokio::test]
async fn confirm_empty_needs_this_host_or_the_token() {
    let dir = TempDir::new();
    let token = dir.write("token", "0123456789abcdef\n");
    let file = dir.write("services.toml", service("s/t", &["a:1"]));
    let flags = ["--hold-empty", "--api-token-file", token.to_str().unwrap()];
    let router = Router::spawn_in(dir, file, &flags).await;
    router.write("");
    router.hup_and_loaded().await;
    assert_eq!(ask("POST", "/confirm-empty/s%2Ft").of(router.addr).await.status, 401);
    assert_eq!(ask("GET", "/confirm-empty/s%2Ft").of(router.addr).await.status, 405);
    let foreign = ask("POST", "/confirm-empty/s%2Ft")
        .header("Authorization", "Bearer 0123456789abcdef")
        .header("Origin", "http://other.example");
    assert_eq!(foreign.of(router.addr).await.status, 403);
    let address = router.addr.to_string();
    let mut call = vec!["confirm-empty", "--address", &address];
    call.extend(&flags[1..]);
    call.push("s/t");
    assert!(keyrouter(&call).status.success());
    let all = ask("GET", "/service").header("Authorization", "Bearer 0123456789abcdef").of(router.addr).await;
    assert_eq!(all.text(), "[]\n");
}

#[tokio::test]
async fn a_file_that_comes_after_the_start_is_found() {
    let dir = TempDir::new();
    let file = dir.join("later/services.toml");
    let router = Router::spawn_in(dir, file, &[]).await;
    std::fs::create_dir(router.dir.join("later")).unwrap();
    router.write(&service("s", &["a:1"]));
    eventually("it to be ready", SOON, async || (router.get("/readyz").await.status == 200).then_some(()))
        .await;
    assert_eq!(router.nodes("s", "k", 1).await, ["a:1"]);
}

#[tokio::test]
async fn without_the_flag_an_empty_list_is_taken_at_once_but_no_empty_file() {
    let router = Router::spawn(&service("s", &["a:1"]), &[]).await;
    router.write("");
    router.hup_and_loaded().await;
    assert_eq!(router.nodes("s", "k", 1).await, ["a:1"]);

    router.write("Services = []");
    router.hup_and_loaded().await;
    assert_eq!(router.get("/service").await.text(), "[]\n");
    assert_eq!(router.get("/readyz").await.status, 200);
}

#[tokio::test]
async fn shutdown_is_graceful() {
    let dir = TempDir::new();
    let file = dir.write("services.toml", service("s", &["a:1"]));
    let mut process = program(&file, &[]).start();
    let addr = process.listening("api").await;
    let mut idle = testkit::Raw::connect(addr).await;
    idle.send("GET /service HTTP/1.1\r\nHost: x\r\n\r\n").await;
    assert_eq!(idle.answer().await.unwrap().status, 200);
    assert_eq!(process.stop().await.code(), Some(0));
    eventually("the connection to close", SOON, async || idle.closed().await.then_some(())).await;
}

#[tokio::test]
async fn an_upload_by_http2_that_outlasts_the_drain_is_dropped_in_order() {
    let (mut router, pki) = with_tls(&["--drain-timeout", "100ms"]).await;
    let stream = tokio::net::TcpStream::connect(router.addr).await.unwrap();
    let mut upload = pki.connect(stream, Some("h2"), false).await.unwrap();
    upload.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
    // The head of POST https://localhost/batch/s, and five bytes of its body.
    let head = b"\0\0\x17\x01\x04\0\0\0\x01\x83\x87\x04\x08/batch/s\x41\x09localhost";
    upload.write_all(&[&head[..], b"\0\0\x05\0\0\0\0\0\x01{\"key"].concat()).await.unwrap();
    upload.flush().await.unwrap();
    eventually("the upload to be under way", SOON, async || {
        let metrics = pki.ask(router.addr, ask("GET", "/metrics"), false).await.unwrap().0;
        metrics.text().contains("keyrouter_buffer_bytes 5").then_some(())
    })
    .await;
    assert_eq!(router.process.stop().await.code(), Some(0));
    let log = router.process.log();
    assert!(!log.iter().any(|line| line.contains("panicked")), "{log:?}");
}

#[tokio::test]
async fn settings_are_read_again_whatever_the_services_are_like() {
    let dir = TempDir::new();
    let token = dir.write("token", "0123456789abcdef");
    let config = dir.write("keyrouter.toml", "max-batch = 1\n");
    let file = dir.write("services.toml", service("s", &["a:1"]));
    let flags = ["--config", config.to_str().unwrap()];
    let mut router = Router::spawn_in(dir, file, &flags).await;
    let two = r#"{"keys":["a","b"]}"#;
    assert_eq!(router.post_json("/batch/s", two).await.status, 413);
    std::fs::write(&config, "max-batch = 2\nalgorithm = 'rendezvous'\n").unwrap();
    router.hup_and_loaded().await;
    assert_eq!(router.post_json("/batch/s", two).await.status, 200);
    assert_eq!(router.info("s").await["algorithm"], "rendezvous");
    // An invalid services file does not stop a new token from taking effect.
    router.write("no good");
    std::fs::write(&config, format!("api.token-file = {:?}\n", token.to_str().unwrap())).unwrap();
    router.hup_and_loaded().await;
    assert_eq!(router.get("/service").await.status, 401);
    assert!(!router.condition("services-file").await.1);
    router.process.logs("a referenced file was rejected").await;
    // Nor does an invalid setting or a missing token stop a valid services file from loading.
    for (load, settings) in [(3.0, "max-batch = 0\n"), (4.0, "api.token-file = '/none/such'\n")] {
        router.write(&service("t", &[format!("a:{load}")]));
        std::fs::write(&config, settings).unwrap();
        router.hup_and_loaded().await;
        assert_eq!(router.get("/service").await.status, 401);
        eventually("the failure to be reported", SOON, async || {
            (!router.condition("configuration").await.1).then_some(())
        })
        .await;
        assert_eq!(router.metric("keyrouter_services_load").await, load);
    }
}

#[tokio::test]
async fn slow_request_gets_the_nodes_current_when_it_completes() {
    let router = Router::spawn(&service("s", &["a:1"]), &[]).await;
    let mut raw = testkit::Raw::connect(router.addr).await;
    let head =
        "POST /service/s HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nContent-Length: 27\r\n\r\n";
    raw.send(format!("{head}{{\"min\":1,")).await;
    eventually("the request to be under way", SOON, async || {
        (router.metric("keyrouter_buffer_bytes").await > 0.0).then_some(())
    })
    .await;
    router.write(&service("s", &["b:1"]));
    router.hup_and_loaded().await;
    raw.send("\"max\":1,\"key\":\"k\"}").await;
    assert_eq!(raw.answer().await.unwrap().text(), "[\"b:1\"]\n");
}
