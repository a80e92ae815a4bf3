//! Carries out the will of a runner that has died.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::os::unix::process::parent_id;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::anyhow;
use gone::lease::HeldLease;
use gone::lock::Id;
use gone::{clock, keeper};
use managed_service::CLOSE_FENCES;
use rustix::fs::OFlags;
use terminal_text::printable;

use super::document::{self, Terms};

/// The argument with which a guard turns into this program.
pub(super) const ROLE: &str = "release-lease";
/// It is in memory, so a password reaches no disk and a write never waits for one. Any user may write there.
const DIRECTORY: &str = "/dev/shm";
/// A process closes its descriptors one after the other, and one that it has just forked may have them too.
const LOCK_ATTEMPTS: usize = 100;
const LOCK_PAUSE: Duration = Duration::from_millis(2);

static ENTERED: AtomicBool = AtomicBool::new(false);

/// Call it in `main`, before [`managed_service::enter`]. It never returns in a process that has been a guard.
pub fn enter() {
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    match &arguments[..] {
        [role] if role == ROLE => std::process::exit(i32::from(execute_as_guard().is_none())),
        [role] if role == CLOSE_FENCES => wills_of_this_unit().for_each(|path| execute_for_unit(&path)),
        _ => ENTERED.store(true, Ordering::Relaxed),
    }
}

/// Whether this program knows the role of an executor.
pub(super) fn is_available() -> bool {
    ENTERED.load(Ordering::Relaxed)
}

/// Where `close-fences` would look for a will. `None` unless systemd has started this process, or its parent, as it
/// does with consul-template. Other processes only inherit the variables, and nothing would remove their files.
pub(super) fn path_for(owner: &str) -> Option<PathBuf> {
    let main_pid: u32 = std::env::var("SYSTEMD_EXEC_PID").ok()?.parse().ok()?;
    let is_of_unit = [std::process::id(), parent_id()].contains(&main_pid);
    Some(Path::new(DIRECTORY).join(prefix_of_this_unit().filter(|_| is_of_unit)? + &owner[..8]))
}

/// The invocation's id is the same for all processes of one start of a unit.
fn prefix_of_this_unit() -> Option<String> {
    Some(format!("muster-will-{}-", std::env::var("INVOCATION_ID").ok()?))
}

fn wills_of_this_unit() -> impl Iterator<Item = PathBuf> {
    let prefix = prefix_of_this_unit();
    let entries = fs::read_dir(DIRECTORY).into_iter().flatten().flatten();
    let is_of_unit = move |entry: &fs::DirEntry| {
        prefix.as_ref().is_some_and(|prefix| entry.file_name().to_string_lossy().starts_with(prefix))
    };
    entries.filter(is_of_unit).map(|entry| entry.path())
}

/// The guard has seen the service die. It has no log.
fn execute_as_guard() -> Option<bool> {
    let file = File::from(io::stdin().as_fd().try_clone_to_owned().ok()?);
    let (lease, terms) = read_if_runner_is_dead(&file)?;
    let released = release(lease, &terms);

    // No earlier, because `close-fences` takes over if this process is killed. But a unit may lack that line.
    if let Some(path) = fs::read_link("/proc/self/fd/0").ok().filter(|path| path.starts_with(DIRECTORY)) {
        let _ = fs::remove_file(path);
    }
    released.ok()
}

fn execute_for_unit(path: &Path) {
    let Some(file) = open_if_ours(path) else { return };
    let will = read_if_runner_is_dead(&file);
    let _ = fs::remove_file(path);
    let Some((lease, terms)) = will.filter(|(lease, _)| clock::now() < lease.deadline) else { return };

    let released = match terms.proof.is_service_dead() {
        true => release(lease, &terms),
        false => Err(anyhow!("a part of its service may still be alive")),
    };
    let _ = match released {
        Ok(true) => writeln!(io::stderr(), "released the lease of {}, whose runner has died", terms.id),
        Ok(false) => Ok(()),
        Err(why) => {
            let complaint = format!("cannot release the lease of {}, so it has to expire: {why:#}", terms.id);
            writeln!(io::stderr(), "{}", printable(&complaint))
        }
    };
}

/// Anyone can create a file in that directory.
fn open_if_ours(path: &Path) -> Option<File> {
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
    let file = File::options().read(true).custom_flags(flags).open(path).ok()?;

    let facts = file.metadata().ok()?;
    (facts.uid() == rustix::process::geteuid().as_raw() && facts.mode() & 0o077 == 0).then_some(file)
}

fn read_if_runner_is_dead(file: &File) -> Option<(HeldLease, Terms)> {
    for _ in 0..LOCK_ATTEMPTS {
        if file.try_lock_shared().is_ok() {
            return document::read(file);
        }
        std::thread::sleep(LOCK_PAUSE);
    }
    None
}

fn release(lease: HeldLease, terms: &Terms) -> anyhow::Result<bool> {
    let lock = gone::lock::dial(&terms.lock)?;
    let id = Id::new(&terms.id).map_err(anyhow::Error::msg)?;

    let runtime = threads::local_runtime()?;
    let released = runtime.block_on(keeper::release_for(lock.as_ref(), &id, &terms.contender(), lease));
    // A resolver that hangs must not delay the exit.
    runtime.shutdown_background();
    Ok(released?)
}
