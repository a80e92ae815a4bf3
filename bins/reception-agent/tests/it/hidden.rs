//! Instances that Consul does not show, although they are alive.

use std::time::Duration;

use serde_json::{Value, json};
use testkit::http::{ask, get};
use testkit::{ConsulServer, RecorderNode, TempDir, eventually};

use crate::harness::{SOON, call, fails, file_becomes, ids, serve};

#[tokio::test]
async fn no_instance_leaves_while_a_restarted_consul_checks_them_anew() {
    let node = RecorderNode::start("web");
    let check = json!({ "http": format!("http://{}/", node.addr()), "interval": "5s" });
    let service = |port: u16| {
        let id = port.to_string();
        json!({ "Name": "web", "ID": id, "Address": "h", "Port": port, "Check": check })
    };
    let mut consul = ConsulServer::start().await;
    let register = async |consul: &ConsulServer, port| {
        let put = ask("PUT", "/v1/agent/service/register").body(service(port).to_string());
        assert_eq!(put.of(consul.addr()).await.status, 200);
    };
    for port in 1..=3 {
        register(&consul, port).await;
    }

    let dir = TempDir::new();
    let (path, template) = (dir.join("out"), dir.write("t", "{{ services.web | length }}"));
    let config = dir.write(
        "agent.toml",
        format!("[[render]]\npath = {path:?}\nservices = ['web']\ntemplate = {template:?}"),
    );
    let (_agent, api) = serve(&consul.url(), &["--config", config.to_str().unwrap()]).await;
    file_becomes(&path, "3").await;

    consul.restart_empty().await;
    register(&consul, 1).await;
    register(&consul, 4).await;
    file_becomes(&path, "4").await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(ids(&get(api, "/v1/services/web").await.json()).len(), 4);

    let has_two = async || (std::fs::read_to_string(&path).unwrap() == "2").then_some(());
    eventually("the others to leave after the grace", 2 * SOON, has_two).await;
}

#[tokio::test]
async fn a_consul_token_that_lacks_a_right_gets_no_empty_list() {
    let acl = r#"acl { enabled = true default_policy = "deny" tokens { master = "root" agent = "root" } }"#;
    let consul = ConsulServer::with(acl).await;
    let as_root = async |path: &str, body: Value| {
        let put = async || {
            ask("PUT", path).header("X-Consul-Token", "root").body(body.to_string()).of(consul.addr()).await
        };
        eventually(path.to_owned(), SOON, async || Some(put().await).filter(|answer| answer.status == 200))
            .await
    };
    as_root("/v1/agent/service/register", json!({ "Name": "web", "Address": "h", "Port": 1 })).await;

    let dir = TempDir::new();
    let (services, nodes) =
        (r#"service_prefix "" { policy = "read" }"#, r#"node_prefix "" { policy = "read" }"#);
    let both = format!("{services}\n{nodes}");
    for (name, rules, service, succeeds) in
        [("a", services, "web", false), ("b", nodes, "web", false), ("c", &both, "unknown", true)]
    {
        as_root("/v1/acl/policy", json!({ "Name": name, "Rules": rules })).await;
        let token = as_root("/v1/acl/token", json!({ "Policies": [{ "Name": name }] })).await.json();
        let file = dir.write(name, token["SecretID"].as_str().unwrap());

        let store = format!("consul://{}?token-file={}", consul.addr(), file.display());
        let listed = call(&store, &["list", service]).await;
        assert_eq!(listed.status.success(), succeeds, "{rules}: {listed:?}");
    }

    let path = dir.write("services.toml", "as it was");
    let config = dir
        .write("agent.toml", format!("[[render]]\npath = {path:?}\nservices = ['*']\nformat = 'keyrouter'"));
    for words in
        [&["services"][..], &["render", "--once", "--wait", "1s", "--config", config.to_str().unwrap()]]
    {
        assert!(fails(1, &consul.url(), words).await.contains("ACLs hide all services"), "{words:?}");
    }
    assert_eq!(std::fs::read_to_string(path).unwrap(), "as it was");
}
