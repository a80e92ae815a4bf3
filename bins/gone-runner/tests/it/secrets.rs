//! Secrets stay out of the log, the open routes, and files that other users can read.

use testkit::leaks::{MARK, SECRET, Search, secret_file};
use testkit::{Program, RedisServer, TempDir};

use crate::harness::{Setup, done, tell_redis};

#[tokio::test]
async fn no_secret_leaks() {
    let (dir, mut redis) = (TempDir::new(), RedisServer::start().await);
    assert_eq!(tell_redis(redis.addr(), &format!("CONFIG SET requirepass {SECRET}")).await, "+OK\r\n");
    let token = secret_file(&dir, "token");
    let config = dir.write("runner.toml", format!("api.token-file = {token:?}"));
    let mut runner = Program::new(env!("CARGO_BIN_EXE_gone-runner"))
        .args([
            "run",
            "--id",
            "job",
            "--expiry",
            "2s",
            "--api",
            "127.0.0.1:0",
            "--log-level",
            "debug",
            "--config",
        ])
        .arg(&config)
        .args(["--", "/bin/sh", "-c", "exec cat > /dev/null"])
        .env("GONE_RUNNER_LOCK", format!("redis://:{SECRET}@{}", redis.addr()))
        .env("GONE_RUNNER_PASSWORD", MARK)
        .start();
    let api = runner.listening("api").await;
    let lock = format!("{}?password-file={}", redis.url(), token.display());
    done(&["send", "--id", "job", "--lock", &lock, "--wait", "--timeout", "60s", "-"], MARK).await;
    // Errors name the store.
    redis.process().kill9();
    runner.logs("cannot reach").await;
    Search { process: &runner, api, paths: &[], name: "job", config: &config, dir: &dir }
        .finds_nothing()
        .await;
}

#[tokio::test]
async fn a_failed_health_check_is_logged_without_its_password() {
    let command = format!("exit 1; mysqladmin --password={SECRET} ping");
    let url = format!("http://127.0.0.1:{}/{SECRET}?token={SECRET}", testkit::free_port());

    for (variable, check) in [("GONE_RUNNER_CHECK_CMD", command), ("GONE_RUNNER_CHECK_URL", url)] {
        let dir = TempDir::new();
        let setup = Setup::in_folder(&dir).flags(&["--check-interval", "200ms"]).env(variable, check);
        let mut runner = setup.shell("exec sleep 600").start("runner");

        runner.logs("the health check failed").await;
        assert!(!runner.log().concat().contains(SECRET), "{variable}");
    }
}
