use std::sync::Arc;

use testkit::Rng;

use super::*;
use crate::service_views::ServiceView;

fn at(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn rule(selection: ServiceSelection) -> RenderRule {
    let held = last_good_list::Rule { min_instances: 0, empty_grace: at(30_000) };
    RenderRule {
        selection,
        tags: Vec::new(),
        elections: Vec::new(),
        held,
        debounce: at(100),
        debounce_max: at(2000),
    }
}

fn named(names: &[&str]) -> RenderRule {
    rule(ServiceSelection::Named(names.iter().map(|name| (*name).to_owned()).collect()))
}

fn instances(name: &str, ports: &[u16]) -> Vec<Service> {
    ports
        .iter()
        .map(|port| Service::new(name, "h", *port).unwrap().with_id(&port.to_string()).unwrap())
        .collect()
}

fn views(all: &[(&str, &[u16])]) -> ServiceViews {
    let services = all
        .iter()
        .map(|(name, ports)| ((*name).to_owned(), Arc::new(ServiceView::confirmed(instances(name, ports)))))
        .collect();
    let names = all.iter().map(|(name, _)| (*name).to_owned()).collect();
    ServiceViews { names: Some(Arc::new(names)), services, ..ServiceViews::default() }
}

fn ports(act: Option<Action>, name: &str) -> Option<Vec<u16>> {
    match act? {
        Action::Render(snapshot) => Some(snapshot.get(name)?.iter().map(|service| service.port).collect()),
        Action::Notify => None,
    }
}

fn begun(rule: RenderRule, all: &[(&str, &[u16])]) -> RenderSchedule {
    let mut schedule = RenderSchedule::new(rule, PreviousFile::default(), at(0));
    schedule.update(at(0), &views(all));
    assert!(matches!(schedule.due_action(at(100)), Some(Action::Render(_))));
    schedule.rendered(at(100), RenderOutcome::Written);
    assert_eq!(schedule.due_action(at(100)), Some(Action::Notify));
    schedule.notified(at(100), true);
    assert_eq!((schedule.due_action(at(200)), schedule.next(), schedule.is_behind()), (None, None, false));
    schedule
}

#[test]
fn the_first_snapshot_waits_for_every_service() {
    let mut schedule = RenderSchedule::new(named(&["a", "b"]), PreviousFile::default(), at(0));
    schedule.update(at(0), &views(&[("a", &[1])]));
    assert_eq!((schedule.next(), schedule.held().len()), (None, 1));
    let mut both = views(&[("a", &[1]), ("b", &[2])]);
    Arc::make_mut(both.services.get_mut("b").unwrap()).confirmed = false;
    schedule.update(at(10), &both);
    assert_eq!(schedule.next(), None);
    schedule.update(at(20), &views(&[("a", &[1]), ("b", &[2])]));
    assert_eq!((schedule.next(), schedule.due_action(at(119))), (Some(at(120)), None));
    assert_eq!(ports(schedule.due_action(at(120)), "b"), Some(vec![2]));
}

#[test]
fn a_service_that_was_certain_once_counts_for_the_first_snapshot() {
    let mut schedule = RenderSchedule::new(rule(ServiceSelection::All), PreviousFile::default(), at(0));
    let both = views(&[("a", &[1]), ("b", &[2])]);
    // The two lists are never confirmed at the same time.
    for (time, unsure) in [(0, "b"), (10, "a")] {
        let mut one = both.clone();
        Arc::make_mut(one.services.get_mut(unsure).unwrap()).confirmed = false;
        schedule.update(at(time), &one);
    }
    schedule.update(at(20), &ServiceViews { names: None, ..ServiceViews::default() });
    let Some(Action::Render(snapshot)) = schedule.due_action(at(200)) else { panic!() };
    assert_eq!(snapshot.keys().collect::<Vec<_>>(), ["a", "b"]);
}

#[test]
fn a_change_waits_for_quiet_and_no_longer_than_the_most() {
    let mut schedule = begun(named(&["a"]), &[("a", &[1])]);
    for (step, time) in (1000..4000).step_by(90).enumerate() {
        schedule.update(at(time), &views(&[("a", &[step as u16 + 2])]));
        let due = schedule.due_action(at(time)).is_some();
        assert_eq!(due, time >= 3000, "{time}");
        if due {
            break;
        }
    }
    schedule.rendered(at(3000), RenderOutcome::Written);
    schedule.notified(at(3000), true);
    // A list that changes back before it was written is no change.
    let shown = schedule.applied.clone().unwrap()["a"].iter().next().unwrap().port;
    schedule.update(at(5000), &views(&[("a", &[9999])]));
    schedule.update(at(5050), &views(&[("a", &[shown])]));
    assert_eq!((schedule.next(), schedule.due_action(at(9000))), (None, None));
}

#[test]
fn an_empty_list_is_held_and_then_shown() {
    let mut schedule = begun(named(&["a"]), &[("a", &[1])]);
    schedule.update(at(1000), &views(&[("a", &[])]));
    assert_eq!((schedule.next(), schedule.held().get("a")), (Some(at(31_000)), Some(&HoldReason::Empty)));
    schedule.tick(at(31_000));
    assert_eq!(schedule.due_action(at(31_000)), None);
    assert_eq!(ports(schedule.due_action(at(31_100)), "a"), Some(vec![]));
}

#[test]
fn with_all_services_removed_ones_are_held_and_new_ones_added() {
    let mut schedule = begun(rule(ServiceSelection::All), &[("a", &[1]), ("b", &[2])]);
    // An unconfirmed list does not delay the others.
    let mut three = views(&[("a", &[1]), ("c", &[3])]);
    three.services.remove("c");
    schedule.update(at(1000), &three);
    assert_eq!((schedule.due_action(at(2000)), schedule.held().get("b")), (None, Some(&HoldReason::Empty)));
    schedule.update(at(3000), &views(&[("a", &[1]), ("c", &[3])]));
    let Some(Action::Render(snapshot)) = schedule.due_action(at(3100)) else { panic!() };
    assert_eq!(snapshot.keys().collect::<Vec<_>>(), ["a", "b", "c"]);
    schedule.rendered(at(3100), RenderOutcome::Same);
    schedule.tick(at(31_000));
    let Some(Action::Render(snapshot)) = schedule.due_action(at(31_100)) else { panic!() };
    assert_eq!(snapshot.keys().collect::<Vec<_>>(), ["a", "c"], "gone for the grace");
    schedule.rendered(at(31_100), RenderOutcome::Same);
    // While the names are unknown, no service is removed.
    schedule.update(at(40_000), &ServiceViews::default());
    schedule.tick(at(400_000));
    assert_eq!(schedule.due_action(at(400_000)), None);
}

#[test]
fn empty_catalog_replaces_no_file_until_it_is_certain() {
    let full = PreviousFile { full: true, ..PreviousFile::default() };
    let mut schedule = RenderSchedule::new(rule(ServiceSelection::All), full, at(0));
    schedule.update(at(0), &views(&[]));
    assert_eq!((schedule.next(), schedule.due_action(at(29_999))), (Some(at(30_000)), None));
    schedule.tick(at(30_000));
    assert_eq!(schedule.due_action(at(30_100)), Some(Action::Render(ServicesSnapshot::new())));
    let mut fresh = RenderSchedule::new(rule(ServiceSelection::All), PreviousFile::default(), at(0));
    fresh.update(at(0), &views(&[]));
    assert_eq!(fresh.due_action(at(100)), Some(Action::Render(ServicesSnapshot::new())));
}

#[test]
fn a_service_that_was_never_there_empties_no_file() {
    for before in [PreviousFile { full: true, ..PreviousFile::default() }, remembered(&[("cache", &[1])])] {
        let mut schedule = RenderSchedule::new(named(&["cahce"]), before, at(0));
        schedule.update(at(0), &views(&[("cahce", &[])]));
        schedule.tick(at(90_000));
        assert_eq!((schedule.due_action(at(90_100)), schedule.next()), (None, None));
        assert_eq!(schedule.lacking(), ["cahce"]);
        schedule.update(at(91_000), &views(&[("cahce", &[1])]));
        assert_eq!(ports(schedule.due_action(at(91_100)), "cahce"), Some(vec![1]));
    }
}

#[test]
fn a_tag_that_no_instance_ever_had_empties_no_file() {
    let tags = vec![Tag::new("bleu").unwrap()];
    let tagged = instances("cache", &[2]).remove(0).with_tags(&tags).unwrap();
    let mut later = views(&[("cache", &[])]);
    later.services.insert("cache".to_owned(), Arc::new(ServiceView::confirmed(vec![tagged])));

    for untagged in [rule(ServiceSelection::All), named(&["cache"])] {
        for before in [PreviousFile { full: true, ..PreviousFile::default() }, remembered(&[("cache", &[1])])]
        {
            let rule = RenderRule { tags: tags.clone(), ..untagged.clone() };
            let mut schedule = RenderSchedule::new(rule, before, at(0));
            schedule.update(at(0), &views(&[("cache", &[1])]));
            schedule.tick(at(90_000));
            assert_eq!((schedule.due_action(at(90_100)), schedule.next()), (None, None));

            schedule.update(at(91_000), &later);
            assert_eq!(ports(schedule.due_action(at(91_100)), "cache"), Some(vec![2]));
        }
    }
}

#[test]
fn failures_are_retried_with_a_bounded_back_off() {
    let mut schedule = begun(named(&["a"]), &[("a", &[1])]);
    schedule.update(at(1000), &views(&[("a", &[2])]));
    let (mut now, mut waits) = (at(1100), Vec::new());
    for _ in 0..7 {
        assert!(schedule.due_action(now).is_some());
        schedule.rendered(now, RenderOutcome::Failed);
        let next = schedule.next().unwrap();
        waits.push((next - now).as_secs());
        now = next;
    }
    assert_eq!(waits, [1, 2, 4, 8, 16, 30, 30]);
    schedule.rendered(now, RenderOutcome::Written);
    for wait in [1, 2] {
        assert_eq!(schedule.due_action(now), Some(Action::Notify));
        schedule.notified(now, false);
        assert_eq!(schedule.next(), Some(now + Duration::from_secs(wait)));
        now += Duration::from_secs(wait);
    }
    // A snapshot that cannot be rendered waits for another one.
    schedule.notified(now, true);
    schedule.update(now, &views(&[("a", &[3])]));
    schedule.rendered(now + at(100), RenderOutcome::Refused);
    assert_eq!((schedule.next(), schedule.is_behind()), (None, true));
    schedule.update(now + at(200), &views(&[("a", &[4])]));
    assert!(schedule.due_action(now + at(300)).is_some());
}

/// A file with these lists saved by the previous run.
fn remembered(all: &[(&str, &[u16])]) -> PreviousFile {
    let snapshot =
        all.iter().map(|(name, ports)| ((*name).to_owned(), instances(name, ports).into())).collect();
    PreviousFile { full: true, unnotified: false, snapshot: Some(snapshot) }
}

#[test]
fn after_a_restart_a_service_that_is_down_does_not_hold_up_the_others() {
    let mut rule = named(&["a", "b"]);
    rule.held.min_instances = 1;
    let mut schedule = RenderSchedule::new(rule, remembered(&[("a", &[1]), ("b", &[2])]), at(0));
    schedule.update(at(0), &views(&[("a", &[1, 3])]));
    assert_eq!(schedule.due_action(at(200)), None, "b may be on its way");
    schedule.update(at(300), &views(&[("a", &[1, 3]), ("b", &[])]));
    let act = schedule.due_action(at(400));
    assert_eq!((ports(act.clone(), "a"), ports(act, "b")), (Some(vec![1, 3]), Some(vec![2])));
}

#[test]
fn a_list_that_cannot_be_read_after_a_restart_is_waited_for_a_while() {
    let mut schedule =
        RenderSchedule::new(named(&["a", "b"]), remembered(&[("a", &[1]), ("b", &[2])]), at(0));
    schedule.update(at(0), &views(&[("a", &[3])]));
    assert_eq!(schedule.next(), Some(at(30_000)));
    schedule.tick(at(30_000));
    assert_eq!(ports(schedule.due_action(at(30_100)), "b"), Some(vec![2]));
    // A service that is new in the file has no saved list.
    let mut other = RenderSchedule::new(named(&["a", "c"]), remembered(&[("a", &[1])]), at(0));
    other.update(at(0), &views(&[("a", &[3])]));
    other.tick(at(90_000));
    assert_eq!(other.due_action(at(90_100)), None);
}

#[test]
fn of_all_services_one_that_went_during_a_restart_leaves_after_the_grace() {
    let mut rule = rule(ServiceSelection::All);
    rule.held.min_instances = 1;
    let mut schedule = RenderSchedule::new(rule, remembered(&[("a", &[1]), ("b", &[2])]), at(0));
    schedule.update(at(0), &views(&[("a", &[1])]));
    assert_eq!(ports(schedule.due_action(at(100)), "b"), Some(vec![2]));
    schedule.rendered(at(100), RenderOutcome::Same);
    schedule.tick(at(30_000));
    assert_eq!(schedule.emptied(), ["b"]);
    assert_eq!(ports(schedule.due_action(at(30_100)), "b"), None);
}

#[test]
fn of_all_services_one_without_instances_does_not_hold_up_the_others() {
    let mut rule = rule(ServiceSelection::All);
    let both = views(&[("a", &[1]), ("b", &[])]);
    for min_instances in [0, 1] {
        rule.held.min_instances = min_instances;
        for before in [PreviousFile::default(), remembered(&[("a", &[1]), ("b", &[])])] {
            let mut schedule = RenderSchedule::new(rule.clone(), before, at(0));
            schedule.update(at(0), &ServiceViews::default());
            schedule.update(at(0), &both);
            assert_eq!(ports(schedule.due_action(at(100)), "a"), Some(vec![1]));
            schedule.rendered(at(100), RenderOutcome::Written);
            schedule.update(at(200), &views(&[("a", &[1]), ("b", &[2])]));
            assert_eq!(ports(schedule.due_action(at(300)), "b"), Some(vec![2]), "it joins");
        }
    }
    // Without saved lists, the service may be in the existing file.
    let full = PreviousFile { full: true, ..PreviousFile::default() };
    let mut schedule = RenderSchedule::new(rule, full, at(0));
    schedule.update(at(0), &both);
    schedule.tick(at(90_000));
    assert_eq!(schedule.due_action(at(90_100)), None);
    schedule.update(at(91_000), &views(&[("a", &[1])]));
    assert_eq!(ports(schedule.due_action(at(91_100)), "a"), Some(vec![1]), "the other one is gone");
}

#[test]
fn pending_notification_is_sent_after_a_restart() {
    let mut schedule = RenderSchedule::new(
        named(&["a"]),
        PreviousFile { full: true, unnotified: true, ..PreviousFile::default() },
        at(0),
    );
    assert_eq!((schedule.due_action(at(99)), schedule.due_action(at(100))), (None, Some(Action::Notify)));
    schedule.notified(at(100), true);
    assert_eq!(schedule.next(), None);
}

#[test]
fn externally_changed_file_is_rewritten() {
    let mut schedule = begun(named(&["a"]), &[("a", &[1])]);
    schedule.file_changed(at(5000));
    assert_eq!(ports(schedule.due_action(at(5100)), "a"), Some(vec![1]));
    schedule.rendered(at(5100), RenderOutcome::Written);
    assert_eq!(schedule.due_action(at(5100)), Some(Action::Notify));
    schedule.notified(at(5100), true);
    schedule.file_written(at(9000));
    assert_eq!(schedule.due_action(at(9000)), Some(Action::Notify), "it was restored");
}

/// A store with random changes, faults and wrong answers, and a schedule driven the way the task drives it.
struct World {
    rng: Rng,
    rule: RenderRule,
    schedule: RenderSchedule,
    now: Duration,
    views: ServiceViews,
    /// Per service: since when the store has continuously confirmed it as empty.
    empty_since: BTreeMap<String, Duration>,
    /// Services that stayed empty for the grace period and have had no instances since.
    certainly_empty: BTreeSet<String>,
    /// The snapshot in the file.
    file: Option<ServicesSnapshot>,
    wrote_at: Option<Duration>,
    /// Since when every selected service has been confirmed and unchanged.
    calm_since: Duration,
    notifications_since_write: u32,
}

impl World {
    const NAMES: [&'static str; 3] = ["a", "b", "c"];

    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let mut rule = if rng.percent(50) { rule(ServiceSelection::All) } else { named(&Self::NAMES) };
        rule.held = last_good_list::Rule { min_instances: 0, empty_grace: at(rng.within(1..5000)) };
        rule.debounce = at(rng.within(0..300));
        rule.debounce_max = rule.debounce + at(rng.within(0..2000));
        let schedule = RenderSchedule::new(rule.clone(), PreviousFile::default(), at(0));
        Self {
            rng,
            rule,
            schedule,
            now: at(0),
            views: ServiceViews::default(),
            empty_since: BTreeMap::new(),
            certainly_empty: BTreeSet::new(),
            file: None,
            wrote_at: None,
            calm_since: at(0),
            notifications_since_write: 0,
        }
    }

    fn change(&mut self, calm: bool) {
        self.note_empty();
        for name in Self::NAMES {
            // An unconfirmed list may contain anything.
            let confirmed = calm || self.rng.percent(80);
            let count = if self.rng.percent(40) { 0 } else { self.rng.within(1..4) };
            let ports: Vec<u16> = (1..=count).map(|_| self.rng.within(1..9) as u16).collect();
            let listed = calm || self.rng.percent(80);
            if !listed {
                self.views.services.remove(name);
            } else if calm || self.rng.percent(60) {
                let view = ServiceView { instances: instances(name, &ports).into(), confirmed };
                self.views.services.insert(name.to_owned(), Arc::new(view));
            } else if let Some(view) = self.views.services.get_mut(name) {
                Arc::make_mut(view).confirmed = confirmed;
            }
        }
        // A name may be known before its list is.
        let listed: BTreeSet<String> = Self::NAMES
            .into_iter()
            .filter(|name| self.views.services.contains_key(*name) || (!calm && self.rng.percent(20)))
            .map(str::to_owned)
            .collect();
        self.views.names = (calm || self.rng.percent(80)).then(|| Arc::new(listed));
        for name in Self::NAMES {
            let absent = self.views.names.as_ref().is_some_and(|names| !names.contains(name));
            let empty = self.views.certain(name).is_some_and(ServiceList::is_empty)
                || (self.rule.selection == ServiceSelection::All && absent);
            if empty {
                self.empty_since.entry(name.to_owned()).or_insert(self.now);
            } else {
                self.empty_since.remove(name);
            }
        }
        self.calm_since = self.now;
        let views = self.views.clone();
        self.schedule.update(self.now, &views);
        // A name that is not known is ignored.
        self.certainly_empty.retain(|name| {
            views.certain(name).is_none_or(ServiceList::is_empty)
                || !self.schedule.services.contains_key(name)
        });
    }

    fn note_empty(&mut self) {
        let grace = self.rule.held.empty_grace;
        let long = self.empty_since.iter().filter(|(_, since)| self.now - **since >= grace);
        self.certainly_empty.extend(long.map(|(name, _)| name.clone()));
    }

    fn act(&mut self, faults: bool) {
        while let Some(act) = self.schedule.due_action(self.now) {
            match act {
                Action::Render(snapshot) => self.render(snapshot, faults),
                Action::Notify => {
                    let worked = !faults || self.rng.percent(60);
                    if worked {
                        self.notifications_since_write += 1;
                        assert_eq!(
                            self.notifications_since_write, 1,
                            "readers are notified once for each change"
                        );
                    }
                    self.schedule.notified(self.now, worked);
                }
            }
        }
    }

    fn render(&mut self, snapshot: ServicesSnapshot, faults: bool) {
        if faults && self.rng.percent(30) {
            self.schedule.rendered(self.now, RenderOutcome::Failed);
            return;
        }
        self.note_empty();
        // A list is never emptied unless the store confirmed that for the whole grace period.
        let before = self.file.clone().unwrap_or_default();
        for (name, list) in before.iter().filter(|(_, list)| !list.is_empty()) {
            if snapshot.get(name).is_none_or(|list| list.is_empty()) {
                assert!(self.certainly_empty.contains(name), "{name} ({list:?}) emptied at {:?}", self.now);
            }
        }
        if self.file.as_ref() == Some(&snapshot) {
            self.schedule.rendered(self.now, RenderOutcome::Same);
            return;
        }
        if let Some(last) = self.wrote_at {
            assert!(self.now - last >= self.rule.debounce, "two writes within {:?}", self.rule.debounce);
        }
        (self.file, self.wrote_at, self.notifications_since_write) = (Some(snapshot), Some(self.now), 0);
        self.schedule.rendered(self.now, RenderOutcome::Written);
    }

    /// Advances time to `end`, waking whenever the schedule asks to.
    fn pass(&mut self, end: Duration, faults: bool) {
        loop {
            self.act(faults);
            match self.schedule.next().filter(|next| *next <= end) {
                Some(next) => {
                    assert!(next >= self.now, "a wake-up that is past and leads to nothing");
                    self.now = next;
                    self.schedule.tick(self.now);
                }
                None => break,
            }
        }
        self.now = end;
    }

    fn truth(&self) -> ServicesSnapshot {
        let lists = self.views.services.iter();
        lists.map(|(name, view)| (name.clone(), view.instances.clone())).collect()
    }
}

#[test]
fn random_faults_never_empty_a_file_and_it_converges() {
    let seed = testkit::seed();
    for round in 0..400 {
        let mut world = World::new(seed.wrapping_add(round));
        for _ in 0..60 {
            world.change(false);
            let pause = at(world.rng.within(0..1500));
            world.pass(world.now + pause, true);
        }
        world.change(true);
        let bound = world.rule.held.empty_grace + world.rule.debounce_max;
        // An earlier failure may still be in its back-off.
        let retry = if world.schedule.write_again.is_some() { LONGEST_WAIT } else { Duration::ZERO };
        world.pass(world.calm_since + bound + retry, false);
        assert_eq!(world.file, Some(world.truth()), "seed {seed}, round {round}");
        world.pass(world.now + LONGEST_WAIT, false);
        assert!(
            !world.schedule.is_behind() && world.notifications_since_write == 1,
            "seed {seed}, round {round}"
        );
        assert_eq!(world.schedule.next(), None, "seed {seed}, round {round}: it rests");
    }
}
