//! Copies a file from one machine to another, for `protect`.
//!
//! Both ends take only a path that the group's record names. So the secret alone, which a backup server has too, is not
//! enough to read or replace a machine's files.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use managed_service::{Tool, places};
use service_needs::guard::ENABLED_TIMERS;
use service_needs::{LARGEST_SINGLE_FILE, REPLACED_FILES, SingleFile};
use standby_setup::AccountChanges;

use super::state::node::Node;
use crate::peer::{Peer, Purpose, Sender, Stream, within};
use crate::protocol::{Answer, Call, FileCopy};

const LONGEST_TRANSFER: Duration = Duration::from_secs(300);
/// The other machines get their files meanwhile.
const LONGEST_LOAN: Duration = Duration::from_secs(3600);
/// Base64 and JSON make it longer.
const MOST_BYTES: usize = 2 * LARGEST_SINGLE_FILE as usize;

fn check_is_recorded(node: &Node, path: &Path) -> anyhow::Result<()> {
    ensure!(node.amendments().files.contains(path), "the group's record does not have that file");
    Ok(())
}

/// On the machine that has it.
pub(super) async fn send(node: &Node, path: PathBuf, sender: &mut Sender) -> io::Result<()> {
    let read = async {
        check_is_recorded(node, &path)?;
        let service = node.run.service.clone();
        threads::blocking(move || anyhow::Ok(serde_json::to_vec(&SingleFile::read_for(&service, &path)?)?))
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

/// The machine keeps the other's version only if the command says so, which it does when all machines have it.
pub(super) async fn borrow(
    node: &Node,
    path: PathBuf,
    copy: FileCopy,
    Stream { mut sender, mut receiver }: Stream,
) -> io::Result<()> {
    let loan = match fetch(node, path, copy).await {
        Ok(loan) => loan,
        Err(error) => return sender.refuse(format!("{error:#}")).await,
    };

    let decision = async {
        sender.json(&Answer::Ok(loan.as_ref().and_then(|loan| loan.kept.as_ref()))).await?;
        receiver.json::<bool>().await
    };
    let is_kept = within(LONGEST_LOAN, decision).await.unwrap_or(false);

    let returned = match loan {
        Some(loan) => threads::blocking(move || if is_kept { loan.keep() } else { loan.give_back() }).await,
        None => Ok(()),
    };
    let returned = returned.inspect_err(|error| tracing::warn!("{error:#}"));
    sender.answer(returned.map_err(|error| format!("{error:#}"))).await
}

/// Another machine's version of a file, in the place of this one's.
struct Loan {
    path: PathBuf,
    /// `None` if this machine had none.
    kept: Option<PathBuf>,
}

impl Loan {
    /// `None` if this machine has that version already. It blocks.
    fn take(path: PathBuf, version: Option<SingleFile>) -> anyhow::Result<Option<Self>> {
        let replaced = Path::new(REPLACED_FILES);
        let loan = match version {
            None => SingleFile::take_away(&path, replaced)?.map(|kept| Self { path, kept: Some(kept) }),
            Some(file) if file.is_here()? => None,
            Some(file) => {
                AccountChanges::create_owners(file.owners())?;
                Some(Self { path, kept: file.install(replaced)? })
            }
        };

        if let Some(loan) = &loan {
            reload_if_unit(&loan.path).inspect_err(|_| drop(loan.give_back()))?;
        }
        Ok(loan)
    }

    /// The link that enables a timer, or its removal, would count only from the next boot on.
    fn keep(&self) -> anyhow::Result<()> {
        let timer = self.path.strip_prefix(ENABLED_TIMERS).ok().and_then(Path::to_str);
        let Some(timer) = timer else { return Ok(()) };
        let systemctl = |verb| Tool::new("systemctl").with([verb, "--", timer]).output().map(drop);

        if self.path.exists() {
            systemctl("start")
        } else if systemctl("is-active").is_ok() {
            systemctl("stop")
        } else {
            Ok(())
        }
    }

    fn give_back(&self) -> anyhow::Result<()> {
        let path = &self.path;
        let returned = SingleFile::put_back(path, self.kept.as_deref()).and_then(|()| reload_if_unit(path));
        returned.with_context(|| {
            format!("cannot put this machine's own {} back from {REPLACED_FILES}", path.display())
        })
    }
}

async fn fetch(
    node: &Node,
    path: PathBuf,
    FileCopy { source, is_removal }: FileCopy,
) -> anyhow::Result<Option<Loan>> {
    check_is_recorded(node, &path)?;
    ensure!(!node.layout().contains(&path), "it is mirrored already");
    ensure!(!places::belongs_to_machine(&path), "it describes the machine, so each needs its own");

    let receive = async {
        let (_peer, mut stream) = call_member(node, &source, &Call::ReadFile(path.clone())).await?;
        stream.receiver.rest(MOST_BYTES).await
    };
    let json =
        within(LONGEST_TRANSFER, receive).await.with_context(|| format!("{source} has not sent it"))?;

    threads::blocking(move || {
        let version: Option<SingleFile> = serde_json::from_slice(&json)?;
        match &version {
            Some(file) => {
                ensure!(file.path == path && !is_removal, "{source} has another file than expected")
            }
            None => ensure!(is_removal, "{source} does not have it"),
        }
        Loan::take(path, version)
    })
    .await
}

/// Makes a call whose stream goes on. The caller's word is not enough to take something from an address.
pub(super) async fn call_member(node: &Node, address: &str, call: &Call) -> io::Result<(Peer, Stream)> {
    if !node.record().is_some_and(|record| record.copies.values().any(|member| member == address)) {
        return Err(io::Error::other("it is not a machine of the group"));
    }

    let peer = Peer::connect(&node.keys, address, Purpose::Calls).await?;
    let ((), stream) = peer.call(call).await?;
    Ok((peer, stream))
}

fn reload_if_unit(path: &Path) -> anyhow::Result<()> {
    if path.iter().any(|part| part == "systemd") {
        Tool::new("systemctl").with(["daemon-reload"]).output()?;
    }
    Ok(())
}
