//! Servers whose wall clock is set by a test.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::FileExt;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use testkit::{Process, Program, TempDir, eventually, free_port};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::LIMIT;

/// The start of the `Date` header in responses of etcd and Consul.
const DATE: &[u8] = b"\r\nDate: ";
const DATE_LENGTH: usize = "Sun, 06 Nov 1994 08:49:37 GMT".len();

/// A Redis with an adjustable clock, which persists its data like `testkit::RedisServer`.
pub(crate) struct ClockedRedis {
    addr: SocketAddr,
    process: Process,
    folder: TempDir,
    ahead: File,
}

impl ClockedRedis {
    pub(crate) async fn start() -> Self {
        let folder = TempDir::new();
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/support/clock.c");
        let library = folder.join("clock.so");
        let built = Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&library).status();
        assert!(built.is_ok_and(|status| status.success()), "cc builds {source}");
        let path = folder.write("ahead", 0_i64.to_ne_bytes());
        let ahead = File::options().write(true).open(&path).unwrap();
        std::fs::create_dir(folder.join("data")).unwrap();
        let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let process = Program::new("redis-server")
            .args(["--bind", "127.0.0.1", "--port", &addr.port().to_string(), "--save", ""])
            .args(["--appendonly", "yes", "--appendfsync", "always", "--dir"])
            .arg(folder.join("data"))
            .env("LD_PRELOAD", library)
            .env("CLOCK_AHEAD", path)
            .start();
        let server = Self { addr, process, folder, ahead };
        server.answers().await;
        server
    }

    pub(crate) fn addr(&self) -> SocketAddr {
        self.addr
    }

    pub(crate) fn set_clock(&self, ahead_ms: i64) {
        self.ahead.write_all_at(&(ahead_ms * 1_000_000).to_ne_bytes(), 0).unwrap();
    }

    pub(crate) async fn restart(&mut self, empty: bool) {
        self.process.kill9();
        if empty {
            std::fs::remove_dir_all(self.folder.join("data")).unwrap();
            std::fs::create_dir(self.folder.join("data")).unwrap();
        }
        self.process.restart();
        self.answers().await;
    }

    async fn answers(&self) {
        eventually("Redis to listen", LIMIT, async || TcpStream::connect(self.addr).await.ok()).await;
    }
}

/// A proxy that shifts the `Date` header of an HTTP server's responses, which is all that clients see of its
/// clock.
pub(crate) struct ClockedLink {
    addr: SocketAddr,
    ahead_s: Arc<AtomicI64>,
}

impl ClockedLink {
    /// Runs until the runtime shuts down.
    pub(crate) async fn to(target: SocketAddr) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let link = Self { addr: listener.local_addr().unwrap(), ahead_s: Arc::default() };
        let ahead_s = link.ahead_s.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(pass(client, target, ahead_s.clone()));
            }
        });
        link
    }

    pub(crate) fn addr(&self) -> SocketAddr {
        self.addr
    }

    pub(crate) fn set_clock(&self, ahead_ms: i64) {
        self.ahead_s.store(ahead_ms / 1000, Ordering::Relaxed);
    }
}

async fn pass(mut client: TcpStream, target: SocketAddr, ahead_s: Arc<AtomicI64>) -> std::io::Result<()> {
    let mut server = TcpStream::connect(target).await?;
    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();
    let answers = async {
        let mut buffer = vec![0; 64 << 10];
        loop {
            let length = from_server.read(&mut buffer).await?;
            if length == 0 {
                return Ok(());
            }
            set_date(&mut buffer[..length], ahead_s.load(Ordering::Relaxed));
            to_client.write_all(&buffer[..length]).await?;
        }
    };
    tokio::select! {
        copied = tokio::io::copy(&mut from_client, &mut to_server) => copied.map(drop),
        result = answers => result,
    }
}

fn set_date(answer: &mut [u8], ahead_s: i64) {
    let Some(at) = answer.windows(DATE.len()).position(|bytes| bytes == DATE) else { return };
    let Some(date) = answer[at + DATE.len()..].get_mut(..DATE_LENGTH) else { return };
    let parsed = httpdate::parse_http_date(std::str::from_utf8(date).unwrap()).unwrap();
    let by = Duration::from_secs(ahead_s.unsigned_abs());
    let set = if ahead_s < 0 { parsed - by } else { parsed + by };
    date.copy_from_slice(httpdate::fmt_http_date(set).as_bytes());
}
