//! Shared servers, and the program that starts them.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use testkit::{Program, Store};

fn with_stores(script: &str) -> Program {
    Program::new(env!("CARGO_BIN_EXE_with-stores")).args(["/bin/sh", "-c", script])
}

#[tokio::test]
async fn each_share_has_its_own_prefix() {
    let (one, other) = (Store::Etcd.share().await, Store::Etcd.share().await);
    assert_ne!(one.prefix(), other.prefix());
    assert_eq!(one.url(), format!("etcd://{}/{}", one.addr(), one.prefix()));
    let is_shared = std::env::var_os(Store::Etcd.variable()).is_some();
    assert_eq!(one.addr() == other.addr(), is_shared);
}

#[tokio::test]
async fn consul_etcd_redis_and_zookeeper_last_as_long_as_the_command() {
    let variables = Store::ALL.map(|store| format!("${}", store.variable())).join(" ");
    let script = format!("trap 'exit 7' TERM; echo at {variables} >&2; while sleep 0.1; do :; done");
    // Not the addresses of this run's own servers.
    let unset = |program: Program, store: &Store| program.env(store.variable(), "");
    let mut command = Store::ALL.iter().fold(with_stores(&script), unset).start();
    let line = command.logs("at 127.").await;
    let servers: Vec<SocketAddr> = line.split(' ').skip(1).map(|addr| addr.parse().unwrap()).collect();
    let listening = || servers.iter().filter(|addr| TcpStream::connect(addr).is_ok()).count();
    let before = listening();
    assert_eq!(command.stop().await.code(), Some(7));
    assert_eq!((before, listening()), (4, 0));
}

#[tokio::test]
async fn the_command_runs_although_servers_are_not_installed() {
    let mut command = with_stores("exit 3").env("PATH", "/nowhere").start();
    assert_eq!(command.ended(Duration::from_secs(60)).await.code(), Some(3));
}

#[tokio::test]
async fn a_killed_command_gives_128_plus_its_signal() {
    let mut command = with_stores("kill -KILL $$").env("PATH", "/nowhere").start();
    assert_eq!(command.ended(Duration::from_secs(60)).await.code(), Some(137));
}
