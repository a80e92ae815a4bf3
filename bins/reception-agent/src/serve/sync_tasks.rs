//! Runs the tasks of `[[render]]` and `[[spawn]]`, and watches the lists that they need.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use daemon::drain::Drain;
use daemon::lifecycle::Lifecycle;
use daemon::readiness::Readiness;
use daemon::state_dir::{StateDir, StateDirError};
use reception::backend::Names;
use reception::{Filter, Name, Snapshot, View as ListView};
use tokio::sync::{Semaphore, watch};
use tokio::task::{AbortHandle, JoinError, JoinSet};
use tokio::time::Instant;

use super::watched_leaders::WatchedLeaders;
use super::watched_lists::{ListHandle, WatchedLists};
use crate::render::{self, RenderSpec};
use crate::service_views::{self, ServiceSelection, ServiceView};
use crate::spawn::{self, SpawnSpec};
use crate::task_set::TaskSet;
use crate::unknown_service::MissingServices;

/// Maximum number of concurrent initial reads. Without a limit they would all time out together.
const FIRST_READS: usize = 32;
/// How long an initial read may hold its permit.
const FIRST_READ: Duration = Duration::from_secs(10);
/// How long to wait for more updates, to publish them as one batch.
const GATHER: Duration = Duration::from_millis(20);

/// The tasks that keep files and proxies up to date.
pub struct SyncTasks {
    files: TaskSet<RenderSpec>,
    proxies: TaskSet<(SpawnSpec, SharedStateDir)>,
    selections: watch::Sender<Selections>,
    dir: PathBuf,
    state_dir: Option<SharedStateDir>,
    readiness: Readiness,
    counters: render::Counters,
}

/// What the files and proxies need to have watched.
#[derive(Clone, Debug, Default)]
struct Selections {
    services: Vec<ServiceSelection>,
    elections: BTreeSet<String>,
}

/// The state directory for proxy nodes. There is only one, so all values compare equal.
#[derive(Clone, Debug)]
struct SharedStateDir(Arc<StateDir>);

impl PartialEq for SharedStateDir {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl SyncTasks {
    /// Starts without file or proxy tasks. Must be called within a tokio runtime.
    pub fn start(lists: &WatchedLists, dir: PathBuf, lifecycle: &Lifecycle) -> Self {
        let (selections, selected) = watch::channel(Selections::default());
        let (publisher, views) = watch::channel(Arc::default());
        tokio::spawn(follow(lists.clone(), selected, publisher));
        let (files, proxies) = (render::Counters::default(), spawn::Counters::default());
        lifecycle.metrics.register(|registry| {
            let registry = registry.sub_registry_with_prefix("reception_agent");
            files.register(registry);
            proxies.register(registry);
        });
        let (file_views, counters) = (views.clone(), files.clone());
        let readers = render::SharedReaders::default();
        let keep = move |spec: RenderSpec, stop| {
            // Before the task runs, so that `/readyz` never calls the file up to date too early.
            files.of(&spec.path).set_problem(Some(render::run::NOT_WRITTEN));
            render::run(spec, file_views.clone(), files.clone(), readers.clone(), stop)
        };
        let lead = move |(spec, SharedStateDir(dir)), stop| {
            spawn::run(spec, views.clone(), dir, proxies.clone(), stop)
        };
        let readiness = lifecycle.readiness.clone();
        Self {
            files: TaskSet::new(keep, same_file),
            proxies: TaskSet::new(lead, same_proxy),
            selections,
            dir,
            state_dir: None,
            readiness,
            counters,
        }
    }

    /// Starts and stops tasks to match these specs.
    ///
    /// # Errors
    /// If the state directory cannot be opened. Nothing is changed in that case.
    pub fn apply(&mut self, files: Vec<RenderSpec>, proxies: Vec<SpawnSpec>) -> Result<(), StateDirError> {
        if !proxies.is_empty() && self.state_dir.is_none() {
            let dir = StateDir::open(&self.dir)?;
            spawn::check_format(&dir)?;
            self.state_dir = Some(SharedStateDir(Arc::new(dir)));
        }
        let of_files = files.iter().map(|spec| spec.rule.selection.clone());
        let of_proxies = proxies.iter().map(|spec| ServiceSelection::Named(vec![spec.service.clone()]));
        let elections = files.iter().flat_map(|spec| spec.rule.elections.iter().cloned()).collect();
        self.selections
            .send_replace(Selections { services: of_files.chain(of_proxies).collect(), elections });
        if !files.is_empty() {
            self.counters.report_to(self.readiness.condition("files", false));
        }
        self.files.apply(files);
        let state_dir = self.state_dir.iter().cycle().cloned();
        self.proxies.apply(proxies.into_iter().zip(state_dir).collect());
        Ok(())
    }

    /// Stops all tasks and waits for them, or until `drain` expires.
    pub async fn end(self, drain: &Drain) {
        tokio::join!(self.files.end(drain), self.proxies.end(drain));
    }
}

/// Watches the selected services, which a reload can change. Ends when [`SyncTasks`] is dropped.
async fn follow(
    lists: WatchedLists,
    mut selections: watch::Receiver<Selections>,
    publisher: watch::Sender<Arc<service_views::ServiceViews>>,
) {
    let mut leaders = WatchedLeaders::new(lists.client().clone());
    let mut subscriptions = Subscriptions::new(lists);
    let mut all = selections.borrow_and_update().clone();
    let mut names: Option<ListHandle<Names>> = None;
    let mut known: Option<ListView<Names>> = None;
    let mut others = true;
    let (begin, mut missing) = (Instant::now(), MissingServices::default());
    loop {
        if others {
            if all.services.is_empty() {
                (names, known) = (None, None);
            } else {
                names.get_or_insert_with(|| subscriptions.lists.names());
            }
            subscriptions.pin(&selected_names(&all.services, known.as_ref()));
            leaders.select(&all.elections);
            others = false;
        }
        subscriptions.update_names(known.as_ref());
        subscriptions.now.leaders = leaders.views();
        subscriptions.now.outages = subscriptions.lists.client().outages().borrow().count;
        missing
            .update(begin.elapsed(), &names_of(&all.services), &subscriptions.now)
            .iter()
            .for_each(|what| tracing::warn!("{what}"));
        let look = missing.due().map(|due| begin + due);
        publisher.send_replace(Arc::new(subscriptions.now.clone()));
        tokio::select! {
            changed = selections.changed() => {
                if changed.is_err() {
                    return;
                }
                all = selections.borrow_and_update().clone();
                others = true;
            }
            () = leaders.changed() => {}
            view = next_names(&mut names) => {
                others = known.as_ref().is_none_or(|known| known.value != view.value);
                known = Some(view);
            }
            () = tokio::time::sleep_until(look.unwrap_or(begin)), if look.is_some() && subscriptions.now.names.is_some() => {}
            Some(update) = subscriptions.updates.join_next() => {
                subscriptions.apply(update);
                // An event that affects all lists arrives as one update per list. Publish them together.
                tokio::time::sleep(GATHER).await;
                while let Some(update) = subscriptions.updates.try_join_next() {
                    subscriptions.apply(update);
                }
            }
        }
    }
}

struct Subscriptions {
    lists: WatchedLists,
    now: service_views::ServiceViews,
    by_name: BTreeMap<Name, Subscription>,
    updates: JoinSet<ListUpdate>,
    generation: u64,
    /// Permits for initial reads.
    first_reads: Arc<Semaphore>,
}

/// A list that is watched, or is about to be.
struct Subscription {
    /// Generation number that identifies this subscription's updates.
    number: u64,
    /// The task that waits for the next update.
    task: AbortHandle,
    with_address: Filter,
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct ListUpdate {
    name: Name,
    number: u64,
    handle: ListHandle<Snapshot>,
    view: Option<ListView<Snapshot>>,
}

impl Subscriptions {
    fn new(lists: WatchedLists) -> Self {
        Self {
            lists,
            now: service_views::ServiceViews::default(),
            by_name: BTreeMap::new(),
            updates: JoinSet::new(),
            generation: 0,
            first_reads: Arc::new(Semaphore::new(FIRST_READS)),
        }
    }

    /// Watches exactly these lists.
    fn pin(&mut self, names: &BTreeSet<Name>) {
        self.by_name.retain(|name, _| names.contains(name));
        let kept: BTreeSet<&str> = names.iter().map(Name::as_str).collect();
        self.now.services.retain(|name, _| kept.contains(name.as_str()));
        for name in names.iter().filter(|name| !self.by_name.contains_key(name)).cloned().collect::<Vec<_>>()
        {
            self.generation += 1;
            let (number, lists, permits) = (self.generation, self.lists.clone(), self.first_reads.clone());
            let of = name.clone();
            let task = self.updates.spawn(async move {
                let permit = permits.acquire_owned().await;
                let mut handle = lists.pin(&of);
                // A list that cannot be read does not delay the others.
                let first = tokio::time::timeout(FIRST_READ, handle.watcher.next()).await;
                drop(permit);
                let view = match first {
                    Ok(view) => view,
                    Err(_) => handle.watcher.next().await,
                };
                ListUpdate { name: of, number, handle, view }
            });
            self.by_name.insert(name, Subscription { number, task, with_address: Filter::default() });
        }
    }

    fn update_names(&mut self, known: Option<&ListView<Names>>) {
        let certain = known.filter(|names| !names.is_stale()).map(|known| &known.value.names);
        let same = match (&self.now.names, certain) {
            (Some(published), Some(names)) => {
                published.iter().map(String::as_str).eq(names.iter().map(Name::as_str))
            }
            (published, names) => published.is_none() && names.is_none(),
        };
        if !same {
            self.now.names = certain.map(|names| Arc::new(names.iter().map(ToString::to_string).collect()));
        }
    }

    fn apply(&mut self, update: Result<ListUpdate, JoinError>) {
        // Ignore updates for lists that are no longer watched.
        let Ok(ListUpdate { name, number, mut handle, view: Some(view) }) = update else { return };
        let Some(pin) = self.by_name.get_mut(&name).filter(|pin| pin.number == number) else { return };
        let instances = pin.with_address.apply(&view.value.instances, service_views::has_address);
        let newest = ServiceView { instances: instances.into(), confirmed: !view.is_stale() };
        self.now.services.insert(name.to_string(), Arc::new(newest));
        pin.task = self.updates.spawn(async move {
            let view = handle.watcher.next().await;
            ListUpdate { name, number, handle, view }
        });
    }
}

fn same_file(old: &RenderSpec, new: &RenderSpec) -> bool {
    old.path == new.path
}

fn same_proxy((old, _): &(SpawnSpec, SharedStateDir), (new, _): &(SpawnSpec, SharedStateDir)) -> bool {
    old.api == new.api
}

/// The services that are selected by name.
fn names_of(selections: &[ServiceSelection]) -> BTreeSet<&str> {
    let named = selections.iter().filter_map(|selection| {
        if let ServiceSelection::Named(names) = selection { Some(names) } else { None }
    });
    named.flatten().map(String::as_str).collect()
}

/// The names of all selected services.
fn selected_names(selections: &[ServiceSelection], known: Option<&ListView<Names>>) -> BTreeSet<Name> {
    let mut names = BTreeSet::new();
    for one in selections {
        match one {
            ServiceSelection::All => {
                names.extend(known.iter().flat_map(|known| known.value.names.iter().cloned()))
            }
            // The names were validated with the configuration.
            ServiceSelection::Named(named) => {
                names.extend(named.iter().filter_map(|name| Name::new(name).ok()))
            }
        }
    }
    names
}

async fn next_names(names: &mut Option<ListHandle<Names>>) -> ListView<Names> {
    if let Some(handle) = names
        && let Some(view) = handle.watcher.next().await
    {
        return view;
    }
    std::future::pending().await
}
