//! What the proxy says when it cannot translate.

use std::net::SocketAddr;

use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use crate::harness::Flags;

/// A node that generates values, in an answer of the kind that the path names.
async fn node() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut lines = BufReader::new(&mut stream).lines();
            let Ok(Some(first)) = lines.next_line().await else { continue };
            while lines.next_line().await.is_ok_and(|line| line.is_some_and(|line| !line.is_empty())) {}
            let id = || (0..24).map(|_| rand::random_range('a'..='z')).collect::<String>();
            let (header, body) = match first.split(' ').nth(1).unwrap() {
                "/large" => ("", json!({"id": id(), "padding": " ".repeat(1 << 20)})),
                "/compressed" => ("Content-Encoding: gzip\r\n", json!({})),
                "/uri" => ("", json!({"content_uri": format!("mxc://example.test/{}", id())})),
                "/unnamed" => ("", json!(id())),
                "/list" => ("", json!({"ids": [id(), id()]})),
                _ => ("", json!({})),
            };
            let answer = format!("HTTP/1.1 200 OK\r\nConnection: close\r\n{header}\r\n{body}");
            let _ = stream.write_all(answer.as_bytes()).await;
        }
    });
    addr
}

#[tokio::test]
async fn what_cannot_be_learnt_is_said_once() {
    for (path, problem, advice) in [
        ("/large", "response that is too large", "standby-runner"),
        ("/compressed", "a compressed response", "standby-runner"),
        ("/uri", "content_uri", "translate.fields"),
        ("/unnamed", "no setting can translate", "standby-runner"),
        ("/list", "cannot be told apart", "standby-runner"),
    ] {
        let flags = Flags::new().node(node().await).node(node().await).node(node().await);
        let mut proxy = flags.and(&["--mode", "primary"]).spawn().await;
        for _ in 0..3 {
            assert_eq!(proxy.post(path, "").await.status, 200);
        }
        assert!(proxy.process.logs(problem).await.contains(advice), "{path}");
        assert_eq!(proxy.process.log().iter().filter(|line| line.contains(problem)).count(), 1, "{path}");
    }
}
