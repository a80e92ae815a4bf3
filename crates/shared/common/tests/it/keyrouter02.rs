//! Compares the `keyrouter-0.2` algorithm with rankings recorded from INFURA's keyrouter 0.2.

use std::collections::HashSet;

use common::ring::{Algorithm, Ranking, Rings, Router};
use serde_json::Value;

fn vectors() -> Value {
    serde_json::from_str(include_str!("../data/keyrouter-0.2.json")).expect("a readable vector file")
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

/// The nodes after the last step. keyrouter 0.2 counts duplicates once.
fn nodes(scenario: &Value) -> Vec<&str> {
    let last = list(&scenario["steps"]).last().expect("a step");
    list(last).iter().map(text).collect()
}

fn unhex(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex")).collect()
}

/// Returns the number of matching lookups, and the total.
fn replay(scenario: &Value) -> (usize, usize) {
    let nodes = nodes(scenario);
    let mut names = HashSet::new();
    let distinct: Vec<_> =
        nodes.iter().filter(|name| names.insert(**name)).map(|&name| (name, 1.0)).collect();
    let rings = Rings::build(Algorithm::Keyrouter02, &distinct).expect("a good set");
    let plain =
        list(&scenario["lookups"]).iter().map(|lookup| (text(&lookup[0]).as_bytes().to_vec(), lookup));
    let hex = list(&scenario["lookups_hex"]).iter().map(|lookup| (unhex(text(&lookup[0])), lookup));
    let mut ranking = Ranking::new();
    let (mut same, mut all) = (0, 0);
    for (key, lookup) in plain.chain(hex) {
        let count = usize::try_from(lookup[1].as_i64().expect("a count")).unwrap_or(0);
        rings.route(&key, count, &mut ranking);
        let found: Vec<_> = ranking.nodes().iter().map(|&index| rings.name(index).expect("a node")).collect();
        let agrees = match lookup[2].as_array() {
            Some(expected) => {
                let place = |place: &Value| nodes[place.as_u64().expect("a place") as usize];
                found == expected.iter().map(place).collect::<Vec<_>>()
            }
            // keyrouter 0.2 returned an error; we return a ranking that is shorter than requested.
            None => count > rings.len() && found.len() == rings.len(),
        };
        same += usize::from(agrees);
        all += 1;
    }
    (same, all)
}

#[test]
fn every_recorded_ranking_is_the_same() {
    let vectors = vectors();
    let mut all = 0;
    for scenario in list(&vectors["scenarios"]) {
        let (same, of) = replay(scenario);
        assert_eq!(same, of, "scenario {}", scenario["name"]);
        all += of;
    }
    assert_eq!(all, 2179 + 85, "lookups by text and by hex");
}

/// `node-1` and `node-11` share replicas, and keyrouter 0.2 gives those to whichever was added last. Here
/// they go to the name that sorts last: the rankings of the set that was added in ascending order.
#[test]
fn where_names_collide_the_rankings_are_those_of_ascending_order() {
    let vectors = vectors();
    let [forward, reverse] = list(&vectors["history_dependent"]) else { panic!("two scenarios") };
    assert_eq!(replay(forward), (60, 60));
    let (same, of) = replay(reverse);
    assert!(same < of, "the rankings of keyrouter 0.2 depend on the order, {same} of {of} agree");
}
