//! Reaps orphaned processes when this daemon is PID 1 of a container. They would otherwise remain zombies.

use std::collections::BTreeSet;
use std::io;
use std::process::{Child, Command};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::process::{Pid, WaitOptions, waitpid};
use signal_hook::consts::SIGCHLD;
use signal_hook::iterator::Signals;

use crate::procfs::processes;

/// The guards of this process. Each is reaped by its monitor, which needs the exit status.
static GUARDS: Mutex<BTreeSet<u32>> = Mutex::new(BTreeSet::new());

fn guards() -> MutexGuard<'static, BTreeSet<u32>> {
    GUARDS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Starts a guard, and registers it before [`reap`] could see it.
pub(crate) fn start_guard(command: &mut Command) -> io::Result<Child> {
    let mut guards = guards();
    let guard = command.spawn()?;
    guards.insert(guard.id());
    Ok(guard)
}

/// Waits for a guard that has ended, or was killed.
pub(crate) fn reap_guard(guard: &mut Child) {
    // Fails only if something else reaped it.
    let _ = guard.wait();
    guards().remove(&guard.id());
}

/// If this process is PID 1 of a container, reaps all orphans there from now on. All children of this process
/// must then be started by [`crate::Spec`]. Elsewhere it does nothing.
///
/// # Errors
/// When the signal handler or the thread cannot be started.
pub fn reap_orphans() -> io::Result<()> {
    if std::process::id() != 1 {
        return Ok(());
    }
    let mut ended = Signals::new([SIGCHLD])?;
    std::thread::Builder::new().name("orphans".into()).spawn(move || {
        reap();
        ended.forever().for_each(|_| reap());
    })?;
    Ok(())
}

fn reap() {
    let guards = guards();
    let ended = processes().into_iter().filter(|process| process.parent == 1 && !process.alive());
    for process in ended.filter(|process| !guards.contains(&process.pid.cast_unsigned())) {
        // It may have been reaped already.
        let _ = waitpid(Pid::from_raw(process.pid), WaitOptions::NOHANG);
    }
}
