//! Other users of the host neither change anything nor see clients' requests.

use testkit::other_user::{STRANGER, call};
use testkit::{Program, RecorderNode, TempDir};

use crate::harness::{Flags, ProxyProcess};

const PRIVATE_READS: [&str; 7] = [
    "/updates",
    "/updates/1",
    "/dead-letters",
    "/divergences",
    "/divergences/reads",
    "/events",
    "/nodes/h/1/translations",
];

#[tokio::test]
async fn another_user_can_only_look_at_nodes_and_health() {
    let node = RecorderNode::start("n");
    let proxy = Flags::new().node(node.addr()).start().await;
    assert_eq!(proxy.put("/reset/secret", "1").await.status, 200);

    let changes = [("PUT", "/nodes/h/1"), ("POST", "/nodes/h/1/sync?from=1"), ("POST", "/verify")];
    for (method, target) in PRIVATE_READS.map(|target| ("GET", target)).into_iter().chain(changes) {
        let (status, body) = call(STRANGER, proxy.api, method, target).await;
        assert_eq!(status, 403, "{method} {target}: {body}");
        assert!(body.contains("--api-local-user 4711") && body.contains("api.local-users"), "{body}");
    }

    for target in ["/nodes", "/queues", "/status", "/info", "/metrics", "/metrics?format=json", "/readyz"] {
        let (status, body) = call(STRANGER, proxy.api, "GET", target).await;
        assert!(status == 200 && !body.contains("secret"), "{target}: {status} {body}");
    }
    assert_eq!(proxy.results("/nodes").await.len(), 1);
}

#[tokio::test]
async fn a_token_does_not_open_the_lists_to_users_who_lack_it() {
    let dir = TempDir::new();
    let token = dir.write("token", "0123456789abcdef");
    let proxy = Flags::new().and(&["--api-token-file", token.to_str().unwrap()]).start_in(dir).await;

    for target in PRIVATE_READS {
        assert_eq!(call(STRANGER, proxy.api, "GET", target).await.0, 401, "{target}");
    }
}

#[tokio::test]
async fn a_reload_admits_a_user() {
    let dir = TempDir::new();
    let mut proxy = Flags::new().settings(&dir, "api.local-users = ['4712']").spawn_in(dir).await;
    assert_eq!(call(STRANGER, proxy.api, "PUT", "/nodes/127.0.0.1/9").await.0, 403);

    proxy.dir.write("settings.toml", "api.local-users = ['4711']");
    proxy.process.hup();
    proxy.process.logs("reloaded").await;

    assert_eq!(call(STRANGER, proxy.api, "PUT", "/nodes/127.0.0.1/9").await.0, 201);
    assert_eq!(call(STRANGER, proxy.api, "GET", "/updates").await.0, 200);
}

#[tokio::test]
async fn users_outside_a_user_namespace_do_not_pass_for_its_nobody() {
    testkit::needs::root();
    let dir = TempDir::new();
    let program = Program::new("unshare")
        .args(["--user", "--map-user=65534", env!("CARGO_BIN_EXE_spawn-proxy")])
        .args(["--log-format=json", "--host=127.0.0.1", "--port=0", "--api-port=0", "--data-dir"])
        .arg(dir.join("data"));
    let proxy = ProxyProcess::of(program.start(), dir).await;

    let (status, body) = call(STRANGER, proxy.api, "GET", "/updates").await;
    assert!(status == 403 && body.contains("user namespace"), "{status} {body}");
}
