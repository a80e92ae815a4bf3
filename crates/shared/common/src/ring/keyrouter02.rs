//! The `keyrouter-0.2` algorithm: reproduces the mapping of INFURA's keyrouter 0.2 exactly.
//!
//! It is the bounded-load ring of buraksezer/consistent as that program configured it: 15,739 partitions, 51
//! replicas per node, load 1.25, XXH64 with seed 0. This is based on externally observable behaviour. Its
//! flaws (the owner comes last, and each owner has a single list of successors) are part of the mapping and
//! are kept.

use twox_hash::XxHash64;

use super::ranking::Ranking;
use super::roster::{Roster, RosterError};

/// Number of partitions into which the keys fall.
const PARTITIONS: usize = 15_739;

/// Maximum number of nodes under `keyrouter-0.2`, which never divides a partition between nodes.
pub const MAX_NODES_KEYROUTER_02: usize = PARTITIONS;

/// Points per node on the ring that assigns partitions.
const REPLICAS: u32 = 51;

/// The owner of each partition, and the single circular order of the nodes.
#[derive(Debug)]
pub(super) struct Keyrouter02 {
    /// For each partition, its owner's index in `circle`. Empty if there are no nodes.
    owners: Box<[u16]>,
    /// Ranks, in the order of the names' hashes.
    circle: Box<[u32]>,
}

impl Keyrouter02 {
    pub(super) fn new(roster: &Roster) -> Result<Self, RosterError> {
        for index in 0..roster.len() {
            if let (Some(name), Some(weight)) = (roster.name(index), roster.weight(index))
                && weight != 1.0
            {
                return Err(RosterError::WeightUnsupported { name: name.into(), index, weight });
            }
        }
        let names: Vec<&str> = roster.ranked_names().collect();
        let mut circle: Vec<u32> = (0u32..).take(names.len()).collect();
        circle.sort_by_key(|&rank| (hash(names[rank as usize].as_bytes()), rank));
        let owners = if names.is_empty() { Box::default() } else { deal(&names, &circle) };
        Ok(Self { owners, circle: circle.into() })
    }

    /// Writes the ranks of the first `max` nodes to `ranking`. `max` must be between 1 and the number of
    /// nodes.
    pub(super) fn rank(&self, key: &[u8], max: usize, ranking: &mut Ranking) {
        let partition = (hash(key) % PARTITIONS as u64) as usize;
        // The node AFTER the owner comes first, as in keyrouter 0.2.
        let start = usize::from(self.owners[partition]) + 1;
        let (before, after) = self.circle.split_at(start);
        ranking.nodes.extend(after.iter().chain(before).take(max));
    }

    pub(super) fn memory(&self) -> usize {
        size_of_val(&*self.owners) + size_of_val(&*self.circle)
    }
}

fn hash(bytes: &[u8]) -> u64 {
    XxHash64::oneshot(0, bytes)
}

/// Assigns the partitions in order: each goes to the first replica at or after its hash whose node still has
/// capacity.
fn deal(names: &[&str], circle: &[u32]) -> Box<[u16]> {
    let replicas = replicas(names, circle);
    let capacity = capacity(names.len());
    let mut free = vec![capacity; names.len()];
    // For each replica, the next one whose node has capacity: itself, until its node is full. Path halving
    // lets even a nearly full ring be assigned in milliseconds.
    let mut next: Vec<u32> = (0u32..).take(replicas.len()).collect();
    let mut owners = Vec::with_capacity(PARTITIONS);
    for partition in 0..PARTITIONS as u64 {
        let point = hash(&partition.to_le_bytes());
        let mut at = replicas.partition_point(|&(hash, _)| hash < point) % replicas.len();
        loop {
            let place = replicas[at].1;
            if free[usize::from(place)] > 0 {
                free[usize::from(place)] -= 1;
                owners.push(place);
                break;
            }
            if next[at] as usize == at {
                next[at] = ((at + 1) % replicas.len()) as u32;
            }
            let onward = next[at] as usize;
            next[at] = next[onward];
            at = onward;
        }
    }
    owners.into()
}

/// Maximum number of partitions per node. The total capacity always covers all partitions; a test checks
/// every `nodes` from 1 to [`PARTITIONS`].
fn capacity(nodes: usize) -> u32 {
    ((PARTITIONS / nodes) as f64 * 1.25).ceil() as u32
}

/// The replicas of all nodes, as hash and index in the circle, sorted by hash.
///
/// A replica is the hash of the name followed by a decimal number, without a separator, so `node-1` with 10
/// collides with `node-11` with 0. keyrouter 0.2 gives such a replica to the node added last. We give it to
/// the name that sorts last, so rankings do not depend on history. Only an appended digit from 1 to 5 causes
/// collisions, so every name keeps at least its replicas 0 to 9.
fn replicas(names: &[&str], circle: &[u32]) -> Vec<(u64, u16)> {
    let mut replicas = Vec::with_capacity(names.len() * REPLICAS as usize);
    let mut text = Vec::new();
    for (place, &rank) in circle.iter().enumerate() {
        for number in 0..REPLICAS {
            text.clear();
            text.extend_from_slice(names[rank as usize].as_bytes());
            text.extend_from_slice(number.to_string().as_bytes());
            replicas.push((hash(&text), rank, place as u16));
        }
    }
    replicas.sort_unstable_by_key(|&(hash, rank, _)| (hash, std::cmp::Reverse(rank)));
    replicas.dedup_by_key(|&mut (hash, ..)| hash);
    replicas.into_iter().map(|(hash, _, place)| (hash, place)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_partition_fits_at_any_number_of_nodes() {
        for nodes in 1..=PARTITIONS {
            assert!(capacity(nodes) as usize * nodes >= PARTITIONS, "{nodes} nodes");
        }
    }

    #[test]
    fn the_greatest_set_is_dealt_out_and_the_next_is_refused() {
        let nodes: Vec<(String, f64)> = (0..=PARTITIONS).map(|i| (format!("n{i}x"), 1.0)).collect();
        let rings = |nodes| crate::ring::Rings::build(crate::ring::Algorithm::Keyrouter02, nodes);
        assert!(rings(&nodes[..PARTITIONS]).is_ok());
        assert!(matches!(rings(&nodes), Err(RosterError::TooManyNodes { count: 15_740, limit: 15_739 })));
    }

    #[test]
    fn a_weight_is_refused() {
        let rings = crate::ring::Rings::build(crate::ring::Algorithm::Keyrouter02, &[("a", 1.0), ("b", 2.0)]);
        assert!(matches!(rings, Err(RosterError::WeightUnsupported { index: 1, .. })));
    }
}
