//! Runs a child process under a guard. The guard kills the child and all its descendants at a deadline, unless the
//! caller keeps moving that deadline.
//!
//! The **guard** is a single-threaded re-exec of this program that sits between the runner (the daemon) and
//! the child. It kills the child and every descendant when the runner dies, hangs past the deadline or asks
//! for it, and when the child exits on its own. A [`Fence`] extends that to a service which systemd or Docker runs
//! for the child. `docs/design/lease.md` lists the invariants and their limits.
//!
//! ```no_run
//! use std::time::Duration;
//! use supervise::{Boottime, Spec};
//!
//! fn main() {
//!     supervise::enter(); // before anything else, and above all before any thread
//!     // ... the runtime, and in it:
//! }
//!
//! async fn job() -> Result<(), supervise::Error> {
//!     let spec = Spec::new("sleep").arg("3600").grace(Duration::from_secs(2));
//!     let child = spec.spawn(Boottime::now() + Duration::from_secs(10)).await?;
//!     child.rearm(Boottime::now() + Duration::from_secs(10))?; // with each renewal of the lease
//!     child.stop()?;
//!     let exit = child.wait().await;
//!     println!("{:?}, because {:?}; {} orphans killed", exit.status, exit.why, exit.orphans);
//!     Ok(())
//! }
//! ```

#![deny(unsafe_code)]

#[cfg(not(target_os = "linux"))]
compile_error!("supervise requires Linux: pidfd, subreaper, parent-death signal, CLOCK_BOOTTIME");

mod boottime;
mod channel;
mod child;
mod cleanup;
mod error;
mod exit;
mod fence;
mod guard;
mod launch_plan;
mod monitor;
mod procfs;
mod protocol;
mod reaper;
mod shutdown;
mod spec;
#[expect(unsafe_code, reason = "system calls that nobody wraps; all of them are in this file")]
mod sys;
mod user;

use std::sync::atomic::{AtomicBool, Ordering};

pub use boottime::Boottime;
pub use child::Child;
pub use error::Error;
pub use exit::{Exit, Why};
pub use fence::Fence;
pub use procfs::{descendants_of, is_descendant_of};
pub use protocol::Status;
pub use reaper::reap_orphans;
pub use spec::{Io, Spec};
pub use user::User;

/// Process name of a guard, as `ps` shows it. A process is a guard if it has this name and [`GUARD_VARIABLE`].
const GUARD_NAME: &str = "supervise-guard";
/// Set for guards only, never for children.
const GUARD_VARIABLE: &str = "SUPERVISE_GUARD";

/// Whether this process called [`enter`]. If it did not, it cannot start guards.
static ENTERED: AtomicBool = AtomicBool::new(false);

/// Must be the first call in `main` of every program that uses this crate to start children, before any thread.
///
/// In a process that was started as a guard, it runs the guard and never returns. Otherwise it returns
/// immediately.
pub fn enter() {
    let named = std::env::args_os().next().is_some_and(|name| name == GUARD_NAME);
    if named && std::env::var_os(GUARD_VARIABLE).is_some() {
        guard::run();
    }
    ENTERED.store(true, Ordering::Relaxed);
}
