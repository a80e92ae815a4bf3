//! Looks for [gaps](Gap) in what the service has open.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use managed_service::sockets::{self, Endpoint, Socket};
use managed_service::{OpenFiles, places};
use service_needs::gaps::Gap;
use service_needs::{AccountKind, BootDirectory, ContainerFiles, Hazard, Use, ids_of_process, without_dots};
use tokio::time::sleep;

use super::usage::{tell, until_recorded};
use super::used_files::{note_log_if_written, note_written};
use crate::copy::DATA;
use crate::run::host::processes::{Location, MOST_DESCRIPTORS, Processes, View};
use crate::run::host::processor_time;
use crate::run::state::board::{Observations, Section};
use crate::run::state::node::Node;
use crate::run::state::starts::STEADY;
use crate::run::state::term::Service;

const FIRST_LOOK: Duration = Duration::from_secs(1);
/// The look that `status` waits for begins this long before the service counts as steady.
const TIME_FOR_A_LOOK: Duration = Duration::from_millis(700);
const SHORTEST_REST: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_secs(15);
/// The pause after a look, or a search of the containers, is this many times its processor time.
const REST_FACTOR: u32 = 200;
const LONGEST_REST: Duration = Duration::from_secs(10 * 60);
const MOST_LINKS: usize = 10_000;
const LONGEST_SEARCH_FOR_LINKS: Duration = Duration::from_secs(10);

/// For one run of the service.
pub(crate) async fn watch(node: &Arc<Node>, service: &Service) -> Infallible {
    let incomplete = node.board.section();
    incomplete.publish(Observations::incomplete());

    tokio::select! {
        never = keep_looking(node, service, incomplete) => never,
        never = keep_searching_containers(node, service) => never,
    }
}

/// `incomplete` is dropped once `status` has all that a service shows which has worked for a moment.
async fn keep_looking(node: &Arc<Node>, service: &Service, incomplete: Section) -> Infallible {
    let section = node.board.section();
    let look_now = async || {
        let looker = node.clone();
        let processes = service.processes.clone();
        let (mut seen, cost) = threads::blocking(move || processor_time(|| look(&looker, &processes))).await;
        seen.gaps.extend(of_local_ports(node, service).await);
        section.publish(seen);
        cost
    };
    let look_repeatedly = async || -> Infallible {
        let mut cost = Duration::ZERO;
        loop {
            sleep((cost * REST_FACTOR).clamp(SHORTEST_REST, LOOK_EVERY)).await;
            cost = look_now().await;
        }
    };

    // The search for links reads every directory, so it runs once, and does not compete with a recovery.
    tokio::select! {
        () = service.readiness.until_working() => {}
        never = look_repeatedly() => match never {},
    }
    let (links, ()) = tokio::join!(search_links(node), sleep(STEADY - TIME_FOR_A_LOOK));
    let of_links = node.board.section();
    of_links.publish(Observations::of_gaps(links.clone()));

    look_now().await;
    until_recorded(node).await;
    drop(incomplete);

    tokio::select! {
        never = look_repeatedly() => never,
        never = watch_links(node, links, of_links) => never,
    }
}

fn look(node: &Node, processes: &Processes) -> Observations {
    let pids = processes.list();
    let open = OpenFiles::of(&pids, MOST_DESCRIPTORS);

    // A worker may change to its user, and then open no file.
    let accounts: BTreeSet<_> = pids.iter().flat_map(|pid| ids_of_process(*pid)).collect();
    if !matches!(node.run.service, managed_service::Service::Compose(_)) {
        note_boot_directories(node, &accounts, &open);
        tell(node, Use::Run(programs_of(node, &pids)));
    }
    if matches!(node.run.service, managed_service::Service::Units(_)) {
        tell(node, Use::Ids(accounts));
    }

    for (pid, files) in &open.written {
        let Some(view) = View::of(*pid) else { continue };
        let mut on_host = Vec::new();
        for file in files {
            let Location::Host(for_runner) = view.locate(file) else { continue };
            if !note_log_if_written(node, &for_runner) && may_be_data(file) {
                on_host.push(for_runner);
            }
        }
        note_written(node, &on_host);
    }
    Observations { hazards: hazards_of(node, &pids), ..Observations::of_gaps(of_ports(node, &open)) }
}

fn hazards_of(node: &Node, pids: &[i32]) -> Vec<Hazard> {
    let managed = &node.installation.managed;
    let is_client_expected = managed.is_stopped_by_request() || !managed.unfenced.is_empty();

    let of_containers = (!is_client_expected).then(|| Hazard::of_container_clients(pids)).flatten();

    let starts = node.installation.start_lines(&node.run.service);
    Hazard::of_memory(pids, &starts, &*node.installation.locator()).into_iter().chain(of_containers).collect()
}

/// With the script that an interpreter has as its first argument.
fn programs_of(node: &Node, pids: &[i32]) -> BTreeSet<PathBuf> {
    let mut programs = BTreeSet::new();
    for pid in pids.iter().filter(|pid| View::of(**pid).is_some_and(|view| !view.is_container())) {
        programs.extend(fs::read_link(format!("/proc/{pid}/exe")));
        programs.extend(managed_service::arguments_of(*pid).get(1).map(PathBuf::from));
    }
    let layout = node.layout();
    programs
        .retain(|program| places::is_installed(program) && !layout.contains(program) && program.is_file());
    programs
}

/// Another machine needs such a directory now, and its rule for the next boot.
fn note_boot_directories(node: &Node, accounts: &BTreeSet<(AccountKind, u32)>, open: &OpenFiles) {
    let directories = BootDirectory::all();
    if directories.is_empty() {
        return;
    }

    let mut open_paths: Vec<PathBuf> = open.written.values().flatten().cloned().collect();
    for (endpoint, inode) in sockets::endpoints() {
        if let Endpoint::Path(path) = endpoint
            && open.socket_inodes.contains(&inode)
        {
            open_paths.extend(path.canonicalize());
        }
    }

    for directory in directories.into_iter().filter(|directory| directory.serves(accounts, &open_paths)) {
        tell(node, Use::Read(directory.rule));
        tell(node, Use::Volatile(directory.path));
    }
}

async fn keep_searching_containers(node: &Arc<Node>, service: &Service) -> Infallible {
    let mut cost = Duration::ZERO;
    loop {
        sleep((cost * REST_FACTOR).clamp(LOOK_EVERY, LONGEST_REST)).await;

        let searcher = node.clone();
        let processes = service.processes.clone();
        cost = threads::blocking(move || processor_time(|| search_containers(&searcher, &processes)).1).await;
    }
}

fn search_containers(node: &Node, processes: &Processes) {
    let mut by_namespace: BTreeMap<PathBuf, Vec<i32>> = BTreeMap::new();
    for pid in processes.list() {
        if let Ok(namespace) = fs::read_link(format!("/proc/{pid}/ns/mnt")) {
            by_namespace.entry(namespace).or_default().push(pid);
        }
    }

    let coverage = node.coverage();
    let mut views = Vec::new();
    let mut found = BTreeMap::new();
    for pids in by_namespace.values() {
        let Some(view) = pids.iter().copied().find_map(View::of).filter(View::is_container) else { continue };
        views.push(view);

        let files = ContainerFiles::of(pids, &|path| coverage.ignores_path(path));
        found.extend(files.into_iter().filter(|files| !files.is_starting).flat_map(|files| files.places));
    }

    let is_in_volume = move |file: &Path| views.iter().any(|view| view.locate(file) != Location::Container);
    tell(node, Use::InContainers { found, is_in_volume: Box::new(is_in_volume) });
}

/// Tested on the path that the service uses, since a container's `/var/log` may be any volume.
fn may_be_data(file: &Path) -> bool {
    !file.to_string_lossy().ends_with(" (deleted)") && !places::is_volatile(file)
}

fn of_ports(node: &Node, open: &OpenFiles) -> BTreeSet<Gap> {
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

    tcp.chain(udp.map(|socket| Gap::Udp(socket.port))).collect()
}

async fn of_local_ports(node: &Node, service: &Service) -> Vec<Gap> {
    let mut gaps = Vec::new();
    for (index, port) in node.run.ports.iter().enumerate().filter(|(_, port)| port.hides_remote_clients()) {
        if let Some(entrance) = service.entrance(index)
            && entrance.is_local().await
        {
            gaps.push(Gap::LocalPort(port.public.port()));
        }
    }
    gaps
}

async fn search_links(node: &Arc<Node>) -> Vec<Gap> {
    // In a container a link means something else than here. Its volumes are checked instead.
    if matches!(node.run.service, managed_service::Service::Compose(_)) {
        return Vec::new();
    }
    sleep(FIRST_LOOK).await;

    let searcher = node.clone();
    threads::blocking(move || of_links(&searcher)).await
}

/// Each gap ends with its link.
async fn watch_links(node: &Arc<Node>, mut gaps: Vec<Gap>, section: Section) -> Infallible {
    while !gaps.is_empty() {
        sleep(SHORTEST_REST).await;

        let searcher = node.clone();
        gaps = threads::blocking(move || without_removed_links(&searcher, gaps)).await;
        section.publish(Observations::of_gaps(gaps.clone()));
    }
    std::future::pending().await
}

/// It looks into the copy, since the runner must not wait for its own mount.
fn without_removed_links(node: &Node, mut gaps: Vec<Gap>) -> Vec<Gap> {
    let layout = node.layout();
    let data = node.copy.path().join(DATA);
    let is_removed =
        |link: &Path| layout.in_copy(link).is_some_and(|in_copy| !data.join(in_copy).is_symlink());

    gaps.retain(|gap| !matches!(gap, Gap::Link { link, .. } if is_removed(link)));
    gaps
}

/// A link to a file only makes that one of the files that are compared.
fn of_links(node: &Node) -> Vec<Gap> {
    let coverage = node.coverage();
    let leads_out = |target: &PathBuf| coverage.leaves_out(target) && !places::is_installed(target);

    let mut links = Vec::new();
    let _ = node.copy.tree.visit_links(LONGEST_SEARCH_FOR_LINKS, |link, target| {
        let link = node.layout().for_service(link);
        let target = without_dots(&link.with_file_name(target));
        if links.len() < MOST_LINKS && leads_out(&target) {
            links.push((link, target));
        }
    });

    let mut gaps = Vec::new();
    for (link, target) in links {
        let Some(target) = target.canonicalize().ok().filter(leads_out) else { continue };
        if target.is_file() {
            tell(node, Use::Read(target));
        } else if target.is_dir() && !places::is_shared(&target) {
            gaps.push(Gap::Link { target, link });
        }
    }
    gaps
}
