//! The open file limit (`RLIMIT_NOFILE`).

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the soft limit to the hard limit, for daemons with many connections: shells and most service
/// managers default to 1024. Returns the new limit; `None` if unlimited.
pub fn raise_limit() -> Option<usize> {
    let limit = getrlimit(Resource::Nofile);
    let most = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if let Err(error) = setrlimit(Resource::Nofile, most) {
        tracing::warn!(%error, "cannot raise the open file limit");
    }
    usize::try_from(getrlimit(Resource::Nofile).current?).ok()
}
