//! Secrets stay out of the log, the open routes, and files that other users can read.

use testkit::TempDir;
use testkit::http::ask;
use testkit::leaks::{MARK, SECRET, Search, secret_file};

use crate::harness::{Router, service};

#[tokio::test]
async fn no_secret_leaks() {
    let dir = TempDir::new();
    let config = dir.write("keyrouter.toml", format!("api.token-file = {:?}", secret_file(&dir, "token")));
    let file = dir.write("services.toml", service("s", &["a:1"]));
    let flags = ["--log-level", "debug", "--config", config.to_str().unwrap()];
    let router = Router::spawn_in(dir, file, &flags).await;
    // Keys are often session ids.
    for (method, target, body, status) in [
        ("GET", format!("/service/s?key={MARK}&min=1&max=1"), String::new(), 200),
        ("GET", format!("/service/s?key={MARK}&max={MARK}"), String::new(), 400),
        ("POST", "/batch/s".to_owned(), format!(r#"{{"keys":["{MARK}"]}}"#), 200),
    ] {
        let request = ask(method, &target).header("Authorization", format!("Bearer {SECRET}"));
        let answer = request.header("Content-Type", "application/json").body(body).of(router.addr).await;
        assert_eq!(answer.status, status, "{}", answer.text());
    }
    let request = ask("GET", "/service/s?min=1&max=1").header("Authorization", format!("Bearer {SECRET}"));
    assert_eq!(request.header("Keyrouter-Key", MARK).of(router.addr).await.status, 200);
    let (process, api, dir) = (&router.process, router.addr, &router.dir);
    Search { process, api, paths: &[], name: "s", config: &config, dir }.finds_nothing().await;
}
