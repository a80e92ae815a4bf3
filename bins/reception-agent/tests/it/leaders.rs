//! The leader of an election in a template.

use testkit::{EtcdServer, Process, TempDir, eventually};

use crate::harness::{Folder, SOON, agent, done, file_becomes, prints, serve, served_stores};

/// Writes a configuration whose file `out` names the leader, and returns its path.
fn config(dir: &TempDir, election: &str) -> String {
    let leader = format!("leaders['{election}']");
    dir.write("t.j2", format!("{{% if {leader} %}}{{{{ {leader}.id }}}} {{{{ {leader}.authority }}}}{{% else %}}nobody{{% endif %}}"));

    let here = dir.display();
    let config =
        format!("[[render]]\npath = '{here}/out'\nelections = ['{election}']\ntemplate = '{here}/t.j2'\n");
    dir.write("agent.toml", config).display().to_string()
}

async fn candidate(store: &str, election: &str, id: &str, port: &str) -> Process {
    let candidate =
        agent(store, &["elect", election, "--fresh", "--id", id, "--address", "10.0.0.7", "--port", port])
            .start();
    prints(&candidate, "its state", |lines| lines.first().cloned()).await;
    candidate
}

async fn the_file_follows_the_leader(store: &str, election: &str) {
    let dir = TempDir::new();
    let config = config(&dir, election);
    let file = dir.join("out");
    let _agent = serve(store, &["--config", &config]).await;
    file_becomes(&file, "nobody").await;

    let mut first = candidate(store, election, "a", "1").await;
    file_becomes(&file, "a 10.0.0.7:1").await;
    let mut second = candidate(store, election, "b", "2").await;
    assert_eq!(done(store, &["render", "--dry-run", "--config", &config]).await, "a 10.0.0.7:1");

    first.stop().await;
    file_becomes(&file, "b 10.0.0.7:2").await;
    second.stop().await;
    file_becomes(&file, "nobody").await;
}

#[tokio::test]
async fn a_template_follows_the_leader_in_a_directory() {
    the_file_follows_the_leader(&Folder::new().url(), "db").await;
}

#[tokio::test]
async fn a_template_follows_the_leader_in_every_store() {
    for share in served_stores().await {
        the_file_follows_the_leader(&share.url(), share.prefix()).await;
    }
}

#[tokio::test]
async fn a_leader_that_is_killed_leaves_the_file() {
    let store = Folder::new();
    let _agent = serve(&store.url(), &["--config", &config(store.dir(), "db")]).await;
    let mut leader = candidate(&store.url(), "db", "a", "1").await;
    file_becomes(&store.dir().join("out"), "a 10.0.0.7:1").await;

    leader.kill9();
    file_becomes(&store.dir().join("out"), "nobody").await;
}

#[tokio::test]
async fn the_last_leader_stays_while_etcd_is_down() {
    let mut etcd = EtcdServer::start().await;
    let store = format!("etcd://{}", etcd.addr());
    let dir = TempDir::new();
    let (_agent, api) = serve(&store, &["--config", &config(&dir, "db")]).await;
    let _leader = candidate(&store, "db", "a", "1").await;
    file_becomes(&dir.join("out"), "a 10.0.0.7:1").await;

    etcd.process().kill9();
    eventually("the leader to be unconfirmed", SOON, async || {
        let metrics = testkit::http::get(api, "/metrics").await.text();
        metrics.lines().find(|line| line.contains("why=\"unconfirmed\"") && line.ends_with(" 1")).map(drop)
    })
    .await;
    assert_eq!(std::fs::read_to_string(dir.join("out")).unwrap(), "a 10.0.0.7:1");
}
