//! A PostgreSQL server for one test, with a replica or PgBouncer if it needs one.

use std::fs::Permissions;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;

use crate::{Pki, Process, Program, TempDir, eventually, free_port};

const LIMIT: Duration = Duration::from_secs(60);
/// The user and group that run the servers for root, whom they refuse.
const NOBODY: u32 = 65_534;
const ACCESS: &str = "host all,replication postgres 127.0.0.1/32 trust
hostnossl all secure 127.0.0.1/32 reject
hostssl all plain 127.0.0.1/32 reject
host all all 127.0.0.1/32 scram-sha-256
local all all scram-sha-256
";

/// A server on a free port that also speaks TLS. `postgres` needs no password; other users log in by SCRAM, `secure`
/// only with TLS, and `plain` only without.
#[derive(Debug)]
pub struct PostgresServer {
    addr: SocketAddr,
    process: Process,
    folder: TempDir,
}

impl PostgresServer {
    /// Starts an empty server and waits for it. Panics if PostgreSQL is not installed (Debian: postgresql).
    pub async fn start() -> Self {
        Self::of(program("initdb").args([
            "--no-sync",
            "--auth=trust",
            "--username=postgres",
            "--encoding=UTF8",
        ]))
        .await
    }

    /// Starts a standby with a copy of the present data. It receives no later writes.
    pub async fn lagging_replica(&self) -> Self {
        let port = self.addr.port().to_string();
        let copy = ["--no-sync", "--checkpoint=fast", "-h", "127.0.0.1", "-U", "postgres", "-p", &port];
        Self::of(program("pg_basebackup").args(copy)).await
    }

    async fn of(make_data: Program) -> Self {
        let folder = TempDir::new();
        let (pki, data) = (Pki::new(&folder), folder.join("data"));
        std::fs::set_permissions(&pki.key, Permissions::from_mode(0o600)).expect("an own file");
        if rustix::process::getuid().is_root() {
            for path in [&folder.join(""), &pki.key, &pki.certificate, &pki.authority] {
                chown(path, Some(NOBODY), Some(NOBODY)).expect("root can give files away");
            }
        }
        let mut making = make_data.arg("-D").arg(&data).start();
        assert!(making.ended(LIMIT).await.success(), "making the data directory");
        std::fs::write(data.join("pg_hba.conf"), ACCESS).expect("an own file");
        if data.join("backup_label").exists() {
            std::fs::write(data.join("standby.signal"), "").expect("an own file");
        }
        let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let process = program("postgres")
            .args(["-h", "127.0.0.1", "-p", &addr.port().to_string(), "--fsync=off", "--ssl=on", "-k"])
            .arg(folder.join(""))
            .arg(format!("--ssl_cert_file={}", pki.certificate.display()))
            .arg(format!("--ssl_key_file={}", pki.key.display()))
            .args(["--shared_buffers=8MB", "-D"])
            .arg(&data)
            .start();
        let mut server = Self { addr, process, folder };
        server.answers().await;
        server
    }

    /// The address; valid even while the server is down.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// `postgres://postgres@127.0.0.1:PORT`.
    pub fn url(&self) -> String {
        format!("postgres://postgres@{}", self.addr)
    }

    /// The directory of its socket, `certificate.pem` and `key.pem`.
    pub fn folder(&self) -> PathBuf {
        self.folder.join("")
    }

    /// The certificate of the CA that signed the server's.
    pub fn authority(&self) -> PathBuf {
        self.folder.join("authority.pem")
    }

    /// Runs statements as `postgres`, and returns their rows. Panics if one fails.
    pub fn sql(&self, statements: &str) -> String {
        self.try_sql(statements).unwrap_or_else(|error| panic!("{statements}: {error}"))
    }

    fn try_sql(&self, statements: &str) -> Result<String, String> {
        let mut psql = Command::new(path_of("psql"));
        let output =
            psql.args(["-XqAt", &format!("{}?sslmode=disable", self.url()), "-c", statements]).output();
        let output = output.expect("psql starts");
        let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    /// Ends the server as a crash would, and starts it again with the same port and data.
    pub async fn restart(&mut self) {
        self.process.signal(Signal::QUIT);
        self.process.ended(LIMIT).await;
        self.process.restart();
        self.answers().await;
    }

    /// Starts PgBouncer in transaction mode, with TLS and SCRAM for this user (Debian: pgbouncer).
    pub async fn pooler(&self, user: &str, password: &str) -> (Process, SocketAddr) {
        let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let users = self.folder.write("users", format!("\"{user}\" \"{password}\"\n"));
        let settings = format!(
            "[databases]\n* = host=127.0.0.1 port={}\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {}\n\
             unix_socket_dir =\npool_mode = transaction\ndefault_pool_size = 2\nauth_type = scram-sha-256\n\
             auth_file = {}\nclient_tls_sslmode = require\nclient_tls_cert_file = {}\nclient_tls_key_file = {}\n",
            self.addr.port(),
            addr.port(),
            users.display(),
            self.folder.join("certificate.pem").display(),
            self.folder.join("key.pem").display(),
        );
        let process = program("pgbouncer").arg(self.folder.write("pgbouncer.ini", settings)).start();
        eventually("PgBouncer to listen", LIMIT, async || tokio::net::TcpStream::connect(addr).await.ok())
            .await;
        (process, addr)
    }

    async fn answers(&mut self) {
        eventually("PostgreSQL to answer", LIMIT, async || {
            self.process.assert_alive();
            self.try_sql("SELECT 1").ok()
        })
        .await;
    }
}

impl Drop for PostgresServer {
    fn drop(&mut self) {
        // SIGKILL would leave its shared memory behind.
        if self.process.exit_status().is_none() {
            self.process.signal(Signal::QUIT);
        }
        for _ in 0..500 {
            if self.process.exit_status().is_some() {
                return;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

/// Debian keeps the server's programs out of PATH, in a folder for each version.
fn path_of(name: &str) -> PathBuf {
    crate::needs::extra("PostgreSQL");
    let path = std::env::var_os("PATH").unwrap_or_default();
    let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let folders = std::env::split_paths(&path).chain(versions.map(|version| version.path().join("bin")));
    let mut candidates = folders.chain([Path::new("/usr/sbin").to_owned()]).map(|folder| folder.join(name));
    candidates.find(|path| path.is_file()).unwrap_or_else(|| panic!("{name} is not installed"))
}

fn program(name: &str) -> Program {
    if !rustix::process::getuid().is_root() {
        return Program::new(path_of(name));
    }
    let as_nobody = [format!("--reuid={NOBODY}"), format!("--regid={NOBODY}"), "--clear-groups".to_owned()];
    Program::new("setpriv").name(name).folder("/").args(as_nobody).arg(path_of(name))
}
