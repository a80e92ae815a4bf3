//! Measures which keys move when the set of nodes changes.

use std::collections::HashMap;
use std::hash::Hash;

use super::ranking::Ranking;
use super::rings::{Rings, Router as _};

/// How the first-ranked node changed for a set of keys. All counts are numbers of keys.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Diff {
    /// How many keys were looked up.
    pub keys: u64,
    /// Keys whose first node changed, including to or from no node.
    pub moved: u64,
    /// The fraction of keys that must move for every node to get its share by weight.
    pub needed: f64,
    /// The nodes of the old set, then the added ones, each in their given order.
    pub nodes: Vec<NodeDiff>,
}

/// How one node's keys changed. All counts are numbers of keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeDiff {
    /// The node's name.
    pub name: Box<str>,
    /// Keys that ranked it first in the old ring.
    pub before: u64,
    /// Keys that rank it first in the new ring.
    pub after: u64,
    /// Keys that moved from it to other nodes.
    pub lost: u64,
    /// Keys that moved to it from other nodes.
    pub gained: u64,
}

impl Diff {
    /// `count` as a fraction of all keys.
    #[must_use]
    pub fn share(&self, count: u64) -> f64 {
        if self.keys == 0 { 0.0 } else { count as f64 / self.keys as f64 }
    }

    /// The fraction of keys that moved.
    #[must_use]
    pub fn moved_share(&self) -> f64 {
        self.share(self.moved)
    }
}

/// Looks up each of `keys` in both rings. Nodes are matched by name.
///
/// The rings may use different algorithms. The sampling error of a share p is about sqrt(p / number of keys).
pub fn diff<K: AsRef<[u8]>>(old: &Rings, new: &Rings, keys: impl IntoIterator<Item = K>) -> Diff {
    let mut comparison = Comparison::new([old, new], |_, name| name);
    for key in keys {
        comparison.add(key.as_ref());
    }
    comparison.diff
}

/// A [`Diff`] that grows key by key.
#[derive(Debug)]
pub struct Comparison<'a> {
    /// The old and the new ring, each with the indices of its nodes in [`Diff::nodes`].
    sides: [(&'a Rings, Vec<usize>); 2],
    ranking: Ranking,
    /// The counts for the keys so far.
    pub diff: Diff,
}

impl<'a> Comparison<'a> {
    /// Compares an old ring with a new one. Two nodes are the same if `identity` gives the same value for
    /// them, from their side (0: old, 1: new) and their name.
    pub fn new<I: Hash + Eq>(rings: [&'a Rings; 2], identity: impl Fn(usize, &'a str) -> I) -> Self {
        let (mut diff, mut known) = (Diff::default(), HashMap::new());
        let sides = [0, 1].map(|side| {
            let place = |name: &'a str| {
                *known.entry(identity(side, name)).or_insert_with(|| {
                    diff.nodes.push(NodeDiff { name: name.into(), ..NodeDiff::default() });
                    diff.nodes.len() - 1
                })
            };
            (rings[side], (0u32..).map_while(|index| rings[side].name(index)).map(place).collect())
        });
        diff.needed = needed(&sides, diff.nodes.len());
        Self { sides, ranking: Ranking::new(), diff }
    }

    /// The indices in [`Diff::nodes`] of the old (0) or new (1) ring's nodes, in that ring's order.
    #[must_use]
    pub fn places(&self, side: usize) -> &[usize] {
        &self.sides[side].1
    }

    /// Counts a key. If it moves, returns its old and new owner as indices in [`Diff::nodes`]; an empty ring
    /// has no owner.
    pub fn add(&mut self, key: &[u8]) -> Option<[Option<usize>; 2]> {
        let [before, after] = self.sides.each_ref().map(|(rings, places)| {
            rings.route(key, 1, &mut self.ranking);
            self.ranking.owner().map(|index| places[index as usize])
        });
        let (diff, moves) = (&mut self.diff, before != after);
        diff.keys += 1;
        diff.moved += u64::from(moves);
        if let Some(place) = before {
            diff.nodes[place].before += 1;
            diff.nodes[place].lost += u64::from(moves);
        }
        if let Some(place) = after {
            diff.nodes[place].after += 1;
            diff.nodes[place].gained += u64::from(moves);
        }
        moves.then_some([before, after])
    }
}

/// The larger of the nodes' total excess and total deficit in the old ring. The two are equal unless a ring
/// is empty.
fn needed(sides: &[(&Rings, Vec<usize>); 2], nodes: usize) -> f64 {
    let [before, after] = sides.each_ref().map(|(rings, places)| {
        let weights = || (0u32..).map_while(|index| rings.weight(index));
        let total: f64 = weights().sum();
        let mut shares = vec![0.0; nodes];
        places.iter().zip(weights()).for_each(|(&place, weight)| shares[place] = weight / total);
        shares
    });
    let (mut excess, mut lack) = (0.0, 0.0);
    for (before, after) in before.iter().zip(&after) {
        excess += f64::max(before - after, 0.0);
        lack += f64::max(after - before, 0.0);
    }
    excess.max(lack)
}

#[cfg(test)]
mod tests {
    use super::super::Algorithm;
    use super::*;

    fn rings(nodes: &[(&str, f64)]) -> Rings {
        Rings::build(Algorithm::Rendezvous, nodes).expect("a good set")
    }

    fn keys() -> impl Iterator<Item = String> {
        (0..20_000).map(|i| format!("key-{i}"))
    }

    #[test]
    fn a_replaced_node_gives_its_keys_and_no_others() {
        let old = rings(&[("a", 1.0), ("b", 1.0), ("c", 2.0)]);
        let new = rings(&[("d", 1.0), ("c", 2.0), ("a", 1.0)]);
        let diff = diff(&old, &new, keys());
        let names: Vec<_> = diff.nodes.iter().map(|node| &*node.name).collect();
        assert_eq!(names, ["a", "b", "c", "d"]);
        assert_eq!((diff.keys, diff.nodes[1].after, diff.nodes[3].before), (20_000, 0, 0));
        assert_eq!(diff.nodes[1].lost, diff.nodes[1].before);
        assert_eq!(diff.nodes[3].gained, diff.nodes[3].after);
        assert!((diff.needed - 0.25).abs() < 1e-12);
        for node in &diff.nodes {
            assert_eq!(node.before + node.gained, node.after + node.lost);
        }
        assert_eq!(diff.moved, diff.nodes.iter().map(|node| node.lost).sum::<u64>());
    }

    #[test]
    fn diff_from_an_empty_ring_moves_all_keys_unless_both_are_empty() {
        let (none, some) = (rings(&[]), rings(&[("a", 1.0)]));
        assert_eq!(diff(&none, &some, keys()).moved_share(), 1.0);
        assert_eq!(diff(&none, &some, keys()).needed, 1.0);
        assert_eq!(diff(&some, &none, keys()).moved_share(), 1.0);
        let same = diff(&none, &none, keys());
        assert_eq!((same.moved, same.needed), (0, 0.0));
        assert_eq!(diff(&some, &some, [""; 0]).moved_share(), 0.0);
    }
}
