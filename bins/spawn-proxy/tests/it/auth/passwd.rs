//! The `passwd` subcommand, and errors in the auth settings.

use std::fs::Permissions;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output, Stdio};

use testkit::TempDir;

use super::{ALICE, entry, login, with_users};

fn passwd(arguments: &[&str], stdin: &str) -> Output {
    let mut child = Command::new(env!("CARGO_BIN_EXE_spawn-proxy"))
        .arg("passwd")
        .args(arguments)
        // `passwd` is used to create the users file, so it must work without one.
        .envs([("SPAWN_PROXY_AUTH", "users"), ("SPAWN_PROXY_AUTH_FILE", "/nonexistent/users.toml")])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // On a usage error the command may exit without reading stdin.
    let _ = child.stdin.take().unwrap().write_all(stdin.as_bytes());
    child.wait_with_output().unwrap()
}

fn check(content: &str) -> (Option<i32>, String) {
    let dir = TempDir::new();
    let file = dir.write("spawn.toml", content);
    let output =
        Command::new(env!("CARGO_BIN_EXE_spawn-proxy")).arg("-t").arg("--config").arg(file).output().unwrap();
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[tokio::test]
async fn what_passwd_prints_lets_its_user_in() {
    let printed = passwd(&["dora", "--memory", "64KiB", "--passes", "3"], "explore all\n");
    let text = String::from_utf8(printed.stdout).unwrap();
    assert!(printed.status.success() && printed.stderr.is_empty(), "{:?}", printed.stderr);
    assert!(
        text.starts_with("[[users]]\nname = \"dora\"\npassword-hash = \"$argon2id$v=19$m=64,t=3,p=1$"),
        "{text}"
    );
    let dir = TempDir::new();
    let flags = with_users(&dir, "");
    std::fs::write(dir.join("users.toml"), text).unwrap();
    let proxy = flags.start_in(dir).await;
    login(&proxy, ("dora", "explore all")).await;
    let usual = String::from_utf8(passwd(&["dora"], "explore all").stdout).unwrap();
    assert!(usual.contains("$argon2id$v=19$m=19456,t=2,p=1$"), "{usual}");
}

#[test]
fn passwd_refuses_invalid_names_passwords_and_options() {
    for (arguments, stdin, code, reason) in [
        (&["dora"][..], "", 1, "at least 8 characters"),
        (&["dora"], "short\n", 1, "at least 8 characters"),
        (&[""], "explore all\n", 2, "needs a name"),
        (&[], "explore all\n", 2, "name"),
        (&["dora", "--memory", "1KiB"], "explore all\n", 2, "memory"),
    ] {
        let output = passwd(arguments, stdin);
        let message = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {message}");
        assert!(message.contains(reason) && output.stdout.is_empty(), "{message}");
    }
}

#[test]
fn mistakes_in_the_settings_are_reported() {
    let dir = TempDir::new();
    let users = dir.write("users.toml", entry(ALICE) + &entry(ALICE));
    std::fs::set_permissions(&users, Permissions::from_mode(0o600)).unwrap();
    let open = dir.write("open.toml", entry(ALICE));
    std::fs::set_permissions(&open, Permissions::from_mode(0o666)).unwrap();
    let ldap = "auth.type = \"LDAP\"\n";
    for (content, reason) in [
        ("auth.type = \"users\"".to_owned(), "needs auth.file"),
        ("auth.type = \"password\"".to_owned(), "guest"),
        (
            format!("auth.type = \"users\"\nauth.file = {users:?}"),
            "users.toml:5: user 'alice' is listed twice",
        ),
        (format!("auth.type = \"users\"\nauth.file = {open:?}"), "others may write it"),
        (
            "auth.type = \"users\"\nauth.file = \"/nonexistent/u\"".to_owned(),
            "/nonexistent/u: cannot be read",
        ),
        (ldap.to_owned(), "needs auth.ldap.url"),
        (ldap.to_owned(), "needs auth.ldap.bind-dn"),
        (format!("{ldap}auth.ldap.url = \"http://h\""), "ldap://HOST:PORT"),
        (format!("{ldap}auth.ldap.url = \"ldap://h\"\nauth.ldap.bind-dn = \"uid=x\""), "has no {user}"),
        (
            format!("{ldap}auth.ldap.url = \"ldaps://[::1]\"\nauth.ldap.bind-dn = \"uid={{user}}\""),
            "needs a host name",
        ),
        (
            format!(
                "{ldap}auth.ldap.url = \"ldap://h\"\nauth.ldap.base = \"o=x\"\nauth.ldap.filter = \"(uid={{user}}\""
            ),
            "not an LDAP filter",
        ),
        (
            format!(
                "{ldap}auth.ldap.url = \"ldap://h\"\nauth.ldap.base = \"o=x\"\nauth.ldap.search-dn = \"cn=r\""
            ),
            "search-password-file",
        ),
        (
            format!("{ldap}auth.ldap.url = \"ldap://h\"\nauth.ldap.base = \"o=x\"\nauth.ldap.ca = {users:?}"),
            "certificate",
        ),
    ] {
        let (code, message) = check(&content);
        assert!(code == Some(78) && message.contains(reason), "{content}: {code:?} {message}");
    }
    let (code, message) = check(&format!("auth.file = {users:?}"));
    assert!(code == Some(0) && message.contains("is ignored while auth.type is guest"), "{message}");
}

#[test]
fn a_directory_of_an_older_file_is_understood() {
    let dir = TempDir::new();
    let older = r#"{"auth":{"type":"LDAP","expiration":30,"host":"ldap.example.invalid","port":389,
        "settings":{"base":"dc=example,dc=org","ssl":false,"filters":{"user":"(uid=%s)","group":"(memberUid=%s)"}}}}"#;
    let file = dir.write("spawn.conf", older);
    let checked = Command::new(env!("CARGO_BIN_EXE_spawn-proxy"))
        .args(["--config", &file.to_string_lossy(), "--print-config"])
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&checked.stdout).into_owned();
    assert!(checked.status.success(), "{}", String::from_utf8_lossy(&checked.stderr));
    assert!(printed.contains("(uid={user})") && printed.contains("(memberUid={user})"), "{printed}");
}
