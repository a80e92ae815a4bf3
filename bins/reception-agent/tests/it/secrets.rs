//! Secrets stay out of the log, the open routes, and files that other users can read.

use testkit::http::get;
use testkit::leaks::{MARK, SECRET, Search, secret_file};
use testkit::{Program, RecorderNode, TempDir};

use crate::harness::{EXE, Folder, spawn_serve};

#[tokio::test]
async fn no_secret_leaks() {
    // It stands for a store and a proxy that refuse the secrets, because errors are what names them.
    let server = RecorderNode::start("refusing");
    server.rule(testkit::Rule::new(testkit::Act::Status(401)));
    let at = server.addr();
    let search = async |backend: String| {
        let dir = TempDir::new();
        let (token, data) = (secret_file(&dir, "token"), dir.join("data"));
        let spawn = format!("[[spawn]]\nservice = 'web'\napi = 'http://{at}'\ntoken_file = {token:?}");
        let config =
            dir.write("agent.toml", format!("data-dir = {data:?}\napi.token-file = {token:?}\n{spawn}"));
        let mut agent = Program::new(EXE)
            .args(["serve", "--api", "127.0.0.1:0", "--timeout", "500ms", "--log-level", "debug", "--config"])
            .arg(&config)
            .env("RECEPTION_AGENT_BACKEND", backend)
            .env("CONSUL_HTTP_TOKEN", SECRET)
            .start();
        let api = agent.listening("api").await;
        agent.logs("WARN").await;
        Search { process: &agent, api, paths: &[], name: "web", config: &config, dir: &dir }
            .finds_nothing()
            .await;
    };
    tokio::join!(
        search(format!("consul://{at}")),
        search(format!("etcd://ann:{MARK}@{at}")),
        search(format!("zk://ann:{MARK}@{at}")),
    );
}

#[tokio::test]
async fn a_failed_command_shows_neither_its_arguments_nor_its_output() {
    let line = format!("echo {MARK}; echo {MARK} >&2; false %s");
    for (step, logged) in [
        (format!("check = '{line}'"), "the check exited with code 1"),
        (
            format!("on_change = 'command'\ncommand = ['sh', '-c', '{line}']"),
            "the command exited with code 1",
        ),
    ] {
        let store = Folder::new();
        let path = store.dir().join("out");
        let render = format!("[[render]]\npath = {path:?}\nservices = ['web']\nformat = 'keyrouter'\n{step}");
        let config = store.dir().write("agent.toml", render);

        let flags = ["--log-level", "debug", "--config", config.to_str().unwrap()];
        let (mut agent, api) = spawn_serve(&store.url(), &flags).await;
        agent.logs(logged).await;

        let shown = get(api, "/readyz").await.text() + &agent.log().concat();
        assert!(!shown.contains(MARK), "{shown}");
    }
}
