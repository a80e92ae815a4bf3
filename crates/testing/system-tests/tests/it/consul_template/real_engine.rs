//! Renders the templates with consul-template's own engine, which `vault agent` has in it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};
use system_tests::{blocks, files, read};
use testkit::http::ask;
use testkit::{ConsulServer, Program, TempDir, binary, eventually};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::{PAGE, SOON, localized};

const MANAGEMENT_TOKEN: &str = "7d0f3f0c-4c1e-4f3b-9a55-2f6f5d1c8e01";
/// What would end a string, a line or a template, if it were not quoted.
const AWKWARD: &str = "a\"b\\c\n[[nodes]] {{ env \"HOME\" }} <é>";

/// Each template, and the arguments with which its daemon reads the rendered file.
const TEMPLATES: [(&str, &str, &[&str]); 7] = [
    ("services.toml", "keyrouter", &["--services"]),
    ("spawn-proxy.toml", "spawn-proxy", &["--config"]),
    ("notes/nodes.toml", "spawn-proxy", &["--config"]),
    ("gone-runner.toml", "gone-runner", &["run", "--config"]),
    ("reception-agent.toml", "reception-agent", &["serve", "--config"]),
    ("cluster-node.toml", "cluster-node", &["--config"]),
    ("standby-runner.toml", "standby-runner", &["run", "--config"]),
];

/// A Consul with ACLs, and the templates beside it.
struct Site {
    consul: ConsulServer,
    folder: TempDir,
}

impl Site {
    async fn start() -> Self {
        let tokens = format!("tokens {{ master = \"{MANAGEMENT_TOKEN}\" agent = \"{MANAGEMENT_TOKEN}\" }}");
        let acl = format!("acl {{ enabled = true default_policy = \"deny\" {tokens} }}");
        let site = Self { consul: ConsulServer::with(&acl).await, folder: TempDir::new() };

        std::fs::create_dir(site.folder.join("notes")).unwrap();
        for (name, ..) in TEMPLATES {
            let template = read(format!("deploy/{name}.tmpl"));
            let template = localized(&template, &site.folder, &site.consul.addr().to_string());
            site.folder.write(format!("{name}.tmpl"), template);
        }
        let secret = site.folder.write("secret", "a secret of more than sixteen bytes\n");
        std::fs::set_permissions(secret, PermissionsExt::from_mode(0o600)).unwrap();

        site.fill().await;
        site
    }

    /// Tries again, because Consul sets up its ACLs a moment after it has a leader.
    async fn put(&self, path: &str, body: impl ToString) -> Value {
        eventually(format!("Consul to accept {path}"), SOON, async || {
            let request = ask("PUT", path).header("x-consul-token", MANAGEMENT_TOKEN).body(body.to_string());
            let response = request.of(self.consul.addr()).await;
            (response.status == 200).then(|| response.json())
        })
        .await
    }

    async fn fill(&self) {
        let tagged = json!(["keyrouter"]);
        let instances = [
            ("web", "plain", "127.0.0.1", 8001, &tagged, "passing"),
            ("web", "six", "::1", 8002, &tagged, "passing"),
            ("web", "warned", "127.0.0.1", 8003, &tagged, "warning"),
            ("web", "failing", "127.0.0.1", 8004, &tagged, "critical"),
            ("web", "untagged", "127.0.0.1", 8005, &json!([]), "passing"),
            ("web", "a \"name\"", "127.0.0.1", 8006, &json!(["keyrouter", "keyrouter-names"]), "passing"),
            ("web", AWKWARD, AWKWARD, 8007, &tagged, "passing"),
            ("web", "portless", "127.0.0.1", 0, &tagged, "passing"),
            ("app", "app-5f0c41d2a97e", "127.0.0.1", 8001, &json!([]), "critical"),
            ("a.b c", "unaskable", "127.0.0.1", 8008, &tagged, "passing"),
            ("spawn-proxy", "proxy", "127.0.0.1", 8009, &json!([]), "warning"),
            ("cluster-node", "peer", "::1", 8010, &json!([]), "critical"),
        ];
        for (name, id, address, port, tags, status) in instances {
            let service =
                json!({ "Service": name, "ID": id, "Address": address, "Port": port, "Tags": tags });
            let check = json!({ "Name": id, "ServiceID": id, "Status": status });
            let entry = json!({ "Node": "n2", "Address": "127.0.0.1", "Service": service, "Check": check });
            self.put("/v1/catalog/register", entry).await;
        }

        self.put("/v1/kv/gone-runner/nightly/check-interval", "7s").await;
        self.put("/v1/kv/standby-runner/wiki/verify-rate", "20MiB").await;
    }

    /// The file of a new token that has a policy with these rules.
    async fn token_with(&self, name: &str, rules: &str) -> PathBuf {
        self.put("/v1/acl/policy", json!({ "Name": name, "Rules": rules })).await;
        let token = self.put("/v1/acl/token", json!({ "Policies": [{ "Name": name }] })).await;
        self.folder.write(name, token["SecretID"].as_str().unwrap())
    }

    /// Runs an engine to its end, and returns the files that it has written into `output`, by name.
    async fn render(&self, engine: Program, output: &str) -> BTreeMap<&'static str, String> {
        let mut engine = engine
            .env("CONSUL_HTTP_ADDR", self.consul.addr().to_string())
            .env("CLUSTER_NODE_NAME", "n1")
            .folder(&*self.folder)
            .start();
        assert!(engine.ended(SOON).await.success());

        let text_of = |name: &str| std::fs::read_to_string(self.folder.join(output).join(name)).unwrap();
        TEMPLATES.map(|(name, ..)| (name, text_of(name))).into()
    }

    async fn render_with_vault(&self, token: PathBuf) -> BTreeMap<&'static str, String> {
        let templates = TEMPLATES.map(
            |(name, ..)| json!({ "source": format!("{name}.tmpl"), "destination": format!("real/{name}") }),
        );
        let login = json!({ "token_file_path": self.folder.write("vault-token", "any") });
        let config = json!({
            "vault": { "address": format!("http://{}", vault_that_knows_every_token().await) },
            "auto_auth": { "method": [{ "type": "token_file", "config": login }] },
            "exit_after_auth": true,
            "template": templates,
        });
        self.folder.write("agent.json", config.to_string());

        let vault = Program::new("vault").args(["agent", "-config=agent.json"]);
        self.render(vault.env("CONSUL_HTTP_TOKEN_FILE", token), "real").await
    }

    async fn render_with_stand_in(&self, token: PathBuf) -> BTreeMap<&'static str, String> {
        let stand_in = Program::new(binary("testkit", "consul-template-stand-in"))
            .args(["-consul-retry-attempts=0", "-exec-reload-signal=SIGHUP", "-exec=true"])
            .arg(format!("-consul-token-file={}", token.display()))
            .args(TEMPLATES.map(|(name, ..)| format!("-template={name}.tmpl:imitated/{name}")));
        self.render(stand_in, "imitated").await
    }

    fn assert_accepted(&self, name: &str, daemon: &str, arguments: &[&str]) {
        let output = Command::new(binary(daemon, daemon))
            .args(arguments)
            .arg(format!("real/{name}"))
            .arg("--check-config")
            .env("CLUSTER_NODE_SECRET_FILE", "secret")
            .current_dir(&*self.folder)
            .output()
            .unwrap();
        assert!(output.status.success(), "{daemon}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

/// The agent renders nothing until a Vault has confirmed its token, although no template asks for a secret.
async fn vault_that_knows_every_token() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let body =
        json!({ "data": { "id": "any", "ttl": 0, "renewable": false, "type": "service" } }).to_string();
    let response =
        format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());

    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let mut lines = BufReader::new(stream).lines();
            while lines.next_line().await.is_ok_and(|line| line.is_some_and(|line| !line.is_empty())) {}
            let _ = lines.get_mut().write_all(response.as_bytes()).await;
        }
    });
    address
}

fn policy_of_the_page() -> String {
    blocks(&read(PAGE)).into_iter().find(|block| block.language == "hcl").expect("the page has a policy").text
}

fn listed_ports(file: &str) -> Vec<u16> {
    (8001..=8010).filter(|port| file.contains(&port.to_string())).collect()
}

#[tokio::test]
async fn each_daemon_accepts_its_file_and_the_stand_in_writes_the_same() {
    testkit::needs::extra("vault");
    assert_eq!(files("deploy", ".tmpl").len(), TEMPLATES.len());
    let site = Site::start().await;
    let token = site.token_with("of-the-page", &policy_of_the_page()).await;

    let real = site.render_with_vault(token.clone()).await;

    assert_eq!(listed_ports(&real["services.toml"]), [8001, 8002, 8003, 8006]);
    assert_eq!(listed_ports(&real["spawn-proxy.toml"]), [8001, 8002, 8003, 8004, 8005, 8006]);
    assert!(real["spawn-proxy.toml"].contains("name = \"n2/plain\""));
    assert!(real["notes/nodes.toml"].contains("name = \"app-5f0c41d2a97e\""));
    assert!(real["reception-agent.toml"].contains("api = \"http://127.0.0.1:8009\""));
    assert!(real["cluster-node.toml"].contains("addr = \"tcp://[::1]:8010\""));
    assert!(real["standby-runner.toml"].contains("verify-rate = \"20MiB\""));
    let gone_runner: toml::Table = real["gone-runner.toml"].parse().unwrap();
    assert_eq!(gone_runner["check"]["interval"].as_str(), Some("7s"));

    for (name, daemon, arguments) in TEMPLATES {
        site.assert_accepted(name, daemon, arguments);
    }
    assert_eq!(site.render_with_stand_in(token).await, real);
}

/// The page warns of this.
#[tokio::test]
async fn a_token_that_may_not_read_nodes_gets_empty_lists_and_no_error() {
    testkit::needs::extra("vault");
    let site = Site::start().await;
    let policy = policy_of_the_page();
    let rules: Vec<&str> = policy.lines().filter(|rule| !rule.starts_with("node_prefix")).collect();
    let token = site.token_with("without-nodes", &rules.join("\n")).await;

    let real = site.render_with_vault(token).await;

    assert!(listed_ports(&real["services.toml"]).is_empty());
    assert!(listed_ports(&real["spawn-proxy.toml"]).is_empty());
}
