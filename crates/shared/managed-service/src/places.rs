//! What the file system standard says about a path. Names such as `cache` or `.log` decide nothing: BIND keeps zones
//! in `/var/cache/bind`. No I/O.

use std::path::{Path, PathBuf};

/// Nothing below these has to outlast its machine.
const VOLATILE: [&str; 9] =
    ["/run", "/var/run", "/var/lock", "/tmp", "/var/tmp", "/proc", "/sys", "/dev", "/var/log"];

/// Each machine has its own version of these, and of what lies below them.
const OF_THE_MACHINE: [&str; 28] = [
    "/etc/.pwd.lock",
    "/etc/NetworkManager",
    "/etc/credstore.encrypted",
    "/etc/debian_version",
    "/etc/fstab",
    "/etc/group",
    "/etc/gshadow",
    "/etc/hostid",
    "/etc/hostname",
    "/etc/hosts",
    "/etc/ld.so.cache",
    "/etc/machine-id",
    "/etc/mtab",
    "/etc/netplan",
    "/etc/network",
    "/etc/nsswitch.conf",
    "/etc/passwd",
    "/etc/resolv.conf",
    "/etc/shadow",
    "/etc/ssh",
    "/etc/standby-runner",
    "/etc/subgid",
    "/etc/subuid",
    "/var/lib/dbus/machine-id",
    "/var/lib/dpkg",
    "/var/lib/standby-runner",
    "/var/lib/systemd/credential.secret",
    "/var/log/journal",
];

/// Many programs have their directories in these, or in a directory above them.
const PARENTS: [&str; 34] = [
    "/boot",
    "/etc/alternatives",
    "/etc/default",
    "/etc/pki",
    "/etc/security",
    "/etc/ssl/certs",
    "/etc/ssl/private",
    "/etc/systemd/system",
    "/home",
    "/media",
    "/mnt",
    "/opt",
    "/root",
    "/srv",
    "/usr/bin",
    "/usr/lib/systemd/system",
    "/usr/libexec",
    "/usr/local/bin",
    "/usr/local/etc",
    "/usr/local/lib",
    "/usr/local/sbin",
    "/usr/local/share",
    "/usr/sbin",
    "/usr/share",
    "/var/backups",
    "/var/cache/private",
    "/var/lib/docker/volumes",
    "/var/lib/misc",
    "/var/lib/private",
    "/var/local",
    "/var/opt",
    "/var/snap",
    "/var/spool/cron",
    "/var/www",
];

/// Whether the standard lets a machine lose this path. Only such paths are left out without asking.
pub fn is_volatile(path: &Path) -> bool {
    VOLATILE.iter().any(|top| path.starts_with(top))
}

/// Whether this is the place for logs, or lies in it.
pub fn has_logs(path: &Path) -> bool {
    path.starts_with("/var/log")
}

/// Whether this path describes the machine, and so must be neither mirrored nor made equal.
pub fn belongs_to_machine(path: &Path) -> bool {
    OF_THE_MACHINE.iter().any(|top| path.starts_with(top))
}

/// Whether this directory has paths that describe the machine, so that it cannot be mirrored even on request.
pub fn holds_files_of_machine(directory: &Path) -> bool {
    OF_THE_MACHINE.iter().any(|own| Path::new(own).starts_with(directory))
}

/// Whether packages install this path, so that it is no service's own.
pub fn is_installed(path: &Path) -> bool {
    let is_in_usr = path.starts_with("/usr") && !path.starts_with("/usr/local");
    is_in_usr || ["/bin", "/sbin", "/lib", "/lib64", "/snap"].iter().any(|top| path.starts_with(top))
}

/// Whether many programs keep their files in this directory, so that it cannot follow one service.
pub fn is_shared(directory: &Path) -> bool {
    let in_etc = directory.strip_prefix("/etc").ok().and_then(|rest| rest.iter().next());
    let name = in_etc.unwrap_or_default().to_string_lossy();
    let takes_drop_ins = name.ends_with(".d") || name.starts_with("cron.") || name == "systemd";

    takes_drop_ins || PARENTS.iter().any(|parent| Path::new(parent).starts_with(directory))
}

/// The highest directory at or above this one that is not shared: `/var/lib/wiki` for `/var/lib/wiki/db/tables`.
/// `None` if this one is shared itself, so that a file in it stays single.
pub fn own_directory(directory: &Path) -> Option<PathBuf> {
    directory.ancestors().take_while(|above| !is_shared(above)).last().map(Path::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_place_makes_a_path_volatile() {
        for path in ["/run/wiki/pid", "/tmp/a/b", "/var/log/wiki/error"] {
            assert!(is_volatile(Path::new(path)), "{path}");
        }
        for path in ["/var/cache/bind/zone", "/srv/wiki/logs/000001.log", "/var/logs", "/srv/tmp"] {
            assert!(!is_volatile(Path::new(path)), "{path}");
        }
    }

    #[test]
    fn a_directory_leads_to_the_highest_one_that_is_not_shared() {
        let own = |path: &str| own_directory(Path::new(path));

        assert_eq!(own("/var/lib/postgresql/15/main"), Some("/var/lib/postgresql".into()));
        assert_eq!(own("/var/lib/private/wiki/db"), Some("/var/lib/private/wiki".into()));
        assert_eq!(own("/etc/nginx/conf.d"), Some("/etc/nginx".into()));
        assert_eq!(own("/var/mail"), Some("/var/mail".into()));
        assert_eq!(own("/data/wiki"), Some("/data".into()));
        for shared in [
            "/",
            "/etc",
            "/var/lib",
            "/var/cache",
            "/etc/ssl/private",
            "/etc/apparmor.d/local",
            "/etc/cron.daily",
            "/etc/systemd/system/a.service.d",
        ] {
            assert_eq!(own(shared), None, "{shared}");
        }
    }
}
