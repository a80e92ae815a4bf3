//! Which releases can run beside this one. Peers tell each other theirs, and one that is too old is refused.

pub use semver::Version as Release;

/// An upgrade of one machine at a time is possible from this release on.
const OLDEST_PEER: Release = Release::new(0, 6, 0);

/// The one message for a peer that is too old. It reads the same on both sides.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "releases before {OLDEST_PEER} cannot run beside release {}: stop the program on all machines, upgrade it, \
     and start it again",
    own()
)]
pub struct TooOld;

/// The release of this program.
pub fn own() -> Release {
    env!("CARGO_PKG_VERSION").parse().expect("Cargo accepts only such versions")
}

/// Judges a peer by the release that it has `told`. Releases up to 0.6.0 tell none, so for those it counts whether the
/// peer's message had all that 0.6.0 sends.
///
/// # Errors
/// If the peer is too old.
pub fn check(told: Option<&Release>, is_message_complete: bool) -> Result<(), TooOld> {
    let is_recent = told.map_or(is_message_complete, |told| *told >= OLDEST_PEER);
    is_recent.then_some(()).ok_or(TooOld)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_told_release_decides() {
        assert_eq!(check(Some(&own()), true), Ok(()));
        assert_eq!(check(Some(&Release::new(0, 10, 0)), false), Ok(()));
        assert_eq!(check(Some(&Release::new(0, 5, 9)), true), Err(TooOld));
    }

    #[test]
    fn without_one_the_message_decides() {
        assert_eq!(check(None, true), Ok(()));
        assert_eq!(check(None, false), Err(TooOld));
    }
}
