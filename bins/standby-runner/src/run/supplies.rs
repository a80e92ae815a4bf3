//! Hands accounts, empty directories and images from one machine to another, for `protect`.
//!
//! As with [single files](super::single_files), both ends take only what the group's record names.

use std::collections::BTreeSet;
use std::io::{self, BufWriter, Read, Write};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::{Buf, Bytes};
use serde::de::DeserializeOwned;
use service_needs::{Account, AccountKind, EmptyDirectory};
use standby::{Item, Supply};
use standby_setup::{AccountChanges, InstalledGroup};
use tokio::runtime::Handle;

use super::single_files::call_member;
use super::state::node::Node;
use crate::own_program::this_machine;
use crate::peer::{Receiver, Sender, within};
use crate::protocol::Call;

/// For an account or a directory, and for each piece of an image. Docker may read a large one before it sends any.
const LONGEST_WAIT: Duration = Duration::from_secs(600);
const LARGEST_DESCRIPTION: usize = 1 << 20;
const PIECE_BYTES: usize = 256 << 10;

fn check_is_recorded(node: &Node, supply: &Supply) -> anyhow::Result<()> {
    ensure!(node.amendments().supplies.contains(supply), "the group's record does not name {}", supply.item);
    Ok(())
}

/// On the machine that has it. If that fails on the way, the stream breaks off.
pub(super) async fn send(node: Arc<Node>, supply: Supply, mut sender: Sender) -> io::Result<()> {
    if let Err(refusal) = check_is_recorded(&node, &supply) {
        return sender.refuse(refusal).await;
    }
    sender.accept().await?;

    let mut outflow = BufWriter::with_capacity(PIECE_BYTES, Outflow { sender, runtime: Handle::current() });
    let sent = threads::blocking(move || {
        let written = write(&node, &supply.item, &mut outflow);
        written.inspect_err(|error| tracing::warn!("cannot send {}: {error:#}", supply.item))?;
        anyhow::Ok(outflow.into_inner().map_err(io::IntoInnerError::into_error)?.sender)
    });
    sent.await.map_err(io::Error::other)?.finish()
}

/// It blocks.
fn write(node: &Node, item: &Item, to: &mut dyn Write) -> anyhow::Result<()> {
    let account = |kind, name: &str| Account::named(kind, name).context("it is gone");

    match item {
        Item::Group(name) => Ok(serde_json::to_writer(to, &account(AccountKind::Group, name)?)?),
        Item::User(name) => Ok(serde_json::to_writer(to, &account(AccountKind::User, name)?)?),
        Item::Directory(path) => Ok(serde_json::to_writer(to, &EmptyDirectory::read(path)?)?),
        Item::Image(name) => {
            let fingerprint = node.installation.condition.borrow().findings.images.get(name).cloned();
            managed_service::save_image(name, &fingerprint.context("the project no longer has it")?, to)
        }
    }
}

/// On the machine that lacks them. Returns what the operator should know.
pub(super) async fn take(node: &Arc<Node>, supplies: BTreeSet<Supply>) -> anyhow::Result<Vec<String>> {
    supplies.iter().try_for_each(|supply| check_is_recorded(node, supply))?;
    let mut remarks = take_accounts(node, &supplies).await?;

    for supply in &supplies {
        let taken = match &supply.item {
            Item::Group(_) | Item::User(_) => continue,
            Item::Directory(_) => take_directory(node, supply).await.map(|()| None),
            Item::Image(name) => take_image(node, supply, name.clone()).await,
        };
        remarks.extend(taken.with_context(|| format!("cannot get {} from {}", supply.item, supply.source))?);
    }
    Ok(remarks)
}

/// All at once, since they may have each other's ids.
async fn take_accounts(node: &Arc<Node>, supplies: &BTreeSet<Supply>) -> anyhow::Result<Vec<String>> {
    let mut accounts = Vec::new();
    for supply in supplies.iter().filter(|supply| matches!(supply.item, Item::Group(_) | Item::User(_))) {
        let account = receive(node, supply).await;
        accounts.push(account.with_context(|| format!("cannot get {} from {}", supply.item, supply.source))?);
    }

    if accounts.is_empty() {
        return Ok(Vec::new());
    }
    let changes = plan_accounts(node.clone(), accounts).await?;
    threads::blocking(move || changes.apply()).await
}

/// It changes nothing.
pub(super) async fn plan_accounts(node: Arc<Node>, wanted: Vec<Account>) -> anyhow::Result<AccountChanges> {
    let host = this_machine(&Handle::current(), false);

    threads::blocking(move || {
        if node.term().is_some() {
            let reason = "which the primary cannot take: run `standby-runner switchover` first";
            return AccountChanges::without_renumbering(&wanted, reason);
        }
        match InstalledGroup::run_at(&host, node.config.id.as_str(), node.copy.path())? {
            Some(installed) => installed.plan_accounts(&wanted),
            None => AccountChanges::without_renumbering(
                &wanted,
                "which is left to you in a group that was set up by hand",
            ),
        }
    })
    .await
}

async fn take_directory(node: &Node, supply: &Supply) -> anyhow::Result<()> {
    let directory: EmptyDirectory = receive(node, supply).await?;
    ensure!(Item::Directory(directory.path.clone()) == supply.item, "it has sent another directory");

    threads::blocking(move || {
        AccountChanges::create_owners(directory.owners()).and_then(|()| directory.create())
    })
    .await
}

async fn take_image(node: &Node, supply: &Supply, name: String) -> anyhow::Result<Option<String>> {
    let (_peer, stream) = call_member(node, &supply.source, &Call::ReadSupply(supply.clone())).await?;
    let mut inflow = Inflow { receiver: stream.receiver, piece: Bytes::new(), runtime: Handle::current() };

    threads::blocking(move || {
        let kept = managed_service::replace_image(&name, &mut inflow)?;
        Ok(kept.map(|kept| format!("The earlier image {name} is kept as {kept}.")))
    })
    .await
}

async fn receive<T: DeserializeOwned>(node: &Node, supply: &Supply) -> anyhow::Result<T> {
    let (_peer, mut stream) = call_member(node, &supply.source, &Call::ReadSupply(supply.clone())).await?;
    let json = within(LONGEST_WAIT, stream.receiver.rest(LARGEST_DESCRIPTION)).await;
    Ok(serde_json::from_slice(&json.context("the log there says why")?)?)
}

/// A stream, for a blocking thread.
struct Outflow {
    sender: Sender,
    runtime: Handle,
}

impl Write for Outflow {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.runtime.block_on(within(LONGEST_WAIT, self.sender.bytes(Bytes::copy_from_slice(bytes))))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A stream, for a blocking thread.
struct Inflow {
    receiver: Receiver,
    /// What has been received, and not read yet.
    piece: Bytes,
    runtime: Handle,
}

impl Read for Inflow {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            let Some(piece) = self.runtime.block_on(within(LONGEST_WAIT, self.receiver.bytes()))? else {
                return Ok(0);
            };
            self.piece = piece;
        }

        let length = buffer.len().min(self.piece.len());
        self.piece.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}
