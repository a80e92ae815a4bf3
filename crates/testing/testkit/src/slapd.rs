//! An LDAP directory for one test.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use crate::pki::Pki;
use crate::port::free_port;
use crate::process::{Process, Program};
use crate::raw::Raw;
use crate::temp::TempDir;
use crate::wait::eventually;

/// A `slapd` with its own entries under `dc=example,dc=org`. It listens only on one free port, and reads
/// nothing from the host except the schemas.
#[derive(Debug)]
pub struct SlapdServer {
    addr: SocketAddr,
    process: Process,
    _folder: TempDir,
}

impl SlapdServer {
    /// The base DN of all entries.
    pub const SUFFIX: &str = "dc=example,dc=org";

    /// Starts the server with these LDIF entries and extra configuration lines, and waits until it accepts
    /// connections. With a PKI it supports STARTTLS, as 127.0.0.1. Panics if `slapd` is not installed.
    pub async fn start(entries: &str, lines: &str, pki: Option<&Pki>) -> Self {
        let folder = TempDir::new();
        std::fs::create_dir(folder.join("data")).expect("a folder for the data");
        let config = folder.write("slapd.conf", configuration(&folder, lines, pki));
        let ldif = folder.write("entries.ldif", entries);
        let loaded = Command::new(sbin("slapadd")).arg("-f").arg(&config).arg("-l").arg(&ldif).output();
        let loaded = loaded.unwrap_or_else(|error| panic!("starting slapadd (Debian: slapd): {error}"));
        assert!(loaded.status.success(), "slapadd: {}", String::from_utf8_lossy(&loaded.stderr));
        let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let process = Program::new(sbin("slapd"))
            // Any debug level, even 0, keeps it in the foreground.
            .args(["-d", "0", "-h", &format!("ldap://{addr}"), "-f"])
            .arg(&config)
            .start();
        let mut server = Self { addr, process, _folder: folder };
        server.answers().await;
        server
    }

    /// `ldap://127.0.0.1:PORT`.
    pub fn url(&self) -> String {
        format!("ldap://{}", self.addr)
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
        eventually("slapd to take connections", Duration::from_secs(20), async || {
            if let Some(status) = self.process.exit_status() {
                panic!("slapd ended with {status}: {:#?}", self.process.log());
            }
            Raw::try_connect(self.addr).await.ok().map(drop)
        })
        .await;
    }
}

fn configuration(folder: &TempDir, lines: &str, pki: Option<&Pki>) -> String {
    let schemas = ["core", "cosine", "inetorgperson"];
    let schemas = schemas.map(|name| format!("include /etc/ldap/schema/{name}.schema\n")).concat();
    let (pid, data) = (folder.join("pid"), folder.join("data"));
    let tls = pki.map_or_else(String::new, |pki| {
        let (certificate, key) = (pki.certificate.display(), pki.key.display());
        format!("TLSCertificateFile {certificate}\nTLSCertificateKeyFile {key}\n")
    });
    format!(
        "{schemas}pidfile {}\nmodulepath /usr/lib/ldap\nmoduleload back_mdb\n{tls}{lines}\n\
         database mdb\nmaxsize 16777216\nsuffix \"{}\"\nrootdn \"cn=root,{}\"\ndirectory {}\n\
         access to attrs=userPassword by anonymous auth by * none\naccess to * by users read by anonymous auth\n",
        pid.display(),
        SlapdServer::SUFFIX,
        SlapdServer::SUFFIX,
        data.display()
    )
}

/// Uses the full path, because /usr/sbin is not in every user's PATH.
fn sbin(name: &str) -> PathBuf {
    crate::needs::extra("slapd");
    PathBuf::from("/usr/sbin").join(name)
}
