//! ZooKeeper servers for one test.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::port::free_port;
use crate::process::{Process, Program};
use crate::temp::TempDir;
use crate::wait::eventually;

/// Debian's jar directory. ZooKeeper's manifest lists all its dependencies except a logger.
const JARS: &str = "/usr/share/java";
/// Environment variable that overrides the directory, to test another version.
const JARS_VARIABLE: &str = "ZOOKEEPER_JARS";

/// The component that a server starts, and logs, once it has loaded its data.
const READY: &str = "PrepRequestProcessor";

/// Timeout for a four-letter command.
const ANSWER: Duration = Duration::from_secs(1);

/// One ZooKeeper server on free ports, standalone or in an ensemble. Its data survives a restart.
#[derive(Debug)]
pub struct ZooKeeperServer {
    addr: SocketAddr,
    process: Process,
    folder: TempDir,
    id: usize,
    /// Whether it is standalone.
    alone: bool,
}

impl ZooKeeperServer {
    /// Starts a server with the usual 2 s tick, so sessions last at least 4 s, and waits until it responds.
    /// Panics if `java` or ZooKeeper is not installed (Debian: default-jre-headless, libzookeeper-java).
    pub async fn start() -> Self {
        Self::with_tick(Duration::from_secs(2)).await
    }

    /// Starts a server with this tick. Sessions last at least two ticks, and expire up to one tick late.
    pub async fn with_tick(tick: Duration) -> Self {
        let mut server = Self::launch(1, free_port(), tick, "");
        server.answers().await;
        server
    }

    /// Starts an ensemble of three servers.
    pub async fn ensemble(tick: Duration) -> Vec<Self> {
        let members: String = (1..=3)
            .map(|id| {
                let (peers, election) = (free_port(), free_port());
                format!("server.{id}=127.0.0.1:{peers}:{election}\n")
            })
            .collect();
        let more = format!("initLimit=20\nsyncLimit=10\n{members}");
        let mut servers: Vec<_> = (1..=3).map(|id| Self::launch(id, free_port(), tick, &more)).collect();
        for server in &mut servers {
            server.answers().await;
        }
        servers
    }

    fn launch(id: usize, port: u16, tick: Duration, more: &str) -> Self {
        let jars = std::env::var_os(JARS_VARIABLE).map_or_else(|| Path::new(JARS).to_owned(), PathBuf::from);
        let (jar, logger) = (jars.join("zookeeper.jar"), jars.join("slf4j-simple.jar"));
        assert!(
            jar.is_file(),
            "there is no ZooKeeper here (Debian: libzookeeper-java); scripts/test --all installs it"
        );
        let folder = TempDir::new();
        let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let configuration = format!(
            "tickTime={}\ndataDir={}\nclientPort={port}\nclientPortAddress=127.0.0.1\nmaxClientCnxns=0\n\
             admin.enableServer=false\n4lw.commands.whitelist=*\nmaxSessionTimeout=60000\n{more}",
            tick.as_millis(),
            folder.join("data").display(),
        );
        let configuration = folder.write("zoo.cfg", configuration);
        crate::needs::extra("ZooKeeper");
        make_data(&folder, id);
        // Among busy tests a starting JVM falls so far behind that sessions expire. Where raising its priority
        // is not permitted, `nice` warns and starts it anyway.
        let process = Program::new("nice")
            .name("zookeeper")
            .args(["-n", "-5", "java"])
            .args(["-Xmx128m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"])
            .args([
                "-Dorg.slf4j.simpleLogger.showDateTime=true",
                "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
                &format!("-Dorg.slf4j.simpleLogger.log.org.apache.zookeeper.server.{READY}=info"),
            ])
            .args([
                "-cp",
                &format!("{}:{}", jar.display(), logger.display()),
                "org.apache.zookeeper.server.quorum.QuorumPeerMain",
            ])
            .arg(configuration)
            .start();
        Self { addr, process, folder, id, alone: more.is_empty() }
    }

    /// The client address; valid even while the server is down.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// `zk://127.0.0.1:PORT`.
    pub fn url(&self) -> String {
        format!("zk://{}", self.addr)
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
        std::fs::remove_dir_all(self.folder.join("data")).expect("ZooKeeper's data can be removed");
        make_data(&self.folder, self.id);
        self.restart().await;
    }

    /// Sends a four-letter command such as `srvr` or `cons`; `None` if there is no response.
    pub async fn four_letters(&self, word: &str) -> Option<String> {
        let exchange = async {
            let mut stream = TcpStream::connect(self.addr).await.ok()?;
            stream.write_all(word.as_bytes()).await.ok()?;
            let mut answer = String::new();
            stream.read_to_string(&mut answer).await.ok()?;
            Some(answer)
        };
        // A server that has only just started listening may respond but never close the connection.
        timeout(ANSWER, exchange).await.ok()?
    }

    /// Number of client requests received since the server started.
    pub async fn requests(&self) -> u64 {
        let answer = self.four_letters("srvr").await.expect("the server answers");
        let count = answer.lines().find_map(|line| line.strip_prefix("Received: "));
        count.and_then(|count| count.parse().ok()).expect("srvr tells what was received")
    }

    async fn answers(&mut self) {
        eventually("ZooKeeper to serve", Duration::from_secs(120), async || {
            self.process.assert_alive();
            // A server that is queried before it has loaded its data may never answer any client.
            if self.alone && !self.process.log().iter().any(|line| line.contains(READY)) {
                return None;
            }
            self.four_letters("srvr").await?.contains("Mode: ").then_some(())
        })
        .await;
    }
}

fn make_data(folder: &TempDir, id: usize) {
    std::fs::create_dir_all(folder.join("data")).expect("a folder in a temporary one can be made");
    folder.write("data/myid", id.to_string());
}
