//! Secrets stay out of the log, the open routes, and files that other users can read.

use testkit::leaks::{MARK, SECRET, Search, secret_file};
use testkit::{Program, RecorderNode, TempDir};

use crate::harness::EXE;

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
