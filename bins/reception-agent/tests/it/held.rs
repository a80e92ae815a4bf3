//! Instances and candidates that `serve` holds for callers.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testkit::http::get;
use testkit::{Store, eventually};

use crate::harness::{Folder, SOON, agent, done, ids, json as cli, prints, send, serve, spawn_serve};

fn instance(port: u16, ttl: &str) -> String {
    json!({"address": "10.0.0.7", "port": port, "ttl": ttl}).to_string()
}

#[tokio::test]
async fn an_instance_lasts_as_long_as_it_is_kept_alive() {
    let store = Folder::new();
    let (mut agent, api) = spawn_serve(&store.url(), &[]).await;
    send(api, "PUT", "/v1/services/web/kept", &instance(1, "6s")).await;
    send(api, "PUT", "/v1/services/web/beating", &instance(2, "6s")).await;
    send(api, "PUT", "/v1/services/web/left", &instance(3, "1s")).await;
    agent.logs("was not renewed").await;
    for _ in 0..7 {
        // In total, longer than their ttl.
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(send(api, "PUT", "/v1/services/web/kept", &instance(1, "6s")).await.status, 200);
        let beat = send(api, "POST", "/v1/services/web/beating/heartbeat", "").await;
        assert_eq!((beat.status, &beat.json()["registered"]), (200, &json!(true)));
    }
    let list = cli(&store.url(), &["list", "web", "--json"]).await;
    assert_eq!(ids(&list), ["kept", "beating"]);
    assert_eq!(send(api, "POST", "/v1/services/web/left/heartbeat", "").await.status, 404);
    assert_eq!(send(api, "DELETE", "/v1/services/web/kept", "").await.status, 204);
    assert_eq!(ids(&cli(&store.url(), &["list", "web", "--json"]).await), ["beating"]);
    assert!(agent.stop().await.success());
    assert_eq!(done(&store.url(), &["list", "web"]).await, "", "what it held ends with the agent");
}

#[tokio::test]
async fn other_values_change_an_instance() {
    let store = Folder::new();
    let (_agent, api) = serve(&store.url(), &[]).await;
    for port in [1, 2] {
        let answer = send(api, "PUT", "/v1/services/web/a", &instance(port, "60s")).await;
        assert_eq!(answer.status, 200, "{}", answer.text());
        let list = cli(&store.url(), &["list", "web", "--json"]).await;
        assert_eq!((ids(&list), &list["services"][0]["port"]), (vec!["a"], &json!(port)));
    }
}

/// Repeatedly updates one instance while another agent watches its list.
async fn values_change_and_no_list_is_without(store: &str, name: &str) {
    // In Consul, ids must be unique across the whole agent.
    let (service, record) = (format!("/v1/services/{name}"), format!("/v1/services/{name}/{name}"));
    let (_agent, api) = serve(store, &[]).await;
    let (_other, elsewhere) = serve(store, &[]).await;
    assert_eq!(send(api, "PUT", &record, &instance(1, "60s")).await.status, 200);
    let list = async || get(elsewhere, &service).await.json();
    eventually("it to be listed", SOON, async || (ids(&list().await) == [name]).then_some(())).await;
    for port in 2..12 {
        let record = record.clone();
        let put = tokio::spawn(async move { send(api, "PUT", &record, &instance(port, "60s")).await.status });
        eventually("the other values", SOON, async || {
            let list = list().await;
            assert_eq!((ids(&list), list["stale"].as_bool()), (vec![name], Some(false)), "{list}");
            let listed = list["services"][0]["port"].as_u64().unwrap();
            assert!(listed == u64::from(port) || listed + 1 == u64::from(port), "{list}");
            (listed == u64::from(port)).then_some(())
        })
        .await;
        assert_eq!(put.await.unwrap(), 200);
    }
}

#[tokio::test]
async fn instance_stays_listed_while_its_values_change_in_etcd() {
    values_change_and_no_list_is_without(&Store::Etcd.share().await.url(), "web").await;
}

#[tokio::test]
async fn instance_stays_listed_while_its_values_change_in_consul() {
    let consul = Store::Consul.share().await;
    values_change_and_no_list_is_without(&consul.url(), consul.prefix()).await;
}

#[tokio::test]
async fn registrations_beyond_the_limit_are_refused() {
    let store = Folder::new();
    let (_agent, api) = serve(&store.url(), &["--max-registrations", "1"]).await;
    assert_eq!(send(api, "PUT", "/v1/services/web/a", &instance(1, "60s")).await.status, 200);
    let refused = send(api, "PUT", "/v1/services/web/b", &instance(1, "60s")).await;
    assert!(refused.status == 503 && refused.text().contains("--max-registrations"), "{}", refused.text());
    assert_eq!(send(api, "POST", "/v1/leader/job", r#"{"id":"b"}"#).await.status, 503);
    assert_eq!(send(api, "DELETE", "/v1/services/web/a", "").await.status, 204);
    assert_eq!(send(api, "PUT", "/v1/services/web/b", &instance(1, "60s")).await.status, 200);
}

/// Stands for `job` with a ttl of `secs`, and returns the candidate's state.
async fn stand(api: SocketAddr, id: &str, secs: u64) -> Value {
    let body = json!({"id": id, "ttl": format!("{secs}s")}).to_string();
    let answer = send(api, "POST", "/v1/leader/job", &body).await;
    assert_eq!(answer.status, 200, "{}", answer.text());
    let promised = answer.header("leader-for-ms").map(|text| text.parse::<u64>().unwrap());
    let state = answer.json();
    assert_eq!(state["leader"] == true, promised.is_some_and(|time| time <= secs * 1000), "{state}");
    assert_eq!(state["leader"] == true, state["token"] != 0, "{state}");
    state
}

/// Stands until the candidate leads, and returns its token.
async fn leads(api: SocketAddr, id: &str, secs: u64) -> u64 {
    eventually(format!("{id} to lead"), SOON, async || {
        let state = stand(api, id, secs).await;
        state["token"].as_u64().filter(|_| state["leader"] == true)
    })
    .await
}

async fn leadership_goes_from_one_to_the_other(store: &str) {
    let (_first_agent, first) = serve(store, &[]).await;
    let (_second_agent, second) = serve(store, &[]).await;
    let token = leads(first, "a", 60).await;
    assert_eq!(stand(second, "b", 60).await["leader"], false);
    let leader = get(second, "/v1/leader/job").await.json();
    assert_eq!((&leader["leader"]["id"], &leader["token"]), (&json!("a"), &json!(token)));
    // A candidate's values cannot change during its term.
    let other = send(first, "POST", "/v1/leader/job", r#"{"id":"a","port":5}"#).await;
    assert_eq!(other.status, 409, "{}", other.text());
    assert_eq!(send(first, "DELETE", "/v1/leader/job/a", "").await.status, 204);
    let next = leads(second, "b", 60).await;
    assert!(next > token);
    assert_eq!(send(second, "DELETE", "/v1/leader/job/b", "").await.status, 204);
    assert!(leads(first, "a", 60).await > next);
}

/// The agent keeps these times itself, whatever the store.
#[tokio::test]
async fn a_caller_leads_for_its_ttl_and_no_longer() {
    let store = Folder::new();
    let (mut first_agent, first) = spawn_serve(&store.url(), &[]).await;
    let (_second_agent, second) = serve(&store.url(), &[]).await;
    let next = leads(second, "b", 2).await;
    // A candidate that is not renewed is removed from the queue.
    let last = leads(first, "a", 3).await;
    assert!(last > next);
    // Shutdown waits out the promised time before giving up leadership.
    let sent = Instant::now();
    let promise = send(first, "POST", "/v1/leader/job", r#"{"id":"a","ttl":"3s"}"#).await;
    let promised = Duration::from_millis(promise.header("leader-for-ms").unwrap().parse().unwrap());
    assert!(first_agent.stop().await.success());
    assert!(leads(second, "c", 3).await > last);
    assert!(sent.elapsed() >= promised, "another led within {promised:?}");
}

#[tokio::test]
async fn leadership_for_callers_in_a_folder() {
    leadership_goes_from_one_to_the_other(&Folder::new().url()).await;
}

#[tokio::test]
async fn leadership_for_callers_in_etcd() {
    let etcd = Store::Etcd.share().await;
    leadership_goes_from_one_to_the_other(&etcd.url()).await;
}

#[tokio::test]
async fn leadership_for_callers_in_zookeeper() {
    let zookeeper = Store::ZooKeeper.share().await;
    leadership_goes_from_one_to_the_other(&zookeeper.url()).await;
}

#[tokio::test]
async fn a_candidate_that_is_registered_too_is_where_its_instance_is() {
    let store = Folder::new();
    let (_agent, api) = serve(&store.url(), &[]).await;
    let put = r#"{"address":"10.0.0.7","port":8080,"attributes":{"zone":"b"},"ttl":"60s"}"#;
    assert_eq!(send(api, "PUT", "/v1/services/web/a", put).await.status, 200);
    let stand = async |body: &str| send(api, "POST", "/v1/leader/web", body).await;
    eventually("it to lead", SOON, async || {
        (stand(r#"{"id":"a","ttl":"60s"}"#).await.json()["leader"] == true).then_some(())
    })
    .await;
    let leader = get(api, "/v1/leader/web").await.json();
    let placed = json!({"id": "a", "address": "10.0.0.7", "port": 8080, "attributes": {"zone": "b"}});
    assert_eq!(leader["leader"], placed);
    // Spelling out the same values is the same candidate. Explicit values take precedence over the
    // registration.
    let full = r#"{"id":"a","ttl":"60s","address":"10.0.0.7","port":8080,"attributes":{"zone":"b"}}"#;
    assert_eq!(stand(full).await.status, 200);
    assert_eq!(stand(r#"{"id":"a","ttl":"60s","address":"h","port":1}"#).await.status, 409);
    // Without a registration, the candidate has no address.
    assert_eq!(send(api, "DELETE", "/v1/leader/web/a", "").await.status, 204);
    assert_eq!(send(api, "DELETE", "/v1/services/web/a", "").await.status, 204);
    eventually("it to lead again", SOON, async || {
        (stand(r#"{"id":"a","ttl":"60s"}"#).await.json()["leader"] == true).then_some(())
    })
    .await;
    assert_eq!(get(api, "/v1/leader/web").await.json()["leader"]["address"], "");
}

#[tokio::test]
async fn elect_and_api_candidates_share_one_queue() {
    let store = Folder::new();
    let (_agent, api) = serve(&store.url(), &[]).await;
    send(api, "POST", "/v1/leader/job", r#"{"id":"a","ttl":"60s"}"#).await;
    let candidate = agent(&store.url(), &["elect", "job", "--id", "b"]).start();
    prints(&candidate, "b waits", |lines| lines.last().filter(|line| line.contains("false")).cloned()).await;
    send(api, "DELETE", "/v1/leader/job/a", "").await;
    prints(&candidate, "b leads", |lines| lines.last().filter(|line| line.contains("true")).cloned()).await;
}

#[tokio::test]
async fn repeated_request_with_a_shorter_ttl_does_not_shorten_the_term() {
    let store = Folder::new();
    let (_agent, api) = serve(&store.url(), &[]).await;
    let leads = async |ttl| {
        let body = json!({"id": "a", "ttl": ttl}).to_string();
        send(api, "POST", "/v1/leader/job", &body).await.json()["leader"] == true
    };
    let begin = eventually("it to lead", SOON, async || {
        let begin = Instant::now();
        leads("4s").await.then_some(begin)
    })
    .await;
    assert!(leads("1s").await);
    eventually("the place to be free", SOON, async || {
        get(api, "/v1/leader/job").await.json()["leader"].is_null().then_some(())
    })
    .await;
    assert!(begin.elapsed() >= Duration::from_secs(4), "{:?}", begin.elapsed());
}
