//! What a failover does not protect, and the command that settles it. No I/O.

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::path::{Path, PathBuf};

use managed_service::{PublishedPort, Service, Started};
use terminal_text::word;

use crate::coverage::{BlindSpot, Coverage, Subject};
use crate::finding::{Concern, Finding, Remedy};
use crate::hazards::Hazard;
use crate::uses::Daemon;

const MOST_NAMED_OF_A_KIND: usize = 5;

/// A way in which the service's data or responses pass the runner by.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "a comment on each gap says what its fields mean")]
pub enum Gap {
    /// The service has written to this file. `place` is the directory to mirror, or else the file itself.
    Written {
        place: PathBuf,
        file: PathBuf,
    },
    /// A container may write to this directory or file of the host.
    Volume(PathBuf),
    /// A container has written to this file outside its volumes. `place` could become one.
    InContainer {
        place: PathBuf,
        file: PathBuf,
    },
    /// A link among the mirrored files leads to this directory.
    Link {
        target: PathBuf,
        link: PathBuf,
    },
    /// The service's side of a `--port` can be reached directly.
    OpenPort(u16),
    OtherPort(u16),
    /// The runner listens on the network at this port, and the service only on loopback.
    LocalPort(u16),
    Udp(u16),
    /// The service calls this daemon, which keeps data.
    Daemon(Daemon),
    /// The service writes to this file among the logs, and to no mirrored one. `place` is as in `Written`.
    OnlyLogs {
        place: PathBuf,
        file: PathBuf,
    },
    /// There may be any gap of this kind.
    Unknown(BlindSpot),
}

impl Gap {
    /// The volumes and ports that the containers have besides those of the group.
    pub fn of_containers(started: &Started) -> impl Iterator<Item = Self> {
        let ports = started.published.iter().map(|port| match *port {
            PublishedPort::Tcp(number) => Self::OtherPort(number),
            PublishedPort::Udp(number) => Self::Udp(number),
        });
        started.volumes.iter().cloned().map(Self::Volume).chain(ports)
    }

    /// What `ignore` takes for it.
    fn subject(&self) -> Subject {
        match self {
            Self::Written { place: path, .. }
            | Self::OnlyLogs { place: path, .. }
            | Self::Volume(path)
            | Self::InContainer { place: path, .. }
            | Self::Link { target: path, .. } => Subject::Path(path.clone()),
            Self::OpenPort(number) | Self::OtherPort(number) | Self::LocalPort(number) => {
                Subject::Port(*number)
            }
            Self::Udp(number) => Subject::UdpPort(*number),
            Self::Daemon(daemon) => daemon.subject(),
            Self::Unknown(spot) => Subject::Unknown(*spot),
        }
    }

    fn is_open(&self, coverage: &Coverage) -> bool {
        match self {
            Self::Volume(path) => coverage.leaves_out(path),
            Self::Link { target, link } => coverage.leaves_out(target) && !coverage.ignores_path(link),
            Self::InContainer { file, .. } => !coverage.ignores_path(file),
            Self::OnlyLogs { file, .. } => !coverage.settles_path(file),
            // `setup` has found it too, and it has a finding from there.
            Self::Daemon(_) if coverage.declared.undecided.contains(&self.subject()) => false,
            _ => !coverage.ignores(&self.subject()),
        }
    }

    fn concern(&self) -> Concern {
        match self {
            Self::Written { .. }
            | Self::OnlyLogs { .. }
            | Self::Volume(_)
            | Self::InContainer { .. }
            | Self::Link { .. } => Concern::Write,
            Self::OpenPort(_) | Self::OtherPort(_) | Self::LocalPort(_) | Self::Udp(_) => Concern::Port,
            Self::Daemon(_) => Concern::Daemon,
            Self::Unknown(_) => Concern::BlindSpot,
        }
    }

    fn remedy(&self, coverage: &Coverage) -> Option<Remedy> {
        // JSON takes only text, and so does the group's record.
        let mirror = |directory: &PathBuf| {
            let is_possible = coverage.has_directories && directory.to_str().is_some();
            is_possible.then(|| Remedy::Mirror { directory: directory.clone() })
        };

        match self {
            Self::Written { place, file } if place != file => mirror(place),
            Self::Volume(directory) | Self::Link { target: directory, .. } => mirror(directory),
            Self::OtherPort(number) if !matches!(coverage.service, Service::Command(_)) => {
                Some(Remedy::Port { number: *number })
            }
            _ => None,
        }
    }

    fn text(&self, coverage: &Coverage) -> String {
        let mirror = |directory: &Path| match coverage.has_directories {
            true => format!("run `standby-runner protect --dir {}`", word(directory)),
            false => "move its files into the mount".to_owned(),
        };
        let (what, remedy) = match self {
            Self::Written { place, file } if place == file => (
                format!("the service writes to {}, which no standby gets", word(file)),
                "move that file into a mirrored directory".to_owned(),
            ),
            Self::Written { place, file } => (
                format!(
                    "the service writes in {}, which no standby gets (such as to {})",
                    word(place),
                    word(file)
                ),
                mirror(place),
            ),
            Self::OnlyLogs { place, file } => (
                format!(
                    "the service writes to {} and to no mirrored file, so that may be its data, which no standby gets",
                    word(file)
                ),
                if place == file {
                    "move that file into a mirrored directory".to_owned()
                } else {
                    mirror(place)
                },
            ),
            Self::Unknown(spot) => {
                let (what, remedy) = cause_and_remedy(*spot);
                (format!("the runner cannot tell {what}"), remedy.to_owned())
            }
            Self::Volume(path) => (
                format!("a container may write to the volume {}, which no standby gets", word(path)),
                mirror(path),
            ),
            Self::InContainer { place, file } => (
                format!(
                    "a container writes in its own {}, which is lost at each start (such as to {})",
                    word(place),
                    word(file)
                ),
                "save that with `docker cp`, mount the copy in the compose file, and `protect` both"
                    .to_owned(),
            ),
            Self::Link { target, link } => (
                format!("the link {} leads to {}, which no standby gets", word(link), word(target)),
                mirror(target),
            ),
            Self::OpenPort(port) => (
                format!(
                    "the service's port {port} is open to the network, and what clients write there can be lost"
                ),
                "let it listen on 127.0.0.1 only".to_owned(),
            ),
            Self::OtherPort(port) => (
                format!("the service also listens on port {port}, and what clients write there can be lost"),
                match coverage.service {
                    Service::Command(_) => {
                        format!(
                            "move it to 127.0.0.1:OTHER and run `standby-runner protect --port :{port}=127.0.0.1:OTHER`"
                        )
                    }
                    _ => format!("run `standby-runner protect --port {port}`"),
                },
            ),
            Self::LocalPort(port) => (
                format!(
                    "the service has port {port} only on loopback, so the runner passes no client from the network to it"
                ),
                format!("open it in the service's own settings, or write `127.0.0.1:{port}` in `ports`"),
            ),
            Self::Udp(port) => (
                format!(
                    "the service listens on UDP port {port}, which does not pass the runner and is only on the primary"
                ),
                "close that port".to_owned(),
            ),
            Self::Daemon(Daemon { endpoint, .. }) => (
                format!("the service calls {} at {endpoint}, whose data no standby gets", self.subject()),
                match coverage.service {
                    Service::Units(_) => {
                        format!("run `standby-runner protect --unit {}`", word(self.subject().argument()))
                    }
                    _ => "give that daemon a group of its own".to_owned(),
                },
            ),
        };
        format!("{what}: {remedy}, or {}", self.subject().way_to_accept())
    }
}

fn cause_and_remedy(spot: BlindSpot) -> (&'static str, &'static str) {
    match spot {
        BlindSpot::Files => (
            "which files the service uses, because it lacks CAP_SYS_ADMIN or the kernel lacks fanotify",
            "run it as root",
        ),
        BlindSpot::Packages => (
            "which packages the service needs, because dpkg is missing",
            "install the service from Debian's packages",
        ),
        BlindSpot::Daemons => (
            "which daemons the service calls, because the kernel does not list its sockets",
            "run `modprobe -a tcp_diag unix_diag` and restart the service",
        ),
    }
}

/// A finding for each gap that is not settled. Many of one kind do not crowd out the others.
pub fn findings(gaps: &BTreeSet<Gap>, coverage: &Coverage) -> Vec<Finding> {
    let is_in_volume = |gap: &Gap| {
        let Gap::Written { file, .. } = gap else { return false };
        gaps.iter().any(|other| matches!(other, Gap::Volume(volume) if file.starts_with(volume)))
    };
    let mut open: Vec<&Gap> = gaps.iter().filter(|gap| gap.is_open(coverage) && !is_in_volume(gap)).collect();
    open.dedup_by(|one, next| discriminant(*one) == discriminant(*next) && one.subject() == next.subject());

    let mut findings = Vec::new();
    for kind in open.chunk_by(|one, next| discriminant(*one) == discriminant(*next)) {
        let finding = |gaps: &[&Gap], text| {
            let remedies = gaps.iter().filter_map(|gap| gap.remedy(coverage)).collect();
            Finding { concern: kind[0].concern(), text, remedies }
        };

        let (named, rest) = kind.split_at(kind.len().min(MOST_NAMED_OF_A_KIND));
        findings.extend(named.iter().map(|gap| finding(&[gap], gap.text(coverage))));
        findings.extend(
            (!rest.is_empty()).then(|| finding(rest, format!("there are {} more of that kind", rest.len()))),
        );
    }
    findings
}

/// For a hazard that the owner has not accepted.
pub fn of_hazard(hazard: &Hazard) -> Finding {
    let concern = match hazard {
        Hazard::Unfenced(_) => Concern::Fence,
        Hazard::Memory(_) => Concern::Memory,
    };
    let way_to_accept = format!("accept that with the setting `{}` on every machine", hazard.setting());
    Finding::new(concern, format!("{}, or {way_to_accept}", hazard.text()))
}

/// `cause` is why the service cannot see its clients' own addresses, with the remedy.
pub fn of_hidden_clients(cause: &str) -> String {
    format!(
        "the service would take every client for a local one, which many services let in without a login, because \
         {cause}, or accept that with --client-address loopback"
    )
}

/// `is_file` tells a single file from a directory.
pub(crate) fn of_undecided(subject: &Subject, is_file: impl Fn(&Path) -> bool) -> Finding {
    let flag = match subject {
        Subject::Path(path) if is_file(path) => "--file",
        Subject::Path(_) => "--dir",
        Subject::Port(_) | Subject::UdpPort(_) | Subject::ClosedPort(_) => "--port",
        Subject::Unit(_) | Subject::Package(_) | Subject::Account(..) | Subject::Unknown(_) => "--unit",
    };
    let name = word(subject.argument());
    let text = format!(
        "{name} may be a part of the service, and does not follow it: run `standby-runner protect {flag} {name}`, or {}",
        subject.way_to_accept()
    );
    Finding::new(Concern::Undecided, text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coverage::tests::coverage;

    fn texts(gaps: impl IntoIterator<Item = Gap>, ignored: &[&str]) -> Vec<String> {
        let findings = findings(&gaps.into_iter().collect(), &coverage(ignored));
        findings.into_iter().map(|finding| finding.text).collect()
    }

    fn written(place: &str) -> Gap {
        Gap::Written { place: place.into(), file: Path::new(place).join("file") }
    }

    #[test]
    fn each_finding_names_commands_that_a_shell_takes() {
        let [text] = &texts([written("/srv/my files")], &[])[..] else { panic!() };
        assert!(text.contains("`standby-runner protect --dir '/srv/my files'`"), "{text}");
        assert!(text.ends_with("`standby-runner ignore '/srv/my files'`"), "{text}");

        assert!(texts([Gap::Udp(53)], &[])[0].ends_with("ignore 53/udp`"));
        assert_eq!(texts([Gap::Udp(53), Gap::OtherPort(53)], &["53/udp"]).len(), 1);
    }

    #[test]
    fn a_name_that_the_service_has_chosen_cannot_pass_for_advice() {
        let link = Gap::Link { target: "/srv/a".into(), link: "/var/lib/wiki/x\nrun `reboot`".into() };
        let [text] = &texts([link], &[])[..] else { panic!() };

        assert!(
            text.starts_with(r#"the link "$(printf '/var/lib/wiki/x\012run \140reboot\140')" leads"#),
            "{text}"
        );
    }

    #[test]
    fn a_link_is_settled_at_either_end() {
        let link = |name: &str| Gap::Link {
            target: "/var/lib/uploads".into(),
            link: Path::new("/var/lib/wiki").join(name),
        };

        assert_eq!(texts([link("a"), link("b")], &["/var/lib/up"]).len(), 1);
        assert!(texts([link("a")], &["/var/lib/uploads"]).is_empty());
        assert!(texts([link("a")], &["/var/lib/wiki/a"]).is_empty());
    }

    #[test]
    fn many_gaps_of_one_kind_hide_no_other() {
        let texts = texts((1..=30).map(Gap::OtherPort).chain([Gap::Udp(53)]), &["1"]);
        assert!(texts[0].contains("port 2,") && texts[5].contains("24 more") && texts[6].contains("UDP"));

        let findings = findings(&(1..=30).map(Gap::OtherPort).collect(), &coverage(&[]));
        assert_eq!(findings.iter().flat_map(|finding| &finding.remedies).count(), 30);
    }

    #[test]
    fn a_volume_stands_for_all_that_is_written_in_it() {
        let gaps = [
            Gap::Volume("/srv/a".into()),
            Gap::Volume("/var/lib/wiki".into()),
            written("/srv/a"),
            written("/srv/c"),
        ];
        assert!(
            matches!(&texts(gaps, &[])[..], [other, volume] if other.contains("/srv/c,") && volume.contains("/srv/a,"))
        );
    }
}
