//! Tags: registering with them, and selecting by them.

use serde_json::json;
use testkit::http::{ask, get};
use testkit::{Raw, Store, TempDir};

use crate::harness::{
    Folder, agent, call, done, fails, file_becomes, ids, json, prints, registered, send, serve, served_stores,
};

async fn every_reader_selects(store: &str, name: &str) {
    let dir = TempDir::new();
    dir.write(
        "t.j2",
        format!(
            "{{% for i in services['{name}'] %}}{{{{ i.port }}}}{{{{ i.tags | tojson }}}} {{% endfor %}}"
        ),
    );
    let here = dir.display();
    let config = format!(
        "[[render]]\npath = '{here}/out'\nservices = ['{name}']\ntags = ['blue']\ntemplate = '{here}/t.j2'\n"
    );
    let (_agent, api) = serve(store, &["--config", dir.write("agent.toml", config).to_str().unwrap()]).await;
    let watch = agent(store, &["watch", name, "--tag", "blue"]).start();

    let _plain = registered(store, name, 1, &[]).await;
    let _blue = registered(store, name, 2, &["--tag", "blue"]).await;
    let body = json!({ "address": "h", "port": 3, "tags": ["blue", "v \"2\""] }).to_string();
    assert_eq!(send(api, "PUT", &format!("/v1/services/{name}/{name}-3"), &body).await.status, 200);

    let [blue, both] = [2, 3].map(|port| format!("{name}-{port}"));
    assert_eq!(ids(&json(store, &["list", name, "--json", "--tag", "blue"]).await), [&blue, &both]);
    assert_eq!(
        ids(&json(store, &["list", name, "--json", "--tag", "blue", "--tag", "v \"2\""]).await),
        [&both]
    );
    assert_eq!(ids(&get(api, &format!("/v1/services/{name}?tag=v+%222%22")).await.json()), [&both]);
    assert_eq!(ids(&get(api, &format!("/v1/services/{name}")).await.json()).len(), 3);
    file_becomes(&dir.join("out"), r#"2["blue"] 3["blue", "v \"2\""] "#).await;

    prints(&watch, "both", |lines| lines.iter().find(|line| line.starts_with(&format!("+ {both}"))).cloned())
        .await;
    assert!(!watch.stdout().concat().contains(&format!("{name}-1")), "{:?}", watch.stdout());
}

#[tokio::test]
async fn tags_select_in_a_directory() {
    every_reader_selects(&Folder::new().url(), "web").await;
}

#[tokio::test]
async fn tags_select_in_every_store() {
    for share in served_stores().await {
        every_reader_selects(&share.url(), share.prefix()).await;
    }
}

#[tokio::test]
async fn consul_knows_our_tags_and_we_know_those_of_other_tools() {
    let consul = Store::Consul.share().await;
    let name = consul.prefix();
    let _ours = registered(&consul.url(), name, 1, &["--tag", "keyrouter"]).await;
    let found = get(consul.addr(), &format!("/v1/health/service/{name}?tag=keyrouter")).await.json();
    assert_eq!(found[0]["Service"]["Port"], 1, "{found}");

    let service = json!({ "Service": name, "ID": "theirs", "Port": 2, "Tags": ["a", "keyrouter"] });
    let theirs = json!({ "Node": name, "Address": "10.0.0.8", "Service": service }).to_string();
    assert_eq!(ask("PUT", "/v1/catalog/register").body(theirs).of(consul.addr()).await.status, 200);
    assert_eq!(ids(&json(&consul.url(), &["list", name, "--json", "--tag", "keyrouter"]).await).len(), 2);
}

#[tokio::test]
async fn a_file_of_all_services_has_only_those_with_a_tagged_instance() {
    let store = Folder::new();
    let url = store.url();
    let _other = registered(&url, "mail", 1, &[]).await;
    let _untagged = registered(&url, "cache", 2, &[]).await;
    let mut tagged = registered(&url, "cache", 3, &["--tag", "keyrouter"]).await;

    let dir = store.dir();
    let template = dir
        .write("t.j2", "{% for name, all in services.items() %}{{ name }}={{ all | length }}{% endfor %}.");
    let config = format!(
        "[[render]]\npath = '{}/out'\nservices = ['*']\ntags = ['keyrouter']\ntemplate = '{}'\nempty_grace = '100ms'\n",
        dir.display(),
        template.display()
    );
    let _agent = serve(&url, &["--config", dir.write("agent.toml", config).to_str().unwrap()]).await;
    file_becomes(&dir.join("out"), "cache=1.").await;

    tagged.stop().await;
    file_becomes(&dir.join("out"), ".").await;
}

#[tokio::test]
async fn a_stream_has_no_event_for_instances_without_the_tag() {
    let store = Folder::new();
    let (_agent, api) = serve(&store.url(), &[]).await;
    let mut stream = Raw::connect(api).await;
    stream
        .send(format!(
            "GET /v1/services/web?tag=blue HTTP/1.1\r\nHost: {api}\r\nAccept: text/event-stream\r\n\r\n"
        ))
        .await;
    stream.read_until(b"\"age_ms\"").await.unwrap();

    send(api, "PUT", "/v1/services/web/plain", r#"{"address":"h","port":1}"#).await;
    send(api, "PUT", "/v1/services/web/tagged", r#"{"address":"h","port":2,"tags":["blue"]}"#).await;

    let event = String::from_utf8(stream.read_until(b"\"age_ms\"").await.unwrap()).unwrap();
    assert!(event.contains("tagged") && !event.contains("plain"), "{event}");
}

#[tokio::test]
async fn a_wrong_tag_is_explained() {
    let store = Folder::new();
    let url = store.url();
    let said = fails(2, &url, &["register", "web", "--address", "h", "--port", "1", "--tag", "a,b"]).await;
    assert!(said.contains("give each tag separately"), "{said}");

    let _blue = registered(&url, "web", 1, &["--tag", "blue"]).await;
    let said = String::from_utf8(call(&url, &["list", "web", "--tag", "Blue"]).await.stderr).unwrap();
    assert!(said.contains("none with the tag \"Blue\""), "{said}");
    assert!(done(&url, &["list", "web"]).await.contains(r#"{"tags":"blue"}"#));
}
