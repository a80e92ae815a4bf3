//! A Kubernetes API server for one test, without nodes or controllers.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use crate::{EtcdServer, Pki, Process, Program, TempDir, eventually, free_port};

const LIMIT: Duration = Duration::from_secs(180);
const ADMINISTRATOR: &str = "the-test-s-administrator";
const MANIFEST: &str = include_str!("../../../../deploy/kubernetes/gone-runner.yaml");

/// `kube-apiserver` with RBAC on its own etcd. The namespace `jobs` has what `deploy/kubernetes` describes.
#[derive(Debug)]
pub struct KubernetesServer {
    addr: SocketAddr,
    process: Process,
    /// The server's store.
    pub etcd: EtcdServer,
    /// Holds what a Pod of the account `gone-runner` gets: `token`, `ca.crt` and `namespace`.
    pub account: TempDir,
}

impl KubernetesServer {
    /// Starts the server and applies the manifest. Panics unless `kube-apiserver` and `curl` are in PATH.
    pub async fn start() -> Self {
        let (etcd, account) = (EtcdServer::start().await, TempDir::new());
        let (pki, addr) = (Pki::new(&account), SocketAddr::from((Ipv4Addr::LOCALHOST, free_port())));
        std::fs::copy(&pki.authority, account.join("ca.crt")).expect("an own file");
        account.write("namespace", "jobs");
        let users = account.write("users.csv", format!("{ADMINISTRATOR},admin,admin,system:masters\n"));
        let files = [
            ("tls-cert-file", &pki.certificate),
            ("tls-private-key-file", &pki.key),
            ("service-account-key-file", &pki.client_certificate),
            ("service-account-signing-key-file", &pki.client_key),
            ("token-auth-file", &users),
        ];
        let process = Program::new("kube-apiserver")
            .args(files.map(|(flag, path)| format!("--{flag}={}", path.display())))
            .args([
                format!("--etcd-servers=http://{}", etcd.addr()),
                format!("--secure-port={}", addr.port()),
            ])
            .args([
                "--bind-address=127.0.0.1",
                "--advertise-address=127.0.0.1",
                "--endpoint-reconciler-type=none",
            ])
            .args(["--authorization-mode=RBAC", "--service-cluster-ip-range=192.0.2.0/24"])
            .arg(format!("--service-account-issuer=https://{addr}"))
            // Debian's etcd is too old for it.
            .arg("--feature-gates=WatchList=false")
            .start();
        let mut server = Self { addr, process, etcd, account };
        server.answers().await;
        server.create("/api/v1/namespaces", &json!({ "metadata": { "name": "jobs" } }).to_string());
        // The tests use ids of their own.
        let for_any_id: Vec<_> = MANIFEST.lines().filter(|line| !line.contains("resourceNames:")).collect();
        for document in for_any_id.join("\n").split("\n---\n") {
            let field = |name| document.lines().find_map(|line| line.strip_prefix(name)).expect("an object");
            let (version, kind) = (field("apiVersion: "), field("kind: ").to_lowercase());
            let api = if version == "v1" { "api" } else { "apis" };
            server.create(
                &format!("/{api}/{version}/namespaces/jobs/{kind}s?fieldValidation=Strict"),
                document,
            );
        }
        server.set_token(&server.token(&json!({})));
        server
    }

    /// The address; valid even while the server is down.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// The URL of a lock in `jobs` with the account's token, reached at this address.
    pub fn url_at(&self, addr: SocketAddr) -> String {
        let (ca, token) = (self.account.join("ca.crt"), self.token_file());
        format!("kubernetes://jobs?server={addr}&ca={}&token-file={}", ca.display(), token.display())
    }

    fn token_file(&self) -> PathBuf {
        self.account.join("token")
    }

    /// Replaces the account's token atomically, as the kubelet does. Returns the old one.
    pub fn set_token(&self, token: &str) -> String {
        let old = std::fs::read_to_string(self.token_file()).unwrap_or_default();
        std::fs::rename(self.account.write("token.new", token), self.token_file()).expect("an own file");
        old
    }

    /// A token of the account that has ended. Tokens last ten minutes at least, so it is bound to a Secret,
    /// which is deleted.
    pub fn ended_token(&self) -> String {
        self.create(
            "/api/v1/namespaces/jobs/secrets",
            &json!({ "metadata": { "name": "brief" } }).to_string(),
        );
        let token = self
            .token(&json!({ "boundObjectRef": { "apiVersion": "v1", "kind": "Secret", "name": "brief" } }));
        self.ask("DELETE", "/api/v1/namespaces/jobs/secrets/brief", "");
        token
    }

    fn token(&self, spec: &Value) -> String {
        let path = "/api/v1/namespaces/jobs/serviceaccounts/gone-runner/token";
        let made = self.create(path, &json!({ "spec": spec }).to_string());
        made["status"]["token"].as_str().expect("a token").to_owned()
    }

    fn create(&self, path: &str, body: &str) -> Value {
        let made = self.ask("POST", path, body);
        assert!(made.is_object() && made["kind"] != "Status", "POST {path}: {made}");
        made
    }

    /// Sends a request with YAML or JSON as the administrator. An answer that is not JSON becomes a string.
    pub fn ask(&self, method: &str, path: &str, body: &str) -> Value {
        // OpenSSL takes a certificate of `Pki` for self-signed, because it has the name of its CA.
        let mut curl = Command::new("curl");
        curl.args([
            "--silent",
            "--noproxy",
            "*",
            "--max-time",
            "30",
            "--request",
            method,
            "--data-raw",
            body,
        ]);
        curl.args([
            "--header",
            "Content-Type: application/yaml",
            "--oauth2-bearer",
            ADMINISTRATOR,
            "--insecure",
        ]);
        let output = curl.arg(format!("https://{}{path}", self.addr)).output();
        let answer = output.expect("curl starts").stdout;
        serde_json::from_slice(&answer).unwrap_or_else(|_| String::from_utf8_lossy(&answer).into())
    }

    /// Kills the server, and starts it again with the same port and data.
    pub async fn restart(&mut self) {
        self.process.restart();
        self.answers().await;
    }

    /// Waits until the server is ready.
    pub async fn answers(&mut self) {
        eventually("the API server to be ready", LIMIT, async || {
            self.process.assert_alive();
            tokio::time::sleep(Duration::from_millis(300)).await;
            (self.ask("GET", "/readyz", "") == "ok").then_some(())
        })
        .await;
    }
}
