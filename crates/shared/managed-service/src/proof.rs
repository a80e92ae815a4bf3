//! Proves that a service is dead, after systemd has killed its runner together with the guard.

use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::slice::{Slice, cgroup_of};

/// The places in which the processes of a runner and its service can be.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Proof {
    /// It has the runner, the guard and all their descendants.
    runner_cgroup: Option<PathBuf>,
    slice: Option<Slice>,
}

impl Proof {
    pub(crate) fn new(slice: Option<Slice>) -> Self {
        Self { runner_cgroup: own_cgroup(), slice }
    }

    /// For `ExecStopPost=` of the runner's unit, before it starts a thread. Ends what is left in the slice, and
    /// returns whether nothing of the service is alive. systemd runs that command even if a process has outlived
    /// SIGKILL.
    pub fn is_service_dead(&self) -> bool {
        let is_runner_empty = own_cgroup()
            .is_some_and(|own| self.runner_cgroup.as_ref() == Some(&own) && has_only_this_thread(&own));

        is_runner_empty && self.slice.as_ref().is_none_or(Slice::close_for_certain)
    }
}

fn own_cgroup() -> Option<PathBuf> {
    cgroup_of(std::process::id().cast_signed())
}

fn has_only_this_thread(cgroup: &Path) -> bool {
    let has_none_below =
        fs::read_dir(cgroup).is_ok_and(|entries| entries.flatten().all(|entry| !entry.path().is_dir()));
    let threads = fs::read_to_string(cgroup.join("cgroup.threads")).unwrap_or_default();
    has_none_below && threads.trim() == std::process::id().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_thread_or_a_cgroup_below_or_an_unreadable_list_is_no_proof() {
        let cgroup = testkit::TempDir::new();
        let own = std::process::id();
        let list = |threads: String| fs::write(cgroup.join("cgroup.threads"), threads).unwrap();
        assert!(!has_only_this_thread(&cgroup));

        list(format!("{own}\n1\n"));
        assert!(!has_only_this_thread(&cgroup));

        list(format!("{own}\n"));
        assert!(has_only_this_thread(&cgroup));

        fs::create_dir(cgroup.join("workers")).unwrap();
        assert!(!has_only_this_thread(&cgroup));
    }
}
