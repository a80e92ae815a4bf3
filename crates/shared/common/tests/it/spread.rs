//! Zones and shared hosts on random rings: spread, balance and movement.

use std::collections::HashSet;

use common::ring::{Algorithm, Ranking, Rings, Router as _, Spread};

use crate::support::random::{Random, seed};

#[derive(Debug, Clone)]
struct Node {
    name: String,
    weight: f64,
    host: usize,
    zone: usize,
}

struct Fleet {
    nodes: Vec<Node>,
    rings: Rings,
    spread: Option<Spread>,
}

impl Fleet {
    fn new(algorithm: Algorithm, nodes: Vec<Node>) -> Self {
        let weighted: Vec<_> = nodes.iter().map(|node| (&node.name, node.weight)).collect();
        let rings = Rings::build(algorithm, &weighted).expect("a good set");
        let spread = Spread::new(nodes.iter().map(|node| (node.host, node.zone)));
        Self { nodes, rings, spread }
    }

    /// 1 to 40 nodes in 1 to 5 zones of any size. Half of the fleets have weights, and half share hosts.
    fn random(algorithm: Algorithm, random: &mut Random) -> Self {
        let (count, zones) = (1 + random.below(40), 1 + random.below(5));
        let weighted = algorithm != Algorithm::Keyrouter02 && random.below(2) == 0;
        let shares_hosts = random.below(2) == 0;
        let zone_of: Vec<_> = (0..count).map(|_| random.below(zones).min(random.below(zones + 1))).collect();
        let node = |(index, (name, _))| {
            let host = if shares_hosts { random.below(1 + count / 3) } else { index };
            let weight = if weighted { [0.1, 1.0, 2.0, 16.0][random.below(4)] } else { 1.0 };
            Node { name, weight, host, zone: zone_of[host] }
        };
        let names = Random::new(count as u64).nodes(count);
        Self::new(algorithm, names.into_iter().enumerate().map(node).collect())
    }

    fn plain(&self, key: u64, max: usize, ranking: &mut Ranking) -> Vec<usize> {
        self.rings.route(&key.to_le_bytes(), max, ranking);
        ranking.nodes().iter().map(|&index| index as usize).collect()
    }

    fn copies(&self, key: u64, max: usize, ranking: &mut Ranking) -> Vec<usize> {
        let Some(spread) = &self.spread else { return self.plain(key, max, ranking) };
        spread.route(&self.rings, &key.to_le_bytes(), max, ranking);
        ranking.nodes().iter().map(|&index| index as usize).collect()
    }

    fn distinct(&self, nodes: impl IntoIterator<Item = usize>, of: fn(&Node) -> usize) -> HashSet<usize> {
        nodes.into_iter().map(|index| of(&self.nodes[index])).collect()
    }

    /// The definition, applied to the ring's whole ranking: the best host from the least used zones.
    fn expected(&self, key: u64, ranking: &mut Ranking) -> Vec<usize> {
        let (mut left, mut hosts) = (self.plain(key, usize::MAX, ranking), HashSet::new());
        left.retain(|&index| hosts.insert(self.nodes[index].host));
        let mut used = [0; 5];
        let next = || {
            let at = (0..left.len()).min_by_key(|&at| used[self.nodes[left[at]].zone])?;
            used[self.nodes[left[at]].zone] += 1;
            Some(left.remove(at))
        };
        std::iter::from_fn(next).collect()
    }
}

fn each(name: &str, algorithms: &[Algorithm], check: impl Fn(Algorithm, &mut Random, &mut Ranking)) {
    let (mut random, mut ranking) = (Random::new(seed(name)), Ranking::new());
    for &algorithm in algorithms {
        (0..40).for_each(|_| check(algorithm, &mut random, &mut ranking));
    }
}

#[test]
fn copies_cover_all_zones_and_distinct_hosts_and_the_owner_stays() {
    each("spread", &Algorithm::KINDS, |algorithm, random, ranking| {
        let fleet = Fleet::random(algorithm, random);
        let all = || 0..fleet.nodes.len();
        let (hosts, zones) =
            (fleet.distinct(all(), |node| node.host), fleet.distinct(all(), |node| node.zone));
        for _ in 0..200 {
            let (key, max) = (random.next(), random.below(12));
            let copies = fleet.copies(key, max, ranking);
            assert_eq!(copies, fleet.expected(key, ranking)[..max.min(hosts.len())]);
            assert_eq!(copies.first(), fleet.plain(key, max, ranking).first());
            assert_eq!(fleet.distinct(copies.clone(), |node| node.host).len(), copies.len());
            assert_eq!(fleet.distinct(copies, |node| node.zone).len(), max.min(zones.len()));
        }
    });
}

#[test]
fn an_added_or_removed_node_changes_only_its_own_copies() {
    each("movement", &[Algorithm::Ring, Algorithm::Rendezvous], |algorithm, random, ranking| {
        let with = Fleet::random(algorithm, random);
        let last = with.nodes.len() - 1;
        let without = Fleet::new(algorithm, with.nodes[..last].to_vec());
        for _ in 0..200 {
            let (key, max) = (random.next(), 1 + random.below(6));
            let (before, after) = (without.copies(key, max, ranking), with.copies(key, max, ranking));
            assert!(after.iter().all(|node| *node == last || before.contains(node)), "{before:?} {after:?}");
        }
    });
}

#[test]
fn copies_are_balanced_over_zones_of_equal_size() {
    const KEYS: u32 = 10_000;
    each("balance", &[Algorithm::Ring, Algorithm::Rendezvous], |algorithm, random, ranking| {
        let (zones, size, max) = (2 + random.below(4), 2 + random.below(4), 2 + random.below(3));
        let node = |(host, (name, weight))| Node { name, weight, host, zone: host % zones };
        let fleet =
            Fleet::new(algorithm, random.nodes(zones * size).into_iter().enumerate().map(node).collect());
        let mut loads = vec![0.0; zones * size];
        for _ in 0..KEYS {
            fleet.copies(random.next(), max, ranking).into_iter().for_each(|node| loads[node] += 1.0);
        }
        let share = f64::from(KEYS) * max as f64 / loads.len() as f64;
        assert!(loads.iter().all(|load| (0.8..1.2).contains(&(load / share))), "{loads:?}");
    });
}
