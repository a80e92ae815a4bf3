//! Authentication: logins, access control and rate limits.

mod access;
mod directory;
mod limits;
mod passwd;
mod reload;
mod tokens;

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use argon2::Params;
use serde_json::{Value, json};
use spawn_proxy::auth::users::hash;
use testkit::TempDir;
use testkit::http::{Ask, Response, ask};

use crate::harness::{Flags, Proxy};

pub(crate) const ALICE: (&str, &str) = ("alice", "wonderland");
const BOB: (&str, &str) = ("bob", "can we fix it?");

/// An entry for the users file, with a cheap password hash.
fn entry((name, password): (&str, &str)) -> String {
    let params = Params::new(8, 1, 1, None).unwrap();
    format!("[[users]]\nname = {name:?}\npassword-hash = \"{}\"\n", hash(password, &params).unwrap())
}

/// Writes the users file with mode 0600.
fn write_users(dir: &TempDir, users: &[(&str, &str)]) -> PathBuf {
    let path = dir.write("users.toml", users.iter().copied().map(entry).collect::<String>());
    std::fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
    path
}

/// Flags for a proxy with a users file and these extra configuration lines.
pub(crate) fn with_users(dir: &TempDir, lines: &str) -> Flags {
    let users = write_users(dir, &[ALICE, BOB]);
    configured(dir, &format!("auth.type = \"users\"\nauth.file = {users:?}\n{lines}\n"))
}

/// Flags of a proxy with this configuration.
fn configured(dir: &TempDir, content: &str) -> Flags {
    let file = dir.write("spawn.toml", content);
    Flags::new().and(&["--config", &file.to_string_lossy()])
}

pub(crate) fn login_of((name, password): (&str, &str)) -> Ask {
    let body = json!({ "username": name, "password": password }).to_string();
    ask("POST", "/login").header("Content-Type", "application/json").body(body)
}

async fn try_login(proxy: &Proxy, who: (&str, &str)) -> Response {
    login_of(who).of(proxy.api).await
}

/// Logs in and returns the token.
async fn login(proxy: &Proxy, who: (&str, &str)) -> String {
    let answer = try_login(proxy, who).await;
    assert_eq!(answer.status, 200, "{}", answer.text());
    answer.json()["token"].as_str().expect("a token").to_owned()
}

fn bearer(ask: Ask, token: &str) -> Ask {
    ask.header("Authorization", format!("Bearer {token}"))
}

async fn get_with(proxy: &Proxy, target: &str, token: &str) -> Response {
    bearer(ask("GET", target), token).of(proxy.api).await
}

/// Asserts a 401 in the format that clients rely on.
fn assert_unauthorized(answer: &Response, what: &str) {
    assert_eq!(answer.status, 401, "{what}: {}", answer.text());
    assert!(answer.header("www-authenticate").is_some_and(|value| value.starts_with("Bearer")), "{what}");
    let body = answer.json();
    let keys: Vec<_> = body.as_object().unwrap().keys().cloned().collect();
    assert_eq!(keys, ["error", "info", "message", "success"], "{what}");
    assert_eq!(
        (&body["error"], &body["message"], &body["success"]),
        (&json!(401), &json!("Not authorized"), &Value::Bool(false)),
        "{what}"
    );
}
