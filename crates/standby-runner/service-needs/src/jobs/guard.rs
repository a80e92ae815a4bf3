//! Lets a job skip its turn on a machine that does not have the service's files mounted.
//!
//! The job is then the same on all machines, and asks the kernel each time. So nothing has to be switched in a
//! failover, and a machine that boots after one does not run it. Unlike `exec`, this needs no root.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use daemon::durable;
use managed_service::Tool;
use terminal_text::word;

use super::{JobId, OWN_PROGRAMS, OWN_UNITS, cron, name_of};
use crate::machine::mentions::active_lines;
use crate::machine::single_file::{Content, REPLACED_FILES, SingleFile};
use crate::machine::trees::walk;

/// The first line of each file that is written here.
pub(super) const HEADING: &str =
    "# Written by `standby-runner protect`, so that this job runs only on the primary.\n";
/// It stands between the test and a command.
const OR_SKIP: &str = " || exit 0; ";
const LARGEST_SCRIPT: u64 = 1 << 20;
const DROP_IN: &str = "zz-muster-primary.conf";
/// A timer is enabled by a link in this directory.
pub const ENABLED_TIMERS: &str = "/etc/systemd/system/timers.target.wants";

/// Succeeds only on the primary. cron would take a `%` for the end of the command, and the name of a group may have one.
pub(super) fn test_of(mount: &Path) -> String {
    format!("findmnt {} >/dev/null", word(mount).replace('%', "\\%"))
}

fn guard_of(mount: &Path) -> String {
    format!("{}{OR_SKIP}", test_of(mount))
}

/// What follows the guard in a line.
pub(super) fn command_in(line: &str) -> Option<&str> {
    line.split_once(OR_SKIP).map(|(_, command)| command)
}

fn condition_of(mount: &Path) -> String {
    format!("{HEADING}[Unit]\nConditionPathIsMountPoint={}\n", mount.display().to_string().replace('%', "%%"))
}

pub(super) fn drop_in_of(unit: &str) -> PathBuf {
    Path::new(OWN_UNITS).join(format!("{unit}.d/{DROP_IN}"))
}

pub(super) fn is_for_shell(script: &str) -> bool {
    let interpreter = script.strip_prefix("#!").and_then(|rest| rest.lines().next()).unwrap_or_default();
    interpreter.split_whitespace().any(|word| ["sh", "bash", "dash"].contains(&name_of(word)))
}

/// It blocks.
pub(super) fn add(job: &JobId, guard_file: &Path, mount: &Path) -> anyhow::Result<()> {
    match job {
        JobId::Unit(_) => {
            durable::write_with_directories(guard_file, condition_of(mount).as_bytes(), 0o644)?;
            reload_units()
        }
        JobId::Script(file) => rewrite(file, &guarded_script(&read(file)?, mount)),
        JobId::Line(file, checksum) => {
            let (own_table, rest) =
                move_line(file, &read(file)?, *checksum, mount).context("the job has changed just now")?;
            // The line may have a password. If only this is written, the job is still found, and this is repeated.
            durable::write(guard_file, own_table.as_bytes(), file.metadata()?.mode() & 0o644)?;
            rewrite(file, &rest)
        }
    }
}

/// Lets the jobs run again on a machine that has the service without a runner. It blocks.
///
/// # Errors
/// If a file cannot be written.
pub fn remove_all(mount: &Path) -> anyhow::Result<()> {
    for file in files_of_jobs(&[]) {
        let Ok(text) = read(&file) else { continue };
        if text == condition_of(mount) {
            fs::remove_file(&file).with_context(|| format!("cannot remove {}", file.display()))?;
            reload_units()?;
        } else if text.contains(&guard_of(mount)) {
            rewrite(&file, &without_guard(&text, mount))?;
        }
    }
    Ok(())
}

/// The jobs and scripts that call `standby-runner exec`, which needs a group. It blocks.
pub fn callers_of_exec() -> Vec<PathBuf> {
    let calls_exec = |file: &PathBuf| {
        let text = text_file::read(file, LARGEST_SCRIPT).unwrap_or_default();
        active_lines(&text).any(|line| line.contains("standby-runner exec"))
    };
    files_of_jobs(&OWN_PROGRAMS).into_iter().filter(calls_exec).collect()
}

fn files_of_jobs(further_places: &[&str]) -> BTreeSet<PathBuf> {
    let mut places: Vec<PathBuf> = cron::places().map(Into::into).collect();
    places.extend(further_places.iter().chain([&OWN_UNITS]).map(Into::into));

    walk(&places).filter(|(_, found)| found.is_file()).map(|(file, _)| file).collect()
}

fn guarded_script(script: &str, mount: &Path) -> String {
    let (first_line, rest) = script.split_once('\n').unwrap_or((script, ""));
    format!("{first_line}\n{}\n{rest}", guard_of(mount))
}

/// A table of its own for a line, and its old table without it. The other lines there may be meant for this machine.
fn move_line(file: &Path, table: &str, checksum: u32, mount: &Path) -> Option<(String, String)> {
    let entry = cron::entries(file, table).into_iter().find(|entry| entry.checksum() == checksum)?;
    let cron::Entry { variables, times, user, command, .. } = &entry;

    let variables: String = variables.iter().map(|line| format!("{line}\n")).collect();
    let own_table = format!("{HEADING}{variables}{times} {user} {}{command}\n", guard_of(mount));

    let moved =
        format!("# standby-runner has moved a job from here to {}.", entry.own_table(file)?.display());
    let line_after =
        |(index, line): (usize, &str)| format!("{}\n", if index == entry.index { &moved } else { line });
    Some((own_table, table.lines().enumerate().map(line_after).collect()))
}

fn without_guard(text: &str, mount: &Path) -> String {
    let guard = guard_of(mount);
    text.replace(HEADING, "").replace(&format!("\n{guard}\n"), "\n").replace(&guard, "")
}

fn read(file: &Path) -> anyhow::Result<String> {
    fs::read_to_string(file).with_context(|| format!("cannot read {} as UTF-8", file.display()))
}

/// It keeps the file's owners and mode, and its old version among the replaced files.
fn rewrite(file: &Path, text: &str) -> anyhow::Result<()> {
    let old = SingleFile::read(file)?.with_context(|| format!("{} has just gone", file.display()))?;
    old.summary().with_content(Content::of(text.as_bytes())).install(Path::new(REPLACED_FILES)).map(drop)
}

fn reload_units() -> anyhow::Result<()> {
    Tool::new("systemctl").with(["daemon-reload"]).output().map(drop)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn only_the_line_that_uses_the_files_moves() {
        let file = Path::new("/var/spool/cron/crontabs/ann");
        let table = "0 1 * * * fstrim /\nMAILTO=ops\n0 3 * * * tar -c /srv/a >/b-$(date +\\%F)\n";
        let entries = cron::entries(file, table);
        let mount = Path::new("/run/standby-runner/a%2eb");

        let (own_table, rest) = move_line(file, table, entries[1].checksum(), mount).unwrap();
        assert_eq!(cron::entries(file, &rest), entries[..1]);

        let [moved] = &cron::entries(Path::new("/etc/cron.d/ann"), &own_table)[..] else { panic!() };
        assert_eq!((&moved.user[..], &moved.variables[..]), ("ann", &["MAILTO=ops"][..]));
        assert!(moved.line_for_shell().ends_with(">/dev/null || exit 0; tar -c /srv/a >/b-$(date +%F)"));
        assert_eq!(
            without_guard(&own_table, mount),
            "MAILTO=ops\n0 3 * * * ann tar -c /srv/a >/b-$(date +\\%F)\n"
        );
    }

    #[test]
    fn a_guarded_script_runs_only_beside_the_mount_and_is_silent_elsewhere() {
        let script = "#!/bin/sh -e\necho ran\n";
        let output = |mount: &str| {
            let guarded = guarded_script(script, Path::new(mount));
            assert_eq!(without_guard(&guarded, Path::new(mount)), script);

            let output = Command::new("sh").args(["-ec", &guarded]).output().unwrap();
            assert!(output.status.success() && output.stderr.is_empty());
            output.stdout
        };

        assert_eq!(output("/proc"), b"ran\n");
        assert_eq!(output("/run/standby-runner/none"), b"");
    }
}
