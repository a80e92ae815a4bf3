//! `/login` and `/logout`, compatible with clients of the legacy proxy.

use serde_json::{Value, json};
use testkit::http::{ask, get};
use testkit::{Raw, TempDir, eventually};

use super::{ALICE, BOB, assert_unauthorized, get_with, login, try_login, with_users};
use crate::harness::{Flags, SOON};

#[tokio::test]
async fn a_token_is_given_shown_and_ended() {
    let dir = TempDir::new();
    let mut proxy = with_users(&dir, "log-level = \"debug\"\nauth.expiration = 5").spawn_in(dir).await;
    let answer = try_login(&proxy, ALICE).await;
    let body = answer.text();
    let token = answer.json()["token"].as_str().unwrap().to_owned();
    assert_eq!(body, format!(r#"{{"success":true,"token":"{token}"}}"#));
    assert!(token.len() == 64 && token.bytes().all(|byte| byte.is_ascii_hexdigit()), "{token}");
    assert_eq!(answer.header("content-type"), Some("application/json"));
    let cookie = format!("spawn={token}; Path=/; Max-Age=300; HttpOnly; SameSite=Strict");
    assert_eq!(answer.header("set-cookie"), Some(cookie.as_str()), "minutes, without Secure on plain HTTP");
    assert_eq!(answer.header("cache-control"), Some("no-store"));

    let shown = get(proxy.api, &format!("/login/{token}")).await;
    let info =
        r#"{"info":{"UID":"alice","Name":{"First":"","Last":""},"Email":"","Groups":null},"success":true}"#;
    assert_eq!((shown.status, shown.text().as_str()), (200, info));
    let by_cookie = ask("GET", "/login/cookie").header("Cookie", format!("spawn={token}"));
    assert_eq!(by_cookie.of(proxy.api).await.text(), info);
    assert_unauthorized(&get(proxy.api, "/login/cookie").await, "no cookie");
    let other = get(proxy.api, &format!("/login/{}", "0".repeat(64))).await;
    assert_unauthorized(&other, "another token");
    assert_eq!(other.json()["info"], "Token is not valid");
    let bad = get(proxy.api, "/login/no-token").await;
    assert_eq!((bad.status, &bad.json()["success"]), (400, &Value::Bool(false)));

    let out = ask("DELETE", &format!("/logout/{token}")).of(proxy.api).await;
    assert_eq!((out.status, out.text().as_str()), (200, r#"{"success":true}"#));
    assert!(
        out.header("set-cookie")
            .is_some_and(|cookie| cookie.starts_with("spawn=; ") && cookie.contains("Max-Age=0"))
    );
    assert_unauthorized(&get_with(&proxy, "/nodes", &token).await, "after logout");
    let again = ask("DELETE", &format!("/logout/{token}")).of(proxy.api).await;
    assert_unauthorized(&again, "logout again");
    assert_eq!(again.json()["info"], "User has not logged in");

    let second = login(&proxy, ALICE).await;
    let out = ask("DELETE", "/logout/cookie").header("Cookie", format!("spawn={second}"));
    assert_eq!(out.of(proxy.api).await.status, 200);
    assert_unauthorized(&get_with(&proxy, "/nodes", &second).await, "after logout by cookie");

    proxy.process.logs("logged out").await;
    let log = proxy.process.log().join("\n");
    for secret in [&token, &second, ALICE.1] {
        assert!(!log.contains(secret), "{log}");
    }
}

#[tokio::test]
async fn names_and_passwords_come_as_json_or_as_a_form() {
    let dir = TempDir::new();
    let proxy = with_users(&dir, "auth.attempts = 100").start_in(dir).await;
    let post = |media: &str, body: &str| {
        ask("POST", "/login").header("Content-Type", media).body(body).of(proxy.api)
    };
    let json = json!({ "username": BOB.0, "password": BOB.1 }).to_string();
    for media in
        ["application/json", "application/json; charset=utf-8", "Application/JSON;charset=ISO-8859-1"]
    {
        assert_eq!(post(media, &json).await.status, 200, "{media}");
    }
    let form = "password=can+we+fix+it%3F&username=bob";
    assert_eq!(post("application/x-www-form-urlencoded; charset=utf-8", form).await.status, 200);
    for (media, body) in
        [("application/json", form), ("text/plain", json.as_str()), ("application/json", "{}"), ("a/b", "")]
    {
        let refused = post(media, body).await;
        assert_unauthorized(&refused, body);
        assert_eq!(refused.json()["info"], "Username/Password is required");
    }
    // Credentials in the query are rejected: they would end up in intermediaries' logs.
    let query = ask("POST", "/login?username=alice&password=wonderland").of(proxy.api).await;
    assert_unauthorized(&query, "by query");
    for wrong in
        [("alice", "Wonderland"), ("Alice", "wonderland"), ("nobody", "wonderland"), ("bob", "wonderland")]
    {
        let refused = try_login(&proxy, wrong).await;
        assert_unauthorized(&refused, wrong.0);
        assert_eq!(
            (&refused.json()["info"], refused.header("set-cookie")),
            (&json!("Username or password is wrong"), None)
        );
    }
    let large = ask("POST", "/login").body("x".repeat(20_000)).of(proxy.api).await;
    assert_eq!(large.status, 413);
}

#[tokio::test]
async fn events_end_with_the_login() {
    let dir = TempDir::new();
    let proxy = with_users(&dir, "").start_in(dir).await;
    let token = login(&proxy, ALICE).await;
    let mut stream = Raw::connect(proxy.api).await;
    stream.send(format!("GET /events HTTP/1.1\r\nHost: h\r\nAuthorization: Bearer {token}\r\n\r\n")).await;
    stream.read_until(b"text/event-stream").await.unwrap();
    assert_eq!(ask("DELETE", &format!("/logout/{token}")).of(proxy.api).await.status, 200);
    // The terminating chunk.
    let ended = tokio::time::timeout(SOON, stream.read_until(b"0\r\n\r\n")).await;
    assert!(ended.is_ok_and(|read| read.is_ok()), "the stream goes on after its login");
}

#[tokio::test]
async fn many_logins_at_once_end_nothing() {
    let proxy = Flags::new().start().await;
    let logins = (0..64).map(|number| {
        let (name, addr) = (format!("guest{number}"), proxy.api);
        tokio::spawn(async move { super::login_of((&name, "x")).of(addr).await.json()["token"].clone() })
    });
    let mut tokens = std::collections::HashSet::new();
    for login in logins.collect::<Vec<_>>() {
        tokens.insert(login.await.unwrap().as_str().unwrap().to_owned());
    }
    assert_eq!(tokens.len(), 64);
    for token in &tokens {
        assert_eq!(get(proxy.api, &format!("/login/{token}")).await.status, 200);
    }
}

#[tokio::test]
async fn there_are_only_so_many_logins_at_once() {
    let dir = TempDir::new();
    let proxy = with_users(&dir, "auth.max-sessions = 2").start_in(dir).await;
    let bob = login(&proxy, BOB).await;
    let first = login(&proxy, ALICE).await;
    let second = login(&proxy, ALICE).await;
    assert_unauthorized(&get_with(&proxy, "/nodes", &first).await, "the older one of the same user");
    eventually("the others to hold", SOON, async || {
        let both =
            (get_with(&proxy, "/nodes", &second).await.status, get_with(&proxy, "/nodes", &bob).await.status);
        (both == (200, 200)).then_some(())
    })
    .await;
}
