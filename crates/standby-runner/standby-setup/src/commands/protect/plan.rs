//! Decides from what all machines say whether `protect` may go on, and shows what it is going to do.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use indicatif::HumanBytes;
use service_needs::cron::is_cron_file;
use service_needs::{Errand, FileCopy};
use standby::{Amendments, Item, OWN_HOST, Supply};
use terminal_text::word;

use super::group::{Examination, Machines, OwnFiles, RunningGroup};
use super::wish::Wish;
use crate::host::Host;

pub(super) struct Plan {
    pub(super) machines: Machines,
    pub(super) additions: Amendments,
    /// One for each file of the additions.
    pub(super) copies: BTreeMap<PathBuf, FileCopy>,
    pub(super) supplies: BTreeMap<String, BTreeSet<Supply>>,
    pub(super) errands: BTreeSet<(String, Errand)>,
    /// A line for each change of an account.
    account_steps: Vec<String>,
    /// For each machine, those of the new units that run there.
    pub(super) running_units: Vec<(String, Vec<String>)>,
    bytes: u64,
    /// A sentence for each version on a standby that the service will no longer see.
    left_behind: Vec<String>,
}

impl Plan {
    pub(super) fn make(group: &mut dyn RunningGroup, wish: &Wish) -> anyhow::Result<Self> {
        let machines = group.machines()?;
        let account_steps = steps_for_accounts(group, wish)?;
        let mut examine = |machine: &str, wanted: &Amendments, bytes| {
            let wanted = Amendments { units: wish.units_that_are_on(machine), ..wanted.clone() };
            let examined = group.examine(machine, &wanted, bytes);
            examined.with_context(|| format!("nothing was changed, because of {machine}"))
        };

        let of_primary = examine(&machines.primary, &wish.additions, 0)?;
        let mut additions = Amendments { units: wish.additions.units.clone(), ..of_primary.resolved.clone() };
        check_all_respond(&machines, &additions)?;

        let mut running_units = vec![(machines.primary.clone(), of_primary.running_units.clone())];
        let mut left_behind = Vec::new();
        for standby in &machines.standbys {
            let of_standby = examine(standby, &of_primary.resolved, of_primary.bytes)?;
            check_nothing_is_hidden(&machines.primary, &of_primary, standby, &of_standby)?;
            left_behind.extend(versions_left_behind(standby, &of_standby));
            running_units.push((standby.clone(), of_standby.running_units));
        }

        let from_primary = FileCopy { source: machines.primary.clone(), is_removal: false };
        let mut copies = wish.copies.clone();
        copies.extend(additions.files.iter().map(|file| (file.clone(), from_primary.clone())));
        additions.files.extend(wish.copies.keys().cloned());

        Ok(Self {
            machines,
            additions,
            copies,
            supplies: wish.supplies.clone(),
            errands: wish.errands.clone(),
            account_steps,
            running_units,
            bytes: of_primary.bytes,
            left_behind,
        })
    }

    pub(super) fn show(&self, host: &Host) {
        let Amendments { directories, ports, units, .. } = &self.additions;
        let primary = &self.machines.primary;
        let size = HumanBytes(self.bytes);

        host.say_list("These accounts will change:", &self.account_steps);
        self.show_supplies(host);
        host.say_list(
            "These steps will be taken:",
            self.errands.iter().map(|(machine, errand)| format!("on {machine}, {errand}")),
        );
        self.show_copies(host);
        host.say_list(
            &format!("These directories of {primary} will be mirrored ({size}). The service is restarted once for each:"),
            directories.iter().map(|directory| directory.display()),
        );

        let ports = ports.iter().map(|port| format!("port {}", port.replace(OWN_HOST, "ADDRESS-OF-EACH")));
        host.say_list(
            "The runners will restart one at a time, and the service will move once, to take these along:",
            ports.chain(units.iter().cloned()),
        );
        self.left_behind.iter().for_each(|sentence| host.say(sentence));
    }

    fn show_supplies(&self, host: &Host) {
        for (machine, supplies) in &self.supplies {
            let others = supplies.iter().filter(|supply| !is_account(supply));
            let lines = others.map(|Supply { item, source }| format!("{item}, from {source}"));
            host.say_list(&format!("{machine} will get:"), lines);
        }
    }

    fn show_copies(&self, host: &Host) {
        for copy in self.copies.values().collect::<BTreeSet<_>>() {
            let source = &copy.source;
            let heading = match copy.is_removal {
                true => format!(
                    "These files were removed on {source}, and will be moved aside on the other machines:"
                ),
                false => format!(
                    "These files of {source} will be copied to the other machines, whose own versions are moved aside:"
                ),
            };
            let files = self.copies.iter().filter(|(_, own)| *own == copy).map(|(file, _)| file.display());
            host.say_list(&heading, files);
        }
    }

    /// Whether the primary gets a file or an image, which a service that goes on running does not notice.
    pub(super) fn changes_primary(&self) -> bool {
        let primary = &self.machines.primary;
        let gets_file = self.copies.iter().any(|(file, copy)| copy.source != *primary && !is_cron_file(file));
        let moves = !self.additions.ports.is_empty() || !self.additions.units.is_empty();

        (self.supplies.contains_key(primary) || gets_file) && !moves
    }
}

fn is_account(supply: &Supply) -> bool {
    matches!(supply.item, Item::User(_) | Item::Group(_))
}

fn steps_for_accounts(group: &mut dyn RunningGroup, wish: &Wish) -> anyhow::Result<Vec<String>> {
    let mut lines = Vec::new();
    for (machine, supplies) in wish.supplies.iter().filter(|(_, supplies)| supplies.iter().any(is_account)) {
        let steps = group.plan_supplies(machine, supplies);
        let steps = steps.with_context(|| format!("nothing was changed, because of {machine}"))?;
        lines.extend(steps.iter().map(|step| format!("on {machine}, {step}")));
    }
    Ok(lines)
}

fn check_all_respond(machines: &Machines, additions: &Amendments) -> anyhow::Result<()> {
    let reason = if !additions.directories.is_empty() {
        "any machine may have the only copy of some files in that directory"
    } else if !additions.ports.is_empty() || !additions.units.is_empty() {
        "a port or a unit needs every runner to restart"
    } else {
        return Ok(());
    };

    match machines.absent.first() {
        Some(absent) => {
            bail!("{reason}, and {absent} does not respond: start it, or `standby-runner remove` it")
        }
        None => Ok(()),
    }
}

/// The primary's version covers that of each standby, so it must not lack anything that the service may need.
fn check_nothing_is_hidden(
    primary: &str,
    of_primary: &Examination,
    standby: &str,
    of_standby: &Examination,
) -> anyhow::Result<()> {
    if let Some(OwnFiles { directory, only_here, .. }) =
        of_standby.own_files.iter().find(|own| !own.only_here.is_empty())
    {
        bail!(
            "nothing was changed, because {standby} has files that the primary lacks, such as {}, and the mirror would \
             hide them: copy them to {primary}, or run `standby-runner switchover --to {}` if that has all files; if \
             they are outdated, run `mv {} {}` there",
            listed(only_here),
            word(standby),
            word(directory),
            word(directory.with_added_extension("old"))
        );
    }

    match of_standby
        .written
        .iter()
        .find(|path| !of_primary.written.contains(path) && is_outdated_by(path, of_standby))
    {
        Some(path) => bail!(
            "the service has written to {} on {standby}, and not on the primary, so the primary's version would hide \
             that data: run `standby-runner switchover --to {}` first, or delete it on that machine if it is outdated",
            word(path),
            word(standby)
        ),
        None => Ok(()),
    }
}

/// False for a directory whose files have been copied to the primary meanwhile.
fn is_outdated_by(path: &Path, of_standby: &Examination) -> bool {
    !of_standby.own_files.iter().any(|own| own.directory == path && own.differing.is_empty())
}

fn versions_left_behind(standby: &str, of_standby: &Examination) -> Vec<String> {
    let differing = of_standby.own_files.iter().filter(|own| !own.differing.is_empty());
    let of_directories = differing.map(|own| {
        format!(
            "{standby} may have other versions of some files, such as {}. They are moved aside there, and are not merged: copy what you need.",
            listed(&own.differing)
        )
    });

    let written_files = of_standby.written.iter().filter(|path| of_standby.resolved.files.contains(*path));
    let of_files = written_files.map(|file| {
        format!(
            "The service has also written to {} on {standby}. That is not merged: copy what you need.",
            word(file)
        )
    });
    of_directories.chain(of_files).collect()
}

fn listed(paths: &[PathBuf]) -> String {
    paths.iter().map(word).collect::<Vec<_>>().join(", ")
}
