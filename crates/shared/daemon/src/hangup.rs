//! Defers SIGHUP from the start of `main` until there is something to reload.
//!
//! The signal is blocked, not ignored: the kernel keeps it pending and delivers it once a handler is
//! installed. An ignored signal would be lost, and jobs would inherit that disposition.
#![expect(unsafe_code, reason = "neither std nor rustix changes the signal mask")]

use libc::{SIG_BLOCK, SIG_UNBLOCK, SIGHUP};

/// Blocks SIGHUP until [`deliver`].
pub(crate) fn defer() {
    change_mask(SIG_BLOCK);
}

/// Unblocks SIGHUP for this thread and the threads that it spawns from now on.
pub(crate) fn deliver() {
    change_mask(SIG_UNBLOCK);
}

fn change_mask(how: libc::c_int) {
    // SAFETY: a set is plain bits; sigemptyset makes it valid before anything reads it. The signal and `how` are
    // valid, so none of the calls can fail.
    unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut set);
        libc::sigaddset(&raw mut set, SIGHUP);
        libc::pthread_sigmask(how, &raw const set, std::ptr::null_mut());
    }
}
