//! The rarer forms of kubectl's and libpq's files, and an API server that refuses watches. None needs a real store.

use std::process::Command;
use std::time::Duration;

use testkit::{Act, Program, RecorderNode, Rule, TempDir, eventually};

use crate::harness::SOON;

const EXE: &str = env!("CARGO_BIN_EXE_gone-runner");

/// An API server without Leases that refuses each watch for a minute.
fn api_server() -> RecorderNode {
    let server = RecorderNode::start("api");
    server.keep_headers();
    let is_watch = |request: &testkit::IncomingRequest<'_>| request.uri.query().is_some();
    server.rule(Rule::new(Act::RetryAfter(429, 60)).when(is_watch));
    server.rule(Rule::new(Act::Answer(404, Vec::new(), r#"{"kind":"Status"}"#.into())));
    server
}

#[tokio::test]
async fn a_kubeconfig_is_read_as_kubectl_reads_it_also_in_a_pod() {
    let (server, dir) = (api_server(), TempDir::new());
    let head = "current-context: c\ncontexts: [{name: c, context: {cluster: k}}]";
    let address = format!("{{server: 'http://{}'}}", server.addr());
    let plain = format!("{head}\nclusters: [{{name: k, cluster: {address}}}]\n");
    let merged = format!(
        "{head}\na: &a {address}\nb: &b {{<<: *a}}\nc: &c {{server: wrong}}\n\
         clusters: [{{name: k, cluster: {{<<: [*b, *c]}}}}]"
    );

    for (text, pod_host) in [(format!("---\n{plain}---\n"), ""), (merged, ""), (plain, "127.0.0.1")] {
        let mut status = Program::new(EXE)
            .args(["status", "--id", "job", "--lock", "kubernetes://jobs", "--timeout", "10s"])
            .env("KUBECONFIG", dir.write("config", &text))
            .env("KUBERNETES_SERVICE_HOST", pod_host)
            .env("KUBERNETES_SERVICE_PORT", server.addr().port().to_string())
            .start();
        assert!(status.ended(SOON).await.success(), "{text}\n{:?}", status.log());
    }
}

#[tokio::test]
async fn a_refused_watch_waits_for_retry_after_while_the_lease_is_still_read() {
    let server = api_server();
    let lock = format!("kubernetes://jobs?server=http://{}", server.addr());
    let _runner = Program::new(EXE).args(["run", "--id", "job", "--lock", &lock, "--", "true"]).start();
    let watches = || server.read_entries().iter().filter(|entry| entry.target.contains("watch=")).count();
    eventually("the first watch", SOON, async || (watches() > 0).then_some(())).await;

    // This server fails each attempt to create the lease. That ends the watch, which may not have read its refusal yet.
    let has_paused = async || {
        let (watches_before, reads_before) = (watches(), server.reads());
        tokio::time::sleep(Duration::from_millis(2500)).await;
        eventually("more reads", SOON, async || (server.reads() >= reads_before + 2).then_some(())).await;
        watches() == watches_before
    };
    assert!(has_paused().await || has_paused().await, "{} watches", watches());
}

#[test]
fn the_rarer_forms_of_libpq_pass_the_check_of_the_settings() {
    let dir = TempDir::new();
    dir.write("services", "[jobs] # production\nhost=localhost\nuser=app\n");
    for arguments in [
        "req -x509 -newkey rsa:2048 -nodes -keyout key -out crt -subj /CN=app",
        "pkcs8 -topk8 -nocrypt -in key -outform DER -out key.pk8",
        "rsa -in key -outform DER -out key.der",
    ] {
        let made = Command::new("openssl").args(arguments.split(' ')).current_dir(dir.join("")).output();
        assert!(made.unwrap().status.success(), "{arguments}");
    }

    let is_taken = |options: &str| {
        let mut check = Command::new(EXE);
        check.args(["run", "--id", "job", "-t", "--", "true"]).current_dir(dir.join("")).env_clear();
        check.env("PGSERVICEFILE", "services").env("GONE_RUNNER_LOCK", format!("sslmode=require {options}"));
        check.output().unwrap().status.success()
    };
    assert!(is_taken("service=jobs"));
    assert!(is_taken("host=localhost sslcert=crt sslkey=key.pk8"));
    assert!(is_taken("host=localhost sslcert=crt sslkey=key.der"));
    assert!(is_taken("host=localhost ssl_min_protocol_version=tlsv1.3 ssl_max_protocol_version=TLSV1.3"));
    assert!(!is_taken("host=localhost ssl_max_protocol_version=tlsv1.1"));
}
