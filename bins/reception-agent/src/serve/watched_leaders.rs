//! Watches the leaders of the elections that templates use.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::select_all;
use reception::backend::Leader;
use reception::{Client, Name, Watcher};

use crate::service_views::ServiceView;

/// A watch for each election, by its name.
pub(super) struct WatchedLeaders {
    client: Client,
    watchers: BTreeMap<String, Watcher<Option<Leader>>>,
}

impl WatchedLeaders {
    /// Watches none yet.
    pub(super) fn new(client: Client) -> Self {
        Self { client, watchers: BTreeMap::new() }
    }

    /// Watches exactly these elections.
    pub(super) fn select(&mut self, elections: &BTreeSet<String>) {
        self.watchers.retain(|name, _| elections.contains(name));

        // The names were validated with the configuration.
        for name in elections.iter().filter_map(|name| Name::new(name).ok()) {
            self.watchers.entry(name.to_string()).or_insert_with(|| self.client.leader_watcher(&name));
        }
    }

    /// The elections that have been read.
    pub(super) fn views(&self) -> BTreeMap<String, ServiceView> {
        let view = |(name, watcher): (&String, &Watcher<Option<Leader>>)| {
            let view = watcher.latest().ok()?;
            Some((name.clone(), ServiceView::of_leader((*view.value).clone(), !view.is_stale())))
        };
        self.watchers.iter().filter_map(view).collect()
    }

    /// Waits until one of the views has changed. Cancel safe.
    pub(super) async fn changed(&mut self) {
        let changes: Vec<_> = self.watchers.values_mut().map(|watcher| Box::pin(watcher.next())).collect();
        if changes.is_empty() || select_all(changes).await.0.is_none() {
            std::future::pending::<()>().await;
        }
    }
}
