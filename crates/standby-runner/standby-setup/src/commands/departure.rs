//! Decides whether a machine may leave, and what then becomes of its service. No I/O.

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{bail, ensure};
use serde::{Deserialize, Serialize};
use standby::status::{Row, Status, StoreMember};
use terminal_text::operand;

use crate::group_files::phase::Role;

/// What happens to the service on this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    /// It has never run under the runner here: this is a witness, or the founder of a group that is not complete.
    Untouched,
    /// Other machines may go on with it, so it must stay stopped here.
    Retired,
    /// This machine is the last.
    Restored,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Step {
    StopRunner,
    SetOriginalAside,
    PutDataBack,
    ReleaseService,
    LeaveStore,
    RemoveFiles,
}

impl Step {
    pub(crate) const IN_ORDER: [Self; 6] = [
        Self::StopRunner,
        Self::SetOriginalAside,
        Self::PutDataBack,
        Self::ReleaseService,
        Self::LeaveStore,
        Self::RemoveFiles,
    ];
}

/// It is on disk from the moment at which the runner is to stop. The store cannot be asked again after a crash, since
/// this machine's member may be gone by then.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Departure {
    pub(crate) outcome: Outcome,
    pub(crate) next: Step,
    /// The other machines that have a member of the store.
    pub(crate) other_seats: Vec<IpAddr>,
    /// Where the last machine's own files go.
    pub(crate) aside: PathBuf,
    /// The group is neither asked nor told. Version 0.4 does not write this.
    #[serde(default)]
    pub(crate) is_forced: bool,
    /// The parts of this machine's copy that may be deleted, because this run has seen another copy of them. It is
    /// not stored: anything may have happened to that other copy before the next run.
    #[serde(skip)]
    pub(crate) redundant: Vec<PathBuf>,
}

impl Departure {
    /// Whether the service's own directories have its latest data.
    pub(crate) fn has_restored_data(&self) -> bool {
        self.outcome == Outcome::Restored && self.next >= Step::ReleaseService
    }
}

/// `has_copy` is whether this machine's state directory has any files of the service.
pub(crate) fn decide(role: Role, has_copy: bool, status: &Status, ip: IpAddr) -> anyhow::Result<Outcome> {
    if role != Role::Member {
        return Ok(Outcome::Untouched);
    }
    match (status.exists, has_copy) {
        (Some(true), _) => {}
        (_, false) => return Ok(Outcome::Retired),
        (_, true) => bail!(
            "cannot tell whether another machine has the data, so nothing was changed: {}",
            status.advice
        ),
    }

    if successors(status, ip).any(|machine| machine.obstacle.is_none()) {
        return Ok(Outcome::Retired);
    }
    let is_current = status.machine(ip).is_some_and(|own| own.in_sync);
    ensure!(
        is_current,
        "this machine may not have the latest data, so nothing was changed: {}",
        status.advice
    );

    match status.machines.iter().find(|machine| machine.ip() != Some(ip)) {
        None => Ok(Outcome::Restored),
        Some(other) if other.responds() => bail!(
            "no other machine could take the service over: repair {}, or run `standby-runner leave` there first",
            other.address
        ),
        Some(Row { address, .. }) => bail!(
            "no other machine could take the service over: repair {address}, or run `standby-runner remove {}` if it is gone for good",
            operand(address)
        ),
    }
}

/// The other machines that have the latest data.
pub(crate) fn successors(status: &Status, ip: IpAddr) -> impl Iterator<Item = &Row> {
    status
        .machines
        .iter()
        .filter(move |machine| machine.in_sync && machine.responds() && machine.ip() != Some(ip))
}

/// A copy that is not in sync may be ahead of the others, as after a power cut that only they had.
pub(crate) fn is_copy_redundant(status: &Status, ip: IpAddr) -> bool {
    let is_disputed =
        |machine: &Row| machine.comparison.as_ref().is_some_and(|last| last.differs_at.is_some());

    status.machine(ip).is_some_and(|own| own.in_sync)
        && successors(status, ip).next().is_some()
        && !status.machines.iter().any(is_disputed)
}

/// etcd would refuse to let this machine go, but only after the group had given up its copy.
pub(crate) fn check_quorum_without(members: &[StoreMember], ip: IpAddr) -> anyhow::Result<()> {
    let others: Vec<_> = members.iter().filter(|member| member.ip() != Some(ip)).collect();
    let down: Vec<_> = others.iter().filter(|member| !member.is_healthy).collect();

    match down.first() {
        Some(StoreMember { host, .. }) if down.len() * 2 >= others.len() => bail!(
            "etcd would have no majority without this machine: start {host}, or run `standby-runner remove {}` if it is gone for good",
            operand(host)
        ),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use standby::status::{Activity, Comparison};

    use super::*;

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));

    /// One letter for each machine, the first being this one: `y` if it is in sync.
    fn status(exists: Option<bool>, in_sync: &str) -> Status {
        let machine = |(index, letter): (usize, char)| Row {
            role: Activity::Standby,
            in_sync: letter == 'y',
            ..Row::unreachable(&format!("10.0.0.{}:7160", index + 1))
        };
        let machines = in_sync.chars().enumerate().map(machine).collect();
        Status { exists, machines, ..Status::unknown("wiki", "", String::new()) }
    }

    #[test]
    fn a_copy_is_given_up_only_if_another_is_known_to_be_current() {
        let decided =
            |exists, has_copy, in_sync| decide(Role::Member, has_copy, &status(exists, in_sync), HERE).ok();

        assert_eq!(decided(Some(true), true, "yny"), Some(Outcome::Retired));
        assert_eq!(decided(Some(true), true, "y"), Some(Outcome::Restored));
        assert_eq!(decided(None, false, ""), Some(Outcome::Retired));

        for (exists, in_sync) in [(Some(true), "ynn"), (Some(true), "n"), (Some(false), ""), (None, "")] {
            assert_eq!(decided(exists, true, in_sync), None, "{exists:?} {in_sync}");
        }
    }

    #[test]
    fn a_copy_is_deleted_only_if_another_is_known_to_be_equal() {
        assert!(!is_copy_redundant(&status(Some(true), "nyy"), HERE));
        assert!(!is_copy_redundant(&status(Some(true), "ynn"), HERE));

        let mut status = status(Some(true), "yy");
        assert!(is_copy_redundant(&status, HERE));
        status.machines[1].comparison = Some(Comparison { time: 0, differs_at: Some("a".into()) });
        assert!(!is_copy_redundant(&status, HERE));
    }
}
