//! `run`, `send`, `status` and `once` with PostgreSQL and Kubernetes.

use std::time::Duration;

use testkit::{FaultLink, KubernetesServer, PostgresServer, Program, eventually};

use crate::harness::{SOON, Setup, call, done, fails, holds, prints};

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
    crate::once::a_result_stands_for_late_hosts(lock).await;
    crate::operating::jobs_are_listed_and_moved(lock).await;
    crate::early_release::a_killed_runner_is_replaced_at_once(lock).await;
}

#[tokio::test]
async fn postgres() {
    let server = PostgresServer::start().await;
    every_subcommand_works(&server.url()).await;
}

#[tokio::test]
async fn after_a_restart_of_postgres_a_dead_host_is_not_said_to_run_the_job() {
    let mut server = PostgresServer::start().await;
    let (lock, program) = (server.url(), Program::new(env!("CARGO_BIN_EXE_gone-runner")));
    let once = program.args([
        "once",
        "--id",
        "job",
        "--lock",
        &lock,
        "--fresh",
        "--expiry",
        "8s",
        "--at-least",
        "0s",
    ]);
    let mut dead = once.clone().args(["--", "sh", "-c", "echo began; sleep 100"]).start();
    prints(&dead, "began").await;
    dead.kill9();
    // It has seen the row before the restart changes how the row looks.
    let mut next = once.args(["--log-level", "info", "--", "echo", "mine"]).start();
    next.logs("waiting").await;
    server.restart().await;
    assert!(next.ended(SOON * 2).await.success());
    assert_eq!(next.stdout(), ["mine"]);
}

#[tokio::test]
async fn a_slow_store_stops_no_job_with_a_long_lease() {
    let server = PostgresServer::start().await;
    let link = FaultLink::to(server.addr());
    let lock = format!("postgres://postgres@{}?sslmode=disable", link.addr());
    let mut holder = Program::new(env!("CARGO_BIN_EXE_gone-runner"))
        .args(["run", "--id", "job", "--lock", &lock, "--fresh", "--expiry", "2m", "--extend-every", "1s"])
        .args(["--api", "127.0.0.1:0", "--", "sh", "-c", "echo began; sleep 100"])
        .start();
    let api = holder.listening("api").await;
    prints(&holder, "began").await;
    link.delay(Duration::from_millis(1200));
    let count = async |name: &str| {
        let metrics = testkit::http::get(api, "/metrics").await.text();
        metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok()).unwrap()
    };
    let before = count("gone_runner_renewals_total").await;
    eventually("slow renewals", SOON * 2, async || {
        (count("gone_runner_renewals_total").await > before + 1).then_some(())
    })
    .await;
    assert_eq!(count("gone_runner_lock_outages_total").await, 0);
}

/// `server` has the account's `ca.crt` and `token`.
async fn a_kubeconfig_is_read(server: &KubernetesServer) {
    let cluster = format!("{{server: 'https://{}', certificate-authority: ca.crt}}", server.addr());
    let text = format!(
        "current-context: here\nclusters: [{{name: c, cluster: {cluster}}}]\ncontexts:\n\
         - {{name: here, context: {{cluster: c, user: job, namespace: jobs}}}}\n\
         - {{name: cloud, context: {{cluster: c, user: plugin}}}}\n"
    );
    let users =
        "users: [{name: job, user: {tokenFile: token}}, {name: plugin, user: {exec: {command: aws}}}]";
    let [first, second] =
        [("config", &text[..]), ("users", users)].map(|(name, text)| server.account.write(name, text));
    let mut once = Program::new(env!("CARGO_BIN_EXE_gone-runner"))
        .args([
            "once",
            "--id",
            "outside",
            "--lock",
            "kubernetes://",
            "--fresh",
            "--at-least",
            "0s",
            "--",
            "true",
        ])
        .env("KUBECONFIG", std::env::join_paths([&first, &second]).unwrap())
        .env("KUBERNETES_SERVICE_HOST", "")
        .start();
    assert!(once.ended(SOON).await.success());
    let both = server.account.write("both", text + users);
    let lock = format!("kubernetes://?kubeconfig={}&context=cloud", both.display());
    let said = fails(2, &["status", "--id", "job", "--lock", &lock], "").await;
    assert!(said.contains("exec") && said.contains("not supported"), "{said}");
}

#[tokio::test]
async fn kubernetes() {
    let server = KubernetesServer::start().await;
    let lock = server.url_at(server.addr());
    let status = ["status", "--id", "job", "--lock", &lock];
    eventually("the Role to apply", SOON, async || call(&status, "").await.status.success().then_some(()))
        .await;
    every_subcommand_works(&lock).await;
    a_kubeconfig_is_read(&server).await;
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
