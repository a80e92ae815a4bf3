//! `run`, `send`, `status` and `once` with PostgreSQL and Kubernetes.

use testkit::{KubernetesServer, PostgresServer, Program, eventually};

use crate::harness::{SOON, Setup, call, done, holds, prints};

async fn every_subcommand_works(lock: &str) {
    let job = ["--id", "job", "--lock", lock];
    let setup = Setup::over(lock).flags(&["--fresh"]).shell("exec cat");
    let mut first = setup.start("first");
    holds(&mut first).await;
    let mut second = setup.start("second");
    second.listening("api").await;
    assert!(done(&[&["status"], &job[..]].concat(), "").await.starts_with("job: held by tcp://127.0.0.1:"));
    done(&[&["send"], &job[..], &["one"]].concat(), "").await;
    prints(&first, "one").await;
    assert!(first.stop().await.success());
    done(&[&["send", "--wait"], &job[..], &["two"]].concat(), "").await;
    prints(&second, "two").await;
    let once = [
        "once",
        "--id",
        "Report",
        "--lock",
        lock,
        "--fresh",
        "--at-least",
        "0s",
        "--every",
        "1h",
        "--",
        "echo",
        "ran",
    ];
    assert_eq!(done(&once, "").await, "ran\n");
    assert!(done(&once, "").await.starts_with("Report succeeded on "));
}

#[tokio::test]
async fn postgres() {
    let server = PostgresServer::start().await;
    every_subcommand_works(&server.url()).await;
}

#[tokio::test]
async fn kubernetes() {
    let server = KubernetesServer::start().await;
    let lock = server.url_at(server.addr());
    let status = ["status", "--id", "job", "--lock", &lock];
    eventually("the Role to apply", SOON, async || call(&status, "").await.status.success().then_some(()))
        .await;
    every_subcommand_works(&lock).await;
    // In a Pod nothing else is needed. The account's files are mounted where only this process sees them.
    let in_pod = "mount -t tmpfs none /var/run && mkdir -p /var/run/secrets/kubernetes.io && \
        ln -s \"$1\" /var/run/secrets/kubernetes.io/serviceaccount && \
        exec \"$0\" run --id pod --lock kubernetes:// --fresh --on-exit exit -- echo ran";
    let mut pod = Program::new("unshare")
        .args(["--map-root-user", "--mount", "sh", "-c", in_pod, env!("CARGO_BIN_EXE_gone-runner")])
        .arg(server.account.join(""))
        .env("KUBERNETES_SERVICE_HOST", "127.0.0.1")
        .env("KUBERNETES_SERVICE_PORT", server.addr().port().to_string())
        .start();
    assert!(pod.ended(SOON).await.success());
    assert_eq!(pod.stdout(), ["ran"]);
}
