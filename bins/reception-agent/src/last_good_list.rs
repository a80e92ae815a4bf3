//! Keeps the last good list of a service while the latest one is in doubt. Pure: time is an argument.
//!
//! An unreadable or stale list changes nothing. An empty list after a non-empty one may mean that the store
//! lost its data or its leader, so it is accepted only after the store has confirmed it for the whole grace
//! period. A list with fewer than the minimum number of instances is never accepted.
//!
//! A store that has just returned learns of the instances one by one. So for the grace period after an outage,
//! instances are added and changed, but none is removed.

use std::collections::HashMap;
use std::time::Duration;

use reception::{Service, ServiceList, is_missing_from};

/// When an empty or shorter list replaces the last good one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rule {
    /// A list with fewer instances is never accepted; 0 allows all.
    pub min_instances: usize,
    /// How long a list must be confirmed as empty before it replaces a non-empty one, and how long instances
    /// are kept after an outage.
    pub empty_grace: Duration,
}

/// Why the latest list is ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum HoldReason {
    /// It could not be read, or is stale.
    Unconfirmed,
    /// It is empty, and the grace period has not passed yet.
    Empty,
    /// It has too few instances.
    Few,
    /// It may lack instances, because the store has just returned.
    Partial,
}

impl HoldReason {
    /// Every variant.
    pub const ALL: [Self; 4] = [Self::Unconfirmed, Self::Empty, Self::Few, Self::Partial];

    /// The value for metric labels and log fields.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Unconfirmed => "unconfirmed",
            Self::Empty => "empty",
            Self::Few => "few",
            Self::Partial => "partial",
        }
    }
}

/// How far the store has recovered from its last outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Recovery {
    Complete,
    /// It has confirmed no list since.
    Awaited,
    /// It has confirmed lists since this time.
    Since(Duration),
}

/// The accepted list of one service.
#[derive(Clone, Debug)]
pub struct LastGoodList {
    rule: Rule,
    /// The list may have been non-empty before the agent started.
    full_before: bool,
    list: Option<ServiceList>,
    /// The latest list, if it is only waiting for its time, and since when the grace period runs.
    doubted: Option<(ServiceList, Duration)>,
    recovery: Recovery,
    /// The last value of [`Self::count_outages`].
    outages: Option<u64>,
    why: Option<HoldReason>,
    /// The store has confirmed a list since the agent started.
    answered: bool,
}

impl LastGoodList {
    /// Starts without a list. Set `full_before` if the list may have been non-empty earlier, so that even the
    /// first empty list waits for the grace period.
    pub const fn new(rule: Rule, full_before: bool) -> Self {
        Self {
            rule,
            full_before,
            list: None,
            doubted: None,
            recovery: Recovery::Complete,
            outages: None,
            why: Some(HoldReason::Unconfirmed),
            answered: false,
        }
    }

    /// Starts with the list saved by the previous run.
    pub fn remembering(rule: Rule, list: ServiceList) -> Self {
        Self { list: Some(list), ..Self::new(rule, false) }
    }

    /// Applies a new rule from the next update on.
    pub const fn set_rule(&mut self, rule: Rule) {
        self.rule = rule;
    }

    /// Takes the number of the store's outages so far. Call it before [`Self::update`], which may never get to see
    /// a short outage, nor one that ended before the first list.
    pub fn count_outages(&mut self, outages: u64) {
        if self.outages.replace(outages).is_some_and(|before| before != outages) {
            self.recovery = Recovery::Awaited;
        }
    }

    /// Records the latest list, or `None` if it is unreadable or stale. `now` must be monotonic.
    pub fn update(&mut self, now: Duration, list: Option<&ServiceList>) {
        let doubted = self.doubted.take();
        let Some(list) = list else {
            if self.answered {
                self.recovery = Recovery::Awaited;
            }
            self.why = Some(HoldReason::Unconfirmed);
            return;
        };

        self.answered = true;
        if self.recovery == Recovery::Awaited {
            self.recovery = Recovery::Since(now);
        }

        self.why = if list.len() < self.rule.min_instances {
            Some(HoldReason::Few)
        } else if list.is_empty() && self.may_have_been_full() {
            let empty_since = doubted.filter(|(list, _)| list.is_empty()).map_or(now, |(_, since)| since);
            self.doubted = Some((ServiceList::default(), empty_since));
            Some(HoldReason::Empty)
        } else {
            self.accept_unless_partial(now, list)
        };
        self.tick(now);
    }

    fn accept_unless_partial(&mut self, now: Duration, latest: &ServiceList) -> Option<HoldReason> {
        let returned_at = match self.recovery {
            Recovery::Since(at) if now < at + self.rule.empty_grace => at,
            _ => {
                self.accept(latest.clone());
                return None;
            }
        };

        // If the earlier list is unknown, so is what this one lacks.
        if self.list.is_some() || !self.full_before {
            let widened = widened(&self.list.clone().unwrap_or_default(), latest);
            if widened.len() == latest.len() {
                self.accept(latest.clone());
                return None;
            }
            self.accept(widened);
        }
        self.doubted = Some((latest.clone(), returned_at));
        Some(HoldReason::Partial)
    }

    fn accept(&mut self, list: ServiceList) {
        self.list = Some(list);
    }

    /// Accepts a list whose grace period has passed.
    pub fn tick(&mut self, now: Duration) {
        let grace = self.rule.empty_grace;
        if let Some((list, _)) = self.doubted.take_if(|(_, since)| *since + grace <= now) {
            self.accept(list);
            self.why = None;
        }
    }

    /// When the latest list will be accepted, if it stays confirmed.
    pub fn certain_at(&self) -> Option<Duration> {
        self.doubted.as_ref().map(|(_, since)| *since + self.rule.empty_grace)
    }

    /// The accepted list; `None` until there is one.
    pub const fn list(&self) -> Option<&ServiceList> {
        self.list.as_ref()
    }

    /// Whether the store has confirmed any list since the agent started.
    pub const fn has_answer(&self) -> bool {
        self.answered
    }

    /// Why the latest list is ignored; `None` if it was accepted.
    pub const fn why(&self) -> Option<HoldReason> {
        self.why
    }

    fn may_have_been_full(&self) -> bool {
        self.list.as_ref().map_or(self.full_before, |list| !list.is_empty())
    }
}

/// The latest instances, and those earlier ones that they do not replace.
fn widened(earlier: &ServiceList, latest: &ServiceList) -> ServiceList {
    let is_missing = is_missing_from(latest.iter());
    let mut all: Vec<Service> =
        earlier.iter().filter(|instance| is_missing(instance)).chain(latest.iter()).cloned().collect();

    // The earlier order stays, so that a file does not change with each instance that returns.
    let places: HashMap<_, usize> = earlier.iter().map(Service::identity).zip(0..).collect();
    all.sort_by_key(|instance| places.get(&instance.identity()).copied().unwrap_or(usize::MAX));
    all.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULE: Rule = Rule { min_instances: 0, empty_grace: Duration::from_secs(30) };

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn web(port: u16) -> Service {
        Service::new("web", "h", port).unwrap().with_id(&port.to_string()).unwrap()
    }

    fn count(held: &LastGoodList) -> Option<usize> {
        held.list().map(ServiceList::len)
    }

    #[test]
    fn failed_read_keeps_the_list() {
        let mut held = LastGoodList::new(RULE, false);
        held.update(at(0), None);
        assert_eq!((count(&held), held.why()), (None, Some(HoldReason::Unconfirmed)));
        held.update(at(1), Some(&vec![web(1)].into()));
        held.update(at(2), None);
        assert_eq!((count(&held), held.why()), (Some(1), Some(HoldReason::Unconfirmed)));
        held.tick(at(10_000));
        assert_eq!(count(&held), Some(1));
    }

    #[test]
    fn an_empty_list_counts_after_its_grace_without_a_break() {
        let mut held = LastGoodList::new(RULE, false);
        held.update(at(0), Some(&vec![web(1)].into()));
        held.update(at(10), Some(&vec![].into()));
        assert_eq!(held.certain_at(), Some(at(40)));
        held.update(at(39), Some(&vec![].into()));
        assert_eq!((count(&held), held.why()), (Some(1), Some(HoldReason::Empty)));
        // An interruption restarts the grace period.
        held.update(at(39), None);
        held.tick(at(50));
        held.update(at(50), Some(&vec![].into()));
        held.tick(at(79));
        assert_eq!(count(&held), Some(1));
        held.tick(at(80));
        assert_eq!((count(&held), held.why(), held.certain_at()), (Some(0), None, None));
        held.update(at(81), Some(&vec![].into()));
        assert_eq!((count(&held), held.why()), (Some(0), None));
    }

    #[test]
    fn after_an_outage_instances_are_only_added_until_the_grace_has_passed() {
        let mut held = LastGoodList::new(RULE, false);
        held.update(at(0), Some(&vec![web(1), web(2), web(3)].into()));
        held.update(at(1), None);

        let moved = Service { port: 30, ..web(3) };
        let renamed = Service { port: 2, ..web(20) };
        let latest = ServiceList::from(vec![web(4), moved.clone(), renamed.clone()]);
        held.update(at(10), Some(&latest));
        held.tick(at(39));
        assert_eq!(held.list(), Some(&vec![web(1), moved, web(4), renamed].into()));
        assert_eq!((held.why(), held.certain_at()), (Some(HoldReason::Partial), Some(at(40))));

        held.tick(at(40));
        assert_eq!((held.list().unwrap(), held.why()), (&latest, None));
        held.update(at(41), Some(&vec![web(4)].into()));
        assert_eq!(count(&held), Some(1));
    }

    #[test]
    fn an_outage_counts_even_if_no_update_saw_it() {
        let remembering = LastGoodList::remembering(RULE, vec![web(1), web(2)].into());
        for (mut held, expected) in [(remembering, Some(2)), (LastGoodList::new(RULE, true), None)] {
            held.count_outages(0);
            held.count_outages(1);
            held.update(at(0), Some(&vec![web(1)].into()));
            assert_eq!((count(&held), held.why()), (expected, Some(HoldReason::Partial)));

            held.tick(at(30));
            assert_eq!(count(&held), Some(1));
        }
    }

    #[test]
    fn first_list_may_be_empty_unless_a_previous_run_had_instances() {
        let mut fresh = LastGoodList::new(RULE, false);
        fresh.update(at(0), Some(&vec![].into()));
        assert_eq!(count(&fresh), Some(0));
        let mut again = LastGoodList::new(RULE, true);
        again.update(at(0), Some(&vec![].into()));
        assert_eq!(count(&again), None);
        again.tick(at(30));
        assert_eq!(count(&again), Some(0));
    }

    #[test]
    fn a_remembered_list_counts_until_a_better_one_comes() {
        let mut held = LastGoodList::remembering(Rule { min_instances: 1, ..RULE }, vec![web(1)].into());
        assert_eq!(
            (count(&held), held.why(), held.has_answer()),
            (Some(1), Some(HoldReason::Unconfirmed), false)
        );
        held.update(at(0), Some(&vec![].into()));
        held.tick(at(10_000));
        assert_eq!((count(&held), held.why(), held.has_answer()), (Some(1), Some(HoldReason::Few), true));
        held.set_rule(RULE);
        held.update(at(10_000), Some(&vec![].into()));
        held.tick(at(10_030));
        assert_eq!(count(&held), Some(0));
    }

    #[test]
    fn list_below_min_instances_is_never_accepted() {
        let mut held = LastGoodList::new(Rule { min_instances: 2, ..RULE }, false);
        held.update(at(0), Some(&vec![web(1)].into()));
        assert_eq!((count(&held), held.why()), (None, Some(HoldReason::Few)));
        held.update(at(1), Some(&vec![web(1), web(2)].into()));
        held.update(at(2), Some(&vec![web(1)].into()));
        held.update(at(3), Some(&vec![].into()));
        held.tick(at(10_000));
        assert_eq!((count(&held), held.why()), (Some(2), Some(HoldReason::Few)));
    }
}
