//! A process that builds a copy of a directory in the mirror's [stage](STAGE), and then gives it its place. It also
//! takes one out of the mirror again.
//!
//! It writes through the mount, so that the standbys get each change. The runner cannot do that itself: if it were
//! killed, the thread would wait for ever for a response from its own process.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, ensure};
use mirror::{LiveCopy, Tree};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use crate::layout::{Directory, STAGE};
use crate::own_program::this_machine;
use crate::protocol::Answer;

/// Its first argument. The second is the mount.
const ROLE: &str = "mirror-stage";
/// The type of a FUSE mount, as `statfs` reports it.
const FUSE: u32 = 0x6573_5546;
/// The times of files lag behind the clock by up to this much.
const COARSEST_TICK: Duration = Duration::from_secs(2);
/// Each waits for a round trip and three disks. The mount serves twice as many calls, so the service gets its share.
const SYNCS_AT_ONCE: usize = 4;
const SYNCS_OF_A_BATCH: usize = 1000;

/// Each is one line of JSON on its input, and gets an [`Answer`] on its output.
#[derive(Serialize, Deserialize)]
pub(crate) enum Step {
    /// Removes the stage.
    Clear,
    /// Copies this directory, while the service may change it.
    Begin(String),
    /// Copies what has changed, and puts the directory in its place.
    Finish,
    /// Copies this directory of the mirror to the machine's own, which must be uncovered, and moves it into the stage. The
    /// answer has the place of the files that were there before.
    Release { name: String, state_dir: PathBuf },
}

/// Dropping it kills the process.
pub(crate) struct Stage {
    _process: Child,
    steps: ChildStdin,
    answers: Lines<BufReader<ChildStdout>>,
}

impl Stage {
    pub(crate) fn start(mount: &Path) -> anyhow::Result<Self> {
        let mut command = Command::new("/proc/self/exe");
        command.arg0("standby-runner").arg(ROLE).arg(mount).env_clear().current_dir("/");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut process = command.spawn().context("cannot start a process for the copy")?;

        let steps = process.stdin.take().expect("it is piped");
        let answers = BufReader::new(process.stdout.take().expect("it is piped")).lines();
        Ok(Self { _process: process, steps, answers })
    }

    pub(crate) async fn take(&mut self, step: &Step) -> anyhow::Result<Option<PathBuf>> {
        self.steps.write_all(format!("{}\n", serde_json::to_string(step)?).as_bytes()).await?;

        let line = self.answers.next_line().await?.context("the process that copies has ended")?;
        serde_json::from_str::<Answer<Option<PathBuf>>>(&line)?.map_err(anyhow::Error::msg)
    }
}

/// That process is this program, started again. There, this call never returns.
pub fn enter() {
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    let [role, mount] = &arguments[..] else { return };
    if role != ROLE {
        return;
    }

    // All paths are relative to the working directory from here on, so none can lead to the bare directory, or to the
    // mount of a later term.
    if std::env::set_current_dir(mount).is_err() {
        std::process::exit(1);
    }

    let mut begun = None;
    for line in io::stdin().lines().map_while(Result::ok) {
        let answer: Answer<Option<PathBuf>> =
            take_step(&line, &mut begun).map_err(|error| format!("{error:#}"));
        // A runner that does not read has ended, and so has the input.
        let _ = writeln!(io::stdout(), "{}", serde_json::json!(answer));
    }
    std::process::exit(0);
}

fn is_in_mount() -> bool {
    rustix::fs::statfs(".").is_ok_and(|found| found.f_type as u32 == FUSE)
}

/// A copy after its first pass.
struct Begun {
    directory: Directory,
    copy: LiveCopy,
    /// All changes of the stage before this time are on the disks.
    synced_until: SystemTime,
}

fn take_step(line: &str, begun: &mut Option<Begun>) -> anyhow::Result<Option<PathBuf>> {
    ensure!(is_in_mount(), "the files are not mounted");
    match serde_json::from_str(line)? {
        Step::Clear => clear()?,
        Step::Begin(name) => *begun = Some(begin(Directory::parse(&name).map_err(anyhow::Error::msg)?)?),
        Step::Finish => finish(begun.take().context("no copy has begun")?)?,
        Step::Release { name, state_dir } => return release(&name, &state_dir),
    }
    Ok(None)
}

fn release(name: &str, state_dir: &Path) -> anyhow::Result<Option<PathBuf>> {
    let directory = Directory::parse(name).map_err(anyhow::Error::msg)?;
    let runtime = threads::runtime(1)?;
    let host = this_machine(runtime.handle(), true);

    let aside = standby_setup::copy_out_of_mirror(&host, state_dir, &directory.name())?;
    withdraw(&directory)?;
    Ok(aside)
}

/// It takes along those of its parents that have nothing else, since a copy may only have those with a directory.
fn withdraw(directory: &Directory) -> io::Result<()> {
    let mut highest = directory.in_copy.as_path();
    while let Some(parent) = highest.parent().filter(|parent| *parent != Path::new("")) {
        if parent.read_dir()?.count() > 1 {
            break;
        }
        highest = parent;
    }

    clear()?;
    let above = File::open(Path::new(".").join(highest).join(".."))?;
    fs::rename(highest, STAGE)?;
    above.sync_all()
}

fn clear() -> io::Result<()> {
    match fs::remove_dir_all(STAGE) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn begin(directory: Directory) -> io::Result<Begun> {
    let stage = Path::new(STAGE);
    clear()?;
    fs::create_dir(stage)?;
    directory.create_like(Path::new("/"), stage)?;

    let target = Tree::open(&stage.join(&directory.in_copy))?;
    let copy = LiveCopy::begin(Tree::open(&directory.place)?, target, &|_| {})?;

    let synced_until = SystemTime::now() - COARSEST_TICK;
    sync_changes_since(UNIX_EPOCH)?;
    Ok(Begun { directory, copy, synced_until })
}

fn finish(Begun { directory, copy, synced_until }: Begun) -> io::Result<()> {
    copy.finish()?;
    sync_changes_since(synced_until)?;

    // It takes along those of its parents that the copy lacks, since they too may only be there with it.
    let in_copy = |path: &Path| Path::new(".").join(path);
    let highest = directory.in_copy.ancestors().take_while(|path| !in_copy(path).exists()).last();
    let highest = highest.ok_or_else(|| io::Error::other("the copy has it already"))?;

    fs::rename(Path::new(STAGE).join(highest), highest)?;
    File::open(in_copy(highest).join(".."))?.sync_all()
}

/// The service has synced the originals, and must not lose them in a power cut. Only the sync of a file reaches the
/// standbys, and that of a whole file system does not.
fn sync_changes_since(since: SystemTime) -> io::Result<()> {
    let seconds = since.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs().cast_signed();

    let mut changed = Vec::new();
    let mut pending = vec![PathBuf::from(STAGE)];
    while let Some(path) = pending.pop() {
        let file = path.symlink_metadata()?;
        if file.is_dir() {
            for entry in path.read_dir()? {
                pending.push(entry?.path());
            }
        }
        if (file.is_dir() || file.is_file()) && file.ctime() >= seconds {
            changed.push(path);
        }
        if changed.len() == SYNCS_OF_A_BATCH || pending.is_empty() {
            sync_all(&std::mem::take(&mut changed))?;
        }
    }
    Ok(())
}

fn sync_all(paths: &[PathBuf]) -> io::Result<()> {
    let sync_share = |first: usize| {
        paths.iter().skip(first).step_by(SYNCS_AT_ONCE).try_for_each(|path| File::open(path)?.sync_all())
    };

    std::thread::scope(|scope| {
        let threads: Vec<_> =
            (0..SYNCS_AT_ONCE).map(|first| scope.spawn(move || sync_share(first))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("a sync does not panic"))
    })
}
