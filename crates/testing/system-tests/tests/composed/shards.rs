//! Starts `deploy/docker-compose.shards.yml` as its guide does. The guide's own test moves keys, in processes.

use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use testkit::http::{ask, get};
use testkit::{TempDir, eventually, free_port};

use crate::containers::{compose, open_to_all, run, try_run};
use crate::stage::SOON;

/// The project. Dropping this removes its containers and volumes.
struct Shards(Vec<(&'static str, String)>);

impl Shards {
    fn compose(&self, arguments: &[&str]) -> Command {
        let mut command = compose();
        command.args(arguments).envs(self.0.iter().cloned());
        command
    }
}

impl Drop for Shards {
    fn drop(&mut self) {
        if let Err(failure) = try_run(&mut self.compose(&["down", "--volumes", "--timeout", "1"])) {
            eprintln!("not everything was removed: {failure}");
        }
    }
}

/// Uses the images with this tag.
pub(crate) async fn each_group_stores_its_keys(tag: &str) {
    let [router, groups @ ..] = [(); 4].map(|()| SocketAddr::from((Ipv4Addr::LOCALHOST, free_port())));
    let folder = TempDir::new();
    let nodes = groups.map(|group| group.to_string());
    let file = folder.write("services.toml", format!("[[Services]]\nName = 'kv'\nNodes = {nodes:?}\n"));
    std::fs::set_permissions(file, std::fs::Permissions::from_mode(0o644)).unwrap();
    open_to_all(&folder);
    let mut env = vec![
        ("FILES", "deploy/docker-compose.shards.yml".to_owned()),
        ("COMPOSE_PROJECT_NAME", format!("{tag}-shards")),
        ("MUSTER_TAG", tag.to_owned()),
        ("SERVICES_DIR", folder.display().to_string()),
        ("KEYROUTER_PORT", router.port().to_string()),
    ];
    env.extend(
        ["G1_PORT", "G2_PORT", "G3_PORT"].into_iter().zip(groups.map(|group| group.port().to_string())),
    );
    let shards = Shards(env);
    run(&mut shards.compose(&["up", "-d", "keyrouter", "g1", "g2"]));
    run(&mut shards.compose(&["up", "-d", "g3"]));
    let urls =
        groups.iter().map(|group| format!("http://{group}/dump")).chain([format!("http://{router}/service")]);
    for url in urls {
        let answers = async || try_run(Command::new("curl").args(["-sfm", "5", &url])).ok();
        eventually(format!("{url} to answer"), SOON, answers).await;
    }
    for key in 0..30 {
        let lookup = get(router, &format!("/service/kv?key={key}&min=1&max=1")).await;
        let owner: SocketAddr = lookup.header("keyrouter-node").unwrap().parse().unwrap();
        let path = format!("/kv/{key}");
        assert_eq!(ask("PUT", &path).body("value").of(owner).await.status, 201);
        for group in groups {
            let expected = if group == owner { 200 } else { 404 };
            eventually(format!("{path} at {group}"), SOON, async || {
                (get(group, &path).await.status == expected).then_some(())
            })
            .await;
        }
    }
}
