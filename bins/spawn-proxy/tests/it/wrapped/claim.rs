//! Replicas that share a volume.

use std::fs;
use std::path::PathBuf;

use testkit::{Process, Program, TempDir, eventually};

use super::SPAWN_PROXY;
use crate::harness::SOON;

/// Starts a replica whose command stays, and returns it with the directory that it has got.
async fn start(dir: &TempDir, name: &str) -> (Process, PathBuf) {
    let link = dir.join(name);
    let script = format!("echo \"$RECEPTION_AGENT_ID_FILE\" >{name}/from-{name}; exec sleep 600");
    let claim = Program::new(SPAWN_PROXY).args(["claim", "--volume", "volume", "--data", name]);
    let process = claim.args(["--", "sh", "-c", &script]).folder(&**dir).start();

    let id_file = eventually("the command to write through the link", SOON, async || {
        fs::read_to_string(link.join(format!("from-{name}"))).ok().filter(|line| line.ends_with('\n'))
    })
    .await;

    let data = link.canonicalize().unwrap();
    assert_eq!(data.with_file_name("id").to_str(), Some(id_file.trim()));
    (process, data)
}

#[tokio::test]
async fn a_directory_is_taken_for_as_long_as_the_command_runs() {
    let dir = TempDir::new();
    fs::create_dir(dir.join("volume")).unwrap();

    let (mut first, first_data) = start(&dir, "first").await;
    let (_second, second_data) = start(&dir, "second").await;
    assert_ne!(first_data, second_data);

    first.stop().await;
    let (_third, third_data) = start(&dir, "third").await;
    assert_eq!(third_data, first_data);
}
