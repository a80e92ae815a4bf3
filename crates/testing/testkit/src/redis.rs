//! A Redis server for one test.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use crate::port::free_port;
use crate::process::{Process, Program};
use crate::raw::Raw;
use crate::temp::TempDir;
use crate::wait::eventually;

/// Enough for each test that shares a server to have one.
pub(crate) const DATABASES: u32 = 1024;

/// A durable `redis-server` on a free port: append-only, fsync on every write, no eviction.
#[derive(Debug)]
pub struct RedisServer {
    addr: SocketAddr,
    process: Process,
    folder: TempDir,
}

impl RedisServer {
    /// Starts the server and waits until it responds.
    pub async fn start() -> Self {
        Self::start_in(TempDir::new()).await
    }

    /// Like `start`, with the existing data in `folder`.
    pub async fn start_in(folder: TempDir) -> Self {
        let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let port = addr.port().to_string();
        let process = Program::new("redis-server")
            .args(["--bind", "127.0.0.1", "--port", &port, "--save", "", "--daemonize", "no"])
            .args(["--appendonly", "yes", "--appendfsync", "always", "--maxmemory-policy", "noeviction"])
            .args(["--databases", &DATABASES.to_string()])
            .arg("--dir")
            .arg(folder.as_os_str())
            .start();
        let mut server = Self { addr, process, folder };
        server.answers().await;
        server
    }

    /// The listen address; valid even while the server is down.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// `redis://127.0.0.1:PORT`.
    pub fn url(&self) -> String {
        format!("redis://{}", self.addr)
    }

    /// The data directory.
    pub fn folder(&self) -> &Path {
        &self.folder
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

    async fn answers(&mut self) {
        eventually("redis-server to answer PING", Duration::from_secs(20), async || {
            if let Some(status) = self.process.exit_status() {
                // The port may have been taken while it was down; Redis reports that on stdout.
                panic!("redis-server ended with {status}: {:#?}", self.process.stdout());
            }
            let mut raw = Raw::try_connect(self.addr).await.ok()?;
            raw.send("PING\r\n").await;
            // Redis answers -LOADING while it replays its log.
            (raw.read_until(b"\r\n").await.ok()? == b"+PONG\r\n").then_some(())
        })
        .await;
    }
}
