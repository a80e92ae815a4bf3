//! Leases in a real Kubernetes API server, with the Role of `deploy/kubernetes`.

use std::time::Duration;

use gone::lease::Timing;
use gone::lease::rules::{Reply, Request};
use serde_json::json;
use testkit::{KubernetesServer, eventually, scaled};

use crate::locks::{TestContender, suite};
use crate::support::LIMIT;
use crate::support::contenders::{contend_for, held, look, until, waits};

pub(crate) const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/jobs/leases";

/// One test, because the server takes long to start.
#[tokio::test]
async fn leases() {
    let server = KubernetesServer::start().await;
    let url = server.url_at(server.addr());
    eventually("the Role to apply", LIMIT, async || look(&url).await.ok()).await;
    suite(&url).await;
    a_release_is_noticed_at_once(&url).await;
    a_late_renewal_revives_no_deleted_lease(&server, &url).await;
    a_replaced_token_is_read(&server, &url).await;
    for (verbs, missing) in [(&["get"][..], "create"), (&["get", "create"], "update"), (&["list"], "get")] {
        allow(&server, verbs);
        let acquire = Request::Acquire { observed: None, floor: 0, fresh: true };
        eventually(format!("an error that names {missing}"), LIMIT, async || {
            let error = match look(&url).await {
                Ok(_) if missing == "get" => return None,
                Ok(_) => {
                    let id = format!("{:x}", rand::random::<u64>());
                    TestContender::new(&url, &id, "a", 1000).await.session.ask(&acquire).await.err()?
                }
                Err(error) => error,
            };
            error.to_string().contains(&format!("the verb `{missing}` on leases in jobs")).then_some(())
        })
        .await;
    }
    allow(&server, &["get", "create", "update"]);
    server.ask("DELETE", LEASES, "");
    eventually("the Role to apply", LIMIT, async || look(&url).await.ok()).await;
    a_release_is_noticed_at_once(&url).await;
}

fn allow(server: &KubernetesServer, verbs: &[&str]) {
    let rule = json!({ "apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": verbs });
    let role = json!({ "metadata": { "name": "gone-runner" }, "rules": [rule] });
    let path = "/apis/rbac.authorization.k8s.io/v1/namespaces/jobs/roles/gone-runner";
    assert_eq!(server.ask("PUT", path, &role.to_string())["kind"], "Role");
}

async fn a_release_is_noticed_at_once(url: &str) {
    // Long enough that no runner polls in between.
    let timing = Timing::of(Duration::from_secs(6000));
    let mut a = contend_for(url, timing);
    let first = held(&mut a).await;
    let mut b = contend_for(url, timing);
    until(&b, "b waits", waits).await;
    drop(a);
    let released = std::time::Instant::now();
    assert!(tokio::time::timeout(scaled(LIMIT), held(&mut b)).await.unwrap() > first);
    eprintln!("handed over in {:?}", released.elapsed());
}

async fn a_late_renewal_revives_no_deleted_lease(server: &KubernetesServer, url: &str) {
    let mut a = TestContender::new(url, "abc", "a", 60_000).await;
    let (token, end_us) = a.try_acquire(0).await.unwrap();
    let path = format!("{LEASES}/gone-abc-ba7816bf8f01cfea");
    assert_eq!(server.ask("GET", &path, "")["spec"]["holderIdentity"], "tcp://a:6381");
    server.ask("DELETE", &path, "");
    assert!(matches!(a.ask(Request::Renew { token, end_us }).await, Reply::Lost(_)));
    assert_eq!(server.ask("GET", &path, "")["code"], 404);
    server.ask("POST", LEASES, &json!({ "metadata": { "name": "gone-abc-ba7816bf8f01cfea" } }).to_string());
    let foreign = a.session.ask(&Request::Read).await.unwrap_err().to_string();
    assert!(foreign.contains("lacks the annotation"), "{foreign}");
}

async fn a_replaced_token_is_read(server: &KubernetesServer, url: &str) {
    let mut a = TestContender::new(url, "token", "a", 60_000).await;
    let (token, end_us) = a.try_acquire(0).await.unwrap();
    let good = server.set_token(&server.ended_token());
    let error = a.session.ask(&Request::Renew { token, end_us }).await.unwrap_err().to_string();
    assert!(error.contains("401") && error.contains("has expired"), "{error}");
    server.set_token(&good);
    assert!(matches!(a.ask(Request::Renew { token, end_us }).await, Reply::Renewed { .. }));
}
