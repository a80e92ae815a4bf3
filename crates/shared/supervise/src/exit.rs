//! How a child ended, and why.

use std::time::Duration;

use crate::protocol::Status;

/// Why a child's run is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Why {
    /// It exited on its own, or another process killed it.
    Exited,
    /// [`stop`](crate::Child::stop) or [`kill`](crate::Child::kill).
    Stopped,
    /// The deadline was not moved in time.
    DeadlineReached,
    /// Its guard was killed, or hung and was killed by this process. The child was killed too.
    GuardLost,
}

/// The result of a child's run, once it and all its descendants are gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exit {
    /// How the child itself ended.
    pub status: Status,
    /// What ended it.
    pub why: Why,
    /// Number of descendants that were still alive when it exited, and were killed. With
    /// [`leave_descendants`](crate::Spec::leave_descendants), the number left running.
    pub orphans: u32,
}

impl Exit {
    /// Checks that the child exited on its own with code 0. `limit` is its timeout, for the error message.
    ///
    /// # Errors
    /// How it failed, to be printed after its name: `exited with code 1`.
    pub fn succeeded(self, limit: Duration) -> Result<(), String> {
        match (self.status, self.why) {
            (Status::Code(0), Why::Exited) => Ok(()),
            (_, Why::DeadlineReached) => Err(format!("did not finish within {limit:?}")),
            (Status::Code(code), _) => Err(format!("exited with code {code}")),
            (Status::Signal(signal), _) => Err(format!("was killed by signal {signal}")),
            (Status::Unknown, _) => Err("was killed with its guard".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_described_in_words() {
        let said = |status, why| Exit { status, why, orphans: 0 }.succeeded(Duration::from_secs(3));
        assert_eq!(said(Status::Code(0), Why::Exited), Ok(()));
        for (status, why, words) in [
            (Status::Code(7), Why::Exited, "exited with code 7"),
            (Status::Signal(9), Why::Exited, "was killed by signal 9"),
            (Status::Code(0), Why::DeadlineReached, "did not finish within 3s"),
            (Status::Unknown, Why::GuardLost, "was killed with its guard"),
        ] {
            assert_eq!(said(status, why).unwrap_err(), words);
        }
    }
}
