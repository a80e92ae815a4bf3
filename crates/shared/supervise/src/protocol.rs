//! Messages between runner and guard: one datagram of a few bytes each.

use crate::boottime::Boottime;
use crate::shutdown::ShutdownCause;

/// Maximum message size in either direction.
pub(crate) const MAX_MESSAGE_BYTES: usize = 24;

/// Maximum length of a process name, in bytes.
pub(crate) const MAX_NAME_BYTES: usize = 15;

/// From the runner to the guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GuardCommand {
    Rearm(Boottime),
    Stop,
    Kill,
    Signal(i32),
}

/// The step at which the start of the child failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StartStep {
    /// Between fork and exec, or in the guard itself.
    Setup,
    /// Changing to the working directory.
    Directory,
    /// Executing the command.
    Exec,
    /// The stop deadline had already passed. There is no errno.
    Deadline,
    /// Changing the user, or dropping capabilities.
    Privileges,
}

/// How the child itself ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// It exited with this code.
    Code(i32),
    /// It was killed by this signal.
    Signal(i32),
    /// It is dead, but its exit status is unknown, because its guard was killed.
    Unknown,
}

/// From the guard to the runner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GuardReport {
    /// The command runs (or was killed before it could) with this process id.
    Started(i32),
    /// The command did not start, and nothing is left of it: the step that failed, and the error number.
    Failed(StartStep, i32),
    /// SIGTERM was sent.
    Stopping(ShutdownCause),
    /// SIGKILL was sent.
    Killing(ShutdownCause),
    /// Number of descendants that cannot be killed, and the process id of one.
    Stuck(u32, i32),
    /// This deadline is in force: the last one that the runner has sent.
    Armed(Boottime),
    /// The child exited on its own and left this process behind: its id, and its name in `/proc`.
    Orphan(i32, [u8; MAX_NAME_BYTES]),
    /// The stop command of the child's fence has failed.
    StopCommandFailed,
    /// The child and all its descendants are dead.
    Ended { status: Status, cause: ShutdownCause, orphans: u32 },
}

impl GuardCommand {
    pub(crate) fn encode(self) -> Vec<u8> {
        match self {
            Self::Rearm(at) => encode_deadline(1, at),
            Self::Stop => vec![2],
            Self::Kill => vec![3],
            Self::Signal(number) => encode_numbers(4, &[number]),
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (kind, rest) = bytes.split_first()?;
        match kind {
            1 => Some(Self::Rearm(decode_deadline(rest)?)),
            2 => rest.is_empty().then_some(Self::Stop),
            3 => rest.is_empty().then_some(Self::Kill),
            4 => Some(Self::Signal(decode_numbers::<1>(rest)?[0])),
            _ => None,
        }
    }
}

impl GuardReport {
    /// Reports a process that the child left behind.
    pub(crate) fn orphan(pid: i32) -> Self {
        let mut name = [0; MAX_NAME_BYTES];
        let text = std::fs::read(format!("/proc/{pid}/comm")).unwrap_or_default();
        name.iter_mut().zip(text.trim_ascii_end()).for_each(|(to, from)| *to = *from);
        Self::Orphan(pid, name)
    }

    pub(crate) fn encode(self) -> Vec<u8> {
        match self {
            Self::Started(pid) => encode_numbers(1, &[pid]),
            Self::Failed(step, error) => encode_numbers(2, &[step as i32, error]),
            Self::Stopping(cause) => encode_numbers(3, &[cause as i32]),
            Self::Killing(cause) => encode_numbers(4, &[cause as i32]),
            Self::Stuck(count, pid) => encode_numbers(5, &[count.cast_signed(), pid]),
            Self::Ended { status, cause, orphans } => {
                let (kind, value) = match status {
                    Status::Code(code) => (0, code),
                    Status::Signal(signal) => (1, signal),
                    Status::Unknown => (2, 0),
                };
                encode_numbers(6, &[kind, value, cause as i32, orphans.cast_signed()])
            }
            Self::Armed(at) => encode_deadline(7, at),
            Self::Orphan(pid, name) => [encode_numbers(8, &[pid]), name.to_vec()].concat(),
            Self::StopCommandFailed => vec![9],
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (kind, rest) = bytes.split_first()?;
        Some(match kind {
            1 => Self::Started(decode_numbers::<1>(rest)?[0]),
            2 => {
                let [step, error] = decode_numbers(rest)?;
                Self::Failed(decode_start_step(step)?, error)
            }
            3 => Self::Stopping(decode_cause(decode_numbers::<1>(rest)?[0])?),
            4 => Self::Killing(decode_cause(decode_numbers::<1>(rest)?[0])?),
            5 => {
                let [count, pid] = decode_numbers(rest)?;
                Self::Stuck(count.cast_unsigned(), pid)
            }
            6 => {
                let [kind, value, cause, orphans] = decode_numbers(rest)?;
                let status = match kind {
                    0 => Status::Code(value),
                    1 => Status::Signal(value),
                    2 => Status::Unknown,
                    _ => return None,
                };
                Self::Ended { status, cause: decode_cause(cause)?, orphans: orphans.cast_unsigned() }
            }
            7 => Self::Armed(decode_deadline(rest)?),
            8 => {
                let (pid, name) = rest.split_at_checked(4)?;
                Self::Orphan(decode_numbers::<1>(pid)?[0], name.try_into().ok()?)
            }
            9 if rest.is_empty() => Self::StopCommandFailed,
            _ => return None,
        })
    }
}

fn decode_start_step(number: i32) -> Option<StartStep> {
    [StartStep::Setup, StartStep::Directory, StartStep::Exec, StartStep::Deadline, StartStep::Privileges]
        .into_iter()
        .find(|step| *step as i32 == number)
}

fn decode_cause(number: i32) -> Option<ShutdownCause> {
    let all =
        [ShutdownCause::Exited, ShutdownCause::Stopped, ShutdownCause::Deadline, ShutdownCause::RunnerGone];
    all.into_iter().find(|cause| *cause as i32 == number)
}

/// A failed start, as the forked process reports it to the guard.
pub(crate) fn encode_start_failure(step: StartStep, error: i32) -> Vec<u8> {
    GuardReport::Failed(step, error).encode()
}

fn encode_deadline(kind: u8, at: Boottime) -> Vec<u8> {
    [&[kind][..], &at.as_nanos().to_le_bytes()].concat()
}

fn decode_deadline(bytes: &[u8]) -> Option<Boottime> {
    Some(Boottime::from_nanos(u64::from_le_bytes(bytes.try_into().ok()?)))
}

fn encode_numbers(kind: u8, numbers: &[i32]) -> Vec<u8> {
    let mut bytes = vec![kind];
    numbers.iter().for_each(|word| bytes.extend_from_slice(&word.to_le_bytes()));
    bytes
}

fn decode_numbers<const N: usize>(bytes: &[u8]) -> Option<[i32; N]> {
    let mut numbers = [0; N];
    let (chunks, []) = bytes.as_chunks::<4>() else { return None };
    if chunks.len() != N {
        return None;
    }
    for (word, chunk) in numbers.iter_mut().zip(chunks) {
        *word = i32::from_le_bytes(*chunk);
    }
    Some(numbers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_travel_unchanged() {
        let orders = [
            GuardCommand::Rearm(Boottime::NEVER),
            GuardCommand::Rearm(Boottime::from_nanos(7)),
            GuardCommand::Stop,
            GuardCommand::Kill,
        ];
        for order in orders.into_iter().chain([GuardCommand::Signal(10)]) {
            let bytes = order.encode();
            assert!(bytes.len() <= MAX_MESSAGE_BYTES);
            assert_eq!(GuardCommand::decode(&bytes), Some(order));
            assert_eq!(GuardCommand::decode(&[bytes, vec![0]].concat()), None);
        }
        assert_eq!((GuardCommand::decode(&[]), GuardCommand::decode(&[9])), (None, None));
    }

    #[test]
    fn reports_travel_unchanged() {
        let ended =
            |status| GuardReport::Ended { status, cause: ShutdownCause::RunnerGone, orphans: u32::MAX };
        let reports = [
            GuardReport::Started(i32::MAX),
            GuardReport::Failed(StartStep::Deadline, 0),
            GuardReport::Failed(StartStep::Exec, 2),
            GuardReport::Stopping(ShutdownCause::Stopped),
            GuardReport::Killing(ShutdownCause::Exited),
            GuardReport::Stuck(3, 77),
            GuardReport::Armed(Boottime::NEVER),
            GuardReport::Orphan(7, *b"a name of bytes"),
            GuardReport::StopCommandFailed,
            ended(Status::Code(-1)),
            ended(Status::Signal(9)),
            ended(Status::Unknown),
        ];
        for report in reports {
            let bytes = report.encode();
            assert!(bytes.len() <= MAX_MESSAGE_BYTES);
            assert_eq!(GuardReport::decode(&bytes), Some(report));
            assert_eq!(GuardReport::decode(&bytes[..bytes.len() - 1]), None);
        }
        assert_eq!((GuardReport::decode(&[]), GuardReport::decode(&[77])), (None, None));
    }
}
