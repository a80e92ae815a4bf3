//! Keeps the machines that `recover` has left behind from running the service beside the new group.
//!
//! The new secrets keep them out of the new group. But two of them that boot have a quorum of their own, and would
//! serve old data to any client that still tries their addresses. They can do that only once their store works. So
//! a unit on the recovered machine keeps the old certificates, waits for that moment, and ends the group in that store.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use crate::group_files::GroupFiles;
use crate::group_files::store::{self, Member};
use crate::host::Host;
use crate::offer::certificates::CREDENTIALS;
use crate::settings::Settings;

/// Has a numbered directory for each former store, with its note and the certificates to reach it.
const FORMER: &str = "former";
const NOTE: &str = "store.json";
/// The old addresses go to strangers sooner or later.
const LONGEST_WATCH: Duration = Duration::from_secs(30 * 24 * 3600);
/// Well below the expiry of the lease, which the old machines have to wait for.
const LOOK_EVERY: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct FormerStore {
    /// `None` for an etcd of the group's own.
    lock: Option<String>,
    /// This machine's, as that group knows it.
    address: SocketAddr,
    machines: BTreeSet<IpAddr>,
    until: SystemTime,
}

/// Notes how to reach the store of these settings, before they are replaced.
pub(crate) fn remember(
    group_files: &GroupFiles,
    old: &Settings,
    machines: &BTreeSet<IpAddr>,
) -> anyhow::Result<()> {
    let mut number = 1;
    while group_files.has(&format!("{FORMER}/{number}/{NOTE}"))? {
        number += 1;
    }

    for name in CREDENTIALS {
        if let Some(text) = group_files.read(name)? {
            group_files.write(&format!("{FORMER}/{number}/{name}"), &text)?;
        }
    }
    let former = FormerStore {
        lock: Member::of(group_files, old).is_none().then(|| old.lock().to_owned()),
        address: old.addresses().runner,
        machines: machines.clone(),
        until: group_files.host.clock.date() + LONGEST_WATCH,
    };
    group_files.write_json(&format!("{FORMER}/{number}/{NOTE}"), &former)
}

pub(crate) fn is_pending(group_files: &GroupFiles) -> anyhow::Result<bool> {
    Ok(!group_files.disk().names(&group_files.file(FORMER))?.is_empty())
}

pub(crate) fn cancel(group_files: &GroupFiles) -> anyhow::Result<()> {
    group_files.remove_unit(&group_files.dismiss_unit())?;
    group_files.delete(&[FORMER])
}

/// `dismiss`: returns when no former store is left to wait for.
///
/// # Errors
/// If the group's files cannot be read. Its unit then starts it again.
pub fn dismiss(host: &Host, name: &str) -> anyhow::Result<()> {
    while !try_all(host, name)? {
        host.clock.sleep(LOOK_EVERY);
    }
    Ok(())
}

/// True if none is left.
pub(crate) fn try_all(host: &Host, name: &str) -> anyhow::Result<bool> {
    let (group_files, settings) = GroupFiles::existing(host, name)?;

    for number in group_files.disk().names(&group_files.file(FORMER))? {
        let directory = format!("{FORMER}/{}", number.display());
        if try_one(&group_files, &settings, &directory)? {
            group_files.delete(&[&format!("{directory}/{NOTE}"), &directory])?;
        }
    }
    Ok(!is_pending(&group_files)?)
}

/// True if there is no more to do about this store.
fn try_one(group_files: &GroupFiles, settings: &Settings, directory: &str) -> anyhow::Result<bool> {
    let host = &group_files.host;
    let former: Option<FormerStore> = group_files.read_json(&format!("{directory}/{NOTE}"))?;
    let Some(former) = former.filter(|former| host.clock.date() < former.until) else { return Ok(true) };

    let lock = match former.lock {
        Some(lock) => Some(lock),
        None => {
            let present =
                Member { group_files, addresses: settings.addresses() }.machines().unwrap_or_default();
            let absent = former.machines.iter().filter(|ip| !present.contains(ip));
            let urls: Vec<_> = absent
                .map(|ip| store::url(&group_files.file(directory), settings.addresses().at(*ip)))
                .collect();
            if urls.is_empty() {
                return Ok(true);
            }
            host.etcd.first_working(&urls)
        }
    };
    let Some(lock) = lock else { return Ok(false) };

    let dismissed = host.runner.dismiss(&group_files.name, &lock, former.address, settings.addresses().ip());
    Ok(dismissed.inspect_err(|error| tracing::debug!("the former store does not work: {error:#}")).is_ok())
}
