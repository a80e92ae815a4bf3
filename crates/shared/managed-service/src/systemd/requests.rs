//! Follows what an operator, a script or a package asks of the units: stops, starts, restarts and reloads. No I/O.
//!
//! A unit's own state does not tell a stop from an exit. So each unit has a *witness*, an empty target that is started
//! with it and is a part of it. systemd passes a request on to the witness, but not the end of a process.

use std::collections::{BTreeMap, BTreeSet};

use super::state::Unit;
use crate::report::{Activity, Requests};

/// What a unit was last asked to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Asked {
    /// The text differs after each stop or restart.
    ToRun(String),
    /// A part that was never started counts as this too.
    ToStop,
    /// systemd is still carrying the request out.
    Pending,
}

impl Asked {
    /// The witness is read before and after its unit, because a request may come between two reads.
    pub(super) fn of(unit: &Unit, before: &Unit, after: &Unit) -> Self {
        let since = before.get("ActiveEnterTimestampMonotonic");
        let is_settled = !before.is_changing()
            && !after.is_changing()
            && before.is_stopped() == after.is_stopped()
            && since == after.get("ActiveEnterTimestampMonotonic");

        match (is_settled, before.is_stopped()) {
            (true, false) => Self::ToRun(since.to_owned()),
            (true, true) if !unit.is_changing() => Self::ToStop,
            _ => Self::Pending,
        }
    }
}

/// What follows from one look at the units.
#[derive(Debug, Default)]
pub(super) struct Verdict {
    pub(super) requests: Requests,
    /// The end of these units is not that of the service.
    pub(super) excused: BTreeSet<String>,
    /// They are to be started now.
    pub(super) due: Vec<String>,
    /// A request is under way, so the next look should come soon.
    pub(super) is_pending: bool,
}

/// The requests of one run.
#[derive(Default)]
pub(super) struct Ledger {
    /// Whether a stopped unit stays stopped. Otherwise it ends the service, unless a package has stopped it.
    keeps_stops: bool,
    /// What each unit was asked at the last look. A part is here once it has been started.
    asked: BTreeMap<String, Asked>,
    /// The last run of each unit's reload command.
    reloads: BTreeMap<String, String>,
    /// The units that have had a request since all last ran.
    touched: BTreeSet<String>,
    /// The units that a package has stopped, and may not start again.
    left_by_package: BTreeSet<String>,
}

impl Ledger {
    /// `started` are the units that the driver has just asked to start.
    pub(super) fn new(started: &[String], keeps_stops: bool) -> Self {
        let running = |name: &String| (name.clone(), Asked::ToRun(String::new()));
        Self { keeps_stops, asked: started.iter().map(running).collect(), ..Self::default() }
    }

    pub(super) fn follow(&mut self, units: &[(Unit, Asked)], is_upgrading: bool) -> Verdict {
        let mut verdict = Verdict::default();
        let mut has_new_request = false;
        let mut is_interrupted = false;
        let mut is_busy = is_upgrading;

        for (unit, asked) in units {
            let is_new = self.note(unit, asked, is_upgrading);
            is_busy |= self.note_reload(unit);

            if self.asked.contains_key(unit.name()) {
                self.judge(unit, asked, is_upgrading, &mut verdict);
            }
            if unit.serves() && self.asked.contains_key(unit.name()) {
                has_new_request |= is_new;
                is_interrupted |= !matches!(asked, Asked::ToRun(_));
            }
        }

        // A restart may have begun and ended between two looks.
        let is_down = is_interrupted || has_new_request;
        if is_down && self.keeps_stops {
            self.excuse_bystanders(units, !is_interrupted, &mut verdict);
        }
        if !is_interrupted {
            self.touched.clear();
        }

        verdict.is_pending |= has_new_request || !verdict.due.is_empty();
        verdict.requests.activity = match (is_down, is_busy) {
            (true, _) => Activity::Down,
            (false, true) => Activity::Busy,
            (false, false) => Activity::Undisturbed,
        };
        verdict
    }

    /// Returns whether the unit has had a request since the last look.
    fn note(&mut self, unit: &Unit, asked: &Asked, is_upgrading: bool) -> bool {
        let name = unit.name();
        let earlier = self.asked.get(name);
        if earlier == Some(asked) || earlier.is_none() && !matches!(asked, Asked::ToRun(_)) {
            return false;
        }

        // A unit that was stopped before the upgrade began is its operator's to start.
        let is_stopped_by_package = is_upgrading && matches!(earlier, Some(Asked::ToRun(_)));
        let is_started_by_package = self.keeps_stops && unit.get("UnitFileState") == "enabled";
        if matches!(asked, Asked::ToRun(_)) {
            self.left_by_package.remove(name);
        } else if is_stopped_by_package && !is_started_by_package {
            self.left_by_package.insert(name.to_owned());
        }

        self.asked.insert(name.to_owned(), asked.clone());
        self.touched.insert(name.to_owned());
        true
    }

    /// Returns whether the unit reloads, or has since the last look.
    fn note_reload(&mut self, unit: &Unit) -> bool {
        let last_run = unit.get("ExecReload");
        let earlier = self.reloads.insert(unit.name().to_owned(), last_run.to_owned());
        unit.get("ActiveState") == "reloading" || earlier.is_some_and(|earlier| earlier != last_run)
    }

    fn judge(&self, unit: &Unit, asked: &Asked, is_upgrading: bool, verdict: &mut Verdict) {
        let name = unit.name().to_owned();
        let is_left_by_package = self.left_by_package.contains(&name);

        match asked {
            Asked::ToRun(_) => return,
            Asked::Pending => verdict.is_pending = true,
            Asked::ToStop if !unit.is_stopped() || !(self.keeps_stops || is_left_by_package) => return,
            Asked::ToStop if is_left_by_package && !is_upgrading => verdict.due.push(name.clone()),
            Asked::ToStop if unit.is_needed() => verdict.requests.stopped.push(name.clone()),
            Asked::ToStop => {}
        }
        verdict.excused.insert(name);
    }

    /// An application may exit because its database was stopped. It is started again when that is back.
    fn excuse_bystanders(&self, units: &[(Unit, Asked)], is_back: bool, verdict: &mut Verdict) {
        let is_bystander = |unit: &&Unit| {
            self.asked.contains_key(unit.name())
                && !self.touched.contains(unit.name())
                && unit.serves()
                && unit.has_exited_by_itself()
        };

        for unit in units.iter().map(|(unit, _)| unit).filter(is_bystander) {
            verdict.excused.insert(unit.name().to_owned());
            if is_back {
                verdict.due.push(unit.name().to_owned());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACTIVE: &str = "ActiveState=active";
    const INACTIVE: &str = "ActiveState=inactive Result=success";
    const FAILED: &str = "ActiveState=failed Result=exit-code";
    const KILLED: &str = "ActiveState=failed Result=signal";

    fn unit(properties: &str) -> Unit {
        Unit::parse_all(&properties.replace(' ', "\n")).remove(0)
    }

    fn run(number: u32) -> Asked {
        Asked::ToRun(number.to_string())
    }

    /// A service of `app` and a second unit, after both have started.
    struct Pair {
        ledger: Ledger,
        second: &'static str,
        is_upgrading: bool,
    }

    impl Pair {
        fn new(second: &'static str, keeps_stops: bool) -> Self {
            let ledger = Ledger::new(&["app".to_owned(), second.to_owned()], keeps_stops);
            let mut pair = Self { ledger, second, is_upgrading: false };

            pair.look(ACTIVE, ACTIVE, run(1));
            assert_eq!(pair.look(ACTIVE, ACTIVE, run(1)), "Undisturbed");
            pair
        }

        /// Only the second unit gets requests.
        fn look(&mut self, app: &str, second: &str, asked: Asked) -> String {
            let wanted = if second.contains("WantedBy=") { "" } else { " WantedBy=all" };
            let units = [
                (unit(&format!("Id=app WantedBy=all {app}")), run(1)),
                (unit(&format!("Id={} {second}{wanted}", self.second)), asked),
            ];
            let Verdict { requests, excused, due, .. } = self.ledger.follow(&units, self.is_upgrading);

            let mut words = vec![format!("{:?}", requests.activity)];
            words.extend(requests.stopped.iter().map(|name| format!("stopped:{name}")));
            words.extend(excused.iter().map(|name| format!("excused:{name}")));
            words.extend(due.iter().map(|name| format!("due:{name}")));
            words.join(" ")
        }
    }

    #[test]
    fn only_the_witness_tells_a_stop_from_an_exit() {
        let active = unit("ActiveState=active ActiveEnterTimestampMonotonic=1");
        let restarted = unit("ActiveState=active ActiveEnterTimestampMonotonic=2");
        let inactive = unit(INACTIVE);

        assert_eq!(Asked::of(&inactive, &active, &active), run(1));
        assert_eq!(Asked::of(&unit(FAILED), &inactive, &inactive), Asked::ToStop);
        assert_eq!(Asked::of(&unit("ActiveState=deactivating"), &inactive, &inactive), Asked::Pending);
        assert_eq!(Asked::of(&inactive, &active, &inactive), Asked::Pending);
        assert_eq!(Asked::of(&inactive, &active, &restarted), Asked::Pending);
    }

    #[test]
    fn a_stopped_unit_stays_stopped_but_its_failed_start_counts() {
        let mut pair = Pair::new("db", true);
        assert_eq!(pair.look(ACTIVE, INACTIVE, run(1)), "Undisturbed");

        assert_eq!(pair.look(ACTIVE, FAILED, Asked::ToStop), "Down stopped:db excused:db");
        assert_eq!(pair.look(ACTIVE, FAILED, Asked::ToStop), "Down stopped:db excused:db");
        assert_eq!(pair.look(ACTIVE, FAILED, run(2)), "Down");
    }

    #[test]
    fn a_restart_or_a_reload_between_two_looks_is_noticed() {
        let mut pair = Pair::new("db", true);
        assert_eq!(pair.look(ACTIVE, ACTIVE, run(2)), "Down");
        assert_eq!(pair.look("ActiveState=active ExecReload=pid=7", ACTIVE, run(2)), "Busy");
        assert_eq!(pair.look("ActiveState=active ExecReload=pid=7", ACTIVE, run(2)), "Undisturbed");
    }

    #[test]
    fn a_unit_that_exits_without_its_database_comes_back_with_it() {
        let mut pair = Pair::new("db", true);
        assert_eq!(pair.look(KILLED, INACTIVE, Asked::ToStop), "Down stopped:db excused:db");
        assert_eq!(pair.look(FAILED, INACTIVE, Asked::ToStop), "Down stopped:db excused:app excused:db");
        assert_eq!(pair.look(FAILED, ACTIVE, run(2)), "Down excused:app due:app");
        assert_eq!(pair.look(FAILED, ACTIVE, run(2)), "Undisturbed");
    }

    #[test]
    fn clients_wait_neither_for_a_timer_nor_for_a_part_that_was_dropped() {
        let stopped = Pair::new("a.timer", true).look(ACTIVE, INACTIVE, Asked::ToStop);
        assert_eq!(stopped, "Undisturbed stopped:a.timer excused:a.timer");

        let dropped = Pair::new("db", true).look(ACTIVE, "ActiveState=inactive WantedBy=", Asked::ToStop);
        assert_eq!(dropped, "Undisturbed excused:db");
    }

    #[test]
    fn only_a_unit_that_a_package_leaves_stopped_is_started() {
        let is_started = |keeps_stops, unit: &str, is_stopped_before: bool| {
            let mut pair = Pair::new("db", keeps_stops);
            for is_upgrading in [!is_stopped_before, true] {
                pair.is_upgrading = is_upgrading;
                assert!(!pair.look(ACTIVE, unit, Asked::ToStop).contains("due"));
            }

            pair.is_upgrading = false;
            pair.look(ACTIVE, unit, Asked::ToStop).contains("due:db")
        };
        let enabled = "ActiveState=inactive UnitFileState=enabled";

        assert!(is_started(true, INACTIVE, false));
        assert!(is_started(false, enabled, false));
        assert!(!is_started(true, INACTIVE, true));
        assert!(!is_started(true, enabled, false));
    }

    #[test]
    fn a_stop_ends_a_job_that_keeps_no_stops() {
        assert_eq!(Pair::new("db", false).look(ACTIVE, INACTIVE, Asked::ToStop), "Down");
    }
}
