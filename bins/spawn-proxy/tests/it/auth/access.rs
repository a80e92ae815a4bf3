//! Which routes require a login, and which credentials they accept.

use std::net::SocketAddr;

use testkit::http::{Ask, ask, get};
use testkit::{Act, RecorderNode, Rule, TempDir, eventually};

use super::{ALICE, assert_unauthorized, bearer, get_with, login, try_login, with_users};
use crate::harness::{Flags, Proxy, SOON};

const STATIC: &str = "0123456789abcdef0123456789abcdef";

/// Every method and path in `/list`, filled in with an existing node and dead letter.
async fn routes(proxy: &Proxy, node: SocketAddr, letter: u64) -> Vec<(String, String)> {
    let text = get(proxy.api, "/list").await.text();
    let lines = text.lines().filter(|line| line.starts_with(|first: char| first.is_ascii_uppercase()));
    let words = lines.map(|line| line.split_whitespace().collect::<Vec<_>>());
    let routes = words.filter(|words| words.get(1).is_some_and(|path| path.starts_with('/')));
    let fill = |segment: &str| match segment {
        ":host" => node.ip().to_string(),
        ":port" => node.port().to_string(),
        ":sequence" => letter.to_string(),
        ":node" => node.to_string(),
        ":token" => "0".repeat(64),
        word => word.to_owned(),
    };
    let filled = |path: &str| path.split('/').map(fill).collect::<Vec<_>>().join("/");
    routes.map(|words| (words[0].to_owned(), filled(words[1]))).collect()
}

/// Whether the path is public and needs no login.
fn is_open(path: &str) -> bool {
    ["/info", "/list", "/login", "/logout", "/metrics"]
        .into_iter()
        .any(|open| path == open || path.starts_with(&format!("{open}/")))
}

fn call(method: &str, path: &str) -> Ask {
    let query = match path.rsplit('/').next() {
        Some("sync") => "?from=start",
        Some("clone") => "?from=127.0.0.1:9",
        _ => "",
    };
    let body = if path == "/nodes" { r#"[{"host":"h","port":1}]"# } else { r#"{"priority":9}"# };
    ask(method, &format!("{path}{query}")).body(if method == "PUT" { body } else { "" })
}

/// A snapshot of everything that the API reports about nodes and writes.
async fn state(proxy: &Proxy, token: &str) -> Vec<String> {
    let mut all = Vec::new();
    for target in ["/nodes", "/queues", "/updates", "/dead-letters", "/divergences"] {
        let answer = get_with(proxy, target, token).await;
        assert_eq!(answer.status, 200, "{target}");
        let mut data = answer.json()["data"].take();
        // This age changes between snapshots.
        data["results"].as_array_mut().unwrap().iter_mut().for_each(|row| {
            row.as_object_mut().unwrap().remove("oldest_seconds");
        });
        all.push(data.to_string());
    }
    all
}

/// Gives the second node state to lose: it is in maintenance with one pending write and one dead letter.
/// Returns the dead letter's sequence.
async fn put_at_stake(proxy: &Proxy, nodes: &[RecorderNode], token: &str) -> u64 {
    let sick = &nodes[1];
    sick.rule(Rule::new(Act::Status(503)).writes().path("/poison"));
    assert_eq!(proxy.put("/poison", "x").await.status, 200);
    let letter = eventually("a dead letter", SOON, async || {
        // Failures count only while other writes succeed and show that the node is healthy.
        proxy.put("/fine", "x").await;
        get_with(proxy, "/dead-letters", token).await.json()["data"]["results"][0]["sequence"].as_u64()
    })
    .await;
    let pending = async || {
        let queues = get_with(proxy, "/queues", token).await.json();
        let all = queues["data"]["results"].as_array()?;
        let of = |node: &RecorderNode| {
            all.iter().find(|queue| queue["node"] == node.addr().to_string())?["pending"].as_u64()
        };
        Some([of(&nodes[0])?, of(sick)?])
    };
    eventually("the rest to be delivered", SOON, async || (pending().await? == [0, 0]).then_some(())).await;
    let target = format!("/nodes/{}/{}", sick.addr().ip(), sick.addr().port());
    let rest = bearer(ask("PUT", &target).body(r#"{"maintenance":true}"#), token);
    assert_eq!(rest.of(proxy.api).await.status, 202);
    assert_eq!(proxy.put("/waits", "x").await.status, 200);
    eventually("one to wait", SOON, async || (pending().await? == [0, 1]).then_some(())).await;
    letter
}

/// Asserts that each route answers 401 to each of the `wrong` headers, and that nothing changes.
async fn assert_closed(proxy: &Proxy, routes: &[(String, String)], wrong: &[(&str, String)], token: &str) {
    let before = state(proxy, token).await;
    for (method, path) in routes {
        for (header, value) in wrong {
            let answer = call(method, path).header(header, value).of(proxy.api).await;
            assert_unauthorized(&answer, &format!("{method} {path} with {header}: {value}"));
        }
    }
    assert_eq!(state(proxy, token).await, before, "nothing has changed");
}

const GIVE_UP_SOON: [&str; 4] = ["--max-attempts", "1", "--retry-max", "20ms"];

#[tokio::test]
async fn every_route_but_the_open_ones_asks_for_a_login_and_changes_nothing_without() {
    let nodes = RecorderNode::start_many(2);
    let expired = {
        let short = TempDir::new();
        let proxy = with_users(&short, "auth.expiration = \"1s\"").start_in(short).await;
        let token = login(&proxy, ALICE).await;
        eventually("the token to expire", SOON, async || {
            (get(proxy.api, &format!("/login/{token}")).await.status == 401).then_some(())
        })
        .await;
        assert_unauthorized(&get_with(&proxy, "/nodes", &token).await, "expired");
        token
    };
    let dir = TempDir::new();
    let proxy = with_users(&dir, "").nodes(&nodes).and(&GIVE_UP_SOON).start_in(dir).await;
    let token = login(&proxy, ALICE).await;
    let letter = put_at_stake(&proxy, &nodes, &token).await;
    let mut routes = routes(&proxy, nodes[1].addr(), letter).await;
    routes.retain(|(_, path)| !is_open(path));
    assert!(routes.len() > 20 && routes.iter().any(|(method, _)| method == "DELETE"), "{routes:?}");
    let wrong = [
        ("X-Nothing", "x".to_owned()),
        ("Authorization", format!("Bearer {}", "0".repeat(64))),
        ("Authorization", format!("Bearer {expired}")),
        ("Authorization", format!("Basic {token}")),
        ("Authorization", token.clone()),
        ("Cookie", format!("spawn={expired}")),
        ("Cookie", format!("other={token}")),
        ("X-Api-Token", token.clone()),
    ];
    assert_closed(&proxy, &routes, &wrong, &token).await;
    // Unauthenticated callers get no validation errors either.
    for target in ["/nodes/h/abc", "/updates/x", "/updates?limit=0"] {
        assert_unauthorized(&get(proxy.api, target).await, target);
    }
    for (method, path) in routes.iter().filter(|(method, path)| method == "GET" && path != "/events") {
        assert_eq!(bearer(call(method, path), &token).of(proxy.api).await.status, 200, "{path}");
    }
}

#[tokio::test]
async fn every_route_that_changes_something_asks_for_a_configured_token() {
    let nodes = RecorderNode::start_many(2);
    let dir = TempDir::new();
    let file = dir.write("token", STATIC);
    let flags = Flags::new().nodes(&nodes).and(&GIVE_UP_SOON);
    let proxy = flags.and(&["--api-token-file", &file.to_string_lossy()]).start_in(dir).await;
    let letter = put_at_stake(&proxy, &nodes, STATIC).await;
    let mut routes = routes(&proxy, nodes[1].addr(), letter).await;
    routes.retain(|(method, path)| method != "GET" && !is_open(path));
    assert!(routes.len() > 10, "{routes:?}");
    let guest = login(&proxy, ("anybody", "anything")).await;
    let wrong = [
        ("X-Nothing", "x".to_owned()),
        ("Authorization", "Bearer wrong".to_owned()),
        ("Authorization", format!("Bearer {}", &STATIC[1..])),
        ("Authorization", format!("Basic {STATIC}")),
        ("Authorization", format!("Bearer {guest}")),
        ("Cookie", format!("spawn={STATIC}")),
    ];
    assert_closed(&proxy, &routes, &wrong, STATIC).await;
    // With the token every route passes authorization, though it may fail for other reasons.
    for (method, path) in &routes {
        let answer = bearer(call(method, path), STATIC).of(proxy.api).await;
        assert!(![401, 403].contains(&answer.status), "{method} {path}: {}", answer.text());
    }
}

#[tokio::test]
async fn public_routes_need_no_login() {
    let dir = TempDir::new();
    let proxy = with_users(&dir, "").start_in(dir).await;
    // The proxy starts listening shortly before it is ready.
    eventually("it to be ready", SOON, async || {
        (get(proxy.api, "/readyz").await.status == 200).then_some(())
    })
    .await;
    for target in
        ["/livez", "/readyz", "/healthz", "/metrics", "/version", "/info", "/list", "/list/nodes/set"]
    {
        assert_eq!(get(proxy.api, target).await.status, 200, "{target}");
    }
    for target in ["/metrics?format=table", "/metrics?format=json"] {
        assert_eq!(get(proxy.api, target).await.status, 200, "{target}");
    }
    for target in ["/nodes", "/nodes/h/1", "/queues/h:1", "/login", "/login/x", "/logout/x", "/events"] {
        assert_eq!(ask("OPTIONS", target).of(proxy.api).await.status, 200, "{target}");
    }
    assert_eq!(get(proxy.api, "/nope").await.status, 404);
    assert_unauthorized(&ask("PATCH", "/nodes").of(proxy.api).await, "a method that there is not");
}

#[tokio::test]
async fn a_login_opens_an_api_that_listens_everywhere_and_the_static_token_still_does() {
    let dir = TempDir::new();
    let file = dir.write("token", STATIC);
    let flags = with_users(&dir, "").and(&["--api-host", "0.0.0.0"]);
    let proxy = flags.and(&["--api-token-file", &file.to_string_lossy()]).start_in(dir).await;
    let put = || ask("PUT", "/nodes/h/1").body("{}");
    assert_unauthorized(&put().of(proxy.api).await, "nobody");
    let token = login(&proxy, ALICE).await;
    assert_eq!(bearer(put(), &token).of(proxy.api).await.status, 201);
    assert_eq!(bearer(put(), STATIC).of(proxy.api).await.status, 202);
    assert_eq!(get_with(&proxy, "/nodes", STATIC).await.status, 200);
    // With a login, a page served under a host name may make changes too.
    let page = bearer(put(), &token).header("Host", "spawn.example").header("Origin", "http://spawn.example");
    assert_eq!(page.of(proxy.api).await.status, 202);
    let foreign = bearer(put(), &token).header("Origin", "http://evil.example");
    assert_eq!(foreign.of(proxy.api).await.status, 403);
    let info = get_with(&proxy, "/info", &token).await.json();
    assert_eq!(info["auth"], serde_json::json!({ "type": "users", "user": "alice", "token": true }));
    assert_eq!(get(proxy.api, "/info").await.json()["auth"]["user"], serde_json::Value::Null);
}

#[tokio::test]
async fn a_guest_gets_a_token_that_opens_nothing_more() {
    let proxy = Flags::new().and(&["--api-host", "0.0.0.0"]).start().await;
    let answer = try_login(&proxy, ("anybody", "anything")).await;
    let token = answer.json()["token"].as_str().unwrap().to_owned();
    let info = get(proxy.api, &format!("/login/{token}")).await;
    assert_eq!((info.status, &info.json()["info"]["UID"]), (200, &"anybody".into()));
    assert_eq!(get(proxy.api, "/nodes").await.status, 200);
    let put = bearer(ask("PUT", "/nodes/h/1").body("{}"), &token).of(proxy.api).await;
    assert_eq!(put.status, 403, "{}", put.text());
    let by_cookie = ask("PUT", "/nodes/h/1").body("{}").header("Cookie", format!("spawn={token}"));
    assert_eq!(by_cookie.of(proxy.api).await.status, 403);
    let secured = TempDir::new();
    let file = secured.write("token", STATIC);
    let proxy = Flags::new().and(&["--api-token-file", &file.to_string_lossy()]).start_in(secured).await;
    let token = login(&proxy, ("anybody", "anything")).await;
    assert_unauthorized(&bearer(ask("PUT", "/nodes/h/1").body("{}"), &token).of(proxy.api).await, "a guest");
}

#[tokio::test]
async fn a_cookie_changes_things_from_our_own_page_alone() {
    let dir = TempDir::new();
    let proxy = with_users(&dir, "api.cors-origin = \"*\"").start_in(dir).await;
    let token = login(&proxy, ALICE).await;
    let own = format!("http://{}", proxy.api);
    let put = |headers: &[(&str, &str)]| {
        let cookie = ask("PUT", "/nodes/h/1").body("{}").header("Cookie", format!("a=b; spawn={token}"));
        headers.iter().fold(cookie, |ask, (name, value)| ask.header(name, value)).of(proxy.api)
    };
    for refused in [
        &[][..],
        &[("Origin", "http://evil.example")],
        &[("Origin", "null")],
        &[("Sec-Fetch-Site", "cross-site")],
        &[("Origin", &own), ("Sec-Fetch-Site", "same-site")],
        &[("Origin", "http://evil.example"), ("Sec-Fetch-Site", "same-origin")],
    ] {
        let answer = put(refused).await;
        assert_eq!(answer.status, 403, "{refused:?}: {}", answer.text());
    }
    assert_eq!(get_with(&proxy, "/nodes", &token).await.json()["data"]["total"], 0);
    assert_eq!(put(&[("Origin", &own)]).await.status, 201);
    assert_eq!(put(&[("Origin", &own), ("Sec-Fetch-Site", "same-origin")]).await.status, 202);
    let read = ask("GET", "/nodes").header("Cookie", format!("spawn={token}")).of(proxy.api).await;
    assert_eq!(read.json()["data"]["total"], 1);
    // Cross-origin pages cannot log a user in or out unless their origin is allowed.
    let dir = TempDir::new();
    let proxy = with_users(&dir, "").start_in(dir).await;
    let token = login(&proxy, ALICE).await;
    let foreign = super::login_of(ALICE).header("Origin", "http://evil.example").of(proxy.api).await;
    assert_eq!((foreign.status, foreign.header("set-cookie")), (403, None));
    let cookie = format!("spawn={token}");
    let out = ask("DELETE", "/logout/cookie").header("Cookie", &cookie);
    assert_eq!(out.header("Origin", "http://evil.example").of(proxy.api).await.status, 403);
    assert_eq!(get_with(&proxy, "/nodes", &token).await.status, 200);
}
