//! Follows the service's processes from file to file, on a thread of its own.
//!
//! An event names only a process, which may end within a millisecond. So that is looked up at once.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use managed_service::{Service, places};
use service_needs::gaps::Gap;
use service_needs::{AccountKind, BlindSpot, HOSTS, SHADOW, Use, ids_of_process};
use tokio_util::sync::CancellationToken;

use super::usage::tell;
use crate::run::host::file_events::{FileEvent, FileEvents};
use crate::run::host::processes::{Location, Processes, View};
use crate::run::state::board::Observations;
use crate::run::state::node::Node;

const LONGEST_WAIT: Duration = Duration::from_millis(200);
/// Lets the kernel merge the events of a program that opens one file over and over, and bounds how often we wake up.
const PAUSE: Duration = Duration::from_millis(1);
/// A read that returns fewer events has emptied the kernel's queue.
const FULL_BATCH: usize = 170;
/// After this time a temporary file is gone, and one that replaces another has its final name.
const SETTLING_TIME: Duration = Duration::from_secs(1);
/// Each holds a descriptor.
const MOST_SETTLING: usize = 128;
/// How long a process is known to be the service's after it has ended.
const MEMORY: Duration = Duration::from_secs(5);
const MOST_REMEMBERED: usize = 1000;

/// Watches until `over` is cancelled. `events` must be older than the service, which reads its settings first.
pub(crate) fn follow(
    node: Arc<Node>,
    events: Option<FileEvents>,
    processes: Processes,
    over: CancellationToken,
) {
    let Some(events) = events else {
        let section = node.board.section();
        section.publish(Observations::of_gaps([Gap::Unknown(BlindSpot::Files)]));
        tokio::spawn(async move {
            over.cancelled().await;
            drop(section);
        });
        return;
    };

    let started = threads::spawn("used-files", move || {
        let mut follower = Follower {
            node,
            events,
            processes,
            members: HashMap::new(),
            settling: VecDeque::new(),
            told: Told::default(),
            has_overflowed: false,
        };
        while !over.is_cancelled() {
            follower.take_batch();
        }

        // What the service has written as it stopped.
        follower.take_batch();
        follower.note_writes(Duration::ZERO);
    });
    if let Err(error) = started {
        tracing::warn!(%error, "cannot watch which files the service uses");
    }
}

struct Follower {
    node: Arc<Node>,
    events: FileEvents,
    processes: Processes,
    /// The service's processes that have used a file, and when they last did.
    members: HashMap<i32, (Rc<View>, Instant)>,
    settling: VecDeque<Write>,
    told: Told,
    has_overflowed: bool,
}

/// What the recorder knows already, of the uses that cannot be muted.
#[derive(Default)]
struct Told {
    directories: BTreeSet<PathBuf>,
    logs: BTreeSet<PathBuf>,
    ids: BTreeSet<(AccountKind, u32)>,
}

struct Write {
    event: FileEvent,
    view: Rc<View>,
    at: Instant,
}

impl Follower {
    fn take_batch(&mut self) {
        let batch = self.events.next(LONGEST_WAIT);
        let is_behind = batch.len() >= FULL_BATCH;
        let own_pid = std::process::id().cast_signed();

        // Not kept for longer, since a new process changes its cgroup and its mounts before it becomes the service.
        let mut views = HashMap::new();
        for event in batch.into_iter().filter(|event| event.pid() != own_pid) {
            if event.is_overflow() {
                self.warn_of_overflow();
            } else if let Some(view) =
                views.entry(event.pid()).or_insert_with(|| self.view_of_member(event.pid()))
            {
                self.take(event, view.clone());
            }
        }

        self.members.retain(|_, (_, seen)| seen.elapsed() < MEMORY);
        self.note_writes(SETTLING_TIME);
        if !is_behind {
            std::thread::sleep(PAUSE);
        }
    }

    fn warn_of_overflow(&mut self) {
        if !std::mem::replace(&mut self.has_overflowed, true) {
            tracing::warn!(
                "this machine opens files faster than the runner can follow: `status` may miss one that the service uses"
            );
        }
    }

    /// `None` if the process is not the service's.
    fn view_of_member(&mut self, pid: i32) -> Option<Rc<View>> {
        let view = self.processes.contains(pid).then(|| View::of(pid)).flatten();
        let Some(view) = view.map(Rc::new) else {
            return self.members.get(&pid).map(|(view, _)| view.clone());
        };

        // Docker's own program prepares a container from within the service's cgroup.
        if matches!(self.node.run.service, Service::Compose(_)) && !view.is_container() {
            return None;
        }
        if self.members.len() < MOST_REMEMBERED {
            self.members.insert(pid, (view.clone(), Instant::now()));
        }
        self.note_accounts(pid);
        Some(view)
    }

    /// The accounts in a container are those of its image, and a command has a setting for its own.
    fn note_accounts(&mut self, pid: i32) {
        if matches!(self.node.run.service, Service::Units(_)) {
            let ids = ids_of_process(pid);
            if !ids.is_subset(&self.told.ids) && self.told.ids.len() < MOST_REMEMBERED {
                self.told.ids.extend(&ids);
                tell(&self.node, Use::Ids(ids));
            }
        }
    }

    fn take(&mut self, event: FileEvent, view: Rc<View>) {
        let Some(path) = event.path() else { return };

        if event.is_of_directory() {
            self.note_directory(&path, &view);
        } else if event.is_write() && places::has_logs(&path) {
            self.note_written_log(&path, &view);
        } else if places::belongs_to_machine(&path) {
            // A container has a file of its own.
            match path.to_str().filter(|_| !view.is_container()) {
                Some(HOSTS) => tell(&self.node, Use::HostNames),
                Some(SHADOW) => tell(&self.node, Use::Passwords),
                _ => {}
            }
            self.events.mute(&event);
        } else if places::is_volatile(&path) {
            self.note_log(&path, &view);
        } else if event.is_write() {
            self.settling.push_back(Write { event, view, at: Instant::now() });
        } else if view.locate(&path) == Location::Container {
            self.events.mute(&event);
        } else if let Some(file) = file_on_host(&event, &view) {
            tell(&self.node, Use::Read(file));
            self.events.mute(&event);
        }
    }

    /// A directory is not muted, because some kernels would then mute the files in it too.
    fn note_directory(&mut self, path: &Path, view: &View) {
        if let Location::Host(directory) = view.locate(path)
            && !places::is_volatile(path)
            && self.is_new_directory(&directory)
        {
            tell(&self.node, Use::List(directory));
        }
    }

    /// Logs need not follow the service, but few programs start without the directory for them. Docker creates that.
    fn note_log(&mut self, path: &Path, view: &View) {
        let directory = path.parent().filter(|directory| places::has_logs(directory) && !view.is_container());
        if let Some(directory) = directory.filter(|directory| self.is_new_directory(directory)) {
            tell(&self.node, Use::Volatile(directory.to_owned()));
        }
    }

    /// Some services open a log for each line.
    fn note_written_log(&mut self, path: &Path, view: &View) {
        self.note_log(path, view);

        if self.told.logs.len() >= MOST_REMEMBERED {
            self.told.logs.clear();
        }
        if let Location::Host(file) = view.locate(path)
            && !self.told.logs.contains(&file)
            && note_log_if_written(&self.node, &file)
        {
            self.told.logs.insert(file);
        }
    }

    fn is_new_directory(&mut self, directory: &Path) -> bool {
        if self.told.directories.len() >= MOST_REMEMBERED {
            self.told.directories.clear();
        }
        self.told.directories.insert(directory.to_owned())
    }

    fn note_writes(&mut self, settling_time: Duration) {
        let surplus = self.settling.len().saturating_sub(MOST_SETTLING);
        let settled = self.settling.iter().take_while(|write| write.at.elapsed() >= settling_time).count();
        let due = self.settling.drain(..settled.max(surplus));

        let files: Vec<PathBuf> = due.filter_map(|write| file_on_host(&write.event, &write.view)).collect();
        note_written(&self.node, &files);
    }
}

/// `None` unless it is a regular file that still has its name. A container's own files have a search of their own.
fn file_on_host(event: &FileEvent, view: &View) -> Option<PathBuf> {
    let Location::Host(path) = view.locate(&event.path()?) else { return None };
    let used = event.metadata().filter(|file| file.is_file())?;

    // The process may have had other mounts when it used the file.
    let is_same_file = |path: &Path| path.metadata().is_ok_and(|file| file.ino() == used.ino());
    let was_replaced = event.is_write() && used.nlink() == 0;
    match path.to_str().and_then(|text| text.strip_suffix(" (deleted)")) {
        // A later version has taken its name.
        Some(name) if was_replaced => Path::new(name).is_file().then(|| name.into()),
        _ => is_same_file(&path).then_some(path),
    }
}

/// Returns whether the file is among the logs, and has any content.
pub(super) fn note_log_if_written(node: &Node, file: &Path) -> bool {
    // The runner must not wait for its own mount.
    let is_log = places::has_logs(file) && !node.layout().contains(file);
    let is_written = is_log && file.metadata().is_ok_and(|file| file.is_file() && file.len() > 0);
    if is_written {
        tell(node, Use::Log(file.to_owned()));
    }
    is_written
}

pub(super) fn note_written(node: &Node, files: &[PathBuf]) {
    if files.is_empty() {
        return;
    }

    let coverage = node.coverage();
    for file in files.iter().filter(|file| coverage.leaves_out(file)) {
        tell(node, Use::Write(file.clone()));
    }
}
