//! Looks for [gaps](Gap) while the service runs.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use managed_service::OpenFiles;
use managed_service::places::is_volatile;
use managed_service::sockets::{self, Socket};
use tokio::time::{Instant, sleep};

use crate::layout::Layout;
use crate::mount_name::is_ours;
use crate::run::host::closed_files::ClosedFiles;
use crate::run::host::gaps::{Gap, warnings};
use crate::run::host::processes::{Location, Processes, View};
use crate::run::state::node::Node;
use crate::run::state::term::Service;

const FIRST_LOOK: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_secs(60);
/// The writer of a file has to be alive still when its event is read.
const READ_EVENTS_EVERY: Duration = Duration::from_millis(100);
const MOST_GAPS: usize = 20_000;
const MOST_DESCRIPTORS: usize = 20_000;
const MOST_LINKS: usize = 10_000;
const LONGEST_SEARCH_FOR_LINKS: Duration = Duration::from_secs(10);

pub(crate) async fn watch(node: &Arc<Node>, service: &Service) -> Infallible {
    tokio::select! {
        never = keep_looking(node, service) => never,
        never = watch_closed_files(node, service) => never,
    }
}

async fn keep_looking(node: &Arc<Node>, service: &Service) -> Infallible {
    let began = Instant::now();
    // In a container a link means something else than here. Its volumes are checked instead.
    let mut has_searched_links = matches!(node.run.service, managed_service::Service::Compose(_));
    loop {
        sleep(began.elapsed().clamp(FIRST_LOOK, LOOK_EVERY)).await;
        // The search reads every directory, so it runs once, and does not compete with a recovery.
        let searches_links = !has_searched_links && service.readiness.has_listened();
        has_searched_links |= searches_links;

        let looker = node.clone();
        let processes = service.processes.clone();
        let gaps = threads::blocking(move || {
            let links = if searches_links { links(&looker) } else { Vec::new() };
            [of_processes(&looker, &processes), mappings(&looker.run.layout), links].concat()
        });
        note(node, service, gaps.await);
    }
}

async fn watch_closed_files(node: &Arc<Node>, service: &Service) -> Infallible {
    let Some(closed_files) = threads::blocking(ClosedFiles::watch).await else {
        return std::future::pending().await;
    };
    let closed_files = Arc::new(closed_files);
    loop {
        sleep(READ_EVENTS_EVERY).await;
        let looker = node.clone();
        let closed_files = closed_files.clone();
        let processes = service.processes.clone();

        let gaps = threads::blocking(move || {
            let gap =
                |(pid, file): &(i32, PathBuf)| of_closed_file(*pid, file, &processes, &looker.run.layout);
            closed_files.next().iter().filter_map(gap).collect()
        });
        note(node, service, gaps.await);
    }
}

/// Logs the warnings that are new.
pub(crate) fn note(node: &Node, service: &Service, mut found: Vec<Gap>) {
    let mut known = service.gaps.lock();
    found.retain(|gap| !known.contains(gap));
    found.truncate(MOST_GAPS.saturating_sub(known.len()));
    if found.is_empty() {
        return;
    }

    let ignored = node.ignored.borrow();
    let before = warnings(&known, &ignored);
    known.extend(found);
    for warning in warnings(&known, &ignored).iter().filter(|warning| !before.contains(warning)) {
        tracing::warn!("{warning}; --ignore-unprotected silences this");
    }
}

fn links(node: &Node) -> Vec<Gap> {
    let layout = &node.run.layout;
    let mut gaps = Vec::new();
    let _ = node.copy.tree.visit_links(LONGEST_SEARCH_FOR_LINKS, |link, target| {
        if gaps.len() < MOST_LINKS {
            gaps.extend(Gap::of_link(&layout.for_service(link), target, layout));
        }
    });
    gaps
}

/// Tested on the path that the service uses, since a container's `/var/log` may be any volume.
fn may_be_data(file: &Path) -> bool {
    file.is_absolute() && !file.to_string_lossy().ends_with(" (deleted)") && !is_volatile(file)
}

fn of_closed_file(pid: i32, file: &Path, processes: &Processes, layout: &Layout) -> Option<Gap> {
    if !may_be_data(file) || !processes.contains(pid) {
        return None;
    }
    // A container's own files do not count here, because many images write their settings anew at each start.
    match View::of(pid)?.locate(file) {
        Location::Host(file) => Gap::of_written_file(&file, layout),
        _ => None,
    }
}

fn of_written_files(pid: i32, files: &BTreeSet<PathBuf>, layout: &Layout) -> Vec<Gap> {
    let Some(view) = View::of(pid) else { return Vec::new() };
    let gap = |file: &PathBuf| match view.locate(file) {
        Location::Host(file) => Gap::of_written_file(&file, layout),
        Location::Container => file.parent().map(|directory| Gap::InContainer(directory.to_owned())),
        Location::Mirrored | Location::Private => None,
    };
    files.iter().filter(|file| may_be_data(file)).filter_map(gap).collect()
}

fn of_processes(node: &Node, processes: &Processes) -> Vec<Gap> {
    let open = OpenFiles::of(&processes.list(), MOST_DESCRIPTORS);
    let files = open.written.iter().flat_map(|(pid, files)| of_written_files(*pid, files, &node.run.layout));

    let is_of_service = |socket: &Socket| open.socket_inodes.contains(&socket.inode);
    let is_on_network =
        |socket: &Socket| !socket.ip.is_loopback() && !node.installation.entrances.is_private(socket.port);
    let moved_to = |number: u16| {
        node.run
            .ports
            .iter()
            .find(|port| port.service.as_ref().is_some_and(|service| service.port() == number))
    };

    let tcp = sockets::listeners().into_iter().filter(is_on_network).filter_map(|socket| {
        match moved_to(socket.port) {
            // With the same number on both sides, the runner itself listens there.
            Some(port) if port.public.port() == socket.port && !socket.ip.is_unspecified() => None,
            Some(_) => Some(Gap::OpenPort(socket.port)),
            None => is_of_service(&socket).then_some(Gap::OtherPort(socket.port)),
        }
    });
    let udp = sockets::udp_servers().into_iter().filter(is_on_network).filter(is_of_service);

    files.chain(tcp).chain(udp.map(|socket| Gap::Udp(socket.port))).collect()
}

/// Of all processes, since a command of `exec` can map a file too. They are known by their device, which is the same
/// in a container.
fn mappings(layout: &Layout) -> Vec<Gap> {
    let Some(device) = device_in_maps(&layout.mount) else { return Vec::new() };
    let is_written_here =
        |row: &&str| row.contains(" rw-s ") && row.contains(&device) && !row.ends_with(" (deleted)");

    let mut gaps = BTreeSet::new();
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let maps = fs::read_to_string(process.path().join("maps")).unwrap_or_default();
        let files = maps.lines().filter(is_written_here).filter_map(|row| row.get(row.find('/')?..));
        gaps.extend(files.filter_map(|file| Gap::of_mapping(Path::new(file))));
    }
    gaps.into_iter().collect()
}

/// The device of a mount as `/proc/PID/maps` writes it, with the spaces around it.
fn device_in_maps(path: &Path) -> Option<String> {
    let mount =
        mirror::mounts_of("self").ok()?.into_iter().rfind(|mount| mount.path == path && is_ours(mount))?;
    let (major, minor) = mount.device.split_once(':')?;
    Some(format!(" {:02x}:{:02x} ", major.parse::<u32>().ok()?, minor.parse::<u32>().ok()?))
}
