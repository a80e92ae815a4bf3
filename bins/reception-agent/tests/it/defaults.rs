//! No store of an election and no data directory is a guess.

use testkit::{Program, TempDir, eventually};

use crate::harness::{EXE, Folder, SOON, agent, send};

#[tokio::test]
async fn an_election_needs_a_given_store() {
    let dir = TempDir::new();
    let without_store = |words: &[&str]| Program::new(EXE).args(words).env("XDG_RUNTIME_DIR", &*dir).start();

    let template = dir.write("t", "{{ leaders.job }}");
    let path = dir.join("out");
    let config = dir.write(
        "agent.toml",
        format!("[[render]]\npath = {path:?}\nelections = ['job']\ntemplate = {template:?}"),
    );

    for words in [
        &["elect", "job"][..],
        &["leader", "job"],
        &["render", "--once", "--config", config.to_str().unwrap()],
    ] {
        let mut call = without_store(words);
        assert_eq!(call.ended(SOON).await.code(), Some(2), "{words:?}");
        assert!(call.log().concat().contains("--backend etcd://"), "{:?}", call.log());
    }

    let mut serve = without_store(&["serve", "--api", "127.0.0.1:0"]);
    for (method, body) in [("POST", r#"{"id":"a"}"#), ("GET", "")] {
        let refused = send(serve.listening("api").await, method, "/v1/leader/job", body).await;
        assert!(refused.status == 409 && refused.text().contains("--backend etcd://"), "{}", refused.text());
    }
}

#[tokio::test]
async fn the_data_directory_does_not_follow_the_working_directory() {
    let store = Folder::new();
    let dir = store.dir();
    let config = dir.write("agent.toml", "[[spawn]]\nservice = 'web'\napi = 'http://127.0.0.1:1'\n");
    let serve = agent(&store.url(), &["serve", "--api", "127.0.0.1:0", "--config", config.to_str().unwrap()])
        .env("STATE_DIRECTORY", dir.join("state"))
        .folder(dir.to_path_buf());

    let mut first = serve.start();
    first.listening("api").await;
    assert!(dir.join("state/reception-agent").is_dir() && !dir.join("reception-data").exists());
    first.stop().await;

    std::fs::create_dir(dir.join("reception-data")).unwrap();
    dir.write("reception-data/nodes.json", "{}");
    for program in [serve.clone(), serve.arg("--check-config")] {
        let mut second = program.start();
        assert_eq!(second.ended(SOON).await.code(), Some(78));
        assert!(second.log().concat().contains("pass --data-dir /"), "{:?}", second.log());
    }
}

#[tokio::test]
async fn a_relative_store_is_beside_its_configuration() {
    let (settings, elsewhere) = (TempDir::new(), TempDir::new());
    let config = settings.write("agent.toml", "backend = 'file:members'");

    let _elect = Program::new(EXE).args(["elect", "job", "--config"]).arg(config).folder(&*elsewhere).start();

    eventually("the store", SOON, async || settings.join("members").exists().then_some(())).await;
}
