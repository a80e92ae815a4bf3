//! Makes sure that the runner can stop all that its job starts, unless `--ignore-fencing` is set.

use anyhow::Context;
use daemon::Failure;
use rustix::thread::{CapabilitySet, capabilities, set_no_new_privs};

/// Keeps the job from becoming a user whose processes this runner may not kill, as through `sudo`.
///
/// The kernel keeps this for each thread, so call it before the threads that start children exist.
///
/// # Errors
/// If the kernel refuses.
pub fn keep_job_killable() -> anyhow::Result<()> {
    let own = capabilities(None).context("cannot read this process's capabilities")?;
    if own.effective.contains(CapabilitySet::KILL) {
        return Ok(());
    }
    set_no_new_privs(true).context("cannot keep the command from changing its user")
}

/// Why `once` could not stop all that this command starts. Units do not count, since a job may well exist to restart one.
pub fn hazard_of_once(command: &[String]) -> Option<String> {
    let hazard = "the command seems to start a container, which `once` cannot stop, and so may run twice: make \
                  `docker run` itself the command";
    managed_service::job_hides_container(command).then(|| hazard.to_owned())
}

/// # Errors
/// If there is a hazard: the job starts a container or a unit that would outlive the lease.
pub fn require_fenced(hazard: Option<&String>) -> Result<(), Failure> {
    match hazard {
        Some(hazard) => {
            Err(Failure::configuration(format!("{hazard}, or accept that with --ignore-fencing")))
        }
        None => Ok(()),
    }
}
