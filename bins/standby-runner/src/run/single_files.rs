//! Copies a file from the primary to a standby, for `protect --file`.
//!
//! Both ends take only a path that the group's record names. So the secret alone, which a backup server has too, is not
//! enough to read or replace a machine's files.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use managed_service::Tool;
use standby_setup::{LARGEST_SINGLE_FILE, REPLACED_FILES, SingleFile};

use super::state::node::Node;
use crate::peer::{Peer, Purpose, Sender, Stream, within};
use crate::protocol::{Answer, Call};

const LONGEST_TRANSFER: Duration = Duration::from_secs(300);
/// The other standbys get their files meanwhile.
const LONGEST_LOAN: Duration = Duration::from_secs(3600);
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

/// On a standby. It keeps the primary's file only if the command says so, which it does when all standbys have it.
pub(super) async fn borrow(
    node: &Node,
    path: PathBuf,
    Stream { mut sender, mut receiver }: Stream,
) -> io::Result<()> {
    let loan = match fetch(node, path).await {
        Ok(loan) => loan,
        Err(error) => return sender.refuse(format!("{error:#}")).await,
    };

    let decision = async {
        sender.json(&Answer::Ok(loan.as_ref().and_then(|loan| loan.kept.as_ref()))).await?;
        receiver.json::<bool>().await
    };
    let is_kept = within(LONGEST_LOAN, decision).await.unwrap_or(false);

    let returned = match loan.filter(|_| !is_kept) {
        Some(loan) => threads::blocking(move || loan.give_back()).await,
        None => Ok(()),
    };
    let returned = returned.inspect_err(|error| tracing::warn!("{error:#}"));
    sender.answer(returned.map_err(|error| format!("{error:#}"))).await
}

/// The primary's file, in the place of this machine's.
struct Loan {
    file: SingleFile,
    /// `None` if this machine had none.
    kept: Option<PathBuf>,
}

impl Loan {
    fn give_back(&self) -> anyhow::Result<()> {
        let path = &self.file.path;
        let returned = self.file.uninstall(self.kept.as_deref()).and_then(|()| reload_if_unit(path));
        returned.with_context(|| {
            format!("cannot put this machine's own {} back from {REPLACED_FILES}", path.display())
        })
    }
}

/// `None` if this machine has the same file already.
async fn fetch(node: &Node, path: PathBuf) -> anyhow::Result<Option<Loan>> {
    check_is_recorded(node, &path)?;
    let record = node.record().context("the record is unknown")?;
    let primary = record.primary_address().context("the group has no primary")?;
    let json = within(LONGEST_TRANSFER, receive(node, primary, &path))
        .await
        .context("the primary has not sent it")?;

    threads::blocking(move || {
        let file: SingleFile = serde_json::from_slice(&json)?;
        ensure!(file.path == path, "the primary has sent another file");
        if file.is_here()? {
            return Ok(None);
        }

        let loan = Loan { kept: file.install(Path::new(REPLACED_FILES))?, file };
        reload_if_unit(&path).inspect_err(|_| drop(loan.give_back()))?;
        Ok(Some(loan))
    })
    .await
}

fn reload_if_unit(path: &Path) -> anyhow::Result<()> {
    if path.starts_with(UNIT_FILES) {
        Tool::new("systemctl").with(["daemon-reload"]).output()?;
    }
    Ok(())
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
