//! Finds out from a running service which directories and ports it has.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use managed_service::places::is_volatile;
use managed_service::{Description, OpenFiles, sockets};

use crate::requirements::{places_of_settings, size_of};

/// A service's directory usually lies directly in one of these. The longer paths come first.
const PARENTS: [&str; 9] =
    ["/var/lib/private", "/var/lib", "/var/spool", "/var/www", "/var/opt", "/etc", "/srv", "/opt", "/home"];
/// Too much to be one service's own.
const SHARED: [&str; 6] = ["/", "/var", "/usr", "/root", "/tmp", "/mnt"];
/// Ports from here on were chosen by the kernel, and differ at the next start.
const FIRST_RANDOM_PORT: u16 = 32768;
const LONGEST_SEARCH_FOR_LINKS: Duration = Duration::from_secs(5);
const MOST_DESCRIPTORS: usize = 1_000_000;
const MOST_NAMED_LINKS: usize = 5;

/// What the group of a service should cover.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    pub(crate) directories: Vec<PathBuf>,
    /// As values of the setting `ports`.
    pub(crate) ports: Vec<String>,
    /// Files in shared directories, which `join` copies.
    pub(crate) equal_files: Vec<PathBuf>,
    /// What stays with each machine, as values of the setting `ignore-unprotected`.
    pub(crate) accepted: Vec<String>,
    /// Paths and units for which `status` fails until the owner has protected or ignored them.
    pub(crate) undecided: Vec<String>,
    /// The size of the directories.
    pub(crate) bytes: u64,
    /// Where the service has settings that are not mirrored.
    pub(crate) own_settings: Vec<PathBuf>,
    pub(crate) not_covered: Vec<String>,
}

impl Survey {
    /// `chosen` are the operator's directories, and `own_ip` is the machine's address in the group.
    pub(crate) fn take(
        description: &Description,
        chosen: &[PathBuf],
        own_ip: IpAddr,
    ) -> anyhow::Result<Self> {
        let open = OpenFiles::of(&description.pids, MOST_DESCRIPTORS);
        let in_use = directories_in_use(&description.pids, &open);

        let mut directories = BTreeSet::new();
        for directory in chosen {
            let real = directory
                .canonicalize()
                .with_context(|| format!("cannot use --dir {}", directory.display()))?;
            ensure!(real.is_dir(), "--dir {} is a file: name its directory", directory.display());
            directories.insert(real);
        }
        let declared = description.directories.iter().filter_map(|directory| directory.canonicalize().ok());
        let found = declared.chain(in_use.iter().filter_map(|directory| own_directory(directory)));
        directories.extend(found.filter(|directory| directory.is_dir() && may_be_data(directory)));

        let directories = outermost(&directories);
        ensure!(
            !directories.is_empty(),
            "cannot tell where the service keeps its data: name its directories with --dir"
        );

        let mut listeners = description.ports.clone();
        listeners.extend(
            addresses(&open, sockets::listeners()).filter(|address| address.port() < FIRST_RANDOM_PORT),
        );
        let not_covered =
            [description.not_covered.clone(), other_sockets(&open), links_leading_out(&directories)].concat();
        Ok(Self {
            ports: kept_ports(&listeners, own_ip),
            bytes: size_of(&directories),
            own_settings: places_of_settings(description, &directories),
            directories,
            not_covered,
            ..Self::default()
        })
    }
}

fn may_be_data(directory: &Path) -> bool {
    !is_volatile(directory) && !PARENTS.iter().chain(&SHARED).any(|shared| directory == Path::new(shared))
}

/// `/var/lib/wiki` for `/var/lib/wiki/db/tables`.
fn own_directory(directory: &Path) -> Option<PathBuf> {
    let parent = PARENTS.iter().map(Path::new).find(|parent| directory.starts_with(parent));
    match parent {
        Some(parent) => Some(parent.join(directory.strip_prefix(parent).ok()?.components().next()?)),
        None => Some(directory.to_owned()),
    }
}

fn outermost(directories: &BTreeSet<PathBuf>) -> Vec<PathBuf> {
    let is_inner =
        |directory: &PathBuf| directory.ancestors().skip(1).any(|outer| directories.contains(outer));
    directories.iter().filter(|directory| !is_inner(directory)).cloned().collect()
}

/// Each port stays as open as it was: on loopback, on one version of IP, or on the machine's address in the group.
fn kept_ports(listeners: &BTreeSet<SocketAddr>, own_ip: IpAddr) -> Vec<String> {
    let numbers: BTreeSet<u16> = listeners.iter().map(SocketAddr::port).collect();
    let values_of = |number: u16| -> Vec<String> {
        let ips: Vec<IpAddr> =
            listeners.iter().filter(|address| address.port() == number).map(SocketAddr::ip).collect();
        // The other machines do not have this one's further addresses.
        let is_wide = |ip: &IpAddr| !ip.is_loopback() && *ip != own_ip;

        match ips.iter().find(|ip| is_wide(ip) && ip.is_ipv6()).or(ips.iter().find(|ip| is_wide(ip))) {
            Some(IpAddr::V6(_)) => vec![number.to_string()],
            Some(IpAddr::V4(_)) => vec![format!("0.0.0.0:{number}")],
            None => ips.iter().map(|ip| SocketAddr::new(*ip, number).to_string()).collect(),
        }
    };
    numbers.into_iter().flat_map(values_of).collect()
}

fn links_leading_out(directories: &[PathBuf]) -> Vec<String> {
    let is_outside_data = |target: &PathBuf| {
        !directories.iter().any(|directory| target.starts_with(directory))
            && !is_volatile(target)
            && !target.starts_with("/usr")
    };

    let mut links = Vec::new();
    for directory in directories {
        let Ok(tree) = mirror::Tree::open(directory) else { continue };
        let _ = tree.visit_links(LONGEST_SEARCH_FOR_LINKS, |link, _| {
            let link = directory.join(link);
            if let Some(target) = link
                .canonicalize()
                .ok()
                .filter(|target| is_outside_data(target) && links.len() < MOST_NAMED_LINKS)
            {
                links.push(format!("{}, to which the link {} leads", target.display(), link.display()));
            }
        });
    }
    links
}

/// Those of files that are open for writing, and working directories that look like a service's own.
fn directories_in_use(pids: &[i32], open: &OpenFiles) -> BTreeSet<PathBuf> {
    let working_directories = pids
        .iter()
        .filter_map(|pid| fs::read_link(format!("/proc/{pid}/cwd")).ok())
        .filter(|path| path.starts_with("/var/lib") || path.starts_with("/var/spool"));

    let written = open.written.values().flatten().filter(|path| path.is_file() && !is_volatile(path));
    written.filter_map(|file| file.parent()).map(Path::to_owned).chain(working_directories).collect()
}

fn addresses(open: &OpenFiles, table: Vec<sockets::Socket>) -> impl Iterator<Item = SocketAddr> {
    let own = table.into_iter().filter(|socket| open.socket_inodes.contains(&socket.inode));
    own.map(|socket| SocketAddr::new(socket.ip, socket.port))
}

fn other_sockets(open: &OpenFiles) -> Vec<String> {
    let udp: BTreeSet<u16> = addresses(open, sockets::udp_servers()).map(|address| address.port()).collect();
    let udp = udp.into_iter().map(|port| format!("UDP port {port}, which will work only on the primary"));

    let unix = sockets::unix_listeners().into_iter().filter(|(inode, _)| open.socket_inodes.contains(inode));
    let unix: Vec<String> = unix.map(|(_, path)| path).collect();
    let more = if unix.len() > 1 { format!(" and {} more", unix.len() - 1) } else { String::new() };
    udp.chain(
        unix.first().map(|path| format!("the Unix socket {path}{more}, which will work only on the primary")),
    )
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_leads_to_the_directory_of_its_service() {
        let found = |path: &str| own_directory(Path::new(path)).filter(|directory| may_be_data(directory));

        assert_eq!(found("/var/lib/postgresql/15/main/base"), Some("/var/lib/postgresql".into()));
        assert_eq!(found("/var/lib/private/wiki/db"), Some("/var/lib/private/wiki".into()));
        assert_eq!(found("/data/wiki"), Some("/data/wiki".into()));
        assert_eq!([found("/var/lib"), found("/"), found("/var/log/wiki")], [None, None, None]);

        let nested = ["/srv/a", "/srv/a/b", "/srv/ab"].map(PathBuf::from);
        assert_eq!(outermost(&nested.into()), ["/srv/a", "/srv/ab"].map(PathBuf::from));
    }

    #[test]
    fn no_port_is_opened_wider_than_it_has_to_be() {
        let kept = |listeners: &str| {
            let listeners = listeners.split(' ').map(|address| address.parse().unwrap()).collect();
            kept_ports(&listeners, "10.0.0.1".parse().unwrap()).join(" ")
        };

        assert_eq!(kept("0.0.0.0:22 [::]:22 [::]:80"), "22 80");
        assert_eq!(kept("0.0.0.0:25 192.168.0.1:26"), "0.0.0.0:25 0.0.0.0:26");
        assert_eq!(
            kept("127.0.0.1:5432 [::1]:5432 10.0.0.1:5432"),
            "10.0.0.1:5432 127.0.0.1:5432 [::1]:5432"
        );
    }
}
