//! Specification of a child process.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs::OpenOptions;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustix::pipe::{PipeFlags, pipe_with};

use crate::boottime::Boottime;
use crate::fence::Fence;
use crate::launch_plan::{Credentials, LaunchPlan, MAX_PLAN_BYTES};
use crate::user::User;

/// Marks a child and its descendants, so that they can be found when their guard was killed.
pub(crate) const MARK_VARIABLE: &str = "SUPERVISE_CHILD";
/// The highest descriptor number that the child can be given.
const MAX_CHILD_DESCRIPTOR: i32 = 63;
/// Maximum number of descriptors that a guard keeps open.
const MAX_KEPT_DESCRIPTORS: usize = 32;

/// What the child's stdin, stdout or stderr is connected to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Io {
    /// The child shares this process's stream.
    Inherit,
    /// `/dev/null`.
    Null,
    /// A pipe to this process.
    Pipe,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PipeDirection {
    ToChild,
    FromChild,
}

/// A command with its arguments, environment and descriptors. It can be started any number of times.
#[derive(Clone, Debug)]
pub struct Spec {
    program: OsString,
    args: Vec<OsString>,
    env: BTreeMap<OsString, Option<OsString>>,
    directory: Option<PathBuf>,
    standard: [Io; 3],
    pipes: Vec<(i32, PipeDirection)>,
    kept: Vec<Arc<OwnedFd>>,
    /// Also kept, and unlocked at the end.
    unlocked: Vec<Arc<OwnedFd>>,
    /// The role of its executor, and the will.
    will: Option<(&'static str, Arc<OwnedFd>)>,
    leave_descendants: bool,
    pub(crate) grace: Duration,
    stop_grace: Option<Duration>,
    open_files: Option<u64>,
    credentials: Option<Credentials>,
    clear_ambient: bool,
    hidden_file: Option<PathBuf>,
    kill_runner: bool,
    pub(crate) fence: Fence,
}

impl Spec {
    /// `program` is a path, or a name to look up in the child's `PATH`. By default the child inherits the
    /// environment, working directory, stdout and stderr, reads from `/dev/null`, and has no grace period.
    pub fn new(program: impl Into<OsString>) -> Self {
        Self {
            program: program.into(),
            args: Vec::new(),
            env: BTreeMap::new(),
            directory: None,
            standard: [Io::Null, Io::Inherit, Io::Inherit],
            pipes: Vec::new(),
            kept: Vec::new(),
            unlocked: Vec::new(),
            will: None,
            leave_descendants: false,
            grace: Duration::ZERO,
            stop_grace: None,
            open_files: None,
            credentials: None,
            clear_ambient: false,
            hidden_file: None,
            kill_runner: false,
            fence: Fence::default(),
        }
    }

    /// Appends an argument.
    pub fn arg(mut self, arg: impl Into<OsString>) -> Self {
        self.args.push(arg.into());
        self
    }

    /// Appends several arguments.
    pub fn args(mut self, args: impl IntoIterator<Item = impl Into<OsString>>) -> Self {
        self.args.extend(args.into_iter().map(Into::into));
        self
    }

    /// Sets an environment variable, in addition to the inherited ones.
    pub fn env(mut self, key: impl Into<OsString>, value: impl Into<OsString>) -> Self {
        self.env.insert(key.into(), Some(value.into()));
        self
    }

    /// Removes a variable from the inherited environment.
    pub fn env_remove(mut self, key: impl Into<OsString>) -> Self {
        self.env.insert(key.into(), None);
        self
    }

    /// Sets the working directory. Default: this process's.
    pub fn directory(mut self, directory: impl Into<PathBuf>) -> Self {
        self.directory = Some(directory.into());
        self
    }

    /// Where its stdin comes from. Default: `/dev/null`.
    pub fn stdin(mut self, io: Io) -> Self {
        self.standard[0] = io;
        self
    }

    /// Where its stdout goes. Default: inherited.
    pub fn stdout(mut self, io: Io) -> Self {
        self.standard[1] = io;
        self
    }

    /// Where its stderr goes. Default: inherited.
    pub fn stderr(mut self, io: Io) -> Self {
        self.standard[2] = io;
        self
    }

    /// A pipe that the child reads at this descriptor, 3 to 63: [`crate::Child::input`] writes it.
    pub fn input(mut self, number: i32) -> Self {
        self.pipes.push((number, PipeDirection::ToChild));
        self
    }

    /// A pipe that the child writes at this descriptor, 3 to 63: [`crate::Child::output`] reads it.
    pub fn output(mut self, number: i32) -> Self {
        self.pipes.push((number, PipeDirection::FromChild));
        self
    }

    /// A descriptor that the guard holds open until the child and all its descendants are dead; the child does not get
    /// it. A file locked by `flock` stays locked for that long, even if this process ends. At most 32. This
    /// specification and its clones hold it too.
    pub fn keep(mut self, descriptor: impl Into<OwnedFd>) -> Self {
        self.kept.push(Arc::new(descriptor.into()));
        self
    }

    /// Like [`Self::keep`], for a file locked by `flock`. If the deadline ended the child, the guard also unlocks the
    /// file for every copy of the descriptor, as its last act, so that a suspended or hung runner does not keep the
    /// lock. When such a runner resumes, it must lock the file again.
    pub fn unlock_last(mut self, descriptor: impl Into<OwnedFd>) -> Self {
        self.unlocked.push(Arc::new(descriptor.into()));
        self
    }

    /// What happens if this process dies while the child runs. Once the guard knows that the child, its descendants
    /// and its fenced service are dead, it turns into this program, with `role` as the only argument and `will` as
    /// the standard input. Not for a child that may leave something running.
    pub fn will(mut self, role: &'static str, will: Arc<OwnedFd>) -> Self {
        self.will = Some((role, will));
        self
    }

    /// Leaves descendants running when the child exits on its own, such as a daemon launched by a start
    /// script. Default: they are killed.
    pub fn leave_descendants(mut self) -> Self {
        self.leave_descendants = true;
        self
    }

    /// The time between SIGTERM and SIGKILL. Default: none, so only SIGKILL is sent.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }

    /// The time between SIGTERM and SIGKILL after [`crate::Child::stop`], which may be longer:
    /// [`crate::Child::rearm`] must move the deadline meanwhile. Default: the grace.
    pub fn stop_grace(mut self, grace: Duration) -> Self {
        self.stop_grace = Some(grace);
        self
    }

    /// Sets its soft limit of open files. Default: the same as this process's.
    pub fn open_files(mut self, soft_limit: u64) -> Self {
        self.open_files = Some(soft_limit);
        self
    }

    /// Runs the child, but not its guard, as this user and without capabilities. Sets `HOME`, `USER` and `LOGNAME`.
    /// For another user than its own, this process needs `CAP_SETUID`, `CAP_SETGID` and `CAP_KILL`.
    pub fn user(mut self, user: User) -> Self {
        let User { uid, gid, groups, name, home } = user;
        self.credentials = Some(Credentials { uid, gid, groups });
        self.env("HOME", home).env("USER", &name).env("LOGNAME", name)
    }

    /// Does not pass on this process's ambient capabilities, such as those from systemd. Root keeps its own.
    pub fn without_ambient_capabilities(mut self) -> Self {
        self.clear_ambient = true;
        self
    }

    /// The child cannot open this file, whose path must have no links. For that, it gets a mount namespace of its own,
    /// and loses `CAP_SYS_PTRACE`. A child that keeps root's other capabilities can undo that on purpose.
    pub fn hide_file(mut self, file: PathBuf) -> Self {
        self.hidden_file = Some(file);
        self
    }

    /// The guard kills this process if the child or a descendant still exists one second after the deadline. For a
    /// runner that serves a FUSE mount: while it is frozen, a child that waits for the mount cannot die.
    ///
    /// It has no effect on PID 1 of a container, which the kernel protects from its descendants.
    pub fn kill_runner_if_stuck(mut self) -> Self {
        self.kill_runner = true;
        self
    }

    /// For a child that has systemd or a container engine run the service. The guard closes the fence whenever it
    /// kills the child's descendants.
    pub fn fence(mut self, fence: Fence) -> Self {
        self.fence = fence;
        self
    }

    pub(crate) fn program(&self) -> &OsStr {
        &self.program
    }

    pub(crate) fn working_directory(&self) -> Option<&OsStr> {
        self.directory.as_ref().map(|path| path.as_os_str())
    }

    /// Why the specification is invalid, if it is.
    pub(crate) fn problem(&self) -> Option<&'static str> {
        let numbers: BTreeSet<i32> = self.pipes.iter().map(|(number, _)| *number).collect();
        let texts = self.args.iter().chain([&self.program]);
        if self.program.is_empty() {
            Some("the command is empty")
        } else if texts.into_iter().any(|text| text.as_bytes().contains(&0)) {
            Some("the command or an argument contains a NUL byte")
        } else if numbers.len() < self.pipes.len()
            || numbers.iter().any(|number| !(3..=MAX_CHILD_DESCRIPTOR).contains(number))
        {
            Some("pipe descriptors must be distinct numbers from 3 to 63")
        } else if self.kept().count() > MAX_KEPT_DESCRIPTORS {
            Some("a guard can keep at most 32 descriptors open")
        } else {
            None
        }
    }

    /// The environment of the child, with its mark.
    fn environment(&self, mark: &str) -> Vec<(OsString, OsString)> {
        let mut env: BTreeMap<OsString, OsString> = std::env::vars_os().collect();
        for (key, value) in &self.env {
            match value {
                Some(value) => env.insert(key.clone(), value.clone()),
                None => env.remove(key),
            };
        }
        // If this runner is itself the child of a guard, that guard's mark must stay.
        let marks = env.entry(MARK_VARIABLE.into()).or_default();
        if !marks.is_empty() {
            marks.push(":");
        }
        marks.push(mark);
        env.into_iter().collect()
    }

    /// The launch plan as a file in memory, and both ends of all pipes.
    pub(crate) fn prepare(&self, kill_at: Boottime, mark: &str) -> io::Result<PreparedLaunch> {
        let mut ends = ChildDescriptors::default();
        for (number, io) in (0..).zip(self.standard) {
            match (io, number) {
                (Io::Pipe, 0) => ends.pipe(number, PipeDirection::ToChild)?,
                (Io::Pipe, _) => ends.pipe(number, PipeDirection::FromChild)?,
                (Io::Null, _) => ends.give(number, null()?),
                (Io::Inherit, _) => ends.give(number, own(number)?),
            }
        }
        for (number, way) in &self.pipes {
            ends.pipe(*number, *way)?;
        }
        let plan = LaunchPlan {
            program: self.program.clone(),
            args: self.args.clone(),
            env: self.environment(mark),
            directory: self.working_directory().map(OsStr::to_owned),
            targets: ends.targets,
            locks_to_free: self.unlocked.len() as u64,
            leave_descendants: self.leave_descendants,
            kill_at,
            grace: self.grace,
            stop_grace: self.stop_grace.unwrap_or(self.grace),
            open_files: self.open_files,
            credentials: self.credentials.clone(),
            clear_ambient: self.clear_ambient,
            hidden_file: self.hidden_file.clone().map(PathBuf::into_os_string),
            runner_to_kill: self.kill_runner.then(std::process::id),
            fence: self.fence.clone(),
            executor_role: self.will.as_ref().map(|(role, _)| role.into()),
        };
        let bytes = plan.encode();
        if bytes.len() > MAX_PLAN_BYTES {
            return Err(io::Error::from_raw_os_error(rustix::io::Errno::TOOBIG.raw_os_error()));
        }
        let file = rustix::fs::memfd_create("supervise-plan", rustix::fs::MemfdFlags::CLOEXEC)?;
        let mut file = std::fs::File::from(file);
        io::Write::write_all(&mut file, &bytes)?;
        io::Seek::rewind(&mut file)?;
        Ok(PreparedLaunch {
            plan: file.into(),
            given: ends.given,
            inputs: ends.inputs,
            outputs: ends.outputs,
        })
    }

    pub(crate) fn kept(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        let will = self.will.iter().map(|(_, will)| will);
        will.chain(&self.kept).chain(&self.unlocked).map(|fd| fd.as_fd())
    }
}

/// All descriptors for one start.
pub(crate) struct PreparedLaunch {
    pub(crate) plan: OwnedFd,
    /// The descriptors that the child gets.
    pub(crate) given: Vec<OwnedFd>,
    /// Our ends of the pipes that the child reads, by the child's descriptor number.
    pub(crate) inputs: Vec<(i32, OwnedFd)>,
    /// Our ends of the pipes that the child writes.
    pub(crate) outputs: Vec<(i32, OwnedFd)>,
}

#[derive(Default)]
struct ChildDescriptors {
    targets: Vec<i32>,
    given: Vec<OwnedFd>,
    inputs: Vec<(i32, OwnedFd)>,
    outputs: Vec<(i32, OwnedFd)>,
}

impl ChildDescriptors {
    fn give(&mut self, number: i32, fd: OwnedFd) {
        self.targets.push(number);
        self.given.push(fd);
    }

    fn pipe(&mut self, number: i32, way: PipeDirection) -> io::Result<()> {
        let (read, write) = pipe_with(PipeFlags::CLOEXEC)?;
        match way {
            PipeDirection::ToChild => {
                self.inputs.push((number, write));
                self.give(number, read);
            }
            PipeDirection::FromChild => {
                self.outputs.push((number, read));
                self.give(number, write);
            }
        }
        Ok(())
    }
}

fn null() -> io::Result<OwnedFd> {
    Ok(OpenOptions::new().read(true).write(true).open("/dev/null")?.into())
}

fn own(number: i32) -> io::Result<OwnedFd> {
    match number {
        0 => io::stdin().as_fd().try_clone_to_owned(),
        1 => io::stdout().as_fd().try_clone_to_owned(),
        _ => io::stderr().as_fd().try_clone_to_owned(),
    }
}

/// A mark that is unique on this host since boot.
pub(crate) fn new_mark() -> String {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    let count = COUNT.fetch_add(1, Ordering::Relaxed);
    format!("{}-{}-{count}", std::process::id(), Boottime::now().as_nanos())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_specifications_are_refused() {
        assert_eq!(Spec::new("true").input(3).output(63).problem(), None);
        assert!(Spec::new("").problem().is_some());
        assert!(Spec::new("true").arg("a\0b").problem().is_some());
        assert!(Spec::new("true").input(2).problem().is_some());
        assert!(Spec::new("true").output(64).problem().is_some());
        assert!(Spec::new("true").input(3).output(3).problem().is_some());
    }

    #[test]
    fn marks_add_up_and_variables_come_and_go() {
        let spec = Spec::new("true").env(MARK_VARIABLE, "outer").env("NEW", "1").env_remove("PATH");
        let env: BTreeMap<_, _> = spec.environment("inner").into_iter().collect();
        assert_eq!(env.get(OsStr::new(MARK_VARIABLE)), Some(&"outer:inner".into()));
        assert_eq!(env.get(OsStr::new("NEW")), Some(&"1".into()));
        assert_eq!(env.get(OsStr::new("PATH")), None);
        assert_ne!(new_mark(), new_mark());
    }
}
