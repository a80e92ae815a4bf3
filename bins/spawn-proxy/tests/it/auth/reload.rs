//! SIGHUP reloads the users file and the token file.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

use testkit::http::get;
use testkit::{Raw, TempDir, eventually};

use super::{ALICE, BOB, assert_unauthorized, get_with, login, try_login, with_users, write_users};
use crate::harness::{ProxyProcess, SOON};

/// Sends SIGHUP and waits for the reload.
async fn reload(proxy: &ProxyProcess) {
    let count = async || {
        let text = get(proxy.api, "/metrics").await.text();
        let line = text.lines().find(|line| line.starts_with("config_reloads_total ")).expect("a counter");
        line.rsplit(' ').next().and_then(|number| number.parse::<u64>().ok()).expect("a number")
    };
    let before = count().await;
    proxy.process.hup();
    eventually("the reload", SOON, async || (count().await > before).then_some(())).await;
}

#[tokio::test]
async fn a_user_that_is_gone_or_has_another_password_is_out_at_once() {
    const CAROL: (&str, &str) = ("carol", "a christmas carol");
    let dir = TempDir::new();
    let flags = with_users(&dir, "");
    write_users(&dir, &[ALICE, BOB, CAROL]);
    let proxy = flags.spawn_in(dir).await;
    let [alice, bob, carol] =
        [login(&proxy, ALICE).await, login(&proxy, BOB).await, login(&proxy, CAROL).await];
    // Carol's entry is copied: a fresh hash of the same password would end her session too.
    let text = std::fs::read_to_string(proxy.dir.join("users.toml")).unwrap();
    let kept = text.split_inclusive("[[users]]\n").collect::<Vec<_>>();
    let changed = format!("[[users]]\n{}{}", kept[3], super::entry(("alice", "through the glass")));
    std::fs::write(proxy.dir.join("users.toml"), changed).unwrap();
    reload(&proxy).await;
    assert_unauthorized(&get_with(&proxy, "/nodes", &alice).await, "another password");
    assert_unauthorized(&get_with(&proxy, "/nodes", &bob).await, "removed");
    assert_eq!(get_with(&proxy, "/nodes", &carol).await.status, 200);
    assert_unauthorized(&try_login(&proxy, ALICE).await, "the old password");
    assert_unauthorized(&try_login(&proxy, BOB).await, "removed");
    login(&proxy, ("alice", "through the glass")).await;
}

#[tokio::test]
async fn a_bad_file_leaves_everybody_where_they_are() {
    let dir = TempDir::new();
    let mut proxy = with_users(&dir, "").spawn_in(dir).await;
    let token = login(&proxy, ALICE).await;
    let users = proxy.dir.join("users.toml");
    let good = std::fs::read_to_string(&users).unwrap();
    std::fs::write(&users, format!("{good}\n[[users]]\nname = \"eve\"\npassword-hash = \"plain\"\n"))
        .unwrap();
    reload(&proxy).await;
    let line = good.lines().count() + 4;
    proxy.process.logs(&format!("users.toml:{line}: password-hash is not an argon2id hash")).await;
    std::fs::write(&users, &good).unwrap();
    std::fs::set_permissions(&users, Permissions::from_mode(0o666)).unwrap();
    reload(&proxy).await;
    proxy.process.logs("others may write it").await;
    assert_eq!(get_with(&proxy, "/nodes", &token).await.status, 200);
    login(&proxy, BOB).await;
}

#[tokio::test]
async fn another_token_counts_from_the_reload_on() {
    const OLD: &str = "the-old-one-of-sixteen";
    const NEW: &str = "the-new-one-of-sixteen";
    let dir = TempDir::new();
    let file = dir.write("token", OLD);
    let flags = with_users(&dir, "").and(&["--api-token-file", &file.to_string_lossy()]);
    let proxy = flags.spawn_in(dir).await;
    let mut events = Raw::connect(proxy.api).await;
    events.send(format!("GET /events HTTP/1.1\r\nHost: h\r\nAuthorization: Bearer {OLD}\r\n\r\n")).await;
    let mut stream = events.read_until(b"\r\n\r\n").await.unwrap();
    std::fs::write(&file, NEW).unwrap();
    assert_eq!(get_with(&proxy, "/nodes", OLD).await.status, 200, "until then");
    reload(&proxy).await;
    assert_unauthorized(&get_with(&proxy, "/nodes", OLD).await, "the old token");
    assert_eq!(get_with(&proxy, "/nodes", NEW).await.status, 200);
    stream.extend(events.read_to_end().await);
    assert!(String::from_utf8_lossy(&stream).starts_with("HTTP/1.1 200"), "and it has ended");
}
