//! The real machine behind the interfaces of `host`.

mod accounts;
mod compare;
mod compatibility;
mod disk;
mod etcd;
mod firewall;
mod foreign_ids;
mod lock_file;
mod network;
mod own_unit;
mod owned_files;
mod platform;
mod running_as;
mod service;
mod uncovered;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use managed_service::Tool;
use tokio::runtime::Handle;

use crate::group_files;
use crate::host::terminal;
use crate::host::{Clock, Host, Operator, Runner, Systemd};
pub use accounts::AccountChanges;
pub(crate) use disk::LocalDisk;
pub use own_unit::follow_state_dir;

/// The machine that this program runs on. Its calls wait for `runtime`, so they must not be made in one of its tasks.
/// With `is_confirmed`, the operator is not asked before a change.
pub fn this_machine(runner: Arc<dyn Runner>, runtime: &Handle, is_confirmed: bool) -> Host {
    Host {
        disk: Arc::new(LocalDisk),
        systemd: Arc::new(Systemctl),
        service: Arc::new(service::InstalledService),
        compatibility: Arc::new(compatibility::ThisMachine),
        etcd: Arc::new(etcd::Gateway(runtime.clone())),
        runner,
        network: Arc::new(network::Tcp::new(runtime.clone())),
        operator: Arc::new(Terminal { is_confirmed }),
        clock: Arc::new(SystemClock { began: Instant::now() }),
    }
}

/// The id and the file of each group that has settings in the usual place.
///
/// # Errors
/// If that place cannot be read.
pub fn groups_on_this_machine() -> anyhow::Result<Vec<(String, PathBuf)>> {
    group_files::groups(&LocalDisk)
}

/// The id and the file of settings of each backup that this machine has joined as.
///
/// # Errors
/// As for [`groups_on_this_machine`].
pub fn backups_on_this_machine() -> anyhow::Result<Vec<(String, PathBuf)>> {
    group_files::backups(&LocalDisk)
}

struct Systemctl;

impl Systemd for Systemctl {
    fn systemctl(&self, arguments: &[&str]) -> anyhow::Result<()> {
        Tool::new("systemctl").with(arguments).output_without_timeout().map(drop)
    }
}

struct Terminal {
    is_confirmed: bool,
}

impl Operator for Terminal {
    fn say(&self, line: &str) {
        terminal::say(line);
    }

    fn ask(&self, question: &str) -> Option<bool> {
        if self.is_confirmed { None } else { terminal::ask(question) }
    }

    fn confirm(&self) -> anyhow::Result<()> {
        if self.is_confirmed { Ok(()) } else { terminal::confirm() }
    }
}

struct SystemClock {
    began: Instant,
}

impl Clock for SystemClock {
    fn date(&self) -> SystemTime {
        SystemTime::now()
    }

    fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    fn sleep(&self, duration: Duration) {
        std::thread::sleep(duration);
    }
}
