//! The launch plan: what the guard must start. The runner encodes it and the guard, which is the same
//! program, decodes it.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::PathBuf;
use std::time::Duration;

use crate::boottime::Boottime;
use crate::fence::Fence;

/// Maximum size of a plan. The kernel's limit for arguments and environment is lower.
pub(crate) const MAX_PLAN_BYTES: usize = 16 << 20;

/// The child to start. Its descriptors are sent separately.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LaunchPlan {
    pub(crate) program: OsString,
    pub(crate) args: Vec<OsString>,
    /// The whole environment.
    pub(crate) env: Vec<(OsString, OsString)>,
    pub(crate) directory: Option<OsString>,
    /// The numbers that the child's descriptors get, in the order in which they are sent. The guard keeps those that
    /// are sent after them.
    pub(crate) targets: Vec<i32>,
    /// How many of the kept descriptors, counted from the last, are locks to free when the deadline ended the child.
    pub(crate) locks_to_free: u64,
    /// Descendants outlive a child that exits on its own.
    pub(crate) leave_descendants: bool,
    pub(crate) kill_at: Boottime,
    pub(crate) grace: Duration,
    /// The grace when the runner stops the child.
    pub(crate) stop_grace: Duration,
    /// The child's soft limit of open files, if it differs from this process's.
    pub(crate) open_files: Option<u64>,
    pub(crate) credentials: Option<Credentials>,
    /// The child gets no ambient capabilities.
    pub(crate) clear_ambient: bool,
    pub(crate) hidden_file: Option<OsString>,
    /// The runner's process id, if it must be killed when the child outlives the deadline.
    pub(crate) runner_to_kill: Option<u32>,
    pub(crate) fence: Fence,
    /// The argument with which this program carries out the will, which is the first of the kept descriptors.
    pub(crate) executor_role: Option<OsString>,
}

/// The ids that the child runs with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Credentials {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) groups: Vec<u32>,
}

impl LaunchPlan {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut to = Vec::new();
        number(&mut to, self.kill_at.as_nanos());
        number(&mut to, u64::try_from(self.grace.as_nanos()).unwrap_or(u64::MAX));
        number(&mut to, u64::try_from(self.stop_grace.as_nanos()).unwrap_or(u64::MAX));
        number(&mut to, self.open_files.unwrap_or(u64::MAX));
        text(&mut to, &self.program);
        number(&mut to, self.args.len() as u64);
        self.args.iter().for_each(|arg| text(&mut to, arg));
        number(&mut to, self.env.len() as u64);
        for (key, value) in &self.env {
            text(&mut to, key);
            text(&mut to, value);
        }
        optional_text(&mut to, self.directory.as_ref());
        number(&mut to, self.targets.len() as u64);
        self.targets.iter().for_each(|target| number(&mut to, u64::from(target.unsigned_abs())));
        number(&mut to, self.locks_to_free);
        number(&mut to, u64::from(self.leave_descendants));
        number(&mut to, u64::from(self.credentials.is_some()));
        if let Some(Credentials { uid, gid, groups }) = &self.credentials {
            number(&mut to, u64::from(*uid));
            number(&mut to, u64::from(*gid));
            number(&mut to, groups.len() as u64);
            groups.iter().for_each(|group| number(&mut to, u64::from(*group)));
        }
        number(&mut to, u64::from(self.clear_ambient));
        optional_text(&mut to, self.hidden_file.as_ref());
        number(&mut to, self.runner_to_kill.map_or(0, u64::from));
        encode_fence(&mut to, &self.fence);
        optional_text(&mut to, self.executor_role.as_ref());
        to
    }

    /// `None` unless the bytes are exactly one valid plan.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut from = bytes;
        let kill_at = Boottime::from_nanos(take_number(&mut from)?);
        let grace = Duration::from_nanos(take_number(&mut from)?);
        let stop_grace = Duration::from_nanos(take_number(&mut from)?);
        let open_files = Some(take_number(&mut from)?).filter(|limit| *limit != u64::MAX);
        let program = take_text(&mut from)?;
        let args = take_list(&mut from, take_text)?;
        let env = take_list(&mut from, |from| Some((take_text(from)?, take_text(from)?)))?;
        let directory = take_optional_text(&mut from)?;
        let targets = take_list(&mut from, |from| i32::try_from(take_number(from)?).ok())?;
        let locks_to_free = take_number(&mut from)?;
        let leave_descendants = take_number(&mut from)? != 0;
        let credentials = if take_number(&mut from)? == 0 {
            None
        } else {
            let (uid, gid) = (take_id(&mut from)?, take_id(&mut from)?);
            Some(Credentials { uid, gid, groups: take_list(&mut from, take_id)? })
        };
        let clear_ambient = take_number(&mut from)? != 0;
        let hidden_file = take_optional_text(&mut from)?;
        let runner_to_kill = Some(take_id(&mut from)?).filter(|pid| *pid != 0);
        let fence = take_fence(&mut from)?;
        let executor_role = take_optional_text(&mut from)?;
        let plan = Self {
            program,
            args,
            env,
            directory,
            targets,
            locks_to_free,
            leave_descendants,
            kill_at,
            grace,
            stop_grace,
            open_files,
            credentials,
            clear_ambient,
            hidden_file,
            runner_to_kill,
            fence,
            executor_role,
        };
        from.is_empty().then_some(plan)
    }
}

fn encode_fence(to: &mut Vec<u8>, fence: &Fence) {
    optional_text(to, fence.permit.as_ref());
    optional_text(to, fence.cgroup.as_ref());
    number(to, fence.stop_command.len() as u64);
    fence.stop_command.iter().for_each(|word| text(to, word));
    number(to, u64::from(fence.spares_after_exit));
}

fn take_fence(from: &mut &[u8]) -> Option<Fence> {
    Some(Fence {
        permit: take_optional_text(from)?.map(PathBuf::from),
        cgroup: take_optional_text(from)?.map(PathBuf::from),
        stop_command: take_list(from, take_text)?,
        spares_after_exit: take_number(from)? != 0,
    })
}

fn number(to: &mut Vec<u8>, value: u64) {
    to.extend_from_slice(&value.to_le_bytes());
}

fn text(to: &mut Vec<u8>, value: &OsStr) {
    number(to, value.len() as u64);
    to.extend_from_slice(value.as_bytes());
}

fn optional_text(to: &mut Vec<u8>, value: Option<impl AsRef<OsStr>>) {
    number(to, u64::from(value.is_some()));
    if let Some(value) = value {
        text(to, value.as_ref());
    }
}

fn take_number(from: &mut &[u8]) -> Option<u64> {
    let (bytes, rest) = from.split_first_chunk()?;
    *from = rest;
    Some(u64::from_le_bytes(*bytes))
}

fn take_id(from: &mut &[u8]) -> Option<u32> {
    u32::try_from(take_number(from)?).ok()
}

fn take_text(from: &mut &[u8]) -> Option<OsString> {
    let length = usize::try_from(take_number(from)?).ok()?;
    let (bytes, rest) = from.split_at_checked(length)?;
    *from = rest;
    Some(OsString::from_vec(bytes.to_vec()))
}

fn take_optional_text(from: &mut &[u8]) -> Option<Option<OsString>> {
    if take_number(from)? == 0 { Some(None) } else { take_text(from).map(Some) }
}

fn take_list<T>(from: &mut &[u8], take: impl Fn(&mut &[u8]) -> Option<T>) -> Option<Vec<T>> {
    let length = take_number(from)?;
    // Grows item by item, so that a corrupt length cannot cause a huge allocation.
    (0..length).map(|_| take(from)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan() -> LaunchPlan {
        LaunchPlan {
            program: "sh".into(),
            args: vec!["-c".into(), OsString::from_vec(vec![0xff, b'\n', b' ']), "".into()],
            env: vec![("A".into(), "".into()), ("B".into(), "x=y".into())],
            directory: Some("/tmp".into()),
            targets: vec![0, 1, 2, 9],
            locks_to_free: 1,
            leave_descendants: true,
            kill_at: Boottime::NEVER,
            grace: Duration::from_millis(1500),
            stop_grace: Duration::from_secs(90),
            open_files: Some(1024),
            credentials: Some(Credentials { uid: 1, gid: 2, groups: vec![2, 3] }),
            clear_ambient: true,
            hidden_file: Some("/etc/secret".into()),
            runner_to_kill: Some(7),
            fence: Fence {
                permit: Some("/run/permit".into()),
                cgroup: None,
                stop_command: vec!["stop".into(), "it".into()],
                spares_after_exit: true,
            },
            executor_role: Some("release".into()),
        }
    }

    #[test]
    fn what_was_written_is_read() {
        let bare = LaunchPlan {
            directory: None,
            args: vec![],
            env: vec![],
            targets: vec![],
            open_files: None,
            credentials: None,
            runner_to_kill: None,
            ..plan()
        };
        for plan in [plan(), bare] {
            assert_eq!(LaunchPlan::decode(&plan.encode()), Some(plan));
        }
    }

    #[test]
    fn bytes_cut_short_or_with_more_behind_are_no_plan() {
        let whole = plan().encode();
        for length in 0..whole.len() {
            assert_eq!(LaunchPlan::decode(&whole[..length]), None, "{length}");
        }
        assert_eq!(LaunchPlan::decode(&[whole, vec![0]].concat()), None);
        assert_eq!(LaunchPlan::decode(&[0xff; 64]), None);
    }
}
