//! Copies a file from the primary to a standby, for `protect --file`.
//!
//! Both ends take only a path that the group's record names. So the secret alone, which a backup server has too, is not
//! enough to read or replace a machine's files.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use managed_service::Tool;
use standby_setup::{LARGEST_SINGLE_FILE, REPLACED_FILES, SingleFile};

use super::state::node::Node;
use crate::peer::{Peer, Purpose, Sender, within};
use crate::protocol::Call;

const LONGEST_TRANSFER: std::time::Duration = std::time::Duration::from_secs(300);
/// Base64 and JSON make it longer.
const MOST_BYTES: u64 = 2 * LARGEST_SINGLE_FILE;
const UNIT_FILES: &str = "/etc/systemd/system";

fn check_is_recorded(node: &Node, path: &Path) -> anyhow::Result<()> {
    ensure!(node.amendments().files.contains(path), "the group's record does not have that file");
    Ok(())
}

/// On the primary.
pub(super) async fn send(node: &Node, path: PathBuf, sender: &mut Sender) -> io::Result<()> {
    let read = async {
        check_is_recorded(node, &path)?;
        let service = node.run.service.clone();
        threads::blocking(move || {
            let file = SingleFile::read_for(&service, &path)?.context("the file is gone")?;
            anyhow::Ok(serde_json::to_vec(&file)?)
        })
        .await
    };

    match read.await {
        Err(error) => sender.refuse(format!("{error:#}")).await,
        Ok(json) => {
            sender.accept().await?;
            sender.bytes(json.into()).await?;
            sender.finish()
        }
    }
}

/// On a standby. Returns where it has kept its own version.
pub(super) async fn fetch(node: &Node, path: PathBuf) -> anyhow::Result<Option<PathBuf>> {
    check_is_recorded(node, &path)?;
    let record = node.record().context("the record is unknown")?;
    let primary = record.primary_address().context("the group has no primary")?;
    let json = within(LONGEST_TRANSFER, receive(node, primary, &path))
        .await
        .context("the primary has not sent it")?;

    threads::blocking(move || {
        let file: SingleFile = serde_json::from_slice(&json)?;
        ensure!(file.path == path, "the primary has sent another file");

        let kept = file.install(Path::new(REPLACED_FILES))?;
        if path.starts_with(UNIT_FILES) {
            Tool::new("systemctl").with(["daemon-reload"]).output()?;
        }
        Ok(kept)
    })
    .await
}

async fn receive(node: &Node, primary: &str, path: &Path) -> io::Result<Vec<u8>> {
    let peer = Peer::connect(&node.keys, primary, Purpose::Calls).await?;
    let ((), mut stream) = peer.call(&Call::ReadFile(path.to_owned())).await?;

    let mut json = Vec::new();
    while let Some(bytes) = stream.receiver.bytes().await? {
        json.extend_from_slice(&bytes);
        if json.len() as u64 > MOST_BYTES {
            return Err(io::Error::other("it is too large"));
        }
    }
    Ok(json)
}
