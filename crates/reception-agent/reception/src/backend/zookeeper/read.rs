//! Reads lists: the child nodes of a name, with a cache of their values.
//!
//! A list may lag by some ticks while a deposed leader of the servers still responds. Terms are not affected.

use std::collections::{HashMap, HashSet};

use zookeeper_client::{Client, MultiReadResult, Stat};

use super::node::{NodeName, unescaped};
use super::session::Sessions;
use crate::backend::indexed_list;
use crate::error::Error;
use crate::instances::Snapshot;
use crate::record;
use crate::service::{Instance, Name, Service};

/// Values per request. Each is at most 64 KiB, typically a few hundred bytes.
const AT_ONCE: usize = 200;
/// Maximum number of attempts to read a list that keeps changing.
const READINGS: u32 = 10;

/// The parsed value of a node.
#[derive(Debug)]
struct NodeValue {
    sequence: i64,
    created: u64,
    /// `None` if the value is not a record.
    service: Option<Service>,
    /// The value is not an instance, or we lack permission to read it.
    unreadable: bool,
    /// See [`record::records_terms`]. Only read in elections.
    records_terms: bool,
}

/// Which of several nodes with one id are listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DuplicateIds {
    /// Only the newest: a process may restart before its old session expires.
    Newest,
    /// All of them: in an election the oldest leads until its session ends, even if another has the same id.
    All,
}

/// A name's records, keyed by node name.
#[derive(Debug)]
pub(super) struct Records {
    name: Name,
    path: String,
    /// Whether to include nodes of other tools. False in elections.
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

    /// Clears the cache.
    pub(super) fn clear(&mut self) {
        self.values.clear();
    }

    /// Reads the list of children, the values at the `changed` paths, and the values of unknown nodes. The
    /// first two are pipelined, so one new or changed node costs one round trip, however long the list is.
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
        // These are read right after the list, on the same connection: a listed node that is missing was
        // deleted in between.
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
            let listed: HashSet<&String> = nodes.iter().collect();
            self.values.retain(|node, _| listed.contains(node));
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

    /// Caches the values of these nodes. Returns false if one is gone and the list must be read again.
    fn learn(&mut self, nodes: &[&str], answers: Vec<MultiReadResult>) -> bool {
        let mut whole = answers.len() == nodes.len();
        for (node, answer) in nodes.iter().zip(answers) {
            let value = match answer {
                MultiReadResult::Data { data, stat } => self.value(node, &data, &stat),
                MultiReadResult::Error { err: zookeeper_client::Error::NoNode } => {
                    whole = false;
                    continue;
                }
                // Usually denied by the node's ACL. An immediate retry would fail too.
                _ => NodeValue {
                    sequence: 0,
                    created: 0,
                    service: None,
                    unreadable: true,
                    records_terms: false,
                },
            };
            self.values.insert((*node).to_owned(), value);
        }
        whole
    }

    fn value(&self, node: &str, data: &[u8], stat: &Stat) -> NodeValue {
        let created = stat.czxid.unsigned_abs();
        let (id, sequence) = NodeName::parse(node).map_or((node, 0), |node| (node.id, node.sequence));
        // An election includes every candidate, whatever its address.
        let read = if self.others { record::decode_any } else { record::decode };
        let service = read(&self.name, &unescaped(id), data);
        // A node without a value is just a parent of other nodes.
        let unreadable = service.is_none() && !data.is_empty();
        let records_terms = !self.others && record::records_terms(data);
        NodeValue { sequence, created, service, unreadable, records_terms }
    }

    /// The numbers of the candidates that do not record their terms.
    pub(super) fn leading_at_once(&self) -> Vec<u64> {
        let candidates = self.values.values().filter(|value| value.service.is_some());
        candidates.filter(|value| !value.records_terms).map(|value| value.created).collect()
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

/// The record nodes under a name, from a server that has caught up with the leader; empty if the name does
/// not exist.
///
/// A follower may lag by seconds. `sync` returns once it has everything that the leader had committed, and is
/// pipelined with the read.
pub(super) async fn children(sessions: &Sessions, client: &Client, path: &str) -> Result<Vec<String>, Error> {
    let mut nodes = entries(sessions, client, path).await?;
    nodes.retain(|node| NodeName::parse(node).is_some());
    Ok(nodes)
}

/// All children of a node.
pub(super) async fn entries(sessions: &Sessions, client: &Client, path: &str) -> Result<Vec<String>, Error> {
    let (synced, nodes) = (client.sync(path), client.list_children(path));
    let both = async {
        synced.await?;
        nodes.await
    };
    Ok(sessions.ask(both).await?.unwrap_or_default())
}
