//! Tells who owns the files of units on this machine. A service such as PostgreSQL changes to its user by itself, so
//! its unit does not say, and it fails on a machine where that user has another id.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;

use service_needs::{AccountKind, DYNAMIC_IDS, Use};

use super::usage::tell;
use crate::copy::DATA;
use crate::run::state::board::Observations;
use crate::run::state::node::Node;

const LOOK_EVERY: Duration = Duration::from_secs(5);
/// The owners of a service's files show near the top of its directories.
const MOST_ENTRIES: usize = 100;
const MOST_OWNERS: usize = 32;

pub(crate) async fn keep_looking(node: Arc<Node>) {
    if !matches!(node.run.service, managed_service::Service::Units(_)) {
        return;
    }

    let section = node.board.section();
    loop {
        let looker = node.clone();
        let owners = threads::blocking(move || owners(&looker)).await;
        section.publish(Observations { owners, ..Observations::default() });
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

fn owners(node: &Node) -> Vec<(u32, Option<String>)> {
    let ids = ids_in_copy(node);
    let users = ids.iter().filter(|(kind, id)| *kind == AccountKind::User && !DYNAMIC_IDS.contains(id));
    let owners = users.take(MOST_OWNERS).map(|(kind, id)| (*id, kind.name_of(*id))).collect();

    // Only where the service runs do these ids mean the right accounts.
    if node.service().is_some() {
        tell(node, Use::Ids(ids));
    }
    owners
}

fn ids_in_copy(node: &Node) -> BTreeSet<(AccountKind, u32)> {
    let layout = node.layout();
    let data = node.copy.path().join(DATA);

    let mut ids = BTreeSet::new();
    for top in
        layout.places().iter().filter_map(|place| layout.in_copy(place)).map(|in_copy| data.join(in_copy))
    {
        let entries =
            top.read_dir().into_iter().flatten().flatten().take(MOST_ENTRIES).map(|entry| entry.metadata());
        for file in entries.chain([top.metadata()]).flatten() {
            ids.extend([(AccountKind::User, file.uid()), (AccountKind::Group, file.gid())]);
        }
    }
    ids
}
