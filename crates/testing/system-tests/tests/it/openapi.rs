//! The OpenAPI documents in `docs/reference/openapi` match the programs.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use openapiv3::OpenAPI;
use serde_json::Value;
use system_tests::{DAEMONS, read};
use testkit::http::{Response, ask, get};
use testkit::{Raw, binary, eventually};

use crate::demo::Demo;
use crate::schema::differences;

/// A method and a path.
type Operation = (String, String);

/// A daemon's document. Panics if it does not parse as OpenAPI.
fn document(name: &str) -> Value {
    let text = read(format!("docs/reference/openapi/{name}.yaml"));
    let typed: OpenAPI =
        serde_yaml_ng::from_str(&text).unwrap_or_else(|error| panic!("{name}.yaml: {error}"));
    serde_json::to_value(typed).expect("a document is JSON too")
}

fn documented(document: &Value) -> BTreeSet<Operation> {
    let paths = document["paths"].as_object().expect("a document has paths");
    let methods = ["get", "put", "post", "delete"];
    let of_path = |(path, item): (&String, &Value)| {
        let has = methods.into_iter().filter(|method| item.get(*method).is_some());
        has.map(|method| (method.to_uppercase(), path.clone())).collect::<Vec<_>>()
    };
    paths.iter().flat_map(of_path).collect()
}

/// The documented routes of all daemons.
pub(crate) fn operations() -> BTreeSet<Operation> {
    DAEMONS.iter().flat_map(|name| documented(&document(name))).collect()
}

/// The routes that `NAME routes` prints, without HEAD and OPTIONS.
fn served(name: &str) -> BTreeSet<Operation> {
    let output = Command::new(binary(name, name)).arg("routes").output().expect("it can be started");
    let text = String::from_utf8(output.stdout).expect("routes are text");
    let line = |line: &str| {
        let (path, methods) = line.split_once(' ').expect("a path and methods");
        let told = methods.split(", ").filter(|method| !["HEAD", "OPTIONS"].contains(method));
        told.map(|method| (method.to_owned(), path.to_owned())).collect::<Vec<_>>()
    };
    text.lines().flat_map(line).collect()
}

/// The routes in spawn-proxy's legacy `/list`.
async fn listed(api: SocketAddr) -> BTreeSet<Operation> {
    let text = get(api, "/list").await.text();
    let line = |line: &str| {
        let mut words = line.split_whitespace();
        let method = words.next().filter(|word| ["GET", "PUT", "POST", "DELETE"].contains(word))?;
        let path = words.next().filter(|word| word.starts_with('/'))?;
        let braces =
            |part: &str| part.strip_prefix(':').map_or(part.to_owned(), |name| format!("{{{name}}}"));
        Some((method.to_owned(), path.split('/').map(braces).collect::<Vec<_>>().join("/")))
    };
    text.lines().filter_map(line).collect()
}

#[tokio::test]
async fn every_route_is_documented_and_answers_as_it_says() {
    let demo = Demo::start();
    let mut problems = Vec::new();
    for name in DAEMONS {
        let caller = Caller::new(&demo, name).await;
        let known = documented(&caller.document);
        let mut own = served(name);
        if name == "spawn-proxy" {
            own.extend(listed(caller.api).await);
        }
        assert!(own.len() > 5, "{name} printed no routes");
        problems.extend(
            own.difference(&known).map(|(method, path)| format!("{name}: {method} {path} is not documented")),
        );
        problems.extend(
            known.difference(&own).map(|(method, path)| format!("{name}: there is no {method} {path}")),
        );
        // Create before deleting, and call a single item's route before its collection's.
        let both: Vec<&Operation> = known.intersection(&own).collect();
        for order in ["PUT", "GET", "POST", "DELETE"] {
            for (method, path) in both.iter().rev().filter(|(method, _)| method == order) {
                problems.extend(caller.problems(method, path).await);
            }
        }
    }
    assert!(problems.is_empty(), "docs/reference/openapi:\n{}", problems.join("\n"));
}

/// Calls the routes of one daemon.
struct Caller {
    name: &'static str,
    api: SocketAddr,
    document: Value,
    /// The login request body, for daemons that have logins. `token` and `session` hold the result.
    login: String,
    token: Option<String>,
    session: String,
    /// A node to clone from.
    source: String,
}

impl Caller {
    async fn new(demo: &Demo, name: &'static str) -> Self {
        let api = demo.first_api(name);
        let mut caller = Self {
            name,
            api,
            document: document(name),
            login: String::new(),
            token: None,
            session: String::new(),
            source: demo.endpoints()["demo"][0].as_str().expect("a demo").replace("http://", ""),
        };
        if name == "cluster-node" {
            let password = std::fs::read_to_string(demo.path("secret")).expect("scripts/run made it");
            caller.login = format!(r#"{{"username":"test","password":"{}"}}"#, password.trim());
            let answer = ask("POST", "/api/v1/login").body(caller.login.clone()).of(api).await.json();
            caller.token = answer["data"]["token"].as_str().map(str::to_owned);
        }
        if name == "spawn-proxy" {
            caller.login = r#"{"username":"test","password":"test"}"#.to_owned();
            let login = ask("POST", "/login").header("Content-Type", "application/json");
            let answer = login.body(caller.login.clone()).of(api).await.json();
            caller.session = answer["token"].as_str().unwrap_or("none").to_owned();
            // With the tour's clone-command, no clone could be finished by hand.
            std::fs::write(demo.path("spawn-proxy.toml"), "heal = false").expect("scripts/run made it");
            let (_, pid) = demo.processes().into_iter().find(|(own, _)| own == name).expect("it runs");
            demo.sh(&format!(
                "kill -HUP {pid}; until grep -q reloaded target/demo/spawn-proxy.log; do sleep 0.1; done"
            ));
            // Give the routes something to show: a write delivered to every node.
            let proxy = demo.address("spawn-proxy", "proxy");
            assert_eq!(ask("PUT", "/kv/a").body("1").of(proxy).await.status, 201);
            eventually("a write to be delivered", Duration::from_secs(30), async || {
                get(api, "/updates/1").await.text().matches("delivered").nth(2).map(drop)
            })
            .await;
        }
        caller
    }

    /// Calls a route once and returns how the response differs from the document.
    async fn problems(&self, method: &str, path: &str) -> Vec<String> {
        let operation = &self.document["paths"][path][method.to_lowercase()];
        let Some(target) = self.target(path) else {
            return vec![format!("{path}: no value for a part of it")];
        };
        let query = if path.ends_with("/sync") { "?from=start" } else { "" };
        let query = if method == "DELETE" && self.name == "spawn-proxy" { "?discard=true" } else { query };
        let clone = format!("?from={}", self.source);
        if path.ends_with("/clone/done") {
            let node = target.trim_end_matches("/clone/done");
            self.call("POST", &format!("{node}/clone{clone}"), "").await;
            eventually("the data to be ready", Duration::from_secs(30), async || {
                get(self.api, node).await.text().contains("copying").then_some(())
            })
            .await;
        }
        let query = if method == "POST" && path.ends_with("/clone") { &clone } else { query };
        let query = if path == "/service/{name}" { "?key=a&min=1&max=2" } else { query };
        let streams = operation["responses"]["200"]["content"].get("text/event-stream").is_some();
        let answer = match streams {
            true => self.head_of(&target).await,
            false if path.ends_with("/login") => self.call(method, &target, &self.login).await,
            false => self.call(method, &format!("{target}{query}"), body(path)).await,
        };
        let what = format!("{}: {method} {target} answered {}", self.name, answer.status);
        let mut found = Vec::new();
        let refused = ["no such route", "Method not found", "no route has"];
        if [405, 501].contains(&answer.status) || refused.iter().any(|words| answer.text().contains(words)) {
            found.push(format!("{what}: {}", answer.text()));
        }
        // These may fail: there are no dead letters to retry, the demo has no primary, and `--hold-empty` holds no nodes.
        let has_nothing =
            path.contains("{sequence}") || path.ends_with("/primary") || path.starts_with("/confirm-empty/");
        if answer.status >= 400 && !has_nothing {
            found.push(format!("{what}: {}", answer.text()));
        }
        let Some(response) = operation["responses"].get(answer.status.to_string()) else {
            found.push(format!("{what}, which is not documented"));
            return found;
        };
        if let Some(schema) = response.pointer("/content/application~1json/schema") {
            let wrong = differences(&self.document, schema, &answer.json());
            found.extend(wrong.into_iter().map(|difference| format!("{what}: {difference}")));
        } else if !streams && response.get("content").is_none() && !answer.body.is_empty() {
            found.push(format!("{what}: a body is not documented: {}", answer.text()));
        }
        found
    }

    fn target(&self, path: &str) -> Option<String> {
        let mut parts = Vec::new();
        for part in path.split('/') {
            parts.push(match (part, self.name) {
                ("{name}", "cluster-node") => "cluster-node-1",
                ("{name}", _) => "demo",
                ("{node}", "cluster-node") if path.contains("/nodes/") => "cluster-node-4",
                ("{node}", "cluster-node") => "cluster-node-2",
                ("{node}", _) => "127.0.0.1:9",
                ("{action}" | "{query}", _) => "hello",
                ("{id}", _) => "test",
                ("{host}", _) => "127.0.0.1",
                // A clone's target must not be active. One clone is completed, the other cancelled.
                ("{port}", _) if path.ends_with("/clone/done") => "10",
                ("{port}", _) if path.ends_with("/clone") => "11",
                ("{port}", _) => "9",
                ("{sequence}", _) => "1",
                ("{token}", _) => &self.session,
                (part, _) if part.starts_with('{') => return None,
                (part, _) => part,
            });
        }
        Some(parts.join("/"))
    }

    async fn call(&self, method: &str, target: &str, body: &str) -> Response {
        let mut asked = ask(method, target);
        if let Some(token) = &self.token {
            asked = asked.header("Authorization", format!("Bearer {token}"));
        }
        if method == "PUT" || method == "POST" {
            asked = asked.header("Content-Type", "application/json").body(body);
        }
        asked.of(self.api).await
    }

    /// The response head of an endless event stream.
    async fn head_of(&self, target: &str) -> Response {
        let mut raw = Raw::connect(self.api).await;
        raw.send(format!("GET {target} HTTP/1.1\r\nHost: {}\r\n\r\n", self.api)).await;
        let head = raw.read_until(b"\r\n\r\n").await.expect("a head");
        let head = String::from_utf8_lossy(&head).into_owned();
        assert!(head.contains("text/event-stream"), "{head}");
        let status = head.split(' ').nth(1).and_then(|word| word.parse().ok()).expect("a status");
        Response { status, ..Response::default() }
    }
}

/// A valid request body for this path.
fn body(path: &str) -> &'static str {
    match path {
        "/nodes" => r#"[{"host":"127.0.0.1","port":9,"active":true,"maintenance":true}]"#,
        "/nodes/{host}/{port}" => r#"{"active":true,"maintenance":true}"#,
        "/batch/{name}" => r#"{"keys":["a","b"]}"#,
        "/verify" => r#"{"path":"/kv/a"}"#,
        "/service/{name}" => r#"{"key":"a","min":1,"max":2}"#,
        "/v1/services/{name}/{id}" => r#"{"address":"127.0.0.1","port":9,"ttl":"60s"}"#,
        "/v1/leader/{name}" => r#"{"id":"test","ttl":"60s"}"#,
        "/api/v1/cluster/{name}/nodes/{node}" => r#"{"addr":"tcp://127.0.0.1:9"}"#,
        "/api/v1/cluster/{name}/settings" => r#"{"log-traffic":false}"#,
        _ => "{}",
    }
}
