//! Searches a daemon for secrets in everything that a stranger or another local user can read.
//!
//! A test puts [`MARK`] into every secret that it configures or sends, and then calls [`Search::finds_nothing`].

use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::http::{Ask, ask, get};
use crate::{Process, Raw, eventually};

/// A part of every secret.
pub const MARK: &str = "marked0secret";
/// A secret that is long enough for an API token or a cluster.
pub const SECRET: &str = "marked0secret-0123456789";

/// How long an event stream is read.
const STREAM: Duration = Duration::from_secs(2);

/// A request with a secret in its query, its credentials, its other header fields and its body.
pub fn marked(method: &str, path: &str) -> Ask {
    ask(method, &format!("{path}?u=ann&password={MARK}&{MARK}"))
        .header("Authorization", format!("Bearer {MARK}"))
        .header("Proxy-Authorization", format!("Basic {MARK}"))
        .header("Cookie", format!("session={MARK}"))
        .header("X-Api-Key", MARK)
        .header("Idempotency-Key", MARK)
        .header("Referer", format!("http://shop.example/?token={MARK}"))
        .body(format!(r#"{{"username":"ann","password":"{MARK}"}}"#))
}

/// Writes [`SECRET`] to a file that only its owner can read.
pub fn secret_file(dir: &Path, name: &str) -> PathBuf {
    let path = dir.join(name);
    std::fs::write(&path, SECRET).expect("a file can be written");
    std::fs::set_permissions(&path, PermissionsExt::from_mode(0o600)).expect("its mode can be set");
    path
}

/// `dir` and everything below it.
pub fn tree(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.flat_map(|entry| tree(&entry.path())).chain([dir.to_owned()]).collect()
}

/// The files below `dir` that contain [`MARK`].
pub fn marked_files(dir: &Path) -> Vec<PathBuf> {
    let is_marked = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).contains(MARK);
    tree(dir).into_iter().filter(|file| std::fs::read(file).is_ok_and(is_marked)).collect()
}

/// A running daemon that logs at `debug`, and the places to search.
#[derive(Debug)]
pub struct Search<'a> {
    /// The daemon.
    pub process: &'a Process,
    /// Its API.
    pub api: SocketAddr,
    /// Paths to read besides those that its subcommand `routes` prints.
    pub paths: &'a [&'a str],
    /// What stands for the parameters of those routes.
    pub name: &'a str,
    /// Its `--config`, which is overwritten.
    pub config: &'a Path,
    /// The directory that it writes to.
    pub dir: &'a Path,
}

impl Search<'_> {
    /// Sends marked requests to every route and reloads broken files with secrets. Panics if the log, the
    /// command line, a route without credentials, or a file that others can read then has [`MARK`].
    pub async fn finds_nothing(&self) {
        let routes = self.routes();
        for (method, path) in &routes {
            // Event streams have no end, and the answer goes to the secrets' owner anyway.
            drop(marked(method, path).within(STREAM).try_of(self.api).await);
        }
        self.reload_broken_files().await;
        let own = routes.iter().filter(|(method, _)| method == "GET").map(|(_, path)| path.as_str());
        for path in own.chain(self.paths.iter().copied()) {
            let mut raw = Raw::connect(self.api).await;
            raw.send(format!("GET {path} HTTP/1.0\r\nHost: {}\r\n\r\n", self.api)).await;
            raw.read_until(b"HTTP/1.").await.expect("an answer");
            assert_unmarked(path, &raw.within(STREAM).read_to_end().await);
        }
        let log = self.process.log().join("\n");
        assert_unmarked("the log", log.as_bytes());
        let arguments = std::fs::read(format!("/proc/{}/cmdline", self.process.pid()));
        assert_unmarked("the command line", &arguments.expect("the daemon runs"));
        let allows = |path: &Path, bits| path.metadata().is_ok_and(|found| found.mode() & bits != 0);
        for file in marked_files(self.dir) {
            let mut dirs = file.ancestors().skip(1).take_while(|dir| *dir != self.dir);
            let is_open = allows(&file, 0o044) && dirs.all(|dir| allows(dir, 0o011));
            assert!(!is_open, "other users can read a secret in {}", file.display());
        }
    }

    /// Each method of each route, with its path.
    fn routes(&self) -> Vec<(String, String)> {
        let printed = Command::new(format!("/proc/{}/exe", self.process.pid())).arg("routes").output();
        let printed = String::from_utf8(printed.expect("the program starts").stdout).expect("text");
        assert!(printed.contains("/readyz"), "{printed}");
        let route = |(path, methods): (&str, &str)| {
            let parts = path.split('/').map(|part| if part.starts_with('{') { self.name } else { part });
            let path = parts.collect::<Vec<_>>().join("/");
            methods.split(", ").map(|method| (method.to_owned(), path.clone())).collect::<Vec<_>>()
        };
        printed.lines().filter_map(|line| line.split_once(' ')).flat_map(route).collect()
    }

    /// The reason for a failed reload is in the log and in `/readyz`, which is open.
    async fn reload_broken_files(&self) {
        let urls =
            ["log", "lock", "backend"].map(|key| format!("{key} = 'rediz://ann:{MARK}@localhost:x'\n"));
        let files = [format!("api.token = '{MARK}'"), format!("password = {MARK}\n\"{MARK}"), urls.concat()];
        std::fs::set_permissions(self.config, PermissionsExt::from_mode(0o600)).expect("its mode can be set");
        for (text, failures) in files.iter().zip(1..) {
            std::fs::write(self.config, text).expect("a file can be written");
            self.process.hup();
            let counted = format!("config_reload_failures_total {failures}");
            eventually("the reload to fail", Duration::from_secs(30), async || {
                get(self.api, "/metrics").await.text().contains(&counted).then_some(())
            })
            .await;
            assert_unmarked("/readyz", &get(self.api, "/readyz").await.body);
        }
    }
}

/// Panics with the line in which `text` has [`MARK`].
pub fn assert_unmarked(place: &str, text: &[u8]) {
    let text = String::from_utf8_lossy(text);
    assert_eq!(text.lines().find(|line| line.contains(MARK)), None, "a secret is in {place}");
}
