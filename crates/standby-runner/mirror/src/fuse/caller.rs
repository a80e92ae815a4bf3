//! What FUSE does not say about the thread that has made a call.

use fuser::Request;
use rustix::process::Signal;
use rustix::thread::CapabilitySet;

#[derive(Clone, Copy, Debug)]
pub(super) struct Caller {
    /// Zero if it is outside this process's namespace.
    pub(super) thread: u32,
    uid: Option<u32>,
    gid: Option<u32>,
}

impl Caller {
    pub(super) fn of(request: &Request) -> Self {
        Self { thread: request.pid(), uid: request.uid(), gid: request.gid() }
    }

    /// Whether it would be dead if it were not waiting for its call.
    ///
    /// FUSE has interrupts, but sends one for the first signal of any kind, and none for a later SIGKILL.
    pub(super) fn is_killed(self) -> bool {
        // Any fatal signal makes SIGKILL pending in each thread.
        let sigkill = 1 << (Signal::KILL.as_raw() - 1);
        self.mask("SigPnd").is_some_and(|pending| pending & sigkill != 0)
    }

    /// Whether a file of this group keeps its set-group-id bit when the caller changes its rights.
    pub(super) fn may_keep_set_gid(self, group: u32) -> bool {
        let is_privileged = match self.mask("CapEff") {
            Some(effective) => effective & CapabilitySet::FSETID.bits() != 0,
            None => self.uid == Some(0),
        };
        let further_groups = self.status("Groups").unwrap_or_default();

        is_privileged
            || self.gid == Some(group)
            || further_groups.split_whitespace().any(|one| one.parse() == Ok(group))
    }

    fn mask(self, field: &str) -> Option<u64> {
        u64::from_str_radix(self.status(field)?.trim(), 16).ok()
    }

    fn status(self, field: &str) -> Option<String> {
        let status = std::fs::read(format!("/proc/{}/status", self.thread)).ok()?;
        let status = String::from_utf8_lossy(&status);
        status.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':')).map(str::to_owned)
    }
}
