//! How many files a daemon may have open.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the limit as far as the system allows, for daemons with many connections: shells and most service managers
/// start with 1024. Returns the new limit; `None` if there is none.
pub fn raise_limit() -> Option<usize> {
    let limit = getrlimit(Resource::Nofile);
    let most = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if let Err(error) = setrlimit(Resource::Nofile, most) {
        tracing::warn!(%error, "cannot raise the open file limit");
    }
    usize::try_from(getrlimit(Resource::Nofile).current?).ok()
}
