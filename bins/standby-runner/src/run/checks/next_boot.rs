//! Finds out whether this runner would come back after a boot. Its settings and its units can be spoiled at any time,
//! and nothing shows that while it keeps running.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use daemon::settings::Loaded;
use managed_service::Tool;
use proc_info::Process;
use terminal_text::word;

use crate::config::Config;
use crate::protocol::{Concern, Finding};
use crate::run::state::board::Observations;
use crate::run::state::node::Node;

const LOOK_EVERY: Duration = Duration::from_secs(30);
/// A systemd that takes longer says nothing about the units.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn keep_looking(node: Arc<Node>, loaded: Loaded) {
    let section = node.board.section();
    let mut rechecks = node.rechecks.subscribe(LOOK_EVERY);

    let store_unit = standby_setup::store_unit_of(node.config.id.as_str());
    let units = own_unit().map_or(Vec::new(), |own| vec![own, store_unit]);
    let subjects = Arc::new((loaded, units));

    loop {
        let _request = rechecks.next().await;
        let subjects = subjects.clone();
        let causes = threads::blocking(move || causes(&subjects.0, &subjects.1)).await;

        let finding = |cause| {
            Finding::new(Concern::Boot, format!("the runner would not work after a boot, because {cause}"))
        };
        section.publish(Observations {
            findings: causes.into_iter().map(finding).collect(),
            ..Observations::default()
        });
    }
}

/// It blocks.
fn causes(loaded: &Loaded, units: &[String]) -> Vec<String> {
    let of_settings =
        refusal_of_settings(loaded).map(|why| format!("it would refuse its settings ({why}): correct that"));
    let of_units = units.iter().filter_map(|name| Unit::read(name)?.flaw(&is_usable));
    of_settings.into_iter().chain(of_units).collect()
}

/// Reads them as a start does.
fn refusal_of_settings(loaded: &Loaded) -> Option<String> {
    match loaded.reload::<Config>() {
        Ok((_, config)) => config.keys().err().map(|failure| failure.to_string()),
        Err(problems) => Some(problems.to_string().trim_end().replace('\n', "; ")),
    }
}

/// `None` unless the machine's systemd has started this very process. Of any other way to start it, nothing is known.
fn own_unit() -> Option<String> {
    let is_started_by_systemd = std::env::var("SYSTEMD_EXEC_PID").ok()? == std::process::id().to_string();
    let cgroup =
        Process::Own.cgroup().filter(|cgroup| is_started_by_systemd && !cgroup.contains("/user@"))?;
    cgroup.rsplit('/').find(|name| name.ends_with(".service")).map(str::to_owned)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Use {
    Read,
    Execute,
}

/// A file that the runner's own user may not look at counts as being there.
fn is_usable(file: &Path, purpose: Use) -> bool {
    match file.metadata() {
        Ok(metadata) => purpose == Use::Read || metadata.permissions().mode() & 0o111 != 0,
        Err(error) => error.kind() != std::io::ErrorKind::NotFound,
    }
}

/// What systemd says of a unit.
struct Unit<'a> {
    name: &'a str,
    /// As `systemctl is-enabled` prints it.
    enablement: String,
    /// As `systemctl show` prints them.
    properties: String,
}

impl<'a> Unit<'a> {
    fn read(name: &'a str) -> Option<Self> {
        let wanted = "--property=LoadState,ActiveState,FragmentPath,ExecStart,EnvironmentFiles";
        let properties =
            Tool::new("systemctl").with(["show", wanted, "--", name]).output_within(TIMEOUT).ok()?;

        // Unlike the property, this looks at the disk. It exits with 1 for most states.
        let is_enabled = Tool::new("sh").with(["-c", "systemctl is-enabled -- \"$0\" || true", name]);
        Some(Self { name, enablement: is_enabled.output_within(TIMEOUT).ok()?, properties })
    }

    fn values(&self, property: &str) -> impl Iterator<Item = &str> {
        let values =
            self.properties.lines().filter_map(move |line| line.strip_prefix(property)?.strip_prefix('='));
        values.filter(|value| !value.is_empty())
    }

    fn has(&self, property: &str, value: &str) -> bool {
        self.values(property).any(|own| own == value)
    }

    fn files(&self) -> impl Iterator<Item = (&str, Use)> {
        let programs =
            self.values("ExecStart").filter_map(|start| start.strip_prefix("{ path=")?.split(" ; ").next());
        let variables =
            self.values("EnvironmentFiles").filter_map(|file| file.strip_suffix(" (ignore_errors=no)"));
        let read = self.values("FragmentPath").chain(variables).map(|file| (file, Use::Read));

        // systemd searches for a program that has no path.
        programs.filter(|program| program.starts_with('/')).map(|program| (program, Use::Execute)).chain(read)
    }

    /// Why it would not start at a boot, and what to do.
    fn flaw(&self, is_usable: &dyn Fn(&Path, Use) -> bool) -> Option<String> {
        let name = word(self.name);
        // A machine need not have a member of the store.
        if self.has("LoadState", "not-found") && self.has("ActiveState", "inactive") {
            return None;
        }

        Some(match self.enablement.trim() {
            "masked" => format!("{name} is masked: run `systemctl unmask {name} && systemctl enable {name}`"),
            "transient" => {
                format!("{name} is transient: give it a unit with `standby-runner service install`")
            }
            _ if !self.has("LoadState", "loaded") => {
                format!("systemd cannot load {name}: correct what `systemctl status {name}` shows")
            }
            "disabled" | "enabled-runtime" | "linked" | "linked-runtime" => {
                format!("{name} is not enabled: run `systemctl enable {name}`")
            }
            _ => match self.files().find(|(file, purpose)| !is_usable(Path::new(file), *purpose))? {
                (file, Use::Execute) => {
                    format!("{name} cannot run {}: install that program again", word(file))
                }
                (file, Use::Read) => format!("{name} needs {}, which is gone: put it back", word(file)),
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOADED: &str = "ExecStart={ path=/usr/bin/etcd ; argv[]=/usr/bin/etcd ; ignore_errors=no }
EnvironmentFiles=/etc/store.env (ignore_errors=no)
EnvironmentFiles=/etc/optional (ignore_errors=yes)
LoadState=loaded
ActiveState=active
FragmentPath=/etc/a.service";

    fn flaw(enablement: &str, properties: &str, missing: &str) -> String {
        let unit = Unit { name: "a.service", enablement: enablement.into(), properties: properties.into() };
        unit.flaw(&|file, _| file != missing).unwrap_or_default()
    }

    #[test]
    fn a_unit_has_to_be_enabled_and_to_have_its_files() {
        assert_eq!(flaw("enabled\n", LOADED, "/etc/optional"), "");
        assert!(flaw("disabled\n", LOADED, "").ends_with("`systemctl enable a.service`"));
        assert!(flaw("masked\n", "LoadState=masked", "").contains("unmask"));

        for file in ["/usr/bin/etcd", "/etc/store.env", "/etc/a.service"] {
            assert!(flaw("enabled\n", LOADED, file).contains(file));
        }
    }

    #[test]
    fn a_unit_that_does_not_exist_counts_only_while_it_runs() {
        assert_eq!(flaw("", "LoadState=not-found\nActiveState=inactive", ""), "");
        assert!(flaw("", "LoadState=not-found\nActiveState=active", "").contains("cannot load"));
    }
}
