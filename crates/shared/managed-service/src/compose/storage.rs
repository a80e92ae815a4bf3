//! Decides for each mount of a container how the other machines get it.

use std::path::{Path, PathBuf};

use crate::places;

/// The numbers by which `statfs` names NFS, SMB in its three versions, Ceph and 9P.
const NETWORK_FILE_SYSTEMS: [u32; 6] = [0x6969, 0x517b, 0xff53_4d42, 0xfe53_4d42, 0x00c3_6400, 0x0102_1997];
/// Containers often borrow these, and seldom bother to mount them read-only.
const TIME_ZONE: [&str; 2] = ["/etc/localtime", "/etc/timezone"];

/// A path of the host that a container has.
#[derive(Debug)]
pub(super) struct HostPath {
    pub(super) path: PathBuf,
    pub(super) kind: Kind,
    pub(super) is_writable: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Directory,
    File,
    /// It lies on a file server.
    Remote,
    /// Such as a socket or a device.
    Special,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Treatment {
    Mirror(PathBuf),
    /// Each machine gets an equal file.
    Copy,
    /// Each machine has its own.
    Leave,
    /// With the reason, as the end of a sentence.
    NotCovered(&'static str),
    /// A file that is written, in a directory that cannot be mirrored.
    Impossible,
}

impl HostPath {
    /// It blocks.
    pub(super) fn look_at(path: &Path, is_writable: bool) -> Self {
        let is_remote = |found: rustix::fs::StatFs| NETWORK_FILE_SYSTEMS.contains(&(found.f_type as u32));
        let kind = match path {
            _ if rustix::fs::statfs(path).is_ok_and(is_remote) => Kind::Remote,
            _ if path.is_dir() => Kind::Directory,
            _ if path.is_file() => Kind::File,
            _ => Kind::Special,
        };

        // A file that is written lies where its link leads. One that is only read is copied with its link.
        let real = path.canonicalize().ok().filter(|_| is_writable && !is_of_each_machine(path));
        Self { path: real.unwrap_or_else(|| path.to_owned()), kind, is_writable }
    }

    /// `data_root` is the engine's own directory.
    pub(super) fn treatment(&self, data_root: &Path) -> Treatment {
        let path = self.path.as_path();
        let is_of_engine = path.starts_with(data_root) && !path.starts_with(data_root.join("volumes"));
        let has_all_volumes = data_root.join("volumes").starts_with(path);
        if is_of_each_machine(path) || is_of_engine || !self.is_writable && places::is_installed(path) {
            return Treatment::Leave;
        }

        match self.kind {
            Kind::Special => Treatment::Leave,
            Kind::Remote => Treatment::NotCovered("which is on a file server: mount it on every machine"),
            Kind::Directory if places::is_shared(path) || has_all_volumes => {
                Treatment::NotCovered("which other programs use too, so that each machine keeps its own")
            }
            Kind::Directory => Treatment::Mirror(self.path.clone()),
            Kind::File if !self.is_writable => Treatment::Copy,
            Kind::File => match path.parent().filter(|parent| can_follow_a_file(parent)) {
                Some(parent) => Treatment::Mirror(parent.to_owned()),
                None => Treatment::Impossible,
            },
        }
    }
}

/// Whether no service's data can be here.
pub(super) fn is_of_each_machine(path: &Path) -> bool {
    places::is_volatile(path) || places::belongs_to_machine(path) || is_time_zone(path)
}

pub(super) fn is_time_zone(path: &Path) -> bool {
    TIME_ZONE.iter().any(|file| path == Path::new(file))
}

/// One file is no reason to take a person's whole home along, with the keys to the machine in it.
fn can_follow_a_file(directory: &Path) -> bool {
    let is_home = directory.parent() == Some(Path::new("/home"));
    !is_home && !places::is_shared(directory) && !places::is_installed(directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn treatment(path: &str, kind: Kind, is_writable: bool) -> Treatment {
        HostPath { path: path.into(), kind, is_writable }.treatment(Path::new("/var/lib/docker"))
    }

    #[test]
    fn directories_are_mirrored_unless_they_are_the_machines() {
        for own in ["/srv/notes/db", "/etc/letsencrypt", "/var/lib/docker/volumes/a/_data"] {
            assert_eq!(treatment(own, Kind::Directory, true), Treatment::Mirror(own.into()));
            assert_eq!(treatment(own, Kind::Directory, false), Treatment::Mirror(own.into()));
        }
        for borrowed in ["/var/log", "/usr/share/zoneinfo", "/var/lib/docker/containers"] {
            assert_eq!(treatment(borrowed, Kind::Directory, false), Treatment::Leave, "{borrowed}");
        }
        for shared in ["/", "/etc/ssl/certs", "/var/lib/docker/volumes"] {
            assert!(matches!(treatment(shared, Kind::Directory, true), Treatment::NotCovered(_)), "{shared}");
        }
        assert!(matches!(treatment("/mnt/films", Kind::Remote, true), Treatment::NotCovered(_)));
    }

    #[test]
    fn a_file_that_is_written_takes_its_directory_along() {
        assert_eq!(
            treatment("/srv/notes/notes.db", Kind::File, true),
            Treatment::Mirror("/srv/notes".into())
        );
        assert_eq!(treatment("/srv/notes/web.conf", Kind::File, false), Treatment::Copy);
        assert_eq!(treatment("/etc/localtime", Kind::File, true), Treatment::Leave);

        for alone in ["/srv/notes.db", "/root/notes.db", "/home/ann/notes.db"] {
            assert_eq!(treatment(alone, Kind::File, true), Treatment::Impossible, "{alone}");
        }
    }
}
