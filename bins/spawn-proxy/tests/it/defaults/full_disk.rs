//! A write goes out only when the log has that on record, or else a crash would repeat it unnoticed.

use rustix::process::{Pid, Resource, Rlimit, prlimit};
use testkit::{Program, TempDir, eventually};

use super::{counters, writes};
use crate::copies::service::Service;
use crate::copies::three;
use crate::harness::{ProxyProcess, SOON};

/// A limit on the size of files fails writes as a full disk does, if its signal is ignored. It needs no root.
async fn start_with_limitable_files(copies: &[Service]) -> ProxyProcess {
    let dir = TempDir::new();
    let program = Program::new("sh")
        .args(["-c", r#"trap "" XFSZ; exec "$0" "$@""#, env!("CARGO_BIN_EXE_spawn-proxy")])
        .args(["--log-format=json", "--host=127.0.0.1", "--port=0", "--api-port=0"])
        .args(copies.iter().map(|copy| format!("--node={}", copy.addr)))
        .arg("--data-dir")
        .arg(dir.join("data"));
    ProxyProcess::of(program.start(), dir).await
}

fn limit_files(proxy: &ProxyProcess, bytes: Option<u64>) {
    let pid = Pid::from_raw(proxy.process.pid().try_into().unwrap());
    prlimit(pid, Resource::Fsize, Rlimit { current: bytes, maximum: None }).unwrap();
}

#[tokio::test]
async fn deliveries_wait_while_the_log_cannot_be_written() {
    let copies = three(false);
    let proxy = start_with_limitable_files(&copies).await;
    proxy.lose(&copies[2..]).await;
    for _ in 0..3 {
        assert_eq!(proxy.post("/counter", "").await.status, 200);
    }

    limit_files(&proxy, Some(0));
    copies[2].resume();
    eventually("the queue to say why it waits", SOON, async || {
        let queue = proxy.queue(copies[2].addr).await;
        queue["last_error"].as_str()?.contains("the update log cannot be written").then_some(())
    })
    .await;
    assert_eq!(copies[2].writes(), 0);
    assert_eq!(proxy.post("/counter", "").await.status, 503);
    assert_eq!(proxy.counter().await, 3);

    limit_files(&proxy, None);
    proxy.all_serve().await;
    assert_eq!((writes(&copies), counters(&copies)), ([3; 3], [3; 3]));
}
