//! The state of units, as `systemctl show` prints it, and what it means for the service. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use terminal_text::word;

use super::files::{DROP_IN, is_companion};
use crate::manager::Progress;
use crate::report::Started;

/// All that is read of a unit.
pub(super) const PROPERTIES: &str = "Id,LoadState,ActiveState,SubState,Job,Type,Result,ExecMainCode,ExecMainStatus,\
    MainPID,Slice,Restart,CanReload,UnitFileState,ConsistsOf,Triggers,TriggeredBy,Accept,ExecStart,User,DynamicUser,\
    PAMName,Wants,Requires,RuntimeMaxUSec,FragmentPath,DropInPaths,SourcePath,EnvironmentFiles,LogsDirectory,\
    RuntimeDirectory,NeedDaemonReload,ActiveEnterTimestampMonotonic,ExecReload,RemainAfterExit,WantedBy,RequiredBy,\
    BindsTo";
/// The value of `ExecMainCode` for a process that was not killed.
pub(super) const EXITED: &str = "1";

/// The properties of one unit.
#[derive(Clone, Debug, Default)]
pub(super) struct Unit(BTreeMap<String, String>);

impl Unit {
    /// An empty line separates two units.
    pub(super) fn parse_all(shown: &str) -> Vec<Self> {
        let blocks = shown.split("\n\n").filter(|block| !block.trim().is_empty());
        blocks.map(Self::parse).collect()
    }

    fn parse(block: &str) -> Self {
        let mut unit = Self::default();
        for (key, value) in block.lines().filter_map(|line| line.split_once('=')) {
            // `ExecStart` has a line for each command.
            unit.0
                .entry(key.to_owned())
                .and_modify(|all| *all += &format!("\n{value}"))
                .or_insert(value.to_owned());
        }
        unit
    }

    pub(super) fn get(&self, property: &str) -> &str {
        self.0.get(property).map_or("", String::as_str)
    }

    /// The units or paths in a property. The runner's own units are left out.
    pub(super) fn related(&self, property: &str) -> impl Iterator<Item = String> {
        split_list(self.get(property)).into_iter().filter(|item| !is_companion(item))
    }

    /// Its file and its drop-ins in their order, without the runner's own.
    pub(super) fn files(&self) -> Vec<PathBuf> {
        let fragment = Some(self.get("FragmentPath").to_owned()).filter(|path| !path.is_empty());
        let paths = fragment.into_iter().chain(self.related("DropInPaths")).map(PathBuf::from);
        paths.filter(|path| !path.ends_with(DROP_IN)).collect()
    }

    pub(super) fn name(&self) -> &str {
        self.get("Id")
    }

    pub(super) fn is_stopped(&self) -> bool {
        matches!(self.get("ActiveState"), "inactive" | "failed")
    }

    /// The program of its first `ExecStart`.
    pub(super) fn program(&self) -> Option<&str> {
        let (_, rest) = self.get("ExecStart").split_once("path=")?;
        rest.split(" ;").next()
    }

    /// The command lines of its start, each with its arguments.
    pub(super) fn start_lines(&self) -> impl Iterator<Item = &str> {
        let commands =
            ["ExecStartPre", "ExecStart", "ExecStartPost"].into_iter().flat_map(|key| self.get(key).lines());
        commands.filter_map(|command| command.split_once("argv[]=")?.1.split(" ; ignore_errors=").next())
    }

    /// Whether it does nothing itself, and only stands for other units.
    pub(super) fn is_umbrella(&self) -> bool {
        self.name().ends_with(".target")
            || self.program().is_some_and(|program| program.ends_with("bin/true"))
    }

    pub(super) fn is_changing(&self) -> bool {
        !self.get("Job").is_empty() || !(self.is_stopped() || self.get("ActiveState") == "active")
    }

    /// Whether it is meant to keep running.
    fn is_daemon(&self) -> bool {
        self.get("Type") != "oneshot"
    }

    /// The unit of an init script stays active when its daemon has died.
    fn has_exited(&self) -> bool {
        self.is_stopped() || self.get("SubState") == "exited"
    }

    /// Whether it has exited with a code of its own, and was not killed.
    pub(super) fn has_exited_by_itself(&self) -> bool {
        self.is_stopped() && !self.is_changing() && matches!(self.get("Result"), "success" | "exit-code")
    }

    /// Whether it would be active after a new start of the service. A part that was dropped is wanted by nothing.
    pub(super) fn is_needed(&self) -> bool {
        let stays_active = self.is_daemon() || self.get("RemainAfterExit") == "yes";
        stays_active && !(self.get("WantedBy").is_empty() && self.get("RequiredBy").is_empty())
    }

    /// Whether clients may depend on it.
    pub(super) fn serves(&self) -> bool {
        self.is_needed() && !self.name().ends_with(".timer") && !self.name().ends_with(".path")
    }

    fn exit_code(&self) -> i32 {
        let status: i32 = self.get("ExecMainStatus").parse().unwrap_or(0);
        match (self.get("ActiveState"), status) {
            ("failed", 0) => 1,
            ("failed", _) if self.get("ExecMainCode") == EXITED => status,
            ("failed", signal) => 128 + signal,
            _ => 0,
        }
    }

    fn ending(&self) -> Progress {
        let name = self.name();
        let how = match self.get("ActiveState") {
            "failed" => format!("has failed ({})", self.get("Result")),
            _ => "has stopped".to_owned(),
        };
        Progress::Ended {
            code: self.exit_code(),
            reason: format!("{name} {how}: see `journalctl -u {}`", word(name)),
        }
    }
}

/// systemd quotes an item that has a space or a backslash, as a shell would.
fn split_list(list: &str) -> Vec<String> {
    let mut items = Vec::new();
    let mut item = String::new();
    let mut is_quoted = false;

    let mut characters = list.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => is_quoted = !is_quoted,
            '\\' if is_quoted => item.extend(characters.next()),
            ' ' | '\n' if !is_quoted => items.push(std::mem::take(&mut item)),
            _ => item.push(character),
        }
    }

    items.push(item);
    items.retain(|item| !item.is_empty());
    items
}

/// Judges the units of one run.
pub(super) struct Watch {
    /// The units that must not stop: those that were started, and their parts once these have run.
    expected: BTreeSet<String>,
}

impl Watch {
    pub(super) fn new(started: &[String]) -> Self {
        Self { expected: started.iter().cloned().collect() }
    }

    /// `units` are the started ones and their parts. What a timer or a socket starts may come and go, and so
    /// may the `excused` units.
    pub(super) fn judge(&mut self, units: &[Unit], excused: &BTreeSet<String>) -> Progress {
        let running = units.iter().filter(|unit| unit.get("ActiveState") == "active");
        self.expected.extend(running.map(|unit| unit.name().to_owned()));

        let mut settled = units.iter().filter(|unit| !unit.is_changing() && !excused.contains(unit.name()));
        if let Some(ended) = settled.find(|unit| self.ends_the_service(unit)) {
            return ended.ending();
        }
        if units.iter().any(Unit::is_changing) {
            return Progress::Changing;
        }
        if units.iter().all(Unit::is_stopped) && excused.is_empty() {
            return Progress::Ended { code: 0, reason: "all units have finished".to_owned() };
        }

        let main_pids =
            units.iter().filter_map(|unit| unit.get("MainPID").parse().ok()).filter(|pid| *pid > 0);
        Progress::Running { main_pids: main_pids.collect(), started: Started::default() }
    }

    fn ends_the_service(&self, unit: &Unit) -> bool {
        let is_missed = unit.is_daemon() && unit.has_exited() && self.expected.contains(unit.name());
        is_missed || unit.get("ActiveState") == "failed"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each text is a unit, with spaces between its properties.
    fn judge(watch: &mut Watch, units: &[&str]) -> Progress {
        let blocks: Vec<String> = units.iter().map(|unit| unit.replace(' ', "\n")).collect();
        watch.judge(&Unit::parse_all(&blocks.join("\n\n")), &BTreeSet::new())
    }

    fn code(progress: Progress) -> Option<i32> {
        match progress {
            Progress::Ended { code, .. } => Some(code),
            _ => None,
        }
    }

    const APP: &str = "Id=app Type=notify ActiveState=active MainPID=7 Job=";

    #[test]
    fn a_restart_is_no_end_but_an_exit_is() {
        let mut watch = Watch::new(&["app".into()]);
        assert_eq!(
            judge(&mut watch, &[APP]),
            Progress::Running { main_pids: vec![7], started: Started::default() }
        );
        assert_eq!(judge(&mut watch, &["Id=app ActiveState=inactive Job=12"]), Progress::Changing);
        assert_eq!(judge(&mut watch, &["Id=app ActiveState=activating"]), Progress::Changing);
        assert_eq!(code(judge(&mut watch, &["Id=app ActiveState=inactive"])), Some(0));
    }

    #[test]
    fn an_excused_unit_does_not_end_the_service() {
        let failed = Unit::parse_all("Id=app\nActiveState=failed");
        assert_eq!(code(Watch::new(&["app".into()]).judge(&failed, &["app".to_owned()].into())), None);
    }

    #[test]
    fn a_failure_gives_its_exit_code() {
        for (properties, expected) in [
            ("ExecMainCode=1 ExecMainStatus=3", 3),
            ("ExecMainCode=2 ExecMainStatus=9", 137),
            ("ExecMainCode=0 ExecMainStatus=0", 1),
        ] {
            let failed = format!("Id=db ActiveState=failed {properties}");
            assert_eq!(code(judge(&mut Watch::new(&[]), &[APP, &failed])), Some(expected));
        }
    }

    #[test]
    fn a_oneshot_may_finish_while_another_unit_runs() {
        let mut watch = Watch::new(&["app".into(), "migrate".into()]);
        let finished = "Id=migrate Type=oneshot ActiveState=inactive";

        assert_eq!(code(judge(&mut watch, &[finished, APP])), None);
        assert_eq!(code(judge(&mut watch, &[finished])), Some(0));
    }

    #[test]
    fn a_part_counts_once_it_has_run() {
        let mut watch = Watch::new(&["all".into()]);
        let umbrella = "Id=all Type=oneshot ActiveState=active SubState=exited";
        let stopped = "Id=app Type=notify ActiveState=inactive";

        assert_eq!(code(judge(&mut watch, &[umbrella, stopped])), None);
        assert_eq!(code(judge(&mut watch, &[umbrella, APP])), None);
        assert_eq!(code(judge(&mut watch, &[umbrella, stopped])), Some(0));
    }

    #[test]
    fn the_dead_daemon_of_an_init_script_is_noticed() {
        let script = "Id=slapd Type=forking ActiveState=active SubState=exited";
        assert_eq!(code(judge(&mut Watch::new(&["slapd".into()]), &[script])), Some(0));
    }

    #[test]
    fn programs_and_quoted_names_are_read() {
        let unit = Unit::parse(
            "ExecStart={ path=/opt/my app ; argv[]=/opt/my app -x ; }\nExecStart={ path=/b ; }\nConsistsOf=a \"b\\\\x2dc\"",
        );
        assert_eq!(unit.program(), Some("/opt/my app"));
        assert_eq!(unit.related("ConsistsOf").collect::<Vec<_>>(), ["a", "b\\x2dc"]);
        assert_eq!(split_list(r#""-/srv/my files"  /a "\"b\"""#), ["-/srv/my files", "/a", "\"b\""]);
    }
}
