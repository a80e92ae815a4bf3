//! Lists: the nodes under a name, and a cache of the values that were read before.

use std::collections::HashMap;

use zookeeper_client::{Client, MultiReadResult, Stat};

use super::node::{NodeName, unescaped};
use super::session::Sessions;
use crate::backend::indexed_list;
use crate::error::Error;
use crate::record;
use crate::service::{Instance, Name, Service, Snapshot};

/// Values per request: 64 KiB each at most, some hundred bytes in general.
const AT_ONCE: usize = 200;
/// Maximum number of times that a list which changes while it is read is read again.
const READINGS: u32 = 10;

/// The parsed value of a node.
#[derive(Debug)]
struct NodeValue {
    sequence: i64,
    created: u64,
    /// None for a value that is no record's.
    service: Option<Service>,
    /// The value is not an instance, or may not be read.
    unreadable: bool,
}

/// Which of several nodes with one id are listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DuplicateIds {
    /// The newest: a process that was restarted, before the session of the dead one is over.
    Newest,
    /// All: in an election the oldest leads until its session is over, even if another one has its id.
    All,
}

/// The records of a name, by their nodes.
#[derive(Debug)]
pub(super) struct Records {
    name: Name,
    path: String,
    /// Nodes of other tools count as well, as they do not in an election.
    others: bool,
    values: HashMap<String, NodeValue>,
}

impl Records {
    pub(super) fn new(name: &Name, path: &str, duplicates: DuplicateIds) -> Self {
        let others = duplicates == DuplicateIds::Newest;
        Self { name: name.clone(), path: path.to_owned(), others, values: HashMap::new() }
    }

    fn counts(&self, node: &str) -> bool {
        self.others || NodeName::parse(node).is_some()
    }

    /// Forgets all.
    pub(super) fn clear(&mut self) {
        self.values.clear();
    }

    /// Reads which nodes there are, those of the `changed` paths, and those that are not known yet. The first two go out together, so that one node
    /// that came or changed costs one round trip, however long the list is.
    pub(super) async fn read(
        &mut self,
        sessions: &Sessions,
        client: &Client,
        changed: &[String],
    ) -> Result<(), Error> {
        let mut changed: Vec<&str> =
            changed.iter().filter_map(|path| Some(path.rsplit_once('/')?.1)).collect();
        changed.sort_unstable();
        changed.dedup();
        for node in &changed {
            self.values.remove(*node);
        }
        // Read together with the list, and after it on the same connection: a listed node that cannot be read was deleted in between.
        changed.retain(|node| self.counts(node));
        changed.truncate(AT_ONCE);
        for _ in 0..READINGS {
            let (mut nodes, answers) = tokio::try_join!(
                biased;
                entries(sessions, client, &self.path),
                values(sessions, client, &self.path, &changed),
            )?;
            nodes.retain(|node| self.counts(node));
            self.learn(&changed, answers);
            changed.clear();
            self.values.retain(|node, _| nodes.contains(node));
            let known = |node: &&str| self.values.contains_key(*node);
            let new: Vec<&str> = nodes.iter().map(String::as_str).filter(|node| !known(node)).collect();
            let mut whole = true;
            for some in new.chunks(AT_ONCE) {
                let answers = values(sessions, client, &self.path, some).await?;
                whole &= self.learn(some, answers);
            }
            if whole {
                break;
            }
        }
        if self.others {
            let unreadable = self.values.iter().filter(|(_, value)| value.unreadable);
            sessions
                .unreadable
                .set(&self.name, &unreadable.map(|(node, _)| node.clone()).collect::<Vec<_>>());
        }
        Ok(())
    }

    /// Stores the values of these nodes; false when one is gone, so that the list has to be read again.
    fn learn(&mut self, nodes: &[&str], answers: Vec<MultiReadResult>) -> bool {
        let mut whole = answers.len() == nodes.len();
        for (node, answer) in nodes.iter().zip(answers) {
            let value = match answer {
                MultiReadResult::Data { data, stat } => self.value(node, &data, &stat),
                MultiReadResult::Error { err: zookeeper_client::Error::NoNode } => {
                    whole = false;
                    continue;
                }
                // Usually forbidden by its ACL. Another read at once would have the same result.
                _ => NodeValue { sequence: 0, created: 0, service: None, unreadable: true },
            };
            self.values.insert((*node).to_owned(), value);
        }
        whole
    }

    fn value(&self, node: &str, data: &[u8], stat: &Stat) -> NodeValue {
        let created = stat.czxid.unsigned_abs();
        let (id, sequence) = NodeName::parse(node).map_or((node, 0), |node| (node.id, node.sequence));
        // In an election every candidate counts, whatever its address is.
        let read = if self.others { record::decode_any } else { record::decode };
        let service = read(&self.name, &unescaped(id), data);
        // A node without a value is a folder of something else.
        let unreadable = service.is_none() && !data.is_empty();
        NodeValue { sequence, created, service, unreadable }
    }

    /// The list in the order of creation.
    pub(super) fn snapshot(&self, duplicates: DuplicateIds) -> Snapshot {
        let mut values: Vec<_> =
            self.values.values().filter_map(|value| Some((value, value.service.as_ref()?))).collect();
        values.sort_by_key(|(value, _)| (value.created, value.sequence));
        if duplicates == DuplicateIds::Newest {
            let newest: HashMap<_, _> =
                values.iter().map(|(value, service)| (service.id.as_str(), value.created)).collect();
            values.retain(|(value, service)| newest.get(service.id.as_str()) == Some(&value.created));
        }
        let instances = values.into_iter();
        let instances =
            instances.map(|(value, service)| Instance { service: service.clone(), created: value.created });
        indexed_list::snapshot(instances.collect())
    }
}

/// Reads the values of these child nodes, in one request.
async fn values(
    sessions: &Sessions,
    client: &Client,
    path: &str,
    nodes: &[&str],
) -> Result<Vec<MultiReadResult>, Error> {
    if nodes.is_empty() {
        return Ok(Vec::new());
    }
    let mut reader = client.new_multi_reader();
    for node in nodes {
        let added = reader.add_get_data(&format!("{path}/{node}"));
        added.map_err(|error| sessions.to_error(&error))?;
    }
    Ok(sessions.ask(reader.commit()).await?.unwrap_or_default())
}

/// The record nodes under a name, from a server that has caught up with the leader; none if the name does not exist.
///
/// A follower may lag behind by seconds. `sync` is answered once it has what the leader had committed, and goes out together with the
/// read that it is for.
pub(super) async fn children(sessions: &Sessions, client: &Client, path: &str) -> Result<Vec<String>, Error> {
    let mut nodes = entries(sessions, client, path).await?;
    nodes.retain(|node| NodeName::parse(node).is_some());
    Ok(nodes)
}

/// All nodes under another.
pub(super) async fn entries(sessions: &Sessions, client: &Client, path: &str) -> Result<Vec<String>, Error> {
    let (synced, nodes) = (client.sync(path), client.list_children(path));
    let both = async {
        synced.await?;
        nodes.await
    };
    Ok(sessions.ask(both).await?.unwrap_or_default())
}
