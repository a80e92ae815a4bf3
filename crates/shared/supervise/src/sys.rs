//! System calls that neither std nor rustix wraps safely. The only unsafe code of the crate.
//!
//! All but [`register_readable`], [`unblock_signals_of`] and the user lookups are called by the guard alone, while it
//! has one thread.

use std::ffi::{CStr, CString};
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::process::CommandExt;
use std::process::Command;

use rustix::process::Pid;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Closes every descriptor from `first` on. Must come before this process owns one of them.
pub(crate) fn close_from(first: u32) -> io::Result<()> {
    // SAFETY: called as the guard's first act, when nothing in this process holds a descriptor above stderr.
    let done = unsafe { libc::close_range(first, u32::MAX, 0) };
    check(done).map(drop)
}

/// Resets SIGCHLD to its default. If it was inherited as ignored, the kernel would discard exit statuses.
pub(crate) fn default_sigchld() {
    // SAFETY: sets a disposition without a handler; SIGCHLD is a valid signal, so it cannot fail.
    unsafe { libc::signal(libc::SIGCHLD, libc::SIG_DFL) };
}

/// Blocks all signals that can be blocked, or none.
pub(crate) fn block_signals(all: bool) -> io::Result<()> {
    let mut set = empty_set();
    if all {
        // SAFETY: fills a set of our own.
        unsafe { libc::sigfillset(&raw mut set) };
    }
    // SAFETY: reads the set; the old mask is not asked for.
    check(unsafe { libc::sigprocmask(libc::SIG_SETMASK, &raw const set, std::ptr::null_mut()) }).map(drop)
}

/// A program would otherwise inherit the guard's mask, which blocks all signals.
pub(crate) fn unblock_signals_of(command: &mut Command) {
    // SAFETY: between fork and exec it only calls `sigemptyset` and `sigprocmask`, which are async-signal-safe.
    unsafe { command.pre_exec(|| block_signals(false)) };
}

/// A descriptor that becomes readable at SIGCHLD, which must be blocked. Never blocks, closed by exec.
pub(crate) fn sigchld_descriptor() -> io::Result<OwnedFd> {
    let mut set = empty_set();
    // SAFETY: adds a valid signal to a set of our own, and hands that set to the kernel to read.
    let fd = check(unsafe {
        libc::sigaddset(&raw mut set, libc::SIGCHLD);
        libc::signalfd(-1, &raw const set, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK)
    })?;
    // SAFETY: new from the kernel, so it has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Forks this process. Returns `None` in the new process.
pub(crate) fn fork() -> io::Result<Option<Pid>> {
    // SAFETY: the guard has one thread, so the new process holds no lock that another thread has taken.
    let pid = check(unsafe { libc::fork() })?;
    Ok(Pid::from_raw(pid))
}

/// Gives this process a mount namespace of its own.
pub(crate) fn unshare_mounts() -> rustix::io::Result<()> {
    // SAFETY: only unsharing the table of descriptors could invalidate any.
    unsafe { rustix::thread::unshare_unsafe(rustix::thread::UnshareFlags::NEWNS) }
}

/// Duplicates `fd` onto `number`, replacing whatever was there. The duplicate survives exec.
pub(crate) fn place(fd: BorrowedFd<'_>, number: RawFd) -> io::Result<()> {
    // SAFETY: only the forked process calls this, just before exec; the old descriptor at `number` is not
    // used again.
    check(unsafe { libc::dup2(fd.as_raw_fd(), number) }).map(drop)
}

/// Exits immediately: no destructor runs, and the kernel closes all descriptors.
pub(crate) fn exit_now(code: i32) -> ! {
    // SAFETY: always sound; it does not return.
    unsafe { libc::_exit(code) }
}

/// Registers the descriptor with the runtime, for readability. Called by the runner.
pub(crate) fn register_readable(fd: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: an `OwnedFd` names the same open descriptor as long as it lives, and is never swapped for another.
    let watched = unsafe { AsyncFd::register_with_interest(fd, Interest::READABLE) };
    watched.map_err(|error| error.into_parts().1)
}

/// Space for the strings of one account or group, which lists all its members.
const ENTRY_BYTES: usize = 1 << 20;
/// The kernel's limit of supplementary groups.
const MAX_GROUPS: u16 = u16::MAX;

/// An entry of the user database.
pub(crate) struct Account {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) name: CString,
    pub(crate) home: CString,
}

/// The account with this `uid`, or without one, with this name.
pub(crate) fn account(name: &str, uid: Option<u32>) -> io::Result<Option<Account>> {
    let (name, mut strings) = (CString::new(name)?, vec![0; ENTRY_BYTES]);
    let (mut entry, mut found) = (MaybeUninit::uninit(), std::ptr::null_mut());
    let (entry, strings) = (entry.as_mut_ptr(), strings.as_mut_ptr());
    // SAFETY: both buffers outlive this block. `found` is null or the filled entry, whose strings end with NUL.
    unsafe {
        check_lookup(match uid {
            Some(uid) => libc::getpwuid_r(uid, entry, strings, ENTRY_BYTES, &raw mut found),
            None => libc::getpwnam_r(name.as_ptr(), entry, strings, ENTRY_BYTES, &raw mut found),
        })?;
        Ok(found.as_ref().map(|found| Account {
            uid: found.pw_uid,
            gid: found.pw_gid,
            name: CStr::from_ptr(found.pw_name).into(),
            home: CStr::from_ptr(found.pw_dir).into(),
        }))
    }
}

/// The id of the group with this name.
pub(crate) fn group_id(name: &str) -> io::Result<Option<u32>> {
    let (name, mut strings) = (CString::new(name)?, vec![0; ENTRY_BYTES]);
    let (mut entry, mut found) = (MaybeUninit::uninit(), std::ptr::null_mut());
    let (entry, strings) = (entry.as_mut_ptr(), strings.as_mut_ptr());
    // SAFETY: both buffers outlive this block. `found` is null or the filled entry.
    unsafe {
        check_lookup(libc::getgrnam_r(name.as_ptr(), entry, strings, ENTRY_BYTES, &raw mut found))?;
        Ok(found.as_ref().map(|found| found.gr_gid))
    }
}

/// `gid`, and the groups that list this user as a member.
pub(crate) fn groups(user: &CStr, gid: u32) -> io::Result<Vec<u32>> {
    let (mut groups, mut count) = (vec![0; MAX_GROUPS.into()], i32::from(MAX_GROUPS));
    // SAFETY: writes at most `count` ids.
    check(unsafe { libc::getgrouplist(user.as_ptr(), gid, groups.as_mut_ptr(), &raw mut count) })?;
    Ok(groups[..count.unsigned_abs() as usize].to_vec())
}

fn check_lookup(error: i32) -> io::Result<()> {
    // A container may have no user database at all.
    if matches!(error, 0 | libc::ENOENT) { Ok(()) } else { Err(io::Error::from_raw_os_error(error)) }
}

fn empty_set() -> libc::sigset_t {
    // SAFETY: all zeros is a valid `sigset_t`; `sigemptyset` then initializes it properly.
    unsafe {
        let mut set = std::mem::zeroed();
        libc::sigemptyset(&raw mut set);
        set
    }
}

fn check(result: i32) -> io::Result<i32> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}
