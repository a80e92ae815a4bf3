//! Lists the jobs of this machine. All of it blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use managed_service::dpkg::Dpkg;
use managed_service::{Options, OtherService, Plan, Service, commands_behind, places};
use md5::{Digest, Md5};

use super::{Job, JobId, OWN_PROGRAMS, OWN_UNITS, Placement, Visitor, cron, guard, name_of};
use crate::coverage::Coverage;
use crate::machine::trees::walk;

/// It has a name for each unit that is active. A machine without systemd lacks it.
const ACTIVE_UNITS: &str = "/run/systemd/units";
/// These work in the service's directories on its behalf, or on that of a person.
const AGENTS: [&str; 7] = ["standby-runner", "docker.", "containerd.", "ssh.", "sshd.", "user@", "getty@"];
const INTERPRETERS: [&str; 7] = ["sh", "bash", "python", "perl", "php", "node", "ruby"];
const LARGEST_TABLE: u64 = 1 << 20;
const MOST_FILES: usize = 5000;

/// The jobs of this machine, as they were when it was last refreshed.
#[derive(Default)]
pub(crate) struct Schedule {
    pub(crate) jobs: Vec<Job>,
    version: u64,
}

impl Schedule {
    /// Lists them again if anything has changed, and returns whether it has.
    pub(crate) fn refresh(&mut self, coverage: &Coverage) -> bool {
        let version = self.version_of_sources(coverage);
        if version == self.version {
            return false;
        }

        match units(coverage) {
            Ok(units) => {
                self.jobs = [units, cron_jobs(coverage)].concat();
                self.version = version;
                true
            }
            // systemd is being restarted.
            Err(error) => {
                tracing::debug!("cannot list the units of this machine: {error:#}");
                false
            }
        }
    }

    pub(crate) fn job_of(&self, visitor: &Visitor) -> Option<&Job> {
        visitor.job_among(&self.jobs)
    }

    /// Whether it works for a package. Such a process has its reasons to write on every machine.
    pub(crate) fn is_upkeep(&self, visitor: &Visitor) -> bool {
        visitor.is_of_dpkg()
            || self.job_of(visitor).is_some_and(|job| job.placement == Placement::Housekeeping)
    }

    /// Asking systemd takes a tenth of a second, and this a millisecond.
    fn version_of_sources(&self, coverage: &Coverage) -> u64 {
        let own_files = self.jobs.iter().flat_map(|job| job.files.iter().cloned());
        let sources: Vec<PathBuf> =
            cron::places().map(Into::into).chain([OWN_UNITS.into()]).chain(own_files).collect();

        let mut version = DefaultHasher::new();
        for (path, found) in walk(&sources).take(MOST_FILES) {
            (path, found.ctime(), found.ctime_nsec()).hash(&mut version);
        }
        BTreeSet::from_iter(children(Path::new(ACTIVE_UNITS))).hash(&mut version);
        (&coverage.places, &coverage.units).hash(&mut version);
        version.finish()
    }
}

fn children(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    directory.read_dir().into_iter().flatten().flatten().take(MOST_FILES).map(|entry| entry.path())
}

fn units(coverage: &Coverage) -> anyhow::Result<Vec<Job>> {
    let mut others = if Path::new(ACTIVE_UNITS).exists() { OtherService::all()? } else { Vec::new() };

    others.retain(|OtherService { unit, description, .. }| {
        // That of `systemd-run` ends with its command.
        let is_transient =
            description.unit_files.iter().any(|file| file.starts_with("/run/systemd/transient"));
        !coverage.units.contains(unit) && !AGENTS.iter().any(|agent| unit.starts_with(agent)) && !is_transient
    });
    Ok(others.into_iter().map(|other| job_of_unit(other, coverage)).collect())
}

fn job_of_unit(OtherService { unit, triggers, description }: OtherService, coverage: &Coverage) -> Job {
    let has_timer = triggers.iter().any(|trigger| trigger.ends_with(".timer"));
    let is_of_package = |file: &PathBuf| {
        places::is_installed(file) && file.extension() == Some("service".as_ref())
            || file.starts_with("/etc/init.d")
    };
    let is_packaged = description.unit_files.iter().any(is_of_package);

    // What a package's unit does shows when it runs.
    let lines = description.commands.iter().filter(|_| !is_packaged);
    let mut commands: Vec<_> = lines.flat_map(|line| commands_in(line, coverage)).collect();
    let starts = description.starts.iter().filter(|_| !is_packaged);
    let mut files =
        programs_in(&Vec::from_iter(starts.flat_map(|line| commands_in(line, coverage))), coverage);

    let guard_file = guard::drop_in_of(&unit);
    let has_drop_in = description.unit_files.contains(&guard_file);
    let placement = match (has_drop_in || calls_exec(&commands), is_packaged) {
        (true, _) => Placement::Guarded,
        (false, true) if has_timer || unit.starts_with("systemd-") => Placement::Housekeeping,
        (false, true) => Placement::Packaged,
        (false, false) => Placement::Own,
    };

    if !is_packaged {
        let variables =
            description.settings.iter().filter(|path| !coverage.is_mirrored(path) && path.is_file());
        files.extend(variables.cloned().chain(files_of_triggers(&triggers)));
        commands
            .extend(description.directories.iter().map(|directory| vec![directory.display().to_string()]));
    }
    files.extend(description.unit_files);
    files.retain(|file| {
        !places::is_installed(file) && !places::is_volatile(file) && !coverage.is_mirrored(file)
    });

    let guard_file = has_timer.then_some(guard_file);
    Job {
        id: JobId::Unit(unit),
        placement,
        triggers,
        files,
        guard_file,
        twin: None,
        line: String::new(),
        commands,
    }
}

fn files_of_triggers(triggers: &[String]) -> BTreeSet<PathBuf> {
    if triggers.is_empty() {
        return BTreeSet::new();
    }

    // `protect` says why a unit cannot be a part of a service.
    let options = Options { owner: managed_service::STANDBY, id: "job", ..Options::default() };
    let described = Plan::new(&Service::Units(triggers.to_vec()), &options).and_then(|plan| plan.describe());
    described.map(|description| description.unit_files).unwrap_or_default()
}

fn cron_jobs(coverage: &Coverage) -> Vec<Job> {
    let packages = Dpkg::of_this_machine().and_then(|dpkg| dpkg.packages().ok()).unwrap_or_default();
    let shipped: BTreeMap<PathBuf, String> =
        packages.into_iter().flat_map(|package| package.settings).collect();

    let mut jobs = Vec::new();
    let files = cron::places().flat_map(|place| children(place).chain([place.to_owned()]));
    for file in files.filter(|file| cron::is_in_use(file) && file.is_file() && file.to_str().is_some()) {
        let Ok(text) = text_file::read(&file, LARGEST_TABLE) else { continue };
        let checksum: String = Md5::digest(&text).iter().map(|byte| format!("{byte:02x}")).collect();
        let is_packaged = shipped.get(&file) == Some(&checksum);

        let job = |id, line: String, guard_file| {
            let commands = if is_packaged { Vec::new() } else { commands_in(&line, coverage) };
            let is_guarded = text.contains(&guard::test_of(&coverage.mount)) || calls_exec(&commands);
            let placement = match is_packaged {
                true => Placement::Housekeeping,
                false if is_guarded => Placement::Guarded,
                false => Placement::Own,
            };
            let files = programs_in(&commands, coverage);
            Job { id, placement, triggers: Vec::new(), files, guard_file, twin: None, line, commands }
        };

        if cron::SCRIPTS.iter().any(|place| file.starts_with(place)) {
            let guard_file = guard::is_for_shell(&text).then(|| file.clone());
            jobs.push(job(JobId::Script(file.clone()), file.display().to_string(), guard_file));
            continue;
        }
        for entry in cron::entries(&file, &text) {
            let mut job = job(
                JobId::Line(file.clone(), entry.checksum()),
                entry.line_for_shell(),
                entry.own_table(&file),
            );
            job.files.extend(text.starts_with(guard::HEADING).then(|| file.clone()));
            jobs.push(job);
        }
    }

    let with_twin = |job: &Job| Job { twin: twin_of(job, &jobs), ..job.clone() };
    jobs.iter().map(with_twin).collect()
}

/// A line that has come back unchanged has none: it moves to the table that it had.
fn twin_of(job: &Job, all: &[Job]) -> Option<PathBuf> {
    let tables: Vec<&PathBuf> = all
        .iter()
        .filter(|other| {
            other.placement == Placement::Guarded && guard::command_in(&other.line) == Some(&job.line)
        })
        .filter_map(|other| if let JobId::Line(table, _) = &other.id { Some(table) } else { None })
        .collect();

    let is_back = job.guard_file.as_ref().is_some_and(|own| tables.contains(&own));
    tables.first().copied().filter(|_| !is_back).cloned()
}

/// A script among the service's files is not read, since the runner must not wait for its own mount.
fn commands_in(line: &str, coverage: &Coverage) -> Vec<Vec<String>> {
    commands_behind(line, &|path| if coverage.is_mirrored(path) { PathBuf::new() } else { path.to_owned() })
}

fn calls_exec(commands: &[Vec<String>]) -> bool {
    let is_exec = |words: &[String]| name_of(&words[0]) == "standby-runner" && words[1] == "exec";
    commands.iter().any(|words| words.windows(2).any(is_exec))
}

/// The programs and scripts of these commands that neither a package nor the mirror has.
fn programs_in(commands: &[Vec<String>], coverage: &Coverage) -> BTreeSet<PathBuf> {
    let is_own =
        |path: &PathBuf| path.is_absolute() && !places::is_installed(path) && coverage.leaves_out(path);
    let is_executable =
        |path: &PathBuf| path.metadata().is_ok_and(|file| file.is_file() && file.mode() & 0o111 != 0);
    let is_interpreter = |word: &str| {
        INTERPRETERS.contains(&name_of(word).trim_end_matches(|c: char| c == '.' || c.is_ascii_digit()))
    };

    let mut programs = BTreeSet::new();
    for words in commands {
        let in_search_path =
            words.first().into_iter().flat_map(|name| OWN_PROGRAMS.map(|place| Path::new(place).join(name)));
        programs.extend(
            words.iter().map(PathBuf::from).chain(in_search_path).filter(is_own).filter(is_executable),
        );

        let scripts =
            words.windows(2).filter(|pair| is_interpreter(&pair[0])).map(|pair| PathBuf::from(&pair[1]));
        programs.extend(scripts.filter(|script| is_own(script) && script.is_file()));
    }
    programs.retain(|program| name_of(&program.to_string_lossy()) != "standby-runner");
    programs
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::tests::cron_job;

    #[test]
    fn a_line_has_a_twin_if_its_command_was_adopted_into_another_table() {
        let twin = |table: &str, command: &str| {
            let mut adopted = cron_job(&format!("findmnt /run/a >/dev/null || exit 0; {command}"));
            adopted.id = JobId::Line(table.into(), 2);
            adopted.placement = Placement::Guarded;
            twin_of(&cron_job("pack"), &[adopted])
        };

        assert_eq!(twin("/etc/cron.d/other", "pack"), Some("/etc/cron.d/other".into()));
        assert_eq!(twin("/etc/cron.d/other", "pack all"), None);
        assert_eq!(twin("/etc/cron.d/nightly-00000001", "pack"), None);
    }
}
