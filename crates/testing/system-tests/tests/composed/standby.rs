//! Starts `deploy/docker-compose.standby.yml` as its guide does, and kills its primaries while a client writes.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::Value;
use system_tests::root;
use testkit::http::{ask, get};
use testkit::{TempDir, binary, eventually, free_port, needs};

use crate::containers::{clear_stale, compose, docker, remove_images, run, try_run};
use crate::stage::SOON;

/// The project. Dropping this removes its containers, volumes and images.
struct Group {
    project: String,
    secrets: TempDir,
    haproxy: SocketAddr,
}

impl Group {
    async fn up() -> Self {
        clear_stale();
        let project = format!("muster-test-{}-standby", std::process::id());
        let group =
            Self { project, secrets: TempDir::new(), haproxy: (Ipv4Addr::LOCALHOST, free_port()).into() };
        // scripts/secrets needs gone-runner.
        let [program, _] = ["standby-runner", "gone-runner"].map(|name| binary(name, name));
        let script = |name: &str| Command::new(root().join("scripts").join(name));
        let folder = program.parent().unwrap();
        run(script("images").arg("standby-runner").env("MUSTER_BIN", folder).env("TAG", &group.project));
        run(script("secrets").arg(&*group.secrets).env("ENV_FILE", group.secrets.join("env")));
        // Under a tag of its own, the service's image stays cached for the next run.
        let context = root().join("deploy/standby").display().to_string();
        let base = format!("BASE={}", system_tests::base_image());
        docker(&[
            "build",
            "--build-arg",
            &base,
            "--target",
            "service",
            "--tag",
            "muster/standby-service",
            &context,
        ]);
        run(&mut group.compose("build"));
        let init =
            || try_run(&mut group.compose("run --rm -T files-1 init")).inspect_err(|why| eprintln!("{why}"));
        eventually("etcd to take the group", SOON, async || init().ok()).await;
        run(&mut group.compose("up -d"));
        group
    }

    fn compose(&self, words: &str) -> Command {
        let mut command = compose();
        command.args(words.split(' ')).env("FILES", "deploy/docker-compose.standby.yml");
        command.env("COMPOSE_PROJECT_NAME", &self.project).env("MUSTER_TAG", &self.project);
        command.env("MUSTER_SECRETS", &*self.secrets).env("FILES_PORT", self.haproxy.port().to_string());
        command
    }

    /// Waits until any machine can be lost, and returns the primary's name.
    async fn primary(&self) -> String {
        let status = async || try_run(&mut self.compose("exec -T files-1 standby-runner status --json")).ok();
        let status = eventually("all copies to be in sync", SOON, status).await;
        let status: Value = serde_json::from_str(&status).unwrap();
        status["primary"].as_str().unwrap().replace(":7160", "")
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", run(&mut self.compose("logs --no-color --tail 30")));
        }
        if let Err(failure) = try_run(&mut self.compose("down --volumes --timeout 1")) {
            eprintln!("not everything was removed: {failure}");
        }
        remove_images(&self.project);
    }
}

/// Writes files that contain their own path, and notes those that were acknowledged.
async fn write(haproxy: SocketAddr, written: Arc<Mutex<Vec<String>>>) {
    for path in (0..20_000).map(|number| format!("/notes/{number}")) {
        let answer = ask("PUT", &path).body(path.clone()).try_of(haproxy).await;
        if answer.is_ok_and(|answer| answer.status == 201) {
            written.lock().unwrap().push(path);
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_file_is_lost_with_a_primary() {
    needs::root();
    needs::docker();
    let group = Group::up().await;
    let written = Arc::new(Mutex::new(Vec::new()));
    let writer = tokio::spawn(write(group.haproxy, written.clone()));
    let go_on = async |when: &str| {
        let count = || written.lock().unwrap().len();
        let enough = count() + 10;
        eventually(format!("writes to go on {when}"), SOON, async || (count() > enough).then_some(())).await;
    };
    go_on("at the start").await;
    for _ in 0..2 {
        // A machine has a runner and a member of etcd.
        let primary = group.primary().await;
        let machine = format!("{primary} {}", primary.replace("files", "etcd"));
        run(&mut group.compose(&format!("kill {machine}")));
        go_on(&format!("without {machine}")).await;
        run(&mut group.compose(&format!("start {machine}")));
    }
    group.primary().await;
    writer.abort();
    let written = written.lock().unwrap().clone();
    for path in written {
        assert_eq!(get(group.haproxy, &path).await.text(), path);
    }
    run(&mut group.compose("exec -T files-1 standby-runner verify"));
}
