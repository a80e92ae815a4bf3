//! `keyrouter diff`: the share of keys that an edit of the file moves.
//!
//! A key moves when its first node changes. `--json` prints one object and a newline; the field names are
//! stable:
//!
//! ```json
//! {"keys": 100000,
//!  "services": [
//!   {"name": "sessions", "status": "changed",
//!    "algorithm_before": "ring", "algorithm_after": "ring", "nodes_before": 1, "nodes_after": 2,
//!    "moved": 0.5, "needed": 0.5,
//!    "nodes": [
//!     {"address": "a:1", "before": 1.0, "after": 0.5, "lost": 0.5, "gained": 0.0},
//!     {"address": "b:1", "before": 0.0, "after": 0.5, "lost": 0.0, "gained": 0.5}]}]}
//! ```
//!
//! - `moves`: only with a file of keys; each has `key`, `from`, `to` and `service`.
//! - `keys`: number of keys looked up in each changed service: those of the file, or `key-0`, `key-1`, ...
//!   If the service's hash tag changes, they have a tag: `{0}key`, `{1}key`, ...
//! - `services`: those of the old file in its order, then the added ones in the order of the new file.
//! - `status`: `changed`, `unchanged` (even if reordered), `added` or `removed`.
//! - `algorithm_...`, `nodes_...`: `null` for the file that lacks the service.
//! - `hash_tag_...`: only for a file in which the service has one.
//! - `moved`, `needed`: fractions of all keys, 0 to 1, that move, and that must move to give each node its
//!   share. `null` for added and removed services.
//! - `second_moved`: only if zones change; the fraction of all keys whose second node changes.
//! - `nodes`: for changed services only. Each has its `name` or `shard` (if any), its newest `address` and
//!   `zone` (if any), `zone_before` if that was another, and the fractions of all keys that it owns before
//!   and after, loses and gains. A shard that changes its address is listed once for each, since its keys move.

mod moves;
mod second_nodes;
mod table;
#[cfg(test)]
mod tests;

use std::io::Write;
use std::path::Path;

use common::ring::{Comparison, HashTag, Router as _};
use daemon::Failure;
use jiff::Timestamp;
use serde::Serialize;
use terminal_text::printable_lines;

use self::second_nodes::SecondNodes;
use crate::key_file::KeyFile;
use crate::lookup::{print, print_with};
use crate::services::{self, Catalog, LoadOptions, Service};

const MAX_SAMPLE: u64 = 100_000_000;

/// The keys to compare by.
pub enum Keys<'a> {
    /// This many made-up keys.
    Sample(u64),
    /// Real keys; those that move are listed.
    File(KeyFile<'a>),
}

impl Keys<'_> {
    /// Interprets the value of `--keys`: a number, or else a path.
    ///
    /// # Errors
    /// The number is out of range, or the file cannot be opened.
    pub fn open(value: &str) -> Result<Self, Failure> {
        match value.trim().parse::<i128>().map(u64::try_from) {
            Ok(Ok(count @ 1..=MAX_SAMPLE)) => Ok(Self::Sample(count)),
            Ok(_) => Err(Failure::usage(format!(
                "--keys: {value} is not between 1 and {MAX_SAMPLE}; for a file of that name, write ./{value}"
            ))),
            Err(_) => KeyFile::open(value).map(Self::File),
        }
    }
}

/// Compares `old` and `new` by looking up `keys` in each changed service, and writes the report to `out`.
/// When `out` gets the lines of real keys, the table goes to `aside`, so that a script can read them.
///
/// # Errors
/// Exit code 78 if either file is invalid; the problems of both are reported. 1 for unreadable keys.
pub fn run(
    [old, new]: [&Path; 2],
    options: &LoadOptions,
    keys: Keys<'_>,
    json: bool,
    out: &mut dyn Write,
    aside: &mut dyn Write,
) -> anyhow::Result<()> {
    let (old, new) = (services::require(old, options), services::require(new, options));
    let (old, new) = (old?, new?);
    let old = Catalog::build(&old, options.algorithm, None, Timestamp::UNIX_EPOCH)?;
    let new = Catalog::build(&new, options.algorithm, Some(&old), Timestamp::UNIX_EPOCH)?;
    let mut services = pair_up(&old, &new);
    print_with(out, |out| match keys {
        Keys::Sample(count) => {
            for service in services.iter_mut().filter(|service| service.keys.is_some()) {
                service.add_sample(count);
            }
            let report = Report::new(count, &services);
            let text = if json { serde_json::to_string(&report)? + "\n" } else { table::render(&report) };
            Ok(out.write_all(printable_lines(&text).as_bytes())?)
        }
        Keys::File(mut file) if json => {
            // The moves come first, because they are written as they are found.
            write!(out, "{{\"moves\":[")?;
            let count = moves::list(&mut file, &mut services, true, out)?;
            let Report { keys, services } = Report::new(count, &services);
            Ok(writeln!(out, "],\"keys\":{keys},\"services\":{}}}", serde_json::to_string(&services)?)?)
        }
        Keys::File(mut file) => {
            let count = moves::list(&mut file, &mut services, false, out)?;
            out.flush()?;
            print(aside, table::render(&Report::new(count, &services)).as_bytes())
        }
    })
}

/// A made-up key. The tag comes first, because its characters may be among those of the rest.
fn sample_key(number: u64, tag: Option<HashTag>) -> String {
    match tag.map(HashTag::characters) {
        Some([open, close]) => format!("{open}{number}{close}key"),
        None => format!("key-{number}"),
    }
}

/// The key movement caused by an edit.
#[derive(Debug, Serialize)]
struct Report {
    keys: u64,
    services: Vec<ServiceDiff>,
}

impl Report {
    fn new(keys: u64, services: &[ServiceComparison<'_>]) -> Self {
        Self { keys, services: services.iter().map(ServiceComparison::summary).collect() }
    }
}

#[derive(Debug, Serialize)]
struct ServiceDiff {
    name: Box<str>,
    status: Status,
    algorithm_before: Option<&'static str>,
    algorithm_after: Option<&'static str>,
    nodes_before: Option<usize>,
    nodes_after: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hash_tag_before: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hash_tag_after: Option<String>,
    /// Whether the shares are those of made-up keys that all have a tag.
    #[serde(skip)]
    has_tagged_sample: bool,
    moved: Option<f64>,
    needed: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    second_moved: Option<f64>,
    nodes: Vec<NodeShares>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Status {
    Changed,
    Unchanged,
    Added,
    Removed,
}

/// One node's fractions of all keys, 0 to 1.
#[derive(Debug, Serialize)]
struct NodeShares {
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<Box<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    shard: Option<Box<str>>,
    address: Box<str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    zone: Option<Box<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    zone_before: Option<Box<str>>,
    before: f64,
    after: f64,
    lost: f64,
    gained: f64,
}

/// One service in the old and the new file.
struct ServiceComparison<'a> {
    sides: [Option<&'a Service>; 2],
    /// Set if both files have the service, and it changed.
    keys: Option<Comparison<'a>>,
    /// Set if its zones changed.
    second_nodes: Option<SecondNodes<'a>>,
    has_tagged_sample: bool,
}

/// The services of the old file, then the added ones.
fn pair_up<'a>(old: &'a Catalog, new: &'a Catalog) -> Vec<ServiceComparison<'a>> {
    let added = new.services().iter().filter(|service| old.service(&service.name).is_none());
    let sides = |name: &str| [old, new].map(|catalog| catalog.service(name).map(|service| &**service));
    old.services().iter().chain(added).map(|service| ServiceComparison::new(sides(&service.name))).collect()
}

impl<'a> ServiceComparison<'a> {
    fn new(sides: [Option<&'a Service>; 2]) -> Self {
        let changed = sides[0].zip(sides[1]).filter(|(old, new)| old.generation != new.generation);
        let keys = changed.map(|(old, new)| {
            // A named node takes its data to a new address. A shard's data has to be moved there.
            Comparison::new([&old.rings, &new.rings], |side, name| {
                let is_shard = old.spec.shards.contains(name) || new.spec.shards.contains(name);
                let service = [old, new][side];
                (service.identity(name), is_shard.then(|| service.address(name)))
            })
        });
        let second_nodes = changed.and_then(|(old, new)| SecondNodes::if_zones_differ(old, new));

        Self { sides, keys, second_nodes, has_tagged_sample: false }
    }

    /// Counts a key. If it moves, returns its old and its new owner, as [`Comparison::add`] does.
    fn add(&mut self, key: &[u8]) -> Option<[Option<usize>; 2]> {
        let keys = self.keys.as_mut()?;
        if let Some(second_nodes) = &mut self.second_nodes {
            second_nodes.add(key, keys);
        }
        keys.add(key)
    }

    /// Counts made-up keys. A change of the hash tag moves only keys that have a tag, so they then get one.
    fn add_sample(&mut self, count: u64) {
        let [before, after] = self.hash_tags();
        let tag = if before == after { None } else { before.or(after) };
        self.has_tagged_sample = tag.is_some();

        for number in 0..count {
            self.add(sample_key(number, tag).as_bytes());
        }
    }

    fn hash_tags(&self) -> [Option<HashTag>; 2] {
        self.sides.map(|side| side?.spec.hash_tag)
    }

    fn name(&self) -> &'a str {
        self.sides[0].or(self.sides[1]).map_or("", |service| &service.name)
    }

    /// The address, in the old (0) or new (1) file, of the comparison's node `place`.
    fn address(&self, side: usize, place: usize) -> &str {
        let both = self.sides[side].zip(self.keys.as_ref());
        both.map_or("", |(service, keys)| service.address(&keys.diff.nodes[place].name))
    }

    fn summary(&self) -> ServiceDiff {
        let [algorithm_before, algorithm_after] = self.sides.map(|side| Some(side?.algorithm.name()));
        let [nodes_before, nodes_after] = self.sides.map(|side| Some(side?.rings.len()));
        let (status, shares) = match (self.sides, &self.keys) {
            ([None, _], _) => (Status::Added, None),
            ([_, None], _) => (Status::Removed, None),
            (_, None) => (Status::Unchanged, Some((0.0, 0.0))),
            (_, Some(keys)) => (Status::Changed, Some((keys.diff.moved_share(), keys.diff.needed))),
        };
        let (moved, needed) = shares.unzip();
        let second_nodes = self.second_nodes.as_ref().zip(self.keys.as_ref());
        let [hash_tag_before, hash_tag_after] =
            self.hash_tags().map(|tag| Some(String::from_iter(tag?.characters())));

        ServiceDiff {
            name: self.name().into(),
            status,
            algorithm_before,
            algorithm_after,
            nodes_before,
            nodes_after,
            hash_tag_before,
            hash_tag_after,
            has_tagged_sample: self.has_tagged_sample,
            moved,
            needed,
            second_moved: second_nodes.map(|(second_nodes, keys)| keys.diff.share(second_nodes.moved)),
            nodes: self.keys.as_ref().map(|keys| self.nodes(keys)).unwrap_or_default(),
        }
    }

    fn nodes(&self, keys: &Comparison<'_>) -> Vec<NodeShares> {
        // For each node, the sides on which it owns keys.
        let mut homes = vec![[None; 2]; keys.diff.nodes.len()];
        for side in [0, 1] {
            keys.places(side).iter().for_each(|&place| homes[place][side] = self.sides[side]);
        }
        let shares = keys.diff.nodes.iter().zip(homes).filter_map(|(node, [old, new])| {
            let (name, newest) = (&*node.name, &new.or(old)?.spec);
            let is_shard = newest.shards.contains(name);
            let is_named = [old, new].iter().flatten().any(|side| side.address(name) != name);
            let zone = newest.zone(name);
            let zone_before = old.and_then(|old| old.spec.zone(name)).filter(|before| Some(*before) != zone);
            Some(NodeShares {
                name: (is_named && !is_shard).then(|| name.into()),
                shard: is_shard.then(|| name.into()),
                address: newest.address(name).into(),
                zone: zone.map(Into::into),
                zone_before: zone_before.map(Into::into),
                before: keys.diff.share(node.before),
                after: keys.diff.share(node.after),
                lost: keys.diff.share(node.lost),
                gained: keys.diff.share(node.gained),
            })
        });
        shares.collect()
    }
}
