//! Keeps a backup from beginning anew below the mount point of its disk.
//!
//! An empty directory does not show whether it is new or its disk is missing. But the group remembers each backup that
//! has had a copy, so that is asked.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use futures_util::future::join_all;
use standby_backup::Follower;
use terminal_text::word;
use tokio::time::sleep;

use super::contact::{ANSWER_TIMEOUT, MOST_MACHINES, SEARCH_EVERY};
use super::failed_search::FailedSearch;
use super::following::name_of;
use crate::peer::{Keys, Peer, Purpose, within};
use crate::protocol::{BackupReport, Call, Details, Heard, unix_time};
use crate::replica::unexpected;

/// What a machine of the group says of this backup. Only the primary is sure to have read the latest record.
enum Memory {
    /// It has never had a copy, or the owner has removed it.
    Nothing,
    /// It has had one, and the primary now knows what is wrong.
    Copy,
    /// One of these may be the primary.
    AskOthers(Vec<String>),
}

/// Returns when the backup is there, or the group expects none in this directory.
pub(super) async fn until_backup_may_begin(keys: &Keys, directory: &Path, given: &[String]) {
    let name = name_of(directory);
    let fault = format!(
        "its history is not in {}: mount its disk; to begin anew without that history, run `standby-runner remove {}` in \
         the group",
        directory.display(),
        word(&name)
    );

    let mut machines: BTreeSet<String> = given.iter().cloned().collect();
    let mut logged = String::new();
    while !Follower::has_begun(directory) {
        let asked = machines.iter().map(|address| within(ANSWER_TIMEOUT, ask(keys, address, &name, &fault)));
        let answers = join_all(asked).await;

        let mut search = FailedSearch::default();
        let mut had_copy = false;
        for (address, answer) in machines.clone().into_iter().zip(answers) {
            match answer {
                Ok(Memory::Nothing) => return,
                Ok(Memory::Copy) => had_copy = true,
                Ok(Memory::AskOthers(others)) => {
                    machines.extend(others.into_iter().take(MOST_MACHINES.saturating_sub(machines.len())));
                    search.add_standby(&address);
                }
                Err(error) => search.add_error(&address, &error),
            }
        }

        let problem = if had_copy { fault.clone() } else { search.explain(directory) };
        if problem != logged {
            tracing::warn!("{problem}");
            logged = problem;
        }
        sleep(SEARCH_EVERY).await;
    }
}

async fn ask(keys: &Keys, address: &str, name: &str, fault: &str) -> io::Result<Memory> {
    let peer = Peer::connect(keys, address, Purpose::Calls).await?;
    let (machine, _): (Details, _) = peer.call(&Call::Status).await?;
    let age = machine.backups.iter().find(|backup| backup.name == name).and_then(|backup| backup.age_seconds);
    if age.is_none() && machine.report.leads {
        return Ok(Memory::Nothing);
    }

    // A report without a time would make the primary forget that there was a copy.
    let report = BackupReport {
        group: None,
        name: name.to_owned(),
        time: age.map(|age| unix_time().saturating_sub(age).cast_signed() * 1000),
        problem: Some(fault.to_owned()),
        faults: vec![fault.to_owned()],
    };
    match peer.call(&Call::ReportBackup(report)).await?.0 {
        Heard::ByPrimary(_) => Ok(Memory::Copy),
        Heard::ByOther(machines) => Ok(Memory::AskOthers(machines)),
        Heard::ByOtherGroup => Err(unexpected()),
    }
}
