//! Health checks run by Consul: `--check-http` and `--check-host`.

use testkit::http::{ask, get};
use testkit::{ConsulServer, Program, RecorderNode, Share, Store, eventually};

use crate::harness::{SOON, agent, done, prints, registered};

/// The catalog knows no prefixes, so the share's is both the name and the id of the instance.
fn checked(consul: &Share, flags: &[&str]) -> Program {
    let name = consul.prefix();
    agent(&consul.url(), &["register", name, "--id", name, "--address", "10.0.0.7", "--port", "80"])
        .args(["--check-interval", "1s", "--check-timeout", "1s"])
        .args(flags)
        .name("web")
}

/// Waits until the instance is listed as passing, or no longer is. `--all` has to list it either way.
async fn becomes(consul: &Share, passing: bool) {
    let (store, name) = (consul.url(), consul.prefix());
    let listed = format!("{name} 10.0.0.7:80\n");
    let list = if passing { listed.as_str() } else { "" };
    eventually(format!("the list to be {list:?}"), SOON, async || {
        (done(&store, &["list", name]).await == list).then_some(())
    })
    .await;
    assert_eq!(done(&store, &["list", name, "--all"]).await, listed);
}

#[tokio::test]
async fn consul_asks_the_service_itself() {
    let (consul, mut service) = (Store::Consul.share().await, RecorderNode::start("web"));
    let url = format!("http://{}/health", service.addr());
    let mut web = checked(&consul, &["--check-http", &url]).start();
    prints(&web, "the id", |lines| lines.first().cloned()).await;
    becomes(&consul, true).await;
    eventually("it to be checked", SOON, async || (service.reads() > 0).then_some(())).await;
    service.stop();
    becomes(&consul, false).await;
    service.restart();
    becomes(&consul, true).await;
    assert!(web.stop().await.success());
    assert_eq!(done(&consul.url(), &["list", consul.prefix(), "--all"]).await, "");
}

#[tokio::test]
async fn consul_asks_the_agents_own_health_server() {
    let consul = Store::Consul.share().await;
    let mut web = checked(&consul, &["--check-host", "127.0.0.1"]).start();
    prints(&web, "the id", |lines| lines.first().cloned()).await;
    becomes(&consul, true).await;
    let checks = get(consul.addr(), "/v1/agent/checks").await.json();
    assert_eq!(checks[format!("service:{}", consul.prefix())]["Type"], "http", "{checks}");
    web.sigstop();
    becomes(&consul, false).await;
    web.sigcont();
    becomes(&consul, true).await;
    web.kill9();
    becomes(&consul, false).await;
    // Consul would go on asking the port, which another test may get next.
    let deregister = format!("/v1/agent/service/deregister/{}", consul.prefix());
    assert_eq!(ask("PUT", &deregister).of(consul.addr()).await.status, 200);
}

#[tokio::test]
async fn a_warning_of_the_machine_keeps_its_instances_and_a_failure_does_not() {
    let consul = ConsulServer::start().await;
    let store = format!("consul://{}", consul.addr());
    let _web = registered(&store, "web", 80, &[]).await;
    let watch = agent(&store, &["watch", "web"]).start();
    let disk_becomes = async |status: &str| {
        let check = format!(r#"{{"Name":"disk-{status}","TTL":"10m","Status":"{status}"}}"#);
        assert_eq!(ask("PUT", "/v1/agent/check/register").body(check).of(consul.addr()).await.status, 200);
        eventually("the servers to know", SOON, async || {
            get(consul.addr(), "/v1/health/service/web").await.text().contains(status).then_some(())
        })
        .await;
    };

    disk_becomes("warning").await;
    assert_eq!(done(&store, &["list", "web"]).await, "web-80 10.0.0.7:80\n");
    let _second = registered(&store, "web", 81, &[]).await;
    prints(&watch, "the second", |lines| lines.iter().find(|line| line.starts_with("+ web-81")).cloned())
        .await;
    assert!(!watch.stdout().contains(&"- web-80".to_owned()));

    disk_becomes("critical").await;
    assert_eq!(done(&store, &["list", "web"]).await, "");
}

#[tokio::test]
async fn tags_and_weights_in_consul_keep_their_meaning() {
    let consul = ConsulServer::start().await;
    for (id, tags) in [("foreign", r#"["on=a,b"]"#), ("legacy", r#"["{\"k\":\"v\"}","blue"]"#)] {
        let weights = r#"{"Passing":10,"Warning":1}"#;
        let body = format!(
            r#"{{"Name":"web","ID":"{id}","Address":"h","Port":1,"Tags":{tags},"Weights":{weights}}}"#
        );
        assert_eq!(ask("PUT", "/v1/agent/service/register").body(body).of(consul.addr()).await.status, 200);
    }
    let with_tag = async |tag: &str| done(&consul.url(), &["list", "web", "--tag", tag]).await;

    for (tag, id) in [("on=a,b", "foreign"), ("blue", "legacy")] {
        let line =
            eventually(id, SOON, async || Some(with_tag(tag).await).filter(|list| !list.is_empty())).await;
        assert!(line.starts_with(id) && line.contains(r#""weight":"10""#), "{line}");
    }
    assert_eq!(with_tag("b").await, "");
}
