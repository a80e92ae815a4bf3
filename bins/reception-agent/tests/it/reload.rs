//! `[[render]]` and `[[spawn]]` in `serve`: they receive lists, and a reload reconfigures them.

use std::time::Duration;

use testkit::http::get;
use testkit::{Store, TempDir, eventually};

use crate::harness::{Folder, SOON, agent, send, serve, spawn_serve};

#[tokio::test]
async fn files_follow_services_and_the_configuration() {
    let store = Folder::new();
    let dir = store.dir();
    let render = |file: &str, services: &str| {
        format!(
            "[[render]]\npath = '{}'\nservices = {services}\nformat = 'keyrouter'\n",
            dir.join(file).display()
        )
    };
    let file = dir.write("agent.toml", render("web.toml", "['web']"));
    let mut serving =
        agent(&store.url(), &["serve", "--api", "127.0.0.1:0"]).arg("--config").arg(&file).start();
    let api = serving.listening("api").await;
    let holds = async |file: &str, part: &str| {
        eventually(format!("{file} to hold {part}"), SOON, async || {
            let text = std::fs::read_to_string(dir.join(file)).unwrap_or_default();
            text.contains(part).then_some(())
        })
        .await;
    };
    let put = async |target: &str| {
        let answer = send(api, "PUT", target, r#"{"address":"10.0.0.7","port":8080,"ttl":"60s"}"#).await;
        assert_eq!(answer.status, 200, "{}", answer.text());
    };
    put("/v1/services/web/a").await;
    holds("web.toml", "10.0.0.7:8080").await;
    put("/v1/services/api/b").await;
    dir.write("agent.toml", render("all.toml", "['*']"));
    serving.hup();
    serving.logs("reloaded").await;
    holds("all.toml", "api").await;
    holds("all.toml", "web").await;
    put("/v1/services/new/c").await;
    holds("all.toml", "new").await;
    dir.write("agent.toml", "[[render]]\npath = 'x'\n");
    serving.hup();
    serving.logs("agent.toml:1").await;
    put("/v1/services/newer/d").await;
    holds("all.toml", "newer").await;
    assert!(serving.stop().await.success());
}

#[tokio::test]
async fn a_file_of_all_services_has_more_of_them_than_are_read_at_once() {
    const SERVICES: usize = 100;
    let (etcd, dir) = (Store::Etcd.share().await, TempDir::new());
    let (_holds, api) = serve(&etcd.url(), &[]).await;
    for number in 0..SERVICES {
        let body = format!(r#"{{"address":"10.0.0.7","port":{},"ttl":"10m"}}"#, 1000 + number);
        let answer = send(api, "PUT", &format!("/v1/services/service{number}/a"), &body).await;
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
    let file = dir.join("all.toml");
    let config = dir.write(
        "agent.toml",
        format!("[[render]]\npath = '{}'\nservices = ['*']\nformat = 'keyrouter'\n", file.display()),
    );
    let (_renders, other) =
        serve(&etcd.url(), &["--watch-idle", "1s", "--config", config.to_str().unwrap()]).await;
    let text = eventually("the file", SOON, async || std::fs::read_to_string(&file).ok()).await;
    for number in 0..SERVICES {
        assert!(text.contains(&format!("10.0.0.7:{}", 1000 + number)), "the first file is whole: {number}");
    }
    // A deregistered service is no longer watched. That leaves the list of names and all other services.
    assert_eq!(send(api, "DELETE", "/v1/services/service7/a", "").await.status, 204);
    eventually("its watch to end", SOON, async || {
        let expected = format!("reception_agent_watches {SERVICES}\n");
        get(other, "/metrics").await.text().contains(&expected).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_candidate_in_zookeeper_is_no_node() {
    let (zookeeper, dir) = (Store::ZooKeeper.share().await, TempDir::new());
    let file = dir.join("all.toml");
    let config = dir.write(
        "agent.toml",
        format!("[[render]]\npath = '{}'\nservices = ['*']\nformat = 'keyrouter'\n", file.display()),
    );
    let (_agent, api) = serve(&zookeeper.url(), &["--config", config.to_str().unwrap()]).await;
    eventually("a leader", SOON, async || {
        let answer = send(api, "POST", "/v1/leader/job", r#"{"id":"a","ttl":"60s"}"#).await;
        (answer.status == 200 && answer.json()["leader"] == true).then_some(())
    })
    .await;
    let put = r#"{"address":"10.0.0.7","port":8080,"ttl":"60s"}"#;
    assert!(send(api, "PUT", "/v1/services/web/a", put).await.status < 300);
    let text = eventually("both names in the file", SOON, async || {
        let text = std::fs::read_to_string(&file).ok()?;
        (text.contains("\"job\"") && text.contains("10.0.0.7:8080")).then_some(text)
    })
    .await;
    assert!(text.contains("Name = \"job\"\nNodes = []\n"), "{text}");
}

#[tokio::test]
async fn the_shutdown_waits_for_what_was_under_way_for_a_file() {
    let store = Folder::new();
    let dir = store.dir();
    let [file, begun, go] = ["web.toml", "begun", "go"].map(|name| dir.join(name));
    let tell = format!("touch {}; while [ ! -e {} ]; do sleep 0.05; done", begun.display(), go.display());
    let config = format!(
        "[[render]]\npath = '{}'\nservices = ['web']\nformat = 'keyrouter'\nmin_instances = 1\n\
         on_change = 'command'\ncommand = ['sh', '-c', '{tell}']\n",
        file.display()
    );
    let config = dir.write("agent.toml", config);
    let (mut serving, api) = spawn_serve(&store.url(), &["--config", config.to_str().unwrap()]).await;
    let put = send(api, "PUT", "/v1/services/web/a", r#"{"address":"10.0.0.7","port":8080,"ttl":"60s"}"#);
    assert_eq!(put.await.status, 200);
    eventually("the command to run", SOON, async || begun.exists().then_some(())).await;
    serving.signal(rustix::process::Signal::TERM);
    serving.logs("draining").await;
    // Enough time to exit if shutdown did not wait.
    tokio::time::sleep(Duration::from_millis(500)).await;
    let log = serving.log();
    assert!(
        !log.iter().any(|line| line.contains("drained")),
        "the shutdown ended while the command ran: {log:?}"
    );
    dir.write("go", "");
    serving.logs("drained").await;
    assert!(serving.ended(SOON).await.success());
}
