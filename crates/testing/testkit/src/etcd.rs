//! An etcd server for one test.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use crate::http;
use crate::port::free_port;
use crate::process::{Process, Program};
use crate::temp::TempDir;
use crate::wait::eventually;

/// A single-node `etcd` on free ports. Its data survives a restart.
#[derive(Debug)]
pub struct EtcdServer {
    addr: SocketAddr,
    process: Process,
    folder: TempDir,
}

impl EtcdServer {
    /// Starts the server and waits until it responds. Panics if `etcd` is not installed (Debian:
    /// etcd-server).
    pub async fn start() -> Self {
        crate::needs::extra("etcd");
        let folder = TempDir::new();
        let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let (client, peer) = (format!("http://{addr}"), format!("http://127.0.0.1:{}", free_port()));
        let process = Program::new("etcd")
            .args(["--name", "one", "--initial-cluster", &format!("one={peer}"), "--data-dir"])
            .arg(folder.join("data"))
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .start();
        let mut server = Self { addr, process, folder };
        server.answers().await;
        server
    }

    /// The client address; valid even while the server is down.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// `etcd://127.0.0.1:PORT`.
    pub fn url(&self) -> String {
        format!("etcd://{}", self.addr)
    }

    /// The process, for killing, suspending and resuming it.
    pub fn process(&mut self) -> &mut Process {
        &mut self.process
    }

    /// Restarts the server with the same port and data, killing it first if needed.
    pub async fn restart(&mut self) {
        self.process.restart();
        self.answers().await;
    }

    /// Restarts the server on the same port with its data wiped.
    pub async fn restart_empty(&mut self) {
        self.process.kill9();
        std::fs::remove_dir_all(self.folder.join("data")).expect("etcd's data can be removed");
        self.restart().await;
    }

    async fn answers(&mut self) {
        eventually("etcd to have a leader", Duration::from_secs(20), async || {
            self.process.assert_alive();
            let answer = http::ask("GET", "/health").try_of(self.addr).await.ok()?;
            answer.text().contains("true").then_some(())
        })
        .await;
    }
}
