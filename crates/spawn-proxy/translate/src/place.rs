//! Where a value stands in an answer.

/// A hash of the way to a value. It is stored, so it must never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Place(pub(crate) u64);

impl Place {
    pub(crate) const ROOT: Self = Self(0xcbf2_9ce4_8422_2325);

    /// FNV-1a.
    pub(crate) fn then(self, step: impl AsRef<[u8]>) -> Self {
        let bytes = step.as_ref().iter().chain(&[0xff]);
        Self(bytes.fold(self.0, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)))
    }

    pub(crate) fn and(self, number: u64) -> Self {
        self.then(number.to_le_bytes())
    }

    /// Adds a member of a set, in any order. It is hashed again, since FNV of similar texts gives equal sums.
    pub(crate) fn include(&mut self, member: Self) {
        self.0 = self.0.wrapping_add(Self::ROOT.and(member.0).0);
    }
}
