//! What the log keeps of an answer, so that nodes can be compared long after they answered.

/// One node's part in the comparison of the answers to one write. The log sets `in_doubt` and `resent`, and
/// stores the rest for its caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Evidence {
    /// What the answer said; 0 if none was recorded.
    pub fingerprint: u64,
    /// An attempt may have been applied without an answer that says so.
    pub in_doubt: bool,
    /// The node had accepted the write before a rewind.
    pub resent: bool,
    /// The answer has yet to be judged.
    pub open: bool,
    /// Other nodes are measured against this answer.
    pub votes: bool,
    /// It is the answer that the client got.
    pub told: bool,
    /// The node had been away. Only releases up to 0.6.0 set this.
    pub unchecked: bool,
    /// Of a dead letter: the proxy stopped during the attempt. Releases up to 0.6.0 set it for an answer that broke off.
    pub broken: bool,
    /// The node got the write long after the others, so that times in its answer differ.
    pub late: bool,
}

impl Evidence {
    /// The flags as they are stored.
    pub fn flags(&self) -> u8 {
        let Self { fingerprint: _, in_doubt, resent, open, votes, told, unchecked, broken, late } = *self;
        let flags = [in_doubt, resent, open, votes, told, unchecked, broken, late];
        flags.into_iter().rev().fold(0, |bits, flag| bits << 1 | u8::from(flag))
    }

    /// The inverse of [`flags`](Self::flags).
    pub fn new(fingerprint: u64, flags: u8) -> Self {
        let [in_doubt, resent, open, votes, told, unchecked, broken, late] =
            std::array::from_fn(|bit| flags >> bit & 1 == 1);
        Self { fingerprint, in_doubt, resent, open, votes, told, unchecked, broken, late }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_read_back_and_keep_their_stored_bits() {
        assert!((0..=u8::MAX).all(|flags| Evidence::new(7, flags).flags() == flags));
        assert_eq!(Evidence { in_doubt: true, late: true, ..Evidence::default() }.flags(), 0b1000_0001);
    }
}
