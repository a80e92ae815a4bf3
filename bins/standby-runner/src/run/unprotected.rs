//! Looks for [gaps](Gap) while the service runs. It sees only what is open at the moment of a look.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mirror::Tree;
use tokio::time::{Instant, sleep};

use super::gaps::{Gap, warnings};
use super::node::Node;
use super::sockets::{self, Socket};
use super::term::Service;
use crate::config::Port;

const FIRST_LOOK: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_secs(60);
const MOST_GAPS: usize = 20_000;
const MOST_DESCRIPTORS: usize = 20_000;
const MOST_LINKS: usize = 10_000;
const LONGEST_SEARCH_FOR_LINKS: Duration = Duration::from_secs(10);

pub(super) async fn watch(node: &Node, service: &Service) -> Infallible {
    let began = Instant::now();
    let mut has_searched_links = false;
    loop {
        sleep(began.elapsed().clamp(FIRST_LOOK, LOOK_EVERY)).await;
        let guard = service.child.guard_pid();
        let mount = node.run.mount.clone();
        let ports = node.run.ports.clone();
        // The search reads every directory, so it runs once, and does not compete with a recovery.
        let tree = (!has_searched_links && service.readiness.has_listened()).then(|| node.copy.tree.clone());
        has_searched_links |= tree.is_some();

        let gaps = threads::blocking(move || {
            let links = tree.map(|tree| links(&tree, &mount)).unwrap_or_default();
            [of_processes(guard, &mount, &ports), mappings(&mount), links].concat()
        });
        note(node, service, gaps.await);
    }
}

/// Logs the warnings that are new.
fn note(node: &Node, service: &Service, found: Vec<Gap>) {
    let ignored = node.ignored.borrow();
    let mut known = service.gaps.lock();
    let before = warnings(&known, &ignored);

    let room = MOST_GAPS.saturating_sub(known.len());
    let new: Vec<Gap> = found.into_iter().filter(|gap| !known.contains(gap)).take(room).collect();
    known.extend(new);

    for warning in warnings(&known, &ignored).iter().filter(|warning| !before.contains(warning)) {
        tracing::warn!("{warning}; --ignore-unprotected silences this");
    }
}

fn links(tree: &Tree, mount: &Path) -> Vec<Gap> {
    let mut gaps = Vec::new();
    let _ = tree.visit_links(LONGEST_SEARCH_FOR_LINKS, |link, target| {
        if gaps.len() < MOST_LINKS {
            gaps.extend(Gap::of_link(&mount.join(link), target, mount));
        }
    });
    gaps
}

/// What the processes below the guard have open.
#[derive(Default)]
struct OpenFiles {
    written: BTreeSet<PathBuf>,
    socket_inodes: BTreeSet<u64>,
}

impl OpenFiles {
    fn below(guard: i32) -> Self {
        let descriptors = supervise::descendants_of(guard)
            .into_iter()
            .flat_map(|pid| fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten());

        let mut open = Self::default();
        for descriptor in descriptors.take(MOST_DESCRIPTORS) {
            open.add(&descriptor);
        }
        open
    }

    fn add(&mut self, descriptor: &fs::DirEntry) -> Option<()> {
        let target = fs::read_link(descriptor.path()).ok()?;
        let text = target.to_string_lossy();
        if let Some(inode) = text.strip_prefix("socket:[") {
            self.socket_inodes.insert(inode.strip_suffix(']')?.parse().ok()?);
            return Some(());
        }

        // The mode of the link in /proc tells how the file was opened. Standard output and error are logs.
        let is_written = descriptor.metadata().ok()?.permissions().mode() & 0o200 != 0;
        let is_output = ["1", "2"].iter().any(|number| descriptor.file_name() == *number);
        if is_written && !is_output && target.is_absolute() && !text.ends_with(" (deleted)") {
            self.written.insert(target);
        }
        Some(())
    }
}

fn of_processes(guard: i32, mount: &Path, ports: &[Port]) -> Vec<Gap> {
    let open = OpenFiles::below(guard);
    let is_of_service = |socket: &Socket| open.socket_inodes.contains(&socket.inode);
    let is_on_network = |socket: &Socket| !socket.ip.is_loopback();

    let files = open.written.iter().filter_map(|file| Gap::of_written_file(file, mount));
    let tcp = sockets::listeners().into_iter().filter(is_on_network).filter_map(|socket| {
        match ports.iter().find(|port| port.service.port() == socket.port) {
            // With the same number on both sides, the runner itself listens there.
            Some(port) if port.public.port() == socket.port && !socket.ip.is_unspecified() => None,
            Some(_) => Some(Gap::OpenPort(socket.port)),
            None => is_of_service(&socket).then_some(Gap::OtherPort(socket.port)),
        }
    });
    let udp = sockets::udp_servers().into_iter().filter(is_on_network).filter(is_of_service);

    files.chain(tcp).chain(udp.map(|socket| Gap::Udp(socket.port))).collect()
}

/// Of all processes, since a command of `exec` can map a file too.
fn mappings(mount: &Path) -> Vec<Gap> {
    let mut gaps = BTreeSet::new();
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let maps = fs::read_to_string(process.path().join("maps")).unwrap_or_default();
        let shared = maps.lines().filter(|row| row.contains(" rw-s ") && !row.ends_with(" (deleted)"));
        let files = shared.filter_map(|row| row.get(row.find('/')?..));
        gaps.extend(files.filter_map(|file| Gap::of_mapping(Path::new(file), mount)));
    }
    gaps.into_iter().collect()
}
