//! `restore`: lists what a backup has, or writes the files of one second. It needs neither the group nor the network.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::ensure;
use daemon::settings::{Problems, Values, key};
use daemon::{Failure, Start};
use safe_path::real_path;
use standby_backup::{Archive, Clock, State, Timeline, Wanted};
use standby_setup::spinner;
use terminal_text::word;

/// The settings of `restore`.
#[derive(Debug)]
pub struct Config {
    backup: PathBuf,
    /// Without it, the command only lists.
    target: Option<PathBuf>,
}

impl daemon::settings::Config for Config {
    fn from_values(values: &Values, problems: &mut Problems) -> Option<Self> {
        let target = values.opt_path(key!("into"));
        let backup = values.opt_path(key!("backup-dir"));

        if backup.is_none() {
            problems.report(
                values,
                key!("backup-dir"),
                "is required, since this machine keeps no backup: name the backup's directory, or run this on the \
                 machine that `status` lists under BACKUP",
            );
        }
        if values.switch(key!("list")) && target.is_some() {
            problems.report_combination(
                values,
                key!("list"),
                "it restores nothing: leave out either --list or --into",
            );
        }
        if values.is_set(key!("at")) && target.is_none() {
            problems.report_combination(values, key!("at"), "it needs a directory for the files: add --into");
        }
        Some(Self { backup: backup?, target })
    }
}

/// One state of a backup. Nothing of it is deleted while this exists.
pub(crate) struct Chosen {
    pub(crate) archive: Archive,
    pub(crate) state: State,
    pub(crate) clock: Clock,
    _held: Option<File>,
}

impl Chosen {
    /// The state that `--at` names, or else the newest.
    pub(crate) fn find(backup: &Path, values: &Values) -> anyhow::Result<Self> {
        let clock = Clock::of_this_machine();
        let wanted = values.opt_text(key!("at")).map_or(Ok(Wanted::Newest), |text| clock.parse(&text));
        let wanted = wanted.map_err(|problem| Failure::usage(format!("--at: {problem}")))?;

        let archive = Archive::open(backup)?;
        let held = archive.hold()?;
        let state = archive.timeline()?.find(&wanted, &clock)?;
        Ok(Self { archive, state, clock, _held: held })
    }

    /// Its time, how long ago that was, and the zone that was assumed.
    pub(crate) fn time_in_words(&self) -> String {
        let time = self.state.mark().second();
        let age = age_in_words(self.clock.age(time));
        format!("{}, {age} ago (times are in the zone {})", self.clock.show(time), self.clock.zone())
    }
}

pub(crate) fn age_in_words(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// # Errors
/// If the backup lacks that time, is damaged, or the files cannot be written.
pub fn run(start: Start<Config>) -> anyhow::Result<()> {
    start.one_shot();
    let Config { backup, target } = &start.config;
    match target {
        Some(target) => restore(backup, &real_path(target)?, start.loaded.values()),
        None => list(backup),
    }
}

fn restore(backup: &Path, target: &Path, values: &Values) -> anyhow::Result<()> {
    let chosen = Chosen::find(backup, values)?;
    ensure!(
        !target.starts_with(real_path(backup)?),
        "{} lies inside the backup: name a directory outside",
        target.display()
    );

    let progress = spinner("restoring");
    chosen.archive.restore_as(&chosen.state, target, &chosen.clock)?;
    drop(progress);

    let name = word(chosen.state.copy().name());
    Ok(writeln!(
        io::stdout(),
        "{} has the files of {name} as they were at {}.",
        word(target),
        chosen.time_in_words()
    )?)
}

fn list(backup: &Path) -> anyhow::Result<()> {
    let clock = Clock::of_this_machine();
    let archive = Archive::open(backup)?;
    let _held = archive.hold()?;
    let timeline = archive.timeline()?;

    write!(io::stdout(), "{}", table(&timeline, backup, &clock))?;
    let damage = timeline.damage(&clock);
    ensure!(damage.is_empty(), "the backup is damaged: {}", damage.join("; "));
    Ok(())
}

fn table(timeline: &Timeline, backup: &Path, clock: &Clock) -> String {
    let Some(newest) = timeline.newest() else { return String::new() };

    let row = |seconds: std::ops::RangeInclusive<i64>| match (
        clock.show(*seconds.start()),
        clock.show(*seconds.end()),
    ) {
        (first, last) if first == last => format!("  {first}\n"),
        (first, last) => format!("  {first}  to  {last}, each second\n"),
    };
    format!(
        "{} has the files of {} at these times, in the zone {}:\n\n{}\nThe newest is {} old. To get one, run \
         `standby-runner restore --at TIME --into DIR`.\n",
        word(backup),
        word(newest.copy().name()),
        clock.zone(),
        timeline.seconds().into_iter().map(row).collect::<String>(),
        age_in_words(clock.age(newest.mark().time)),
    )
}
