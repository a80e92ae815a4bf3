//! The results of a simulation run.

/// A violated guarantee.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Violation {
    /// Two children ran at the same true time.
    Overlap { at: u64, first: usize, second: usize },
    /// A lease with a token that is not greater than all before.
    Token { at: u64, before: u64, token: u64 },
    /// There was no holder for this long after the last fault, in nanoseconds.
    NoHolder { since: u64, bound: u64 },
    /// A holder was replaced after the last fault had ended.
    Unsteady { at: u64 },
    /// Events never stop.
    Livelock { at: u64 },
    /// A runner stopped contending on its own.
    Ended { at: u64, host: usize },
}

/// Violations, counters and the trace of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Report {
    pub(crate) violations: Vec<Violation>,
    pub(crate) faults: u64,
    pub(crate) starts: u64,
    /// Children that resumed with their host after their lease ended. Only the fencing token can prevent harm then.
    pub(crate) fenced: u64,
    /// Leases that were released for a runner which had been killed.
    pub(crate) early_releases: u64,
    pub(crate) events: u64,
    /// From the end of the last fault to the next holder, in nanoseconds.
    pub(crate) gap: u64,
    /// The events in order, if tracing was requested. The hash is always computed.
    pub(crate) trace: Vec<String>,
    pub(crate) hash: u64,
}

impl Report {
    pub(crate) fn note(&mut self, at: u64, keep: bool, what: impl FnOnce() -> String) {
        // FNV-1a over the time, and over the text if it is traced: cheap, and enough to compare two runs.
        let mut mix = |bytes: &[u8]| {
            for byte in bytes {
                self.hash = (self.hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
            }
        };
        mix(&at.to_le_bytes());
        if keep {
            let line = format!("{:>14.6} {}", at as f64 / 1e9, what());
            mix(line.as_bytes());
            self.trace.push(line);
        }
    }
}
