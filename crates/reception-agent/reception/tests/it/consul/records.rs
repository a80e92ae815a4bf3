//! Records, reads and addresses.

use std::time::Duration;

use consul_client::Query;
use reception::backend::{Renewal, consul};
use reception::{Attributes, ConsulOptions, Error, Options, Scope, Service};
use serde_json::json;
use testkit::{ConsulServer, FaultLink, NewerConsul, TempDir, eventually, http};
use tokio::time::timeout;

use super::{LIMIT, Shared, client, dial, ids, named, ttl, web};

#[tokio::test]
async fn records_have_the_legacy_format_and_those_of_other_tools_are_listed() {
    // The names of the whole catalog are checked.
    let server = ConsulServer::start().await;
    let backend = dial(&server, &ttl(60));
    let mut record = backend.register(&web("b"));
    let stored = record.enter().await.unwrap();
    let listed = backend.list(&named("web"), Scope::Passing).await.unwrap();
    assert_eq!((&listed.instances[0].service, listed.instances[0].created), (&web("b"), stored.created));
    let health = http::get(server.addr(), "/v1/health/service/web").await.json();
    assert_eq!(health[0]["Service"]["Tags"], json!([r#"{"k":"v"}"#]));
    let checks = health[0]["Checks"].as_array().unwrap();
    assert!(
        checks.iter().any(|check| check["CheckID"] == "service:b" && check["Status"] == "passing"),
        "{checks:?}"
    );
    // As the legacy library writes them, and as others do.
    for (id, name, tags) in [
        ("a", "web", json!(["null"])),
        ("c", "web", json!(["v1"])),
        ("d", "web", json!([])),
        ("e", "web", json!([r#"{"n":1}"#])),
        ("f", "foreign", json!(["v1"])),
        ("no host;", "web", json!([])),
        ("no port", "web", json!([])),
    ] {
        let address = if id == "no host;" { id } else { "h" };
        let port = if id == "no port" { 80_800 } else { 1000 };
        let meta = json!({ "version": "2" });
        let body =
            json!({ "ID": id, "Name": name, "Address": address, "Port": port, "Tags": tags, "Meta": meta });
        let put = http::ask("PUT", "/v1/agent/service/register").body(body.to_string());
        assert_eq!(put.of(server.addr()).await.status, 200);
    }
    let list = eventually("the others to be listed", LIMIT, async || {
        let all =
            client(server.addr()).health_service("web", false, Query::consistent()).await.unwrap().value;
        if all.len() == 7 { backend.list(&named("web"), Scope::All).await.ok() } else { None }
    })
    .await;
    let said = |id: &str| {
        let found = list.instances.iter().find(|instance| instance.service.id == id);
        found.map(|instance| serde_json::to_string(&instance.service.attributes).unwrap())
    };
    let all = client(server.addr()).health_service("web", false, Query::consistent()).await.unwrap().value;
    let node = &all[0].node;
    assert_eq!(said("c"), Some(format!(r#"{{"node":"{node}","tags":"v1","version":"2"}}"#)));
    assert_eq!(said("d"), Some(format!(r#"{{"node":"{node}","version":"2"}}"#)));
    assert_eq!((list.instances.len(), said("no host;"), said("no port")), (5, None, None));
    assert!(backend.left_out(&named("web")).unwrap().starts_with("2 records of web are left out"));
    assert_eq!(backend.unreadable(), 2);
    assert_eq!(
        list.instances[1].service,
        web("a")
            .with_attributes(Attributes::new())
            .map(|a| Service { address: "h".into(), port: 1000, ..a })
            .unwrap()
    );
    eventually("the foreign one to be listed", LIMIT, async || {
        let all = client(server.addr()).catalog_services(Query::consistent()).await.unwrap().value;
        all.contains_key("foreign").then_some(())
    })
    .await;
    assert_eq!(backend.names().await.unwrap().names, [named("foreign"), named("web")]);
    let mut twin = backend.register(&Service::new("other", "h", 1).unwrap().with_id("b").unwrap());
    let error = twin.enter().await.unwrap_err();
    assert!(
        matches!(&error, Error::Refused { what, .. } if what.contains("already has an instance b of web")),
        "{error}"
    );
    record.leave().await.unwrap();
    record.leave().await.unwrap();
    assert_eq!(ids(&*backend, Scope::All).await, ["a", "c", "d", "e"]);
    twin.enter().await.unwrap();
}

#[tokio::test]
async fn an_agent_that_restarts_with_its_memory_costs_no_record() {
    let mut server = ConsulServer::start().await;
    let backend = dial(&server, &ttl(60));
    let mut record = backend.register(&web("a"));
    let created = record.enter().await.unwrap().created;
    server.restart().await;
    let renewed = eventually("the agent to answer", LIMIT, async || record.renew().await.ok()).await;
    assert!(matches!(renewed, Renewal::Kept(_)), "{renewed:?}");
    let list = eventually("it to be listed", LIMIT, async || {
        backend.list(&named("web"), Scope::Passing).await.ok().filter(|list| !list.instances.is_empty())
    });
    assert_eq!(list.await.instances[0].created, created);
}

#[tokio::test]
async fn a_dead_link_is_noticed_by_a_watch_within_the_ttl() {
    let server = Shared::new().await;
    let link = FaultLink::to(server.addr());
    let options = Options { timeout: Duration::from_secs(3), ..ttl(10) };
    let backend = consul::dial(&format!("consul://{}", link.addr()), &options).unwrap();
    let mut watch = backend.watch(&server.name());
    let mut names = backend.watch_names();
    watch.next().await.unwrap();
    assert!(!names.next().await.unwrap().names.contains(&server.name()));
    link.blackhole();
    let began = std::time::Instant::now();
    let error = timeout(LIMIT, async {
        loop {
            if let Err(error) = watch.next().await {
                return error;
            }
        }
    });
    let error = error.await.expect("silence is noticed");
    assert!(matches!(error, Error::Silent { .. }), "{error}");
    // The ttl, and time for a busy machine.
    assert!(began.elapsed() < options.ttl * 2, "{:?}", began.elapsed());
    link.heal();
    eventually("it to read again", LIMIT, async || watch.next().await.ok()).await;
    let mut record = server.dial(&ttl(60)).register(&server.web("a"));
    record.enter().await.unwrap();
    eventually("the name to be listed", LIMIT, async || {
        names.next().await.ok().filter(|names| names.names.contains(&server.name()))
    })
    .await;
    record.leave().await.unwrap();
}

#[test]
fn invalid_options_are_refused_at_once() {
    let error = |url: &str, options| reception::dial(url, options).unwrap_err().to_string();
    assert!(error("consul://h", ttl(9)).contains("at least 10s"));
    let consul = ConsulOptions { lock_delay: Duration::from_secs(61), ..ConsulOptions::default() };
    assert!(error("consul://h", Options { consul, ..ttl(10) }).contains("at most 60s"));
    let secret = error("consul://u:topsecret@h/p", Options::default());
    assert!(secret.starts_with("backend consul://h/p: ") && !secret.contains("topsecret"), "{secret}");
    let bounds = reception::dial("consul://h", Options::default()).unwrap().bounds();
    assert_eq!(bounds.leader, Duration::from_secs(21));
}

#[tokio::test]
async fn of_two_with_one_id_the_first_is_lost_and_removes_nothing() {
    let server = Shared::new().await;
    let mut first = server.dial(&ttl(60)).register(&server.web("a"));
    first.enter().await.unwrap();
    assert!(matches!(first.renew().await.unwrap(), Renewal::Kept(_)));
    let backend = server.dial(&ttl(60));
    let mut second = backend.register(&server.web("a"));
    second.enter().await.unwrap();
    let lost = first.renew().await.unwrap();
    assert!(matches!(&lost, Renewal::Lost(why) if why.contains("another process")), "{lost:?}");
    first.leave().await.unwrap();
    assert!(matches!(second.renew().await.unwrap(), Renewal::Kept(_)));
    assert_eq!(server.ids(&*backend, Scope::Passing).await, ["a"]);
    second.leave().await.unwrap();
    assert!(server.ids(&*backend, Scope::All).await.is_empty());
}

#[tokio::test]
async fn a_token_that_may_read_nothing_is_distinguished_from_an_empty_store() {
    let acl = "acl { enabled = true default_policy = \"deny\" tokens { master = \"the-test-s-master\" } }";
    let server = ConsulServer::with(acl).await;
    let newer = NewerConsul::before(server.addr());
    let token = eventually("a token without rights", LIMIT, async || {
        let ask = http::ask("PUT", "/v1/acl/token").header("X-Consul-Token", "the-test-s-master").body("{}");
        let answer = ask.of(server.addr()).await;
        (answer.status == 200).then(|| answer.json()["SecretID"].as_str().unwrap().to_owned())
    })
    .await;
    let dir = TempDir::new();
    let file = dir.write("token", token);
    let url = format!("consul://{}?token-file={}", newer.addr(), file.display());
    let backend = consul::dial(&url, &ttl(60)).unwrap();
    assert!(backend.names().await.unwrap_err().to_string().contains("ACLs hide all services"));
}
