//! All that the installer does to a machine goes through these interfaces. `linux` has the real ones, and the
//! simulation has its own, in which any call can be the last before a power cut.

pub(crate) mod disk;
pub(crate) mod terminal;

use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use etcd_gateway::Seat;
use firewall::{Admission, Judgement};
use floating_address::{FloatingAddress, Presence};
use managed_service::Service;
use serde_json::Value;
use standby::status::Status;
use standby::{Integrity, Position, Record};
use terminal_text::printable_lines;

use crate::host::disk::Disk;
use crate::host::terminal::{list, one_line};
use crate::offer::compatibility::Compatibility;
use crate::offer::protocol::Request;
use crate::offer::token::Token;
use crate::settings::Settings;
use crate::survey::{Subject, Survey};

/// etcd refuses a change of members for five seconds after the last one, and while a new member catches up.
const LONGEST_RETRY: Duration = Duration::from_secs(60);
/// The pause between two attempts, or two looks at something that is under way.
pub(crate) const MOMENT: Duration = Duration::from_millis(250);

/// One machine, as the installer sees it. Every call blocks.
#[derive(Clone)]
pub struct Host {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) systemd: Arc<dyn Systemd>,
    pub(crate) service: Arc<dyn Installation>,
    pub(crate) compatibility: Arc<dyn Compatibility>,
    pub(crate) etcd: Arc<dyn Etcd>,
    pub(crate) runner: Arc<dyn Runner>,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) operator: Arc<dyn Operator>,
    pub(crate) clock: Arc<dyn Clock>,
}

pub(crate) trait Systemd: Send + Sync {
    fn systemctl(&self, arguments: &[&str]) -> anyhow::Result<()>;
}

/// The service's own units or containers.
pub(crate) trait Installation: Send + Sync {
    /// A short name, such as that of its first unit.
    fn name(&self, service: &Service) -> anyhow::Result<String>;

    /// Fails unless the service runs, and does so without a runner.
    fn survey(&self, subject: &Subject<'_>) -> anyhow::Result<Survey>;

    /// Fails on a kind of machine on which a runner is not expected to work.
    fn check_platform(&self, service: &Service) -> anyhow::Result<()>;

    /// Checks what a runner needs of the kernel.
    fn check_kernel(&self, settings: &Settings) -> anyhow::Result<()>;

    /// Whether the service, which runs here under the runner, listens on as many ports as `setup` has seen.
    fn has_all_ports(&self, settings: &Settings) -> anyhow::Result<bool>;

    /// Starts the service as it was installed, now and at each boot.
    fn resume_alone(&self, settings: &Settings) -> anyhow::Result<()>;

    /// The files of jobs that call `standby-runner exec`.
    fn callers_of_exec(&self) -> Vec<PathBuf>;

    /// Keeps the service stopped, also after a boot.
    fn retire(&self, settings: &Settings) -> anyhow::Result<()>;
}

/// A client of etcd. Each `url` is as in the setting `lock`.
pub(crate) trait Etcd: Send + Sync {
    /// The server's program. It fails if that is too old for any group, or for one that has this [version](Self::version).
    fn program(&self, of_group: Option<&str>) -> anyhow::Result<PathBuf>;

    /// The oldest version among the members, such as `3.5.0`.
    fn version(&self, url: &str) -> anyhow::Result<String>;

    /// One of these at which a read succeeds, which needs a quorum.
    fn first_working(&self, urls: &[String]) -> Option<String>;

    fn seats(&self, url: &str) -> anyhow::Result<Vec<Seat>>;

    fn add_learner(&self, url: &str, peer_url: &str) -> anyhow::Result<()>;

    fn promote(&self, url: &str, seat: u64) -> anyhow::Result<()>;

    fn remove_seat(&self, url: &str, seat: u64) -> anyhow::Result<()>;
}

/// The program standby-runner: its commands, and what only it can read. Each error says what has failed.
pub trait Runner: Send + Sync {
    /// Where it is installed.
    fn program(&self) -> anyhow::Result<PathBuf>;

    /// Runs a subcommand on the group of this settings file.
    fn call(&self, settings_file: &Path, words: &[&str]) -> anyhow::Result<()>;

    /// Runs an `init` that restores a backup. Returns what the operator should know of the restored files.
    fn restore(&self, settings_file: &Path, words: &[&str]) -> anyhow::Result<Vec<String>>;

    /// Runs `status` on the group of this settings file.
    fn status(&self, settings_file: &Path) -> anyhow::Result<Status>;

    /// Whether a runner responds at this address. One with another secret counts, since it may have been recovered.
    fn responds(&self, id: &str, secret_file: &Path, address: SocketAddr) -> anyhow::Result<bool>;

    /// Whether the runner at this address has the service running, and taking clients.
    fn service_works(&self, id: &str, secret_file: &Path, address: &str) -> anyhow::Result<bool>;

    /// When the last start on that machine has failed, in seconds since 1970. `None` if it has not, or does not say.
    fn failed_start(&self, id: &str, secret_file: &Path, address: &str) -> Option<u64>;

    /// Ends the group in this store, so that its runners stop and leave their copies alone. The addresses are those of
    /// the recovered machine. A group that has removed that machine goes on.
    fn dismiss(&self, id: &str, lock: &str, old_address: SocketAddr, new_ip: IpAddr) -> anyhow::Result<()>;

    /// Like [`Runner::dismiss`], for a group whose service is put back on its first machine.
    fn end_group(&self, id: &str, lock: &str, founder: IpAddr) -> anyhow::Result<()>;

    /// `None` if the state directory belongs to no group.
    fn copy_in(&self, state_dir: &Path) -> anyhow::Result<Option<CopyState>>;

    /// The last record that the runner of this state directory has seen.
    fn last_record(&self, state_dir: &Path) -> anyhow::Result<Option<Record>>;

    /// Fails unless this directory can hold the backup of the group with this name. It changes nothing.
    fn check_backup_directory(&self, id: &str, directory: &Path) -> anyhow::Result<()>;

    /// The time of the newest state in a backup. It rises while the backup follows.
    fn backup_time(&self, directory: &Path) -> Option<i64>;

    /// Marks this directory as that of a backup, and lets it follow whichever group has its name.
    fn begin_backup(&self, directory: &Path) -> anyhow::Result<()>;

    /// Whether the primary among these machines has heard that this machine's backup has a copy, and no trouble.
    fn knows_backup(
        &self,
        id: &str,
        secret_file: &Path,
        directory: &Path,
        machines: &[String],
    ) -> anyhow::Result<bool>;

    /// Has a group forget this machine's backup. Returns whether one of its machines has responded.
    fn forget_backup(
        &self,
        id: &str,
        secret_file: &Path,
        directory: &Path,
        machines: Vec<String>,
    ) -> anyhow::Result<bool>;

    /// Whether this entry of a state directory is one of the runner's own, without any of the service's data.
    fn is_bookkeeping(&self, name: &str) -> bool;
}

/// What a state directory says of its copy.
#[derive(Clone, Copy, Debug)]
pub struct CopyState {
    /// Whether it has all that it once had.
    pub integrity: Integrity,
    /// It has come at least this far.
    pub reached: Option<Position>,
}

pub(crate) trait Network: Send + Sync {
    /// The address with which this machine would reach another, or that of its default route. No packet is sent.
    fn address_towards(&self, other: Option<IpAddr>) -> anyhow::Result<IpAddr>;

    fn can_listen(&self, address: SocketAddr) -> bool;

    fn connects(&self, address: SocketAddr) -> bool;

    /// Fails with the reason, as the end of a sentence, if this machine could not be reached at that address.
    fn check_link(&self, address: FloatingAddress) -> anyhow::Result<()>;

    fn presence_of(&self, address: FloatingAddress) -> anyhow::Result<Presence>;

    /// The hardware address of another machine that has it.
    fn holder_of(&self, address: FloatingAddress) -> anyhow::Result<Option<String>>;

    /// Whether the firewall would let the same clients reach a runner with these settings. `model` is what the machine
    /// admits on which the service has run so far, if that is another one.
    fn judge_firewall(&self, settings: &Settings, model: Option<&Admission>) -> anyhow::Result<Judgement>;

    /// Asks the machine that has made this token. Fails with [`crate::offer::protocol::NoResponse`] if it is away.
    fn ask(&self, token: &Token, request: &Request) -> anyhow::Result<Value>;

    /// Serves joining machines in the background, until this process ends.
    fn serve(&self, address: SocketAddr, server: Arc<dyn JoinServer>) -> anyhow::Result<()>;
}

/// What responds to joining machines.
pub(crate) trait JoinServer: Send + Sync {
    fn token(&self) -> anyhow::Result<Token>;

    /// `proved` is the token that the other end has shown, and `source` is where its connection comes from.
    fn respond(&self, proved: &Token, source: IpAddr, request: &Request) -> anyhow::Result<Value>;
}

pub(crate) trait Operator: Send + Sync {
    fn say(&self, line: &str);

    /// Asks a question of yes or no. `None` with `--yes`, or without a terminal.
    fn ask(&self, question: &str) -> Option<bool>;

    /// Fails unless the operator agrees to go on.
    fn confirm(&self) -> anyhow::Result<()>;
}

pub(crate) trait Clock: Send + Sync {
    fn date(&self) -> SystemTime;

    /// The time since some fixed moment. Unlike the date, it never jumps.
    fn elapsed(&self) -> Duration;

    fn sleep(&self, duration: Duration);
}

impl Host {
    /// Prints one line. A newline at its end adds an empty line, and any other is escaped, since a name may have
    /// brought it.
    pub(crate) fn say(&self, line: impl Display) {
        self.operator.say(&one_line(&line.to_string()));
    }

    /// Prints several lines. Each name in them must have gone through `word` or `printable`.
    pub(crate) fn say_lines(&self, text: impl Display) {
        self.operator.say(&printable_lines(&text.to_string()));
    }

    /// Prints a heading with a list below it, unless the list is empty.
    pub(crate) fn say_list(&self, heading: &str, items: impl IntoIterator<Item = impl Display>) {
        if let Some(text) = list(heading, items) {
            self.say_lines(text);
        }
    }

    /// Repeats an attempt until it succeeds, or returns its last error.
    pub(crate) fn retry<T>(&self, attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
        self.retry_for(LONGEST_RETRY, attempt)
    }

    pub(crate) fn retry_for<T>(
        &self,
        longest: Duration,
        mut attempt: impl FnMut() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let deadline = self.clock.elapsed() + longest;
        loop {
            match attempt() {
                Err(_) if self.clock.elapsed() < deadline => self.clock.sleep(MOMENT),
                result => return result,
            }
        }
    }
}
