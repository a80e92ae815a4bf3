//! Renders `deploy/services.toml.tmpl` as consul-template would, and loads the result into a router.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use serde::Deserialize;
use serde_json::{Value, json};
use testkit::consul_template::{Source, Template};

use crate::harness::Router;

const TEMPLATE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/services.toml.tmpl");
const CATALOG: &str = include_str!("../data/consul-catalog.json");
/// The output of Go's text/template for that template and catalog.
const RENDERED: &str = include_str!("../data/consul-services.toml");

/// A fake Consul catalog.
#[derive(Debug, Clone, Deserialize)]
struct Catalog(Vec<Service>);

#[derive(Debug, Clone, Deserialize)]
struct Service {
    name: String,
    tags: Vec<String>,
    instances: Vec<Instance>,
}

#[derive(Debug, Clone, Deserialize)]
struct Instance {
    address: String,
    port: u16,
    healthy: bool,
    /// The instance is another part of the service, such as its exporter.
    #[serde(default)]
    untagged: bool,
}

impl Source for Catalog {
    fn services(&self) -> Result<Value, String> {
        Ok(self.0.iter().map(|service| json!({ "Name": service.name, "Tags": service.tags })).collect())
    }

    fn service(&self, query: &str) -> Result<Value, String> {
        let name =
            query.strip_prefix("keyrouter.").ok_or(format!("{query} is for instances without the tag"))?;
        let name =
            name.strip_suffix("|passing,warning").ok_or(format!("{query} takes a warning for a failure"))?;
        let known = |sign: char| sign.is_ascii_alphanumeric() || "_-".contains(sign);
        assert!(name.chars().all(known), "consul-template cannot ask for {name:?}");
        let found =
            self.0.iter().filter(|service| service.name == name).flat_map(|service| &service.instances);
        let found = found.filter(|instance| instance.healthy && !instance.untagged);
        let one = |instance: &Instance| json!({ "ID": "one\u{7f}", "Tags": ["keyrouter"], "Address": instance.address, "Port": instance.port });
        Ok(found.map(one).collect())
    }

    fn key(&self, path: &str) -> Result<Option<String>, String> {
        Err(format!("{path} is not asked for"))
    }
}

fn service(name: &str, addresses: impl IntoIterator<Item = String>) -> Service {
    let instance = |address| Instance { address, port: 80, healthy: true, untagged: false };
    Service {
        name: name.to_owned(),
        tags: vec!["keyrouter".to_owned()],
        instances: addresses.into_iter().map(instance).collect(),
    }
}

fn render(catalog: &Catalog) -> String {
    let text = std::fs::read_to_string(TEMPLATE).unwrap();
    Template::parse(&text).unwrap().render(catalog).unwrap()
}

/// Each service that a router should have, with its nodes.
fn expected_nodes(catalog: &Catalog) -> BTreeMap<String, Vec<String>> {
    let can_be_queried = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c));
    let address = |instance: &Instance| match instance.address.contains(':') {
        true => format!("[{}]:{}", instance.address, instance.port),
        false => format!("{}:{}", instance.address, instance.port),
    };
    let tagged = catalog.0.iter().filter(|service| service.tags.iter().any(|tag| tag == "keyrouter"));
    tagged
        .filter(|service| can_be_queried(&service.name))
        .map(|service| {
            let good = |instance: &&Instance| {
                let is_sign = |sign: char| sign.is_ascii_alphanumeric() || ".:_-".contains(sign);
                let is_address = !instance.address.is_empty() && instance.address.chars().all(is_sign);
                instance.healthy && !instance.untagged && instance.port > 0 && is_address
            };
            (service.name.clone(), sorted(service.instances.iter().filter(good).map(address)))
        })
        .collect()
}

/// Sorts and deduplicates: an instance may be registered twice.
fn sorted(nodes: impl IntoIterator<Item = String>) -> Vec<String> {
    BTreeSet::from_iter(nodes).into_iter().collect()
}

fn assert_good(router: &Router) {
    let output = Command::new(env!("CARGO_BIN_EXE_keyrouter"))
        .arg("--services")
        .arg(&router.file)
        .arg("--check-config")
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{said}");
}

/// Writes, checks and reloads `text`, then compares all services and nodes with `expected`.
async fn assert_served(router: &Router, text: &str, expected: &BTreeMap<String, Vec<String>>) {
    router.write(text);
    if expected.is_empty() {
        // An empty catalog is no list: the router keeps what it has.
        router.hup_and_loaded().await;
        let (_, _, why) = router.condition("services-file").await;
        return assert!(why.contains("lists no services"), "{why}");
    }
    assert_good(router);
    router.hup_and_loaded().await;
    let names: Vec<String> = serde_json::from_value(router.get("/service").await.json()).unwrap();
    assert_eq!(names, expected.keys().cloned().collect::<Vec<_>>());
    for (name, nodes) in expected {
        let answer = router.get(&format!("/nodes/{name}")).await.json();
        let served = answer["nodes"].as_array().unwrap();
        let address = |node: &Value| node["address"].as_str().unwrap().to_owned();
        assert_eq!(&sorted(served.iter().map(address)), nodes, "{name}");
        // And a lookup finds them.
        let answer = router.get(&format!("/service/{name}?key=k&min=0&max=100000")).await;
        let found: Vec<String> = serde_json::from_value(answer.json()).unwrap();
        assert_eq!(&sorted(found), nodes, "{name}");
    }
}

/// Our renderer must match Go's engine, which consul-template uses, or the other tests prove nothing.
#[test]
fn the_template_renders_as_by_the_engine_of_consul_template() {
    assert_eq!(render(&serde_json::from_str(CATALOG).unwrap()), RENDERED);
}

#[tokio::test]
async fn whatever_the_catalog_holds_the_router_follows_it() {
    let router = Router::spawn("", &[]).await;
    let odd: Catalog = serde_json::from_str(CATALOG).unwrap();
    let hosts = |count: usize| (0..count).map(|number| format!("10.0.{}.{}", number / 250, number % 250));
    let untagged = Service { tags: vec!["keyrouters".to_owned()], ..service("other", hosts(2)) };
    for catalog in [
        odd.clone(),
        Catalog(vec![service("large", hosts(1000)), service("small", hosts(1)), untagged.clone()]),
        // One instance is removed, and one service becomes empty.
        Catalog(vec![service("large", hosts(999)), service("small", hosts(0))]),
        Catalog(vec![untagged]),
        Catalog(vec![]),
        odd,
    ] {
        assert_served(&router, &render(&catalog), &expected_nodes(&catalog)).await;
    }
}

/// Two instances with Consul's default ID, one of them at this address.
struct Named(&'static str);

impl Source for Named {
    fn services(&self) -> Result<Value, String> {
        Ok(json!([{ "Name": "cache", "Tags": ["keyrouter"] }]))
    }

    fn service(&self, _: &str) -> Result<Value, String> {
        let one = |node: &str, address: &str| json!({ "Node": node, "ID": "cache\u{7f}", "Tags": ["keyrouter", "keyrouter-names"], "Address": address, "Port": 80 });
        Ok(json!([one("host-1", self.0), one("host-2", "10.0.0.2")]))
    }

    fn key(&self, path: &str) -> Result<Option<String>, String> {
        Err(format!("{path} is not asked for"))
    }
}

#[tokio::test]
async fn with_names_a_node_keeps_its_keys_under_another_address() {
    let template = Template::parse(&std::fs::read_to_string(TEMPLATE).unwrap()).unwrap();
    let router = Router::spawn("", &[]).await;
    let mut owners = Vec::new();
    for address in ["10.0.0.1", "::7"] {
        router.write(&template.render(&Named(address)).unwrap());
        assert_good(&router);
        router.hup_and_loaded().await;
        let served = router.get("/nodes/cache").await.json();
        assert_eq!(served["nodes"][0]["name"], "host-1/cache?", "{served}");
        let mut found = Vec::new();
        for key in 0..20 {
            let answer = router.get(&format!("/service/cache?key=k{key}&min=1&max=1")).await.text();
            found.push(answer.contains("10.0.0.2"));
        }
        owners.push(found);
    }
    assert_eq!(owners[0], owners[1]);
}

/// Third-party templates: every list has a trailing comma, and blank lines appear anywhere.
#[tokio::test]
async fn naive_template_works_too() {
    let text = "\n\n\n[[Services]]\nName = \"bar\"\n\nNodes = [\n\n    \"bar1:8080\",\n\n\n    \"bar2:8080\",\n\n]\n\n\n\n\
                [[Services]]\r\nName = \"empty\"\nNodes = [\n\n]\n\n  \t\n[[Services]]\nName = \"one\"\nNodes = [\"x:1\",]";
    let router = Router::spawn("", &[]).await;
    let services = [("bar", vec!["bar1:8080", "bar2:8080"]), ("empty", vec![]), ("one", vec!["x:1"])];
    let expected =
        services.map(|(name, nodes)| (name.to_owned(), sorted(nodes.into_iter().map(str::to_owned))));
    assert_served(&router, text, &BTreeMap::from(expected)).await;
}
