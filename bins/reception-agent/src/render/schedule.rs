//! Decides when to render a file and when to notify its readers. Pure: time is an argument.
//!
//! A file is rendered from a snapshot, which holds the [`LastGoodList`] of each service. The first snapshot
//! needs a list for every service, from the store or saved by the previous run. If all services are selected,
//! one that appears later, or never had enough instances, is added once its list is accepted. Changes are
//! debounced, up to a maximum delay. Then the file is written and, if it changed, its readers are notified.
//! Both steps are retried with a back-off.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use common::Backoff;
use reception::{Service, ServiceList, Tag};

use crate::last_good_list::{self, HoldReason, LastGoodList};
use crate::service_views::{ServiceSelection, ServiceViews, TagFilter};

/// The longest pause before a retry.
const LONGEST_WAIT: Duration = Duration::from_secs(30);

/// The data of a file: the instances of each service, and the leader of each election as a list of at most one.
pub type ServicesSnapshot = BTreeMap<String, ServiceList>;

/// A leader that is gone must not stay in the file, because it no longer has the right to lead.
const LEADER_RULE: last_good_list::Rule =
    last_good_list::Rule { min_instances: 0, empty_grace: Duration::ZERO };

/// The key of an election in a snapshot. No service has it, because their names have no slash.
fn leader_key(election: &str) -> String {
    format!("{election}/leader")
}

/// The name of the election, if this key of a snapshot is one.
pub fn election_of(key: &str) -> Option<&str> {
    key.strip_suffix("/leader")
}

/// Which services a file contains, and when it is rendered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RenderRule {
    /// The services to include.
    pub selection: ServiceSelection,
    /// Only their instances that have all of these tags.
    pub tags: Vec<Tag>,
    /// The elections to include.
    pub elections: Vec<String>,
    /// When an empty or shorter list replaces the last good one.
    pub held: last_good_list::Rule,
    /// How long the snapshot must stay unchanged before it is rendered.
    pub debounce: Duration,
    /// How long rendering can be delayed by further changes.
    pub debounce_max: Duration,
}

impl RenderRule {
    /// What follows the name of a service in a message: the tags, if any are required.
    pub fn with_tags(&self) -> String {
        if self.tags.is_empty() {
            String::new()
        } else {
            format!(" with {}", crate::tags::describe(&self.tags))
        }
    }
}

/// State of the file when the agent started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PreviousFile {
    /// The file exists and is not empty.
    pub full: bool,
    /// It was written, and its readers were not notified.
    pub unnotified: bool,
    /// The saved lists, if any.
    pub snapshot: Option<ServicesSnapshot>,
}

/// An action that is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Render this snapshot, write the file if it differs, then call [`RenderSchedule::rendered`].
    Render(ServicesSnapshot),
    /// Notify the file's readers, then call [`RenderSchedule::notified`].
    Notify,
}

/// Result of rendering.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RenderOutcome {
    /// The file was written.
    Written,
    /// The file already had this content.
    Same,
    /// This snapshot cannot be rendered: wait for another one.
    Refused,
    /// It could not be written, or its check failed: retry later.
    Failed,
}

/// The schedule of one file.
#[derive(Debug)]
pub struct RenderSchedule {
    rule: RenderRule,
    tag_filter: TagFilter,
    before: PreviousFile,
    services: BTreeMap<String, LastGoodList>,
    /// By their keys in a snapshot.
    leaders: BTreeMap<String, LastGoodList>,
    /// The service names that the store lists.
    listed: BTreeSet<String>,
    names_known: bool,
    /// Since when the store has reported no services at all. Only used for the first snapshot.
    none_since: Option<Duration>,
    /// Deadline for lists from the store, after which saved ones are used instead.
    reads_until: Option<Duration>,
    /// The last snapshot could not be rendered.
    refused: bool,
    /// The first snapshot was complete.
    begun: bool,
    /// The latest snapshot.
    snapshot: Option<ServicesSnapshot>,
    /// The snapshot that is in the file, or that could not be rendered.
    applied: Option<ServicesSnapshot>,
    /// When `snapshot` first differed from `applied`, and when it changed last.
    changed: Option<(Duration, Duration)>,
    write_again: Option<Duration>,
    write_backoff: Backoff,
    notify_at: Option<Duration>,
    notify_backoff: Backoff,
}

impl RenderSchedule {
    /// A schedule that has no list from the store yet.
    pub fn new(rule: RenderRule, before: PreviousFile, now: Duration) -> Self {
        let held = |name: &String| match before.snapshot.as_ref().and_then(|lists| lists.get(name)) {
            Some(list) => LastGoodList::remembering(rule.held, list.clone()),
            None => LastGoodList::new(rule.held, before.full),
        };
        // If all services are selected, one that the store no longer lists is removed after the grace period.
        let gone = last_good_list::Rule { min_instances: 0, ..rule.held };
        let services = match &rule.selection {
            ServiceSelection::All => before
                .snapshot
                .iter()
                .flatten()
                .filter(|(key, _)| election_of(key).is_none())
                .map(|(name, list)| (name.clone(), LastGoodList::remembering(gone, list.clone())))
                .collect(),
            ServiceSelection::Named(names) => names.iter().map(|name| (name.clone(), held(name))).collect(),
        };
        let leader = |key: String| match before.snapshot.as_ref().and_then(|lists| lists.get(&key)) {
            Some(list) => (key, LastGoodList::remembering(LEADER_RULE, list.clone())),
            None => (key, LastGoodList::new(LEADER_RULE, false)),
        };

        Self {
            tag_filter: TagFilter::new(&rule.tags),
            services,
            leaders: rule.elections.iter().map(|name| leader(leader_key(name))).collect(),
            listed: BTreeSet::new(),
            names_known: false,
            none_since: None,
            reads_until: before.snapshot.is_some().then(|| now + rule.held.empty_grace),
            refused: false,
            begun: false,
            snapshot: None,
            applied: None,
            changed: None,
            write_again: None,
            write_backoff: Backoff::up_to(LONGEST_WAIT),
            notify_at: before.unnotified.then_some(now + rule.debounce),
            notify_backoff: Backoff::up_to(LONGEST_WAIT),
            rule,
            before,
        }
    }

    /// Records the latest views. `now` must be monotonic.
    pub fn update(&mut self, now: Duration, views: &ServiceViews) {
        for (key, held) in &mut self.leaders {
            held.update(now, election_of(key).and_then(|name| views.leaders.get(name)?.certain()));
        }

        let views = &*self.tag_filter.apply(views);
        if self.rule.selection == ServiceSelection::All {
            self.update_names(now, views);
        }
        let names = views.names.as_ref().filter(|_| self.rule.selection == ServiceSelection::All);
        let empty = ServiceList::default();
        for (name, held) in &mut self.services {
            let gone = names.is_some_and(|names| !names.contains(name));
            held.count_outages(views.outages);
            held.update(now, if gone { Some(&empty) } else { views.certain(name) });
        }
        self.tick(now);
    }

    fn update_names(&mut self, now: Duration, views: &ServiceViews) {
        let none_since = self.none_since.take();
        let Some(names) = &views.names else { return };
        self.names_known = true;
        self.listed.clone_from(names.as_ref());
        if self.listed.is_empty() {
            self.none_since = Some(none_since.unwrap_or(now));
        }
        let may_be_full = self.has_unknown_lists();
        for name in &self.listed {
            match self.services.get_mut(name) {
                Some(held) => held.set_rule(self.rule.held),
                None => {
                    let held = LastGoodList::new(self.rule.held, may_be_full);
                    self.services.insert(name.clone(), held);
                }
            }
        }
    }

    /// The services, and then the elections.
    fn lists(&self) -> impl Iterator<Item = (&String, &LastGoodList)> {
        self.services.iter().chain(&self.leaders)
    }

    /// Whether the existing file may contain services for which there are no saved lists.
    fn has_unknown_lists(&self) -> bool {
        self.before.full && self.before.snapshot.is_none() && !self.begun
    }

    /// Applies expired deadlines and rebuilds the snapshot.
    pub fn tick(&mut self, now: Duration) {
        self.services.values_mut().for_each(|held| held.tick(now));
        if self.rule.selection == ServiceSelection::All {
            let listed = &self.listed;
            self.services.retain(|name, held| {
                listed.contains(name) || held.list().is_some_and(|list| !list.is_empty())
            });
        }
        self.reads_until = self.reads_until.filter(|until| *until > now && !self.begun);
        self.begun = self.begun || self.is_whole(now);
        if !self.begun {
            return;
        }
        let lists = self.lists().filter_map(|(name, held)| Some((name.clone(), held.list()?.clone())));
        let snapshot: ServicesSnapshot = lists.collect();
        if self.applied.as_ref() == Some(&snapshot) {
            self.changed = None;
        } else if self.snapshot.as_ref() != Some(&snapshot) || self.changed.is_none() {
            // The previous snapshot's failure may not apply to this one, so skip the back-off.
            self.write_again = None;
            self.changed = Some((self.changed.map_or(now, |(first, _)| first), now));
        }
        self.snapshot = Some(snapshot);
    }

    /// Whether every service that the first snapshot needs has a list.
    fn is_whole(&self, now: Duration) -> bool {
        let named = match self.rule.selection {
            ServiceSelection::Named(_) => !self.before.full || self.knows_a_service(),
            ServiceSelection::All if self.listed.is_empty() && self.before.full => {
                self.none_at().is_some_and(|at| at <= now)
            }
            ServiceSelection::All => self.names_known,
        };
        let late = self.reads_until.is_none();
        let may_join_later = self.rule.selection == ServiceSelection::All && !self.has_unknown_lists();
        named
            && !self.are_tags_in_doubt()
            && self.lists().all(|(_, held)| match held.list() {
                Some(_) => held.has_answer() || late,
                None => held.has_answer() && may_join_later,
            })
    }

    /// Whether any service has instances or a saved list. If not, the names are probably misspelt.
    fn knows_a_service(&self) -> bool {
        let is_saved = |name| self.before.snapshot.as_ref().is_some_and(|lists| lists.contains_key(name));
        let has_instances = |held: &LastGoodList| held.list().is_some_and(|list| !list.is_empty());
        self.lists().any(|(name, held)| is_saved(name) || has_instances(held))
    }

    /// Whether the file would lose instances to tags that no instance has or had. They are probably misspelt.
    fn are_tags_in_doubt(&self) -> bool {
        if self.rule.tags.is_empty() || !self.before.full {
            return false;
        }

        let saved_lists = self.before.snapshot.iter().flatten().filter(|(key, _)| election_of(key).is_none());
        let saved: Vec<&Service> = saved_lists.flat_map(|(_, list)| list.iter()).collect();
        let has_nothing_to_lose = self.before.snapshot.is_some() && saved.is_empty();

        let current = self.services.values().filter_map(LastGoodList::list).flat_map(ServiceList::iter);
        let is_any_tagged = current.chain(saved).any(|instance| instance.has_tags(&self.rule.tags));
        !has_nothing_to_lose && !is_any_tagged
    }

    fn none_at(&self) -> Option<Duration> {
        self.none_since
            .filter(|_| !self.begun && !self.are_tags_in_doubt())
            .map(|since| since + self.rule.held.empty_grace)
    }

    fn render_at(&self) -> Option<Duration> {
        let (first, last) = self.changed?;
        let quiet = (last + self.rule.debounce).min(first + self.rule.debounce_max);
        Some(self.write_again.map_or(quiet, |again| again.max(quiet)))
    }

    /// The deadline for the next call of [`Self::tick`] and [`Self::due_action`].
    pub fn next(&self) -> Option<Duration> {
        let graces = self.services.values().filter_map(LastGoodList::certain_at);
        let others = [self.none_at(), self.reads_until, self.render_at(), self.notify_at];
        graces.chain(others.into_iter().flatten()).min()
    }

    /// The action that is due. Perform it and report its result before calling this again.
    pub fn due_action(&self, now: Duration) -> Option<Action> {
        if self.render_at().is_some_and(|at| at <= now) {
            return self.snapshot.clone().map(Action::Render);
        }
        self.notify_at.is_some_and(|at| at <= now).then_some(Action::Notify)
    }

    /// Reports the result of the last [`Action::Render`].
    pub fn rendered(&mut self, now: Duration, outcome: RenderOutcome) {
        if outcome == RenderOutcome::Failed {
            self.write_again = Some(now + self.write_backoff.next(1.0));
            return;
        }
        self.write_backoff.reset();
        self.write_again = None;
        self.changed = None;
        self.applied = self.snapshot.clone();
        self.refused = outcome == RenderOutcome::Refused;
        if outcome == RenderOutcome::Written {
            self.file_written(now);
        }
    }

    /// Schedules a notification after the file was written.
    pub fn file_written(&mut self, now: Duration) {
        self.notify_backoff.reset();
        self.notify_at = Some(now);
    }

    /// Reports whether the readers were notified.
    pub fn notified(&mut self, now: Duration, worked: bool) {
        self.notify_at = if worked { None } else { Some(now + self.notify_backoff.next(1.0)) };
    }

    /// Schedules a new rendering after an external change that could not be undone.
    pub fn file_changed(&mut self, now: Duration) {
        self.applied = None;
        self.tick(now);
    }

    /// The services whose latest list is ignored.
    pub fn held(&self) -> BTreeMap<&str, HoldReason> {
        self.lists().filter_map(|(name, held)| Some((name.as_str(), held.why()?))).collect()
    }

    /// The services that have instances in the file, and none in the next snapshot.
    pub fn emptied(&self) -> Vec<&str> {
        let (Some(old), Some(new)) = (&self.applied, &self.snapshot) else { return Vec::new() };
        let gone = |name: &String| new.get(name).is_none_or(|list| list.is_empty());
        old.iter()
            .filter(|(name, list)| !list.is_empty() && gone(name) && election_of(name).is_none())
            .map(|(name, _)| name.as_str())
            .collect()
    }

    /// Whether the first snapshot was complete. Nothing is rendered until then.
    pub const fn has_begun(&self) -> bool {
        self.begun
    }

    /// The services without a good list that has instances.
    pub fn lacking(&self) -> Vec<&str> {
        let lacks = |held: &LastGoodList| held.list().is_none_or(ServiceList::is_empty) || !held.has_answer();
        self.lists().filter(|(_, held)| lacks(held)).map(|(name, _)| name.as_str()).collect()
    }

    /// Whether a change waits for its first attempt to be written.
    pub const fn is_about_to_write(&self) -> bool {
        self.changed.is_some() && self.write_again.is_none()
    }

    /// Whether the file or its readers are not up to date.
    pub const fn is_behind(&self) -> bool {
        self.changed.is_some() || self.notify_at.is_some() || self.refused
    }
}

#[cfg(test)]
mod tests;
