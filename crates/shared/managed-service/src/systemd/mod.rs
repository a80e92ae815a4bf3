//! A service that consists of systemd units.

mod credentials;
mod describe;
mod files;
mod requests;
mod restarts;
mod running;
mod state;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{bail, ensure};
use serde::{Deserialize, Serialize};
use supervise::User;

use crate::description::{Description, OtherService};
use crate::findings::Findings;
use crate::recognise::HiddenCall;
use crate::scripts;
use crate::slice::Slice;
use crate::tool::Tool;
use credentials::Credential;
use state::{PROPERTIES, Unit};
use terminal_text::{operand, word};

/// Drop-ins here also hold at boot, before the runner has started.
pub(crate) const PERMANENT: &str = "/etc/systemd/system";
/// Drop-ins here are gone after a reboot.
pub(crate) const UNTIL_REBOOT: &str = "/run/systemd/system";
/// The properties that lead from a unit to others of the same service.
const RELATIONS: [&str; 3] = ["ConsistsOf", "Triggers", "TriggeredBy"];
/// For a service that ran before its runner. systemd's own limit is usually much shorter.
const LONGEST_STOP: Duration = Duration::from_secs(15 * 60);
/// At a shutdown, systemd stops sockets and paths only after the runner, and starts nothing for them any more. So
/// this takes them out of a shell's arguments, or clients would wait until the stop has timed out.
const WITHOUT_LATE_UNITS: &str = r#"[ "$(systemctl is-system-running)" != stopping ] || for unit; do
    shift; case $unit in *.socket | *.path) ;; *) set -- "$@" "$unit" ;; esac
done; "#;
const MOST_UNITS: usize = 200;
const LARGEST_UNIT_FILE: u64 = 1 << 20;

fn systemctl(arguments: &[&str], units: &[String]) -> Tool {
    Tool::new("systemctl").with(arguments).with(["--"]).with(units)
}

fn show(units: &[String]) -> anyhow::Result<Vec<Unit>> {
    show_properties(PROPERTIES, units)
}

fn show_properties(properties: &str, units: &[String]) -> anyhow::Result<Vec<Unit>> {
    // Without a unit, it would show the manager itself.
    if units.is_empty() {
        return Ok(Vec::new());
    }
    Ok(Unit::parse_all(&systemctl(&["show", "--property", properties], units).output()?))
}

impl OtherService {
    /// All that systemd has. It blocks.
    ///
    /// # Errors
    /// If systemd does not tell.
    pub fn all() -> anyhow::Result<Vec<Self>> {
        let patterns = ["*.service", "*.timer", "*.socket", "*.path"].map(String::from);
        // Without `--all`, a pattern misses the service that waits for its timer.
        let shown = systemctl(&["show", "--all", "--property", describe::PROPERTIES], &patterns).output()?;
        Ok(describe::services_in_use(&Unit::parse_all(&shown)))
    }
}

/// The units that an operator has named, and all that belong to them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Units {
    /// As the operator has given them.
    named: Vec<String>,
    /// The one that was named first.
    first: String,
    /// The named ones, and their enabled sockets and timers.
    started: Vec<String>,
    /// Those and their parts. Debian's `postgresql.service` does nothing itself, and each cluster is a part of it.
    watched: Vec<String>,
    /// Those, all that could start them, and all that they start by a socket or a timer.
    all: Vec<String>,
}

impl Units {
    pub(crate) fn find(names: &[String]) -> anyhow::Result<Self> {
        let named = show(names)?;
        ensure!(!named.is_empty(), "no unit matches {}", names.join(" "));
        named.iter().try_for_each(check_installed)?;

        let is_enabled = |unit: &&Unit| unit.get("UnitFileState").starts_with("enabled");
        let triggers = show(&named.iter().flat_map(|unit| unit.related("TriggeredBy")).collect::<Vec<_>>())?;
        let started: Vec<Unit> = named.iter().chain(triggers.iter().filter(is_enabled)).cloned().collect();

        let watched = with_related(&started, &["ConsistsOf"])?;
        let all = with_related(&watched, &RELATIONS)?;
        all.iter().try_for_each(check_fenceable)?;
        named
            .iter()
            .filter(|unit| unit.is_umbrella())
            .try_for_each(|umbrella| check_parts(umbrella, &all))?;

        let first = named[0].name().to_owned();
        Ok(Self {
            named: names.to_vec(),
            first,
            started: names_of(&started),
            watched: names_of(&watched),
            all: names_of(&all),
        })
    }

    /// The units as they are once the service's files are in their places. A generator derives the parts of an umbrella
    /// from files, as Debian's does for the clusters of PostgreSQL, and on a standby it has seen outdated ones.
    fn find_again(&self) -> anyhow::Result<Self> {
        let may_be_outdated = |unit: &Unit| unit.is_umbrella() || unit.get("NeedDaemonReload") == "yes";
        if show(&self.watched)?.iter().any(may_be_outdated) {
            Tool::new("systemctl").with(["daemon-reload"]).output()?;
        }
        Self::find(&self.named)
    }

    /// A container is outside the slice of the unit that has started it.
    pub(crate) fn unfenced(&self) -> anyhow::Result<Vec<String>> {
        let units = show_properties(describe::PROPERTIES, &self.all)?;
        let starts_container = |unit: &&Unit| {
            unit.start_lines().any(|line| scripts::call_behind(line) == Some(HiddenCall::Container))
        };

        let warn = |unit: &Unit| {
            let risk = "which the runner cannot stop, and so may run twice";
            format!(
                "{} starts a container, {risk}: describe it in a compose file, and use `compose`",
                unit.name()
            )
        };
        Ok(units.iter().filter(starts_container).map(warn).collect())
    }

    pub(crate) fn running(&self) -> anyhow::Result<Vec<String>> {
        let mut units = show(&self.all)?;
        units.retain(|unit| !unit.is_stopped());
        Ok(names_of(&units))
    }

    /// Writes the drop-ins, and stops the units if they run, as they do after their package was installed.
    pub(crate) fn take_over(&self, directory: &str, slice: &Slice) -> anyhow::Result<()> {
        if files::write(Path::new(directory), slice, &self.started, &self.all)? {
            Tool::new("systemctl").with(["daemon-reload"]).output()?;
        }

        let services = self.all.iter().filter(|unit| unit.ends_with(".service"));
        let reloaders: Vec<String> = services.map(|unit| files::reloader_of(slice, unit)).collect();
        if !reloaders.is_empty() {
            systemctl(&["start", "--no-block"], &reloaders).output()?;
        }

        let running = self.running()?;
        if !running.is_empty() {
            tracing::info!("stopping {}, which may run only under the lease", running.join(", "));
            self.stop_in_order(slice).output_within(LONGEST_STOP)?;
        }
        Ok(())
    }

    pub(crate) fn describe(&self) -> anyhow::Result<Description> {
        let units = show_properties(describe::PROPERTIES, &self.all)?;
        let ties = units.iter().flat_map(|unit| {
            let credentials = Credential::all_in(&text_of(unit, &Path::to_owned));
            credentials.into_iter().filter_map(|credential| credential.tie_to_machine(unit.name()))
        });

        Ok(Description { ties_to_machine: ties.collect(), ..describe::describe(&self.first, &units) })
    }

    pub(crate) fn timers(&self) -> Vec<String> {
        self.all.iter().filter(|unit| unit.ends_with(".timer")).cloned().collect()
    }

    pub(crate) fn have_drop_ins(&self) -> bool {
        self.all.iter().any(|unit| files::drop_in_path(Path::new(PERMANENT), unit).exists())
    }

    /// Undoes [`Self::take_over`], and lets the units start now and at each boot.
    pub(crate) fn resume_alone(&self, slice: &Slice) -> anyhow::Result<()> {
        self.set_enabled("enable");
        self.remove_drop_ins(slice)?;
        self.start()
    }

    /// Undoes [`Self::take_over`], but keeps the units from starting at a boot.
    pub(crate) fn retire(&self, slice: &Slice) -> anyhow::Result<()> {
        self.set_enabled("disable");
        systemctl(&["stop"], &self.all).output_without_timeout()?;
        self.remove_drop_ins(slice)
    }

    /// Undoes [`Self::take_over`] for a unit that is no longer one of these, and for its parts. Any other is left alone.
    pub(crate) fn give_back(
        &self,
        unit: &str,
        starts: bool,
        directory: &str,
        slice: &Slice,
    ) -> anyhow::Result<()> {
        let mut former = Self::find(&[unit.to_owned()])?;
        former.all.retain(|part| !self.all.contains(part));

        let mut was_taken_over = false;
        for part in &former.all {
            was_taken_over |= files::remove_own_drop_in(Path::new(directory), slice, part)?;
        }
        if !was_taken_over {
            return Ok(());
        }

        Tool::new("systemctl").with(["daemon-reload"]).output()?;
        if starts { former.start() } else { Ok(()) }
    }

    fn start(&self) -> anyhow::Result<()> {
        // systemd starts them in this order, and refuses a socket whose service runs already.
        let mut units = self.started.clone();
        units.sort_by_key(|unit| !unit.ends_with(".socket"));
        systemctl(&["start"], &units).output_without_timeout().map(drop)
    }

    fn set_enabled(&self, verb: &str) {
        for unit in &self.started {
            // A unit without an [Install] section has no such state.
            let _ = systemctl(&[verb], std::slice::from_ref(unit)).output();
        }
    }

    fn remove_drop_ins(&self, slice: &Slice) -> anyhow::Result<()> {
        systemctl(&["stop"], &[files::reloader_of(slice, "*"), files::witness_of(slice, "*")]).output()?;
        files::remove(Path::new(PERMANENT), slice)?;
        Tool::new("systemctl").with(["daemon-reload"]).output().map(drop)
    }

    /// Also clears the failure that a kill leaves, which would mark the whole machine as degraded.
    pub(crate) fn stop_command(&self, slice: &Slice) -> Tool {
        self.stop_by(r#"systemctl stop -- "$@" || exit; systemctl reset-failed -- "$@" || true"#, slice)
    }

    /// The target comes first, and takes all units along in one transaction. Naming them too waits for them.
    fn stop_in_order(&self, slice: &Slice) -> Tool {
        self.stop_by(r#"exec systemctl stop -- "$@""#, slice)
    }

    /// Runs a line whose arguments are the target and the units to wait for.
    fn stop_by(&self, line: &str, slice: &Slice) -> Tool {
        let has_late_units = self.all.iter().any(|unit| unit.ends_with(".socket") || unit.ends_with(".path"));
        let selection = if has_late_units { WITHOUT_LATE_UNITS } else { "" };
        Tool::new("sh").with(["-c", &format!("{selection}{line}"), "sh", &slice.target()]).with(&self.all)
    }

    pub(crate) fn names(&self) -> &[String] {
        &self.all
    }

    /// Checks that the units could start here, and adds to the findings what they need. `locate` tells where this
    /// machine has a file now.
    pub(crate) fn inspect(
        &self,
        slice: &Slice,
        locate: &dyn Fn(&Path) -> PathBuf,
        findings: &mut Findings,
    ) -> anyhow::Result<()> {
        let units = with_related(&show(&self.all)?, &RELATIONS)?;
        findings.files = units.iter().flat_map(describe::files_read_by_systemd).collect();
        findings.starts = units.iter().flat_map(Unit::start_lines).map(str::to_owned).collect();
        findings.created_directories = units.iter().flat_map(describe::created_directories).collect();

        // A part may be new, as after `pg_createcluster`. It gets its drop-in at the next start.
        let (known, new): (Vec<&Unit>, Vec<&Unit>) =
            units.iter().partition(|unit| self.all.iter().any(|name| name == unit.name()));
        let unfenced =
            new.into_iter().filter(|unit| !unit.is_stopped() && check_fenced(unit, slice).is_err());
        findings.unfenced_units = unfenced.map(|unit| unit.name().to_owned()).collect();

        known.iter().try_for_each(|unit| check_fenced(unit, slice))?;
        for unit in known.into_iter().filter(|unit| self.watched.iter().any(|name| name == unit.name())) {
            if let Some(program) = unit.program().filter(|program| program.starts_with('/')) {
                ensure!(locate(Path::new(program)).exists(), "the program {program} is missing: install it");
            }

            let name = unit.get("User");
            if !name.is_empty() && unit.get("DynamicUser") != "yes" {
                let Ok(user) = User::find(name) else {
                    bail!("the user {name} of {} is missing: create it", unit.name())
                };
                findings.users.insert(name.to_owned(), user.uid);
            }
        }

        // The hosts of a job may each have their own units.
        if slice.owner() == crate::STANDBY {
            units.iter().try_for_each(|unit| check_credentials(unit, locate))?;
        }
        Ok(())
    }
}

/// The unit's file and its drop-ins, without the runner's own. Empty if one of them cannot be read.
fn text_of(unit: &Unit, locate: &dyn Fn(&Path) -> PathBuf) -> String {
    let texts = unit.files().into_iter().map(|file| text_file::read(&locate(&file), LARGEST_UNIT_FILE));
    texts.collect::<Result<Vec<_>, _>>().unwrap_or_default().join("\n")
}

fn check_credentials(unit: &Unit, locate: &dyn Fn(&Path) -> PathBuf) -> anyhow::Result<()> {
    // Only systemd knows what a specifier stands for.
    let is_missing = |file: &&PathBuf| !file.to_string_lossy().contains('%') && !file.exists();

    for credential in Credential::all_in(&text_of(unit, locate)) {
        if let Some(tie) = credential.tie_to_machine(unit.name()) {
            bail!(tie);
        }
        if let Some(file) = credential.own_file.as_ref().filter(is_missing) {
            bail!(
                "the credential {} of {} is missing: encrypt it on that machine with `systemd-creds encrypt \
                 --name={} - {}`",
                credential.name,
                unit.name(),
                word(&credential.name),
                word(file)
            );
        }
    }
    Ok(())
}

fn names_of(units: &[Unit]) -> Vec<String> {
    let names: BTreeSet<&str> = units.iter().map(Unit::name).collect();
    names.into_iter().map(str::to_owned).collect()
}

/// These units, and the installed ones that can be reached from them by these properties.
fn with_related(units: &[Unit], properties: &[&str]) -> anyhow::Result<Vec<Unit>> {
    let mut found = units.to_vec();
    let mut known: BTreeSet<String> = names_of(units).into_iter().collect();
    loop {
        let related =
            found.iter().flat_map(|unit| properties.iter().flat_map(|property| unit.related(property)));
        let new: Vec<String> = related.filter(|name| known.insert(name.clone())).collect();
        if new.is_empty() {
            return Ok(found);
        }

        ensure!(
            known.len() <= MOST_UNITS,
            "more than {MOST_UNITS} units belong to these: name the service's own"
        );
        found.extend(show(&new)?.into_iter().filter(|unit| check_installed(unit).is_ok()));
    }
}

fn check_installed(unit: &Unit) -> anyhow::Result<()> {
    let name = unit.name();
    match unit.get("LoadState") {
        "loaded" => Ok(()),
        "not-found" => bail!("the unit {name} is not installed: install its package, or correct the name"),
        "masked" => bail!("the unit {name} is masked: run `systemctl unmask {}`", operand(name)),
        _ => bail!("systemd cannot load the unit {name}: see `systemctl status {}`", operand(name)),
    }
}

fn check_fenceable(unit: &Unit) -> anyhow::Result<()> {
    let name = unit.name();
    ensure!(
        unit.get("Accept") != "yes",
        "{name} starts a service for each connection, which cannot be fenced: use a daemon"
    );
    ensure!(
        unit.get("PAMName").is_empty(),
        "{name} has PAMName=, which moves its processes into a session: remove that"
    );
    Ok(())
}

/// Stopping a unit does not stop those that it only wants, so they would go on running after a switchover.
fn check_parts(umbrella: &Unit, all: &[Unit]) -> anyhow::Result<()> {
    let mut wanted = umbrella.related("Wants").chain(umbrella.related("Requires"));
    match wanted.find(|name| name.ends_with(".service") && all.iter().all(|unit| unit.name() != name)) {
        Some(other) => bail!(
            "{} starts {other}, which is not a part of it: name that unit too, or only the service's own",
            umbrella.name()
        ),
        None => Ok(()),
    }
}

/// Someone may have deleted our drop-in, or written one that overrides it.
fn check_fenced(unit: &Unit, slice: &Slice) -> anyhow::Result<()> {
    check_installed(unit)?;

    let name = unit.name();
    let is_fenced =
        !name.ends_with(".service") || unit.get("Slice") == slice.unit() && unit.get("Restart") == "no";
    ensure!(
        is_fenced,
        "{name} has lost Slice={} or Restart=no: look for the cause with `systemctl cat {}`, and restart the runner",
        slice.unit(),
        operand(name)
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_waits_for_sockets_unless_the_machine_shuts_down() {
        let awaited = |state: &str| {
            let line = format!(r#"systemctl() {{ echo {state}; }}; {WITHOUT_LATE_UNITS} echo "$@""#);
            Tool::new("sh")
                .with(["-c", &line, "sh", "a.target", "a.socket", "a.service", "a.path"])
                .output()
                .unwrap()
        };

        assert_eq!(awaited("degraded"), "a.target a.socket a.service a.path\n");
        assert_eq!(awaited("stopping"), "a.target a.service\n");
    }
}
