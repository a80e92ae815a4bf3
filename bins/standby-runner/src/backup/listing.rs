//! `restore --list` and `restore --verify`: which times and days a backup has, and what is wrong with it.

use std::io::{self, Write};
use std::ops::RangeInclusive;
use std::path::Path;

use anyhow::{bail, ensure};
use standby_backup::{Archive, Clock, Copy, Timeline};
use standby_setup::{HumanBytes, byte_counter};
use terminal_text::{printable, word};

pub(crate) fn age_in_words(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}

pub(super) fn list(backup: &Path) -> anyhow::Result<()> {
    let clock = Clock::of_this_machine();
    let archive = Archive::open(backup)?;
    let _held = archive.hold()?;
    let timeline = archive.timeline()?;
    archive.note_damage_in(&timeline);
    archive.note_missing_files(timeline.copies())?;

    write!(io::stdout(), "{}", overview(&archive, &timeline, backup, &clock))?;
    fail_for(archive.faults()?)
}

pub(super) fn verify(backup: &Path) -> anyhow::Result<()> {
    let archive = Archive::open(backup)?;
    let _held = archive.hold()?;

    let unchecked = archive.timeline()?.copies().iter().find(|copy| !copy.has_checksums()).map(Copy::label);

    let progress = byte_counter("verifying");
    archive.verify(&mut |bytes| progress.inc(bytes))?;
    drop(progress);
    fail_for(archive.faults()?)?;

    if let Some(label) = unchecked {
        bail!(
            "the copy {label} cannot be verified before it has got its checksums: try again when `backup --follow` has read it"
        );
    }
    Ok(writeln!(io::stdout(), "Read all of {}, and found no damage.", word(backup))?)
}

fn fail_for(faults: Vec<String>) -> anyhow::Result<()> {
    let Some(first) = faults.first() else { return Ok(()) };
    ensure!(faults.len() > 1, "the backup has a fault: {first}");

    writeln!(io::stdout(), "\nIts faults:\n")?;
    for fault in &faults {
        writeln!(io::stdout(), "- {}", printable(fault))?;
    }
    bail!("the backup has {} faults, and the first is this: {first}", faults.len())
}

fn overview(archive: &Archive, timeline: &Timeline, backup: &Path, clock: &Clock) -> String {
    let Some(newest) = timeline.newest() else { return String::new() };

    format!(
        "{} has the files of {} at these times, in the zone {}:\n\n{}\n{}\nThe newest time is {} ago. To get one, run \
         `standby-runner restore --at TIME --into DIR`.\n",
        word(backup),
        word(newest.copy().name()),
        clock.zone(),
        table_of_times(&timeline.seconds(), clock),
        table_of_copies(archive, timeline.copies(), clock),
        age_in_words(clock.age(newest.mark().time)),
    )
}

fn table_of_times(periods: &[RangeInclusive<i64>], clock: &Clock) -> String {
    let row = |(index, seconds): (usize, &RangeInclusive<i64>)| {
        let goes_back = periods[..index].last().is_some_and(|earlier| earlier.end() > seconds.start());
        let remark = if goes_back { " (the server's clock was set back)" } else { "" };

        match (clock.show(*seconds.start()), clock.show(*seconds.end())) {
            (first, last) if first == last => format!("  {first}{remark}\n"),
            (first, last) => format!("  {first}  to  {last}, each second{remark}\n"),
        }
    };
    periods.iter().enumerate().map(row).collect()
}

fn table_of_copies(archive: &Archive, copies: &[Copy], clock: &Clock) -> String {
    let row = |(index, copy): (usize, &Copy)| {
        let (size, files) = match copy.size() {
            Ok(size) => (HumanBytes(size.bytes).to_string(), size.files.to_string()),
            Err(_) => ("?".to_owned(), "?".to_owned()),
        };

        let is_of_new_group = copies[..index].last().is_some_and(|earlier| earlier.group() != copy.group());
        let remarks = [(is_of_new_group, "  a new group"), (archive.is_damaged(copy), "  damaged")];
        let remarks: String = remarks.iter().filter(|(applies, _)| *applies).map(|(_, text)| *text).collect();
        format!("{:24}  {size:>11}  {files:>9}{remarks}\n", clock.show(copy.mark().second()))
    };

    let heading = format!("{:24}  {:>11}  {:>9}\n", "PLAIN COPY", "SIZE", "FILES");
    std::iter::once(heading).chain(copies.iter().enumerate().map(row)).collect()
}
