//! Secrets stay out of the log, the open routes, and files that other users can read.

use testkit::http::ask;
use testkit::leaks::{MARK, SECRET, Search, secret_file};

use crate::harness::{Plan, login};

#[tokio::test(flavor = "multi_thread")]
async fn no_secret_leaks() {
    let plan = Plan::of(2).flags(&["--log-level", "debug"]);
    let config =
        plan.dir.write("node.toml", format!("api.token-file = {:?}", secret_file(&plan.dir, "token")));
    let start = |at| {
        plan.secret(at, SECRET);
        plan.program(at).arg("--config").arg(&config).start()
    };
    let (mut node, _peer) = (start(1), start(2));
    let api = node.listening("api").await;
    let token = login(api, SECRET).await;
    for (method, path, body) in [("POST", "broadcast", MARK), ("PUT", "settings", r#"{"expect":3}"#)] {
        let request = ask(method, &format!("/api/v1/cluster/n1/{path}")).body(body);
        let answer = request.header("Authorization", format!("Bearer {token}")).of(api).await;
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
    Search { process: &node, api, paths: &[], name: "n1", config: &config, dir: &plan.dir }
        .finds_nothing()
        .await;
    assert!(node.log().iter().all(|line| !line.contains(&token)));
}
