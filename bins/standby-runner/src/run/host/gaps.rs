//! What a failover does not protect, and which of it is worth a warning.

use std::collections::BTreeSet;
use std::fmt;
use std::mem::discriminant;
use std::path::{Component, Path, PathBuf};

use managed_service::places::is_volatile;
use managed_service::{PublishedPort, Started};

use crate::config::Ignored;
use crate::layout::Layout;

const MOST_NAMED_OF_A_KIND: usize = 5;

/// A link into these leads to something that is installed on every machine.
const PROGRAM_DIRECTORIES: [&str; 6] =
    ["/usr", "/bin", "/sbin", "/lib", "/etc/alternatives", "/etc/localtime"];
/// SQLite, LMDB and Prometheus rebuild these at each start.
const REBUILT_ENDINGS: [&str; 4] = ["-shm", "lock.mdb", "-lock", "queries.active"];

/// A way in which the service's data or responses pass the runner by.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Gap {
    /// The service writes to a file in this directory.
    Directory(PathBuf),
    /// A container may write to this directory of the host.
    Volume(PathBuf),
    /// A container has a file open for writing in this directory of its own.
    InContainer(PathBuf),
    Link {
        link: PathBuf,
        target: PathBuf,
    },
    Mapping(PathBuf),
    /// The service's side of a `--port` can be reached directly.
    OpenPort(u16),
    OtherPort(u16),
    Udp(u16),
}

impl Gap {
    pub(crate) fn of_written_file(file: &Path, layout: &Layout) -> Option<Self> {
        let directory = file.parent().filter(|_| may_be_data_outside(file, layout))?;
        Some(Self::Directory(directory.to_owned()))
    }

    /// `link` is an absolute path among the service's files.
    pub(crate) fn of_link(link: &Path, target: &Path, layout: &Layout) -> Option<Self> {
        let target = without_dots(&link.parent()?.join(target));
        let is_installed = PROGRAM_DIRECTORIES.iter().any(|top| target.starts_with(top));
        (may_be_data_outside(&target, layout) && !is_installed)
            .then(|| Self::Link { link: link.to_owned(), target })
    }

    /// `file` is one of the mirrored files.
    pub(crate) fn of_mapping(file: &Path) -> Option<Self> {
        let is_rebuilt = REBUILT_ENDINGS.iter().any(|ending| file.to_string_lossy().ends_with(ending));
        (!is_rebuilt).then(|| Self::Mapping(file.to_owned()))
    }

    pub(crate) fn of_containers(started: &Started, layout: &Layout) -> Vec<Self> {
        let volumes = started.volumes.iter().filter(|volume| may_be_data_outside(volume, layout));
        let ports = started.published.iter().map(|port| match *port {
            PublishedPort::Tcp(number) => Self::OtherPort(number),
            PublishedPort::Udp(number) => Self::Udp(number),
        });
        volumes.cloned().map(Self::Volume).chain(ports).collect()
    }

    fn volume(&self) -> Option<&PathBuf> {
        if let Self::Volume(path) = self { Some(path) } else { None }
    }

    pub(crate) fn is_among(&self, ignored: &[Ignored]) -> bool {
        ignored.iter().any(|ignored| match (self, ignored) {
            (
                Self::Directory(path) | Self::Volume(path) | Self::InContainer(path) | Self::Mapping(path),
                Ignored::Path(top),
            ) => path.starts_with(top),
            (Self::Link { link, target }, Ignored::Path(top)) => {
                link.starts_with(top) || target.starts_with(top)
            }
            (Self::OpenPort(port) | Self::OtherPort(port) | Self::Udp(port), Ignored::Port(known)) => {
                port == known
            }
            _ => false,
        })
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => write!(
                f,
                "the service writes in {}, which no standby gets: mirror that directory too, or move its files",
                path.display()
            ),
            Self::Volume(path) => write!(
                f,
                "a container may write to the volume {}, which no standby gets: mirror it too, or mount it read-only",
                path.display()
            ),
            Self::InContainer(path) => write!(
                f,
                "a container writes in its own {}, which is lost at each start: make that a volume, and mirror it",
                path.display()
            ),
            Self::Link { link, target } => write!(
                f,
                "the link {} leads to {}, which no standby gets: mirror that too, or move it",
                link.display(),
                target.display()
            ),
            Self::Mapping(file) => write!(
                f,
                "{} is written through mmap: standbys get such changes only when the service syncs them",
                file.display()
            ),
            Self::OpenPort(port) => write!(
                f,
                "the service's port {port} is open to the network, and what clients write there can be lost: let it \
                 listen on 127.0.0.1 only"
            ),
            Self::OtherPort(port) => write!(
                f,
                "the service also listens on port {port}, and what clients write there can be lost: give it a --port"
            ),
            Self::Udp(port) => write!(
                f,
                "the service listens on UDP port {port}, which does not pass the runner and is only on the primary"
            ),
        }
    }
}

/// A sentence for each gap that is not ignored. Many of one kind do not crowd out the others.
pub(crate) fn warnings(gaps: &BTreeSet<Gap>, ignored: &[Ignored]) -> Vec<String> {
    let volumes: Vec<&PathBuf> = gaps.iter().filter_map(Gap::volume).collect();
    let is_in_volume = |gap: &Gap| matches!(gap, Gap::Directory(path) if volumes.iter().any(|volume| path.starts_with(volume)));
    let shown: Vec<&Gap> = gaps.iter().filter(|gap| !gap.is_among(ignored) && !is_in_volume(gap)).collect();

    let mut warnings = Vec::new();
    for kind in shown.chunk_by(|one, next| discriminant(*one) == discriminant(*next)) {
        warnings.extend(kind.iter().take(MOST_NAMED_OF_A_KIND).map(ToString::to_string));
        if kind.len() > MOST_NAMED_OF_A_KIND {
            warnings.push(format!("there are {} more of that kind", kind.len() - MOST_NAMED_OF_A_KIND));
        }
    }
    warnings
}

fn may_be_data_outside(path: &Path, layout: &Layout) -> bool {
    !layout.contains(path) && !is_volatile(path)
}

fn without_dots(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for component in path.components() {
        match component {
            Component::ParentDir => drop(plain.pop()),
            other => plain.push(other),
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout() -> Layout {
        Layout::of_mount("/var/lib/wiki".into())
    }

    #[test]
    fn logs_caches_and_temporary_files_are_no_gap() {
        let gap = |file: &str| Gap::of_written_file(Path::new(file), &layout());
        for file in
            ["/var/lib/wiki/db", "/var/log/wiki/error", "/var/cache/w/1", "/run/w/x", "/tmp/x1", "/srv/w.log"]
        {
            assert_eq!(gap(file), None, "{file}");
        }
        assert_eq!(gap("/var/lib/wiki2/db"), Some(Gap::Directory("/var/lib/wiki2".into())));
    }

    #[test]
    fn only_a_link_to_data_outside_is_a_gap() {
        let gap =
            |target: &str| Gap::of_link(Path::new("/var/lib/wiki/a/link"), Path::new(target), &layout());
        for target in ["../b", "/var/lib/wiki/b", "/usr/bin/python3", "../../../log/wiki"] {
            assert_eq!(gap(target), None, "{target}");
        }

        let uploads = gap("../../uploads").unwrap();
        assert!(uploads.to_string().contains("leads to /var/lib/uploads,"));
        assert!(uploads.is_among(&[Ignored::Path("/var/lib/uploads".into())]));
        assert!(!uploads.is_among(&[Ignored::Path("/var/lib/up".into()), Ignored::Port(80)]));
    }

    #[test]
    fn many_gaps_of_one_kind_hide_no_other() {
        let gaps = (1..=30).map(Gap::OtherPort).chain([Gap::Udp(53)]).collect();
        let warnings = warnings(&gaps, &[Ignored::Port(1)]);
        assert!(
            warnings[0].contains("port 2,") && warnings[5].contains("24 more") && warnings[6].contains("UDP")
        );
    }

    #[test]
    fn a_volume_stands_for_all_that_is_written_in_it() {
        let gaps = [
            Gap::Volume("/srv/a".into()),
            Gap::Directory("/srv/a/b".into()),
            Gap::Directory("/srv/c".into()),
        ];
        let warnings = warnings(&gaps.into(), &[]);
        assert!(
            matches!(&warnings[..], [other, volume] if other.contains("/srv/c,") && volume.contains("/srv/a,"))
        );
    }

    #[test]
    fn a_mapping_that_is_rebuilt_at_each_start_is_no_gap() {
        let gap = |file: &str| Gap::of_mapping(&layout().mount.join(file));
        assert_eq!((gap("queries.active"), gap("wiki.db-shm")), (None, None));
        assert!(gap("data.mdb").is_some());
    }
}
