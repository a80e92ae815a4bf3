//! Keeps track of the backups that follow the group.

use std::sync::Arc;

use anyhow::ensure;
use standby::Record;

use super::description;
use crate::protocol::{Answer, BackupReport, Heard};
use crate::run::state::backups::{is_worth_recording, seconds_of};
use crate::run::state::node::Node;
use crate::store::{COMMAND_TIMEOUT, Store};

const MOST_BACKUPS: usize = 8;

pub(crate) async fn hear(node: &Arc<Node>, report: BackupReport) -> Answer<Heard> {
    let record = node.record().ok_or("it has not read the group's record yet")?;
    if report.group.is_some_and(|group| group != record.group) {
        return Ok(Heard::ByOtherGroup);
    }
    if node.term().is_none() {
        return Ok(Heard::ByOther(record.copies.into_values().collect()));
    }

    let is_new = !record.backups.contains_key(&report.name);
    if is_new && record.backups.len() >= MOST_BACKUPS {
        return Err(format!(
            "the group has {MOST_BACKUPS} backups already: remove one with `standby-runner remove`"
        ));
    }

    // A backup matters most while the store is sick, so it goes on without the record.
    if is_worth_recording(&report, &record) && node.reaches_store() {
        let note = |record: &mut Record| _ = record.backups.insert(report.name.clone(), seconds_of(&report));
        if let Err(error) = change_record(node, note).await {
            tracing::debug!(%error, "cannot add a backup to the group's record");
        }
    }

    node.backups.lock().hear(report, &record);
    Ok(Heard::ByPrimary(description::version(node, &record).await))
}

pub(crate) async fn forget(node: &Node, name: &str) -> anyhow::Result<()> {
    change_record(node, |record| _ = record.backups.remove(name)).await
}

/// Like a command, so that the rules of failover know nothing of backups.
async fn change_record(node: &Node, change: impl FnOnce(&mut Record)) -> anyhow::Result<()> {
    let mut store = Store::new(&node.config, COMMAND_TIMEOUT)?;
    let mut record = store.existing().await?;
    change(&mut record);

    ensure!(store.change(&record).await?, "the group has changed just now: try again");
    node.reread.notify_one();
    Ok(())
}
