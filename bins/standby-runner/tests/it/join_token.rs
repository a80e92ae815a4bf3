//! How `join` gets its token. The inviting machine is a port that never responds, so nothing is changed.

use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::process::Stdio;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sha2::{Digest, Sha256};
use testkit::TempDir;
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::time::timeout;

const PATIENCE: Duration = Duration::from_secs(60);

fn token_for(port: u16) -> String {
    let secret = [7; 16];
    let expires = u64::from(u32::MAX).to_be_bytes();
    let content = [&secret[..], &expires, &port.to_be_bytes(), &Ipv4Addr::LOCALHOST.octets()].concat();

    let checksum = &Sha256::digest(&content)[..3];
    format!("muster1-{}", URL_SAFE_NO_PAD.encode([checksum, &content].concat()))
}

fn join(folder: &TempDir, words: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_standby-runner"));
    command.arg("join").args(words.split_whitespace()).current_dir(&**folder).kill_on_drop(true);
    command
}

#[tokio::test]
async fn however_the_token_is_given_it_is_not_in_the_arguments() {
    testkit::needs::root();

    for words in [
        "TOKEN --backup copy",
        "--backup copy -- TOKEN",
        "- --backup copy",
        "--token-file line --backup copy",
    ] {
        let inviter = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let token = token_for(inviter.local_addr().unwrap().port());
        let folder = TempDir::new();
        let line = folder.write("line", format!("standby-runner join {token}\n"));

        let mut command = join(&folder, &words.replace("TOKEN", &token));
        let child = command.stdin(File::open(line).unwrap()).spawn().unwrap();
        let _call = timeout(PATIENCE, inviter.accept()).await.expect(words);

        let arguments = fs::read_to_string(format!("/proc/{}/cmdline", child.id().unwrap())).unwrap();
        assert!(arguments.contains("--backup\0copy") && !arguments.contains(&token), "{arguments:?}");
    }
}

#[tokio::test]
async fn join_needs_exactly_one_token() {
    let folder = TempDir::new();
    for (words, code, text) in [
        ("", 2, "the token is missing"),
        ("- --token-file line", 2, "given twice"),
        ("-", 1, "standard input has no token"),
        ("--token-file nowhere", 1, "cannot read the token from nowhere"),
    ] {
        let output = join(&folder, words).stdin(Stdio::null()).output().await.unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(code) && said.contains(text), "`join {words}`: {said}");
    }
}
