//! Calls an API as another user of this host.

use std::net::SocketAddr;

use tokio::process::Command;

/// The id of a user who has no account.
pub const STRANGER: u32 = 4711;

/// Sends a request with the body `{}` as this user. Returns the status, and what came of the body within 2 s.
pub async fn call(uid: u32, api: SocketAddr, method: &str, target: &str) -> (u16, String) {
    crate::needs::root();

    let mut curl = Command::new("curl");
    curl.args(["--silent", "--noproxy", "*", "--max-time", "2", "--write-out", "\n%{http_code}"]);
    curl.args(["--request", method, "--data", "{}", &format!("http://{api}{target}")]);
    let output = curl.uid(uid).gid(uid).output().await.expect("this test needs curl");

    let text = String::from_utf8_lossy(&output.stdout);
    let (body, status) = text.rsplit_once('\n').expect("curl prints the status");
    (status.parse().expect("a status"), body.to_owned())
}
