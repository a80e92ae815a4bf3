//! `restore`: lists what a backup has, or writes the files of one second. It needs neither the group nor the network.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use anyhow::ensure;
use daemon::settings::{Problems, Values, key};
use daemon::{Failure, Start};
use mirror::RelativePath;
use safe_path::real_path;
use standby_backup::{Archive, Clock, Request, Restored, State, Wanted};
use standby_setup::spinner;
use terminal_text::{printable, word};

use super::listing::{self, age_in_words};

/// The settings of `restore`.
#[derive(Debug)]
pub struct Config {
    backup: PathBuf,
    /// Without it, the command only lists or verifies.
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
        for (key, flag) in [(key!("list"), "--list"), (key!("verify"), "--verify")] {
            if values.switch(key) && target.is_some() {
                let advice = format!("it restores nothing: leave out either {flag} or --into");
                problems.report_combination(values, key.untyped(), advice);
            }
        }
        for key in [key!("at"), key!("path"), key!("partial")] {
            if values.is_set(key) && target.is_none() {
                problems.report_combination(values, key, "it needs a directory for the files: add --into");
            }
        }
        Some(Self { backup: backup?, target })
    }
}

/// One state of a backup. Nothing of it is deleted while this exists.
pub(crate) struct Chosen {
    pub(crate) archive: Archive,
    pub(crate) state: State,
    pub(crate) request: Request,
    pub(crate) clock: Clock,
    /// What is private today is private in earlier states too, of which an earlier version may not have noted it.
    relies_on_parents_now: bool,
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
        let timeline = archive.timeline()?;
        let state = timeline.find(&wanted, &clock)?;

        let newest = timeline.newest().and_then(|newest| archive.description(&newest).ok()?);
        let relies_on_parents_now = newest.is_some_and(|newest| newest.relies_on_parents);
        let request = Request { is_partial: values.switch(key!("partial")), ..Request::default() };
        Ok(Self { archive, state, request, clock, relies_on_parents_now, _held: held })
    }

    /// Its time, how long ago that was, and the zone that was assumed.
    pub(crate) fn time_in_words(&self) -> String {
        let time = self.state.mark().second();
        let age = age_in_words(self.clock.age(time));
        format!("{}, {age} ago (times are in the zone {})", self.clock.show(time), self.clock.zone())
    }
}

/// # Errors
/// If the backup lacks that time, is damaged, or the files cannot be written.
pub fn run(start: Start<Config>) -> anyhow::Result<()> {
    start.one_shot();
    let Config { backup, target } = &start.config;
    let values = start.loaded.values();
    if let Some(target) = target {
        return restore(backup, &real_path(target)?, values);
    }
    if !values.switch(key!("verify")) {
        return listing::list(backup);
    }

    let verified = listing::verify(backup);
    if values.switch(key!("list")) { listing::list(backup).and(verified) } else { verified }
}

fn restore(backup: &Path, target: &Path, values: &Values) -> anyhow::Result<()> {
    let paths =
        values.texts(key!("path")).iter().map(|text| path_in_backup(text)).collect::<Result<_, _>>()?;
    let mut chosen = Chosen::find(backup, values)?;
    chosen.request.description = standby_setup::open_description(&chosen.archive, &chosen.state)?;
    chosen.request.description.relies_on_parents |= chosen.relies_on_parents_now;
    chosen.request.paths = paths;

    ensure!(
        !target.starts_with(real_path(backup)?),
        "{} lies inside the backup: name a directory outside",
        target.display()
    );

    let progress = spinner("restoring");
    let restored = chosen.archive.restore_as(&chosen.state, &chosen.request, target, &chosen.clock)?;
    drop(progress);

    for remark in remarks_on(&restored) {
        writeln!(io::stdout(), "{}", printable(&remark))?;
    }
    let which = if chosen.request.paths.is_empty() && restored.missing.is_empty() { "the" } else { "some" };
    let name = word(chosen.state.copy().name());
    Ok(writeln!(
        io::stdout(),
        "{} has {which} files of {name} as they were at {}.",
        word(target),
        chosen.time_in_words()
    )?)
}

/// A backup has each directory under its whole path, so a slash at the beginning makes no difference.
fn path_in_backup(text: &str) -> Result<RelativePath, Failure> {
    if text.is_empty() {
        return Err(Failure::usage("--path is empty: name a path, or leave the flag out to get all files"));
    }
    let is_name = |part: &Component<'_>| !matches!(part, Component::RootDir | Component::CurDir);
    let names: PathBuf = Path::new(text).components().filter(is_name).collect();

    RelativePath::new(names.as_os_str().as_bytes())
        .ok_or_else(|| Failure::usage(format!("--path {} has `..`: write the path without it", word(text))))
}

/// A line for each thing that the owner should know.
pub(crate) fn remarks_on(restored: &Restored) -> Vec<String> {
    let missing = restored.missing.iter().map(|what| format!("Missing: {what}"));
    restored.remarks.iter().map(|remark| format!("{remark}.")).chain(missing).collect()
}
