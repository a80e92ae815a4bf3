//! Health checks.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use consul_client::agent::Status;
use reception::backend::Renewal;
use reception::{ConsulCheck, ConsulOptions, Error, Options, Scope};
use supervise::Boottime;
use testkit::{ConsulServer, eventually, free_port, http};
use tokio::time::timeout;

use super::{EVENT_TIMEOUT, LIMIT, Shared, client, dial, ids, named, ttl, web};

#[tokio::test]
async fn unhealthy_instance_is_listed_only_on_request_and_a_deregistered_one_is_lost() {
    let mut server = ConsulServer::start().await;
    let (consul, backend) = (client(server.addr()), dial(&server, &ttl(60)));
    let mut watch = backend.watch(&named("web"));
    assert!(watch.next().await.unwrap().instances.is_empty());
    let mut record = backend.register(&web("a"));
    let sent = Boottime::now();
    let until = record.enter().await.unwrap().until;
    assert!(until >= sent + Duration::from_secs(60) && until <= Boottime::now() + Duration::from_secs(60));
    let full = timeout(EVENT_TIMEOUT, async { while watch.next().await.unwrap().instances.is_empty() {} });
    full.await.expect("it is reported");
    for entered in [false, true] {
        assert!(consul.check_update("service:a", Status::Critical, "").await.unwrap());
        let empty =
            timeout(EVENT_TIMEOUT, async { while !watch.next().await.unwrap().instances.is_empty() {} });
        empty.await.expect("it is reported");
        assert!(ids(&*backend, Scope::Passing).await.is_empty());
        assert_eq!(ids(&*backend, Scope::All).await, ["a"]);
        if entered {
            record.enter().await.unwrap();
        } else {
            assert!(matches!(record.renew().await.unwrap(), Renewal::Kept(_)));
        }
        let full =
            timeout(EVENT_TIMEOUT, async { while watch.next().await.unwrap().instances.is_empty() {} });
        full.await.expect("it is reported");
    }
    // Consul loses all its data, so its index restarts much lower.
    server.restart_empty().await;
    let renewed = eventually("the agent to answer", LIMIT, async || record.renew().await.ok()).await;
    assert!(
        matches!(&renewed, Renewal::Lost(why) if why.contains("does not know a any more")),
        "{renewed:?}"
    );
    let empty =
        timeout(LIMIT, async { while !watch.next().await.is_ok_and(|list| list.instances.is_empty()) {} });
    empty.await.expect("its own word empties the list");
    eventually("it to be entered again", LIMIT, async || record.enter().await.ok()).await;
    let full =
        timeout(LIMIT, async { while watch.next().await.is_ok_and(|list| list.instances.is_empty()) {} });
    full.await.expect("it is reported");
}

#[tokio::test]
async fn the_agent_asks_the_health_server_or_any_other_address() {
    let server = Shared::new().await;
    let checks =
        |check| ConsulOptions { check, check_interval: Duration::from_secs(1), ..ConsulOptions::default() };
    let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
    let own = ConsulCheck::Own { listen, host: "127.0.0.1".to_owned() };
    let backend = server.dial(&Options { consul: checks(own), ..ttl(60) });
    let (mut first, mut second) = (backend.register(&server.web("a")), backend.register(&server.web("b")));
    let entered = first.enter().await.unwrap().until;
    second.enter().await.unwrap();
    let answer = http::get(listen, "/health").await;
    assert_eq!((answer.status, answer.text().as_str()), (200, r#"{"alive": true}"#));
    assert_eq!(http::get(listen, "/").await.status, 404);
    let check = async || {
        let checks = http::get(server.addr(), "/v1/agent/checks").await.json();
        Some(checks[format!("service:{}", server.id("a"))].clone())
            .filter(|check| check["Output"].as_str().is_some_and(|text| !text.is_empty()))
    };
    let check = eventually("the agent to ask", LIMIT, check).await;
    assert!(check["Output"].as_str().unwrap().contains("200 OK"), "{check}");
    assert!(matches!(first.renew().await.unwrap(), Renewal::Kept(until) if until > entered));
    assert_eq!(server.ids(&*backend, Scope::Passing).await, ["a", "b"]);

    // Nothing listens at this URL.
    let url = format!("http://127.0.0.1:{}/", free_port());
    let http = server.dial(&Options { consul: checks(ConsulCheck::Http(url)), ..ttl(60) });
    let mut third = http.register(&server.web("c"));
    assert_eq!(third.enter().await.unwrap().until, Boottime::NEVER);
    assert_eq!(server.ids(&*backend, Scope::Passing).await, ["a", "b"], "not before it has answered");
    assert_eq!(server.ids(&*backend, Scope::All).await, ["a", "b", "c"]);
    assert!(matches!(third.renew().await.unwrap(), Renewal::Kept(_)));
    client(server.addr()).deregister_service(&server.id("c")).await.unwrap();
    assert!(matches!(third.renew().await.unwrap(), Renewal::Lost(_)));
    // Once it has answered it stays listed, also while its values change.
    let url = format!("http://{listen}/health");
    let http = server.dial(&Options { consul: checks(ConsulCheck::Http(url)), ..ttl(60) });
    let mut fourth = http.register(&server.web("d"));
    fourth.enter().await.unwrap();
    let well = async || server.ids(&*backend, Scope::Passing).await.contains(&"d".to_owned()).then_some(());
    eventually("it to have answered", LIMIT, well).await;
    fourth.set(&server.web("d").with_attributes([("new".to_owned(), "1".to_owned())].into()).unwrap());
    fourth.update().await.unwrap();
    assert_eq!(server.ids(&*backend, Scope::Passing).await, ["a", "b", "d"]);
    // The agent would go on asking the port, which another test may get next.
    for mut record in [first, second, fourth] {
        record.leave().await.unwrap();
    }
    for host in ["", "a b", "http://h"] {
        let own = ConsulCheck::Own { listen, host: host.to_owned() };
        let error = reception::dial(&server.0.url(), Options { consul: checks(own), ..ttl(60) }).unwrap_err();
        assert_eq!(error, Error::IllegalHost { host: host.to_owned() });
    }
}

#[tokio::test]
async fn an_unqueried_health_server_does_not_prolong_the_record() {
    let server = Shared::new().await;
    // The agent checks an address on which the health server does not listen.
    let (listen, host) = (SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), "127.0.0.2".to_owned());
    let consul = ConsulOptions {
        check: ConsulCheck::Own { listen, host },
        check_interval: Duration::from_secs(1),
        ..ConsulOptions::default()
    };
    let backend = server.dial(&Options { consul, ..ttl(60) });
    let mut record = backend.register(&server.web("a"));
    let sent = Boottime::now();
    let until = record.enter().await.unwrap().until;
    assert!(
        until.since(sent) >= Duration::from_secs(30) && until <= Boottime::now() + Duration::from_secs(30)
    );
    let unwell = async || server.ids(&*backend, Scope::Passing).await.is_empty().then_some(());
    eventually("it to be unwell", LIMIT, unwell).await;
    let renewed = record.renew().await.unwrap();
    assert!(matches!(renewed, Renewal::Kept(same) if same == until), "{renewed:?}");
    record.leave().await.unwrap();
}
