//! What a group has settled of the things that its service may touch: each is mirrored, equal on all machines, or
//! accepted by the owner. No I/O.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fmt;
use std::path::{Component, Path, PathBuf};
use std::str::FromStr;

use managed_service::{Findings, Service, caches, pattern, places};
use standby::Amendments;
use terminal_text::operand;

use crate::hazards::Overrides;
use crate::machine::accounts::AccountKind;

/// Only root can enter it, since the directories above the service's own may be what kept other users out.
pub const PRIVATE_MOUNTS: &str = "/run/standby-runner";
const KINDS_OF_UNITS: [&str; 5] = [".service", ".socket", ".timer", ".path", ".target"];

/// Something that the owner can name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each is what `ignore` takes by that name")]
pub enum Subject {
    /// With all that is below it. One that the owner has written may be a pattern.
    Path(PathBuf),
    /// For TCP and UDP.
    Port(u16),
    UdpPort(u16),
    /// A public port that the firewall closes to the group's own machines.
    ClosedPort(u16),
    Unit(String),
    Package(String),
    Account(AccountKind, String),
    Unknown(BlindSpot),
}

/// A kind of thing of which a machine cannot find out which ones the service uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "each is what `ignore` takes by that name")]
pub enum BlindSpot {
    Files,
    Packages,
    Daemons,
}

impl BlindSpot {
    const ALL: [Self; 3] = [Self::Files, Self::Packages, Self::Daemons];

    fn name(self) -> &'static str {
        match self {
            Self::Files => "files",
            Self::Packages => "packages",
            Self::Daemons => "daemons",
        }
    }
}

impl Subject {
    /// What a command takes for it, before quoting. Unlike its text, this has the exact bytes of a path.
    pub(crate) fn argument(&self) -> OsString {
        match self {
            Self::Path(path) => path.into(),
            other => other.to_string().into(),
        }
    }

    /// What `ignore` takes for it. The service chooses its names, and one with a wildcard must not stand for others.
    fn argument_to_ignore(&self) -> OsString {
        match self {
            Self::Path(path) => path.to_str().map_or(path.into(), |text| pattern::escaped(text).into()),
            other => other.argument(),
        }
    }

    /// The end of an advice.
    pub(crate) fn way_to_accept(&self) -> String {
        format!("accept that with `standby-runner ignore {}`", operand(self.argument_to_ignore()))
    }
}

impl FromStr for Subject {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.starts_with('/') {
            return Ok(Self::Path(without_dots(Path::new(text))));
        }
        match text.split_once(':').filter(|(_, name)| !name.is_empty()) {
            Some(("package", name)) => return Ok(Self::Package(name.to_owned())),
            Some(("user", name)) => return Ok(Self::Account(AccountKind::User, name.to_owned())),
            Some(("group", name)) => return Ok(Self::Account(AccountKind::Group, name.to_owned())),
            Some(("closed", number)) => {
                return number
                    .parse()
                    .map(Self::ClosedPort)
                    .map_err(|_| format!("'{text}' names no port: write one, as in closed:8080"));
            }
            Some(("unknown", name)) => {
                let spot = BlindSpot::ALL.into_iter().find(|spot| spot.name() == name);
                let mistake =
                    || format!("'{text}' is none of unknown:files, unknown:packages and unknown:daemons");
                return spot.map(Self::Unknown).ok_or_else(mistake);
            }
            _ => {}
        }
        if pattern::has_wildcard(text) {
            pattern::check(text).map_err(|mistake| format!("'{text}' is not a valid pattern: {mistake}"))?;
            return Ok(Self::Path(Path::new("/**").join(text)));
        }
        if KINDS_OF_UNITS.iter().any(|kind| text.ends_with(kind)) {
            return Ok(Self::Unit(text.to_owned()));
        }

        let port = match text.strip_suffix("/udp") {
            Some(number) => number.parse().map(Self::UdpPort),
            None => text.parse().map(Self::Port),
        };
        port.map_err(|_| {
            format!("'{text}' is neither an absolute path nor a pattern, a port or a unit: write one, as in /srv/cache, '*.log', 8080, 53/udp, backup.timer or user:ann")
        })
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Path(path) => path.display().fmt(f),
            Self::Port(number) => number.fmt(f),
            Self::UdpPort(number) => write!(f, "{number}/udp"),
            Self::ClosedPort(number) => write!(f, "closed:{number}"),
            Self::Unit(name) => f.write_str(name),
            Self::Package(name) => write!(f, "package:{name}"),
            Self::Account(kind, name) => write!(f, "{kind}:{name}"),
            Self::Unknown(spot) => write!(f, "unknown:{}", spot.name()),
        }
    }
}

/// What a machine's settings say, beside its directories, ports and units.
#[derive(Clone, Debug, Default)]
#[expect(missing_docs, reason = "each field is the setting of its name")]
pub struct Declared {
    pub equal_files: BTreeSet<PathBuf>,
    pub ignored: Vec<Subject>,
    pub undecided: Vec<Subject>,
    pub overrides: Overrides,
    /// The files that `protect` has copied.
    pub added_files: BTreeSet<PathBuf>,
}

impl Declared {
    /// With what `protect` and `ignore` have added.
    pub fn amended(mut self, amendments: &Amendments) -> Self {
        self.added_files.clone_from(&amendments.files);
        self.ignored.extend(amendments.ignored.iter().filter_map(|text| text.parse().ok()));
        self
    }
}

/// All that one machine knows to be settled.
pub struct Coverage {
    /// With the units that `protect` has added.
    pub service: Service,
    /// Its units, with their parts.
    pub units: Vec<String>,
    /// The last inspection of its units or its project.
    pub installed: Findings,
    /// Where the primary has the whole copy mounted.
    pub mount: PathBuf,
    /// The directories of this machine that the service's files cover.
    pub places: Vec<PathBuf>,
    /// Further paths at which those show, as through a link.
    pub aliases: Vec<PathBuf>,
    /// False in a group with `mount`, which takes no further directory.
    pub has_directories: bool,
    /// Those at which the runner accepts clients.
    pub ports: Vec<u16>,
    /// What else the owner has said.
    pub declared: Declared,
    /// It has this machine's copy.
    pub state_dir: PathBuf,
}

impl Coverage {
    pub(crate) fn is_mirrored(&self, path: &Path) -> bool {
        self.places.iter().chain(&self.aliases).chain([&self.mount]).any(|top| path.starts_with(top))
    }

    /// The single files that the owner has named.
    pub(crate) fn equal_files(&self) -> impl Iterator<Item = &PathBuf> {
        self.declared.equal_files.union(&self.declared.added_files)
    }

    pub(crate) fn ignores(&self, subject: &Subject) -> bool {
        self.declared.ignored.iter().any(|ignored| match (subject, ignored) {
            (Subject::Path(path), Subject::Path(accepted)) => pattern::covers(accepted, path),
            (Subject::UdpPort(number), Subject::Port(both)) => number == both,
            _ => subject == ignored,
        })
    }

    /// Whether the owner has accepted that it stays with each machine.
    pub fn ignores_path(&self, path: &Path) -> bool {
        self.ignores(&Subject::Path(path.to_owned()))
    }

    /// Whether a failover would leave this path of the host behind, and nobody has said that it may.
    pub fn leaves_out(&self, path: &Path) -> bool {
        let needs_no_decision =
            places::is_volatile(path) || places::belongs_to_machine(path) || caches::has_name_of_cache(path);
        !needs_no_decision && !self.settles_path(path)
    }

    pub(crate) fn settles_path(&self, path: &Path) -> bool {
        self.is_mirrored(path) || self.equal_files().any(|file| file == path) || self.ignores_path(path)
    }

    /// What `setup` has left to the owner, and is still open.
    pub(crate) fn undecided(&self) -> impl Iterator<Item = &Subject> {
        let is_protected = |subject: &Subject| match subject {
            Subject::Path(path) => self.settles_path(path),
            Subject::Port(number) => self.ports.contains(number),
            Subject::UdpPort(_)
            | Subject::ClosedPort(_)
            | Subject::Package(_)
            | Subject::Account(..)
            | Subject::Unknown(_) => false,
            Subject::Unit(name) => matches!(&self.service, Service::Units(units) if units.contains(name)),
        };
        self.declared.undecided.iter().filter(move |subject| !is_protected(subject) && !self.ignores(subject))
    }

    /// The paths around which no further directory can be mirrored.
    pub(crate) fn reserved(&self) -> Vec<PathBuf> {
        let mut reserved = self.places.clone();
        reserved.push(self.state_dir.clone());
        reserved
    }

    /// The directory to mirror for this file: the highest that can be added to those of the group. `None` if the file
    /// has to stay single.
    pub fn directory_for(&self, file: &Path) -> Option<PathBuf> {
        highest_addable(file.parent()?, &self.reserved(), |_| true)
    }
}

/// The directory to mirror for what the service only reads in this one. Unlike a write, that is no reason to take a
/// directory of a package along, or a person's home, or the keys to the machine.
pub(crate) fn directory_to_share(directory: &Path, reserved: &[PathBuf]) -> Option<PathBuf> {
    let is_fit = |above: &Path| {
        let is_home = above.parent() == Some(Path::new("/home"));
        !is_home && !places::is_installed(above) && !above.ends_with(".ssh")
    };
    highest_addable(directory, reserved, is_fit)
}

fn highest_addable(
    directory: &Path,
    reserved: &[PathBuf],
    is_fit: impl Fn(&Path) -> bool,
) -> Option<PathBuf> {
    let can_be_added = |above: &&Path| {
        is_fit(above) && !places::is_shared(above) && reserved.iter().all(|path| !path.starts_with(above))
    };
    directory.ancestors().take_while(can_be_added).last().map(Path::to_owned)
}

/// Where the primary of a group with `directories` mounts the whole copy.
pub fn private_mount(id: &str) -> PathBuf {
    Path::new(PRIVATE_MOUNTS).join(id.replace('%', "%25").replace('/', "%2f").replace('.', "%2e"))
}

/// It follows no links.
pub fn without_dots(path: &Path) -> PathBuf {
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
pub(crate) mod tests {
    use super::*;

    /// It mirrors `/var/lib/wiki` and `/srv/site/data`, and keeps `/etc/wiki.conf` equal.
    pub(crate) fn coverage(ignored: &[&str]) -> Coverage {
        let declared = Declared {
            equal_files: ["/etc/wiki.conf".into()].into(),
            ignored: ignored.iter().map(|text| text.parse().unwrap()).collect(),
            ..Declared::default()
        };
        Coverage {
            service: Service::Units(vec!["wiki.service".into()]),
            units: vec!["wiki.service".into()],
            installed: Findings::default(),
            places: vec!["/var/lib/wiki".into(), "/srv/site/data".into()],
            aliases: Vec::new(),
            mount: private_mount("wiki"),
            has_directories: true,
            ports: Vec::new(),
            declared,
            state_dir: "/data/copy".into(),
        }
    }

    #[test]
    fn a_pattern_without_a_directory_holds_everywhere() {
        let leaves_out = |path: &str| coverage(&["*.pid", "/srv/*/tmp"]).leaves_out(Path::new(path));

        assert!(!leaves_out("/opt/app/app.pid") && !leaves_out("/srv/shop/tmp/upload"));
        assert!(leaves_out("/opt/app/pid") && leaves_out("/srv/shop/uploads/tmp"));
        assert!("a**b".parse::<Subject>().unwrap_err().contains("not a valid pattern"));
    }

    #[test]
    fn only_the_name_of_a_conventional_cache_exempts_a_path() {
        let leaves_out = |path: &str| coverage(&["/srv/thumbnails/"]).leaves_out(Path::new(path));

        for settled in [
            "/var/lib/wiki/db",
            "/etc/wiki.conf",
            "/srv/thumbnails/1",
            "/var/log/w",
            "/etc/hosts",
            "/opt/a/__pycache__/b",
        ] {
            assert!(!leaves_out(settled), "{settled}");
        }
        for open in ["/var/cache/bind/zone", "/srv/db/000001.log", "/var/lib/wiki2/db", "/srv/thumbnails2"] {
            assert!(leaves_out(open), "{open}");
        }
    }

    #[test]
    fn the_directory_for_a_file_is_one_that_can_be_added() {
        let directory = |file: &str| coverage(&[]).directory_for(Path::new(file));

        assert_eq!(directory("/var/mail/ann"), Some("/var/mail".into()));
        assert_eq!(directory("/srv/site/uploads/2026/a"), Some("/srv/site/uploads".into()));
        assert_eq!(directory("/data/files/a"), Some("/data/files".into()));
        assert_eq!([directory("/srv/site/config"), directory("/etc/aliases.db")], [None, None]);
    }

    #[test]
    fn what_is_only_read_takes_no_home_and_no_package_along() {
        let directory =
            |directory: &str| directory_to_share(Path::new(directory), &["/srv/site/data".into()]);

        assert_eq!(directory("/etc/letsencrypt/live/site"), Some("/etc/letsencrypt".into()));
        assert_eq!(directory("/home/ann/Sync/2027"), Some("/home/ann/Sync".into()));
        for single in ["/home/ann", "/home/ann/.ssh", "/usr/share/nginx/html", "/srv/site", "/etc/default"] {
            assert_eq!(directory(single), None, "{single}");
        }
    }

    #[test]
    fn a_question_stays_open_until_it_is_protected_or_ignored() {
        let mut coverage = coverage(&["a.timer", "53"]);
        let questions = ["/var/lib/wiki/a", "/home/ann", "wiki.service", "a.timer", "b.timer", "53/udp"];
        coverage.declared.undecided = questions.map(|text| text.parse().unwrap()).into();

        assert_eq!(
            coverage.undecided().map(Subject::to_string).collect::<Vec<_>>(),
            ["/home/ann", "b.timer"]
        );
        assert!(!self::coverage(&["53/udp"]).ignores(&Subject::Port(53)));
    }
}
