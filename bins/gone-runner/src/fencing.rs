//! Makes sure that the runner can stop all that its job starts, unless `--ignore-fencing` is set.

use anyhow::Context;
use daemon::Failure;
use managed_service::Plan;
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

/// # Errors
/// If the job starts a container or a unit that would outlive the lease.
pub fn require_fenced(plan: &Plan) -> Result<(), Failure> {
    match plan.unfenced().first() {
        Some(hazard) => {
            Err(Failure::configuration(format!("{hazard}, or accept that with --ignore-fencing")))
        }
        None => Ok(()),
    }
}
