//! Health checks: an unhealthy child loses the lease.

use testkit::{Pki, RecorderNode, TempDir, eventually};

use crate::harness::{SOON, Setup, holds, status};

#[tokio::test]
async fn consecutive_failures_of_the_check_command_release_the_lease() {
    let dir = TempDir::new();
    let sick = dir.join("sick");
    let check = format!("test ! -e {}", sick.display());
    let setup = Setup::in_folder(&dir.join("lock")).shell("exec sleep 100");
    // The interval is also the timeout of a check.
    let flags = ["--check-cmd", &check, "--check-interval", "2s", "--check-failures", "2"];
    let mut checked = setup.clone().flags(&flags).start("checked");
    holds(&mut checked).await;
    let mut other = setup.start("other");
    eventually("the other to know who holds it", SOON, async || {
        status(&mut other).await["holder"].is_string().then_some(())
    })
    .await;
    std::fs::write(&sick, "").unwrap();
    holds(&mut other).await;
    let metrics = testkit::http::get(checked.listening("api").await, "/metrics").await.text();
    assert!(metrics.contains("gone_runner_child_unwell_total 1"), "{metrics}");
}

#[tokio::test]
async fn a_check_command_that_hangs_has_failed_and_leaves_nothing() {
    let dir = TempDir::new();
    let setup = Setup::in_folder(&dir).shell("exec sleep 100");
    let flags = ["--check-cmd", "sleep 987654", "--check-interval", "100ms", "--check-failures", "1"];
    let mut runner = setup.flags(&flags).start("runner");
    runner.logs("did not finish within 100ms").await;
    runner.logs("releasing the lease").await;
    runner.stop().await;
    // The runner does not wait for the guard of a check that it has cancelled.
    eventually("no check to be left", SOON, async || {
        let left = std::process::Command::new("pgrep").args(["-f", "sleep 98765[4]"]).output().unwrap();
        left.stdout.is_empty().then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_url_has_to_answer_2xx() {
    let dir = TempDir::new();
    // Another runner's API serves as the endpoint: one path returns 200, another 404.
    let mut server = Setup::in_folder(&dir.join("server")).shell("exec sleep 100").start("server");
    let addr = server.listening("api").await;
    let setup = Setup::in_folder(&dir.join("lock")).flags(&["--check-interval", "50ms"]);
    let url = format!("http://{addr}/livez");
    // Enough that a brief stall of the server does not release the lease.
    let flags = ["--check-url", &url, "--check-failures", "60"];
    let mut well = setup.clone().flags(&flags).shell("exec sleep 100").start("well");
    let child = holds(&mut well).await;
    tokio::time::sleep(std::time::Duration::from_millis(400)).await;
    assert_eq!(holds(&mut well).await, child);
    server.kill9();
    well.logs("releasing the lease").await;
    well.stop().await;
    let mut server = Setup::in_folder(&dir.join("server")).shell("exec sleep 100").start("server");
    let url = format!("http://{}/nothing", server.listening("api").await);
    let mut unwell = setup.flags(&["--check-url", &url]).shell("exec sleep 100").start("unwell");
    unwell.logs("responded with 404").await;
    eventually("the runner to rest", SOON, async || {
        (status(&mut unwell).await["state"] == "away").then_some(())
    })
    .await;
}

#[tokio::test]
async fn an_https_check_trusts_the_cas_of_the_system_and_connects_anew_each_time() {
    let dir = TempDir::new();
    let pki = Pki::new(&dir);
    let service = RecorderNode::start("service");
    service.set_tls(Some(pki.server(&["127.0.0.1"])));

    let url = format!("https://{}/health", service.addr());
    let setup = Setup::in_folder(&dir.join("lock"))
        .flags(&["--check-url", &url, "--check-interval", "1s", "--check-failures", "600"])
        .env("SSL_CERT_DIR", dir.join("none"))
        .shell("exec sleep 100");

    let other_dir = TempDir::new();
    let trusted = Pki::new(&other_dir).authority;
    let mut runner = setup.env("SSL_CERT_FILE", &trusted).start("runner");
    runner.logs("its certificate is not trusted; name the CA that issued it with SSL_CERT_FILE").await;
    assert_eq!(service.reads(), 0);

    std::fs::copy(&pki.authority, &trusted).unwrap();
    runner.logs("the health check passes again").await;

    let before = service.connections();
    eventually("more connections", SOON, async || (service.connections() >= before + 3).then_some(())).await;
}

#[tokio::test]
async fn a_reload_that_shortens_the_interval_counts_at_once() {
    let dir = TempDir::new();
    let text = |interval| format!("[check]\ncmd = 'false'\ninterval = '{interval}'\nfailures = 1\n");
    let file = dir.write("r.toml", text("1h"));
    let setup = Setup::in_folder(&dir.join("lock")).flags(&["--config", file.to_str().unwrap()]);
    let mut runner = setup.shell("exec sleep 100").start("runner");
    holds(&mut runner).await;
    dir.write("r.toml", text("50ms"));
    runner.hup();
    runner.logs("the command is unhealthy").await;
}
