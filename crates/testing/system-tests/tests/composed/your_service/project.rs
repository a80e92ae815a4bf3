//! A copy of the example outside the repository, with images, a port and a name that only this test uses.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::symlink;
use std::process::Command;

use system_tests::{Mark, blocks, build_image, root};
use testkit::{TempDir, binary, free_port};

use crate::containers::{compose_2, docker, remove_images, run, try_run};
use crate::guide::{replaced, run_block};

const IMAGES: [&str; 4] = ["spawn-proxy-templated", "spawn-proxy", "reception-agent", "gone-runner"];
pub(super) const DATA: &str = "/var/lib/notes";

/// Dropping this removes its containers, volumes and images.
pub(super) struct Project {
    name: String,
    pub(super) proxy: SocketAddr,
    replacements: Vec<(String, String)>,
    home: TempDir,
}

impl Project {
    pub(super) fn new() -> Self {
        let name = format!("muster-test-{}-notes", std::process::id());
        let proxy = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let mut project = Self { name, proxy, replacements: Vec::new(), home: TempDir::new() };

        project.build_images();
        project.choose_names();
        project.copy_example();
        project.provide_compose();
        project
    }

    fn build_images(&self) {
        for name in &IMAGES[1..] {
            binary(name, name);
        }
        let stand_in = binary("testkit", "consul-template-stand-in");

        let mut images = Command::new(root().join("scripts/images"));
        images.args(IMAGES).arg("consul:1.8.7");
        run(images.env("TAG", &self.name).env("MUSTER_BIN", stand_in.parent().unwrap()));

        let python = "ARG BASE\nFROM $BASE\nRUN apt-get update && apt-get install -y --no-install-recommends python3\n";
        build_image("muster/stand-in-python", python);
    }

    fn choose_names(&mut self) {
        let mut replace = |from: &str, to: &str| self.replacements.push((from.to_owned(), to.to_owned()));

        for image in IMAGES {
            for end in [" ", "\n"] {
                replace(&format!("muster/{image}{end}"), &format!("muster/{image}:{}{end}", self.name));
            }
        }
        // As for a service of one's own, whose data is elsewhere.
        replace("=/data\n", &format!("={DATA}\n"));
        replace("\"/data/", &format!("\"{DATA}/"));

        replace("python:3-slim", "muster/stand-in-python");
        if docker(&["images", "--quiet", "consul:1.8.7"]).is_empty() {
            replace("consul:1.8.7", "muster/stand-in-consul:1.8.7");
        }

        replace("127.0.0.1:8000", &self.proxy.to_string());
        replace("notes_app-", &format!("{}_app-", self.name));
    }

    /// Compose names the project after its directory.
    fn copy_example(&self) {
        let directory = self.home.join(&self.name);
        run(Command::new("cp").arg("-r").arg(root().join("deploy/notes")).arg(&directory));

        for entry in directory.read_dir().unwrap() {
            let file = entry.unwrap().path();
            let text = fs::read_to_string(&file).unwrap();
            fs::write(file, replaced(&text, &self.replacements)).unwrap();
        }
    }

    fn provide_compose(&self) {
        if let Some(program) = compose_2() {
            fs::create_dir(self.home.join("cli-plugins")).unwrap();
            symlink(program, self.home.join("cli-plugins/docker-compose")).unwrap();
        }
    }

    fn bash(&self) -> Command {
        let mut bash = Command::new("bash");
        bash.current_dir(self.home.join(&self.name)).env("DOCKER_CONFIG", &*self.home);
        bash
    }

    pub(super) fn try_run(&self, script: &str) -> Result<String, String> {
        tokio::task::block_in_place(|| try_run(self.bash().args(["-c", script])))
    }

    pub(super) fn run(&self, script: &str) -> String {
        self.try_run(script).unwrap_or_else(|failure| panic!("{failure}"))
    }

    /// Runs each block of a part of the guide once.
    pub(super) fn follow(&self, section: &str) {
        for block in blocks(section).iter().filter(|block| matches!(block.mark, Mark::Run | Mark::Prepare)) {
            run_block(self.bash(), block, &self.replacements).unwrap_or_else(|failure| panic!("{failure}"));
        }
    }
}

impl Drop for Project {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let story = "docker compose exec proxy spawn-proxy status; docker compose logs --tail 40";
            eprintln!("{}", self.try_run(story).unwrap_or_else(|failure| failure));
        }

        for files in ["-f compose.yaml -f compose.nightly.yaml", "-f compose.consul.yaml"] {
            let down =
                format!("docker compose {files} down --volumes --remove-orphans --rmi local --timeout 1");
            if let Err(failure) = self.try_run(&down) {
                eprintln!("not everything was removed: {failure}");
            }
        }

        remove_images(&self.name);
    }
}
