//! The public ring type, which dispatches to the chosen algorithm.

use std::fmt;
use std::str::FromStr;

use super::bounded::BoundedRing;
use super::hash_tag::HashTag;
use super::ketama::{Ketama, KetamaHash};
use super::keyrouter02::{Keyrouter02, MAX_NODES_KEYROUTER_02};
use super::ranking::Ranking;
use super::rendezvous::Rendezvous;
use super::roster::{MAX_NODES, Roster, RosterError};

/// Maps keys to nodes.
pub trait Router {
    /// The number of nodes.
    fn len(&self) -> usize;

    /// Whether there are no nodes.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Overwrites `ranking` with the first `max` distinct nodes for `key`, best first, or with all nodes if
    /// there are fewer.
    ///
    /// A `max` above the number of nodes costs nothing extra.
    fn route(&self, key: &[u8], max: usize, ranking: &mut Ranking);
}

/// The algorithm that maps keys to nodes. See `docs/design/rings.md`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Algorithm {
    /// A ring whose nodes own at most 1.25 times their share of all keys. Lookup cost does not depend on the
    /// number of nodes.
    #[default]
    Ring,
    /// The rankings of INFURA's keyrouter 0.2, which list the owner last. Does not support weights.
    Keyrouter02,
    /// Highest random weight. A lookup scores every node.
    Rendezvous,
    /// The owners of twemproxy and libmemcached, with this hash of the keys.
    Ketama(KetamaHash),
}

impl Algorithm {
    /// All of them, the default first.
    pub const ALL: [Self; 11] = [
        Self::Ring,
        Self::Keyrouter02,
        Self::Rendezvous,
        Self::Ketama(KetamaHash::Md5),
        Self::Ketama(KetamaHash::Fnv1a64),
        Self::Ketama(KetamaHash::Fnv164),
        Self::Ketama(KetamaHash::Fnv1a32),
        Self::Ketama(KetamaHash::Fnv132),
        Self::Ketama(KetamaHash::Murmur),
        Self::Ketama(KetamaHash::Crc32a),
        Self::Ketama(KetamaHash::OneAtATime),
    ];

    /// One of each way to rank nodes. The others differ from one of these only in their hash of keys.
    pub const KINDS: [Self; 4] =
        [Self::Ring, Self::Keyrouter02, Self::Rendezvous, Self::Ketama(KetamaHash::Md5)];

    /// The names of [`Self::ALL`].
    pub const NAMES: [&str; Self::ALL.len()] = {
        let mut names = [""; Self::ALL.len()];
        let mut index = 0;
        while index < names.len() {
            names[index] = Self::ALL[index].name();
            index += 1;
        }
        names
    };

    /// The name in flags and files.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ring => "ring",
            Self::Keyrouter02 => "keyrouter-0.2",
            Self::Rendezvous => "rendezvous",
            Self::Ketama(KetamaHash::Md5) => "ketama",
            Self::Ketama(KetamaHash::Fnv1a64) => "ketama-fnv1a_64",
            Self::Ketama(KetamaHash::Fnv164) => "ketama-fnv1_64",
            Self::Ketama(KetamaHash::Fnv1a32) => "ketama-fnv1a_32",
            Self::Ketama(KetamaHash::Fnv132) => "ketama-fnv1_32",
            Self::Ketama(KetamaHash::Murmur) => "ketama-murmur",
            Self::Ketama(KetamaHash::Crc32a) => "ketama-crc32a",
            Self::Ketama(KetamaHash::OneAtATime) => "ketama-one_at_a_time",
        }
    }
}

impl fmt::Display for Algorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The string is not the name of an [`Algorithm`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnknownAlgorithm(Box<str>);

impl fmt::Display for UnknownAlgorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} is not an algorithm: choose one of {}", self.0, Algorithm::NAMES.join(", "))
    }
}

impl std::error::Error for UnknownAlgorithm {}

impl FromStr for Algorithm {
    type Err = UnknownAlgorithm;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL
            .into_iter()
            .find(|algorithm| algorithm.name() == text)
            .ok_or_else(|| UnknownAlgorithm(text.into()))
    }
}

/// The nodes of one service, ready for lookups. Immutable: a change builds a new value.
#[derive(Debug)]
pub struct Rings {
    roster: Roster,
    table: Table,
    hash_tag: Option<HashTag>,
}

#[derive(Debug)]
enum Table {
    Ring(BoundedRing),
    Keyrouter02(Keyrouter02),
    Rendezvous(Rendezvous),
    Ketama(Ketama),
}

impl Rings {
    /// A ring of `nodes`, each a name and a weight (1 is usual; only ratios matter).
    ///
    /// The order of `nodes` determines the indices in rankings and nothing else. An empty set is allowed, and
    /// gives empty rankings.
    ///
    /// # Errors
    /// A duplicate name, a weight out of range, or more nodes than the algorithm supports.
    pub fn build<N: AsRef<str>>(algorithm: Algorithm, nodes: &[(N, f64)]) -> Result<Self, RosterError> {
        Self::build_with(algorithm, nodes, BoundedRing::new)
    }

    /// Same result as [`Self::build`] with this ring's algorithm, but faster for a `ring` that already has
    /// most of the nodes.
    ///
    /// # Errors
    /// The same as for `build`.
    pub fn rebuild<N: AsRef<str>>(&self, nodes: &[(N, f64)]) -> Result<Self, RosterError> {
        match &self.table {
            Table::Ring(ring) => {
                Self::build_with(Algorithm::Ring, nodes, |roster| ring.rebuild(&self.roster, roster))
            }
            _ => Self::build(self.algorithm(), nodes),
        }
    }

    fn build_with<N: AsRef<str>>(
        algorithm: Algorithm,
        nodes: &[(N, f64)],
        ring: impl FnOnce(&Roster) -> BoundedRing,
    ) -> Result<Self, RosterError> {
        let limit = if algorithm == Algorithm::Keyrouter02 { MAX_NODES_KEYROUTER_02 } else { MAX_NODES };
        let roster = Roster::new(nodes, limit)?;
        let table = match algorithm {
            Algorithm::Ring => Table::Ring(ring(&roster)),
            Algorithm::Keyrouter02 => Table::Keyrouter02(Keyrouter02::new(&roster)?),
            Algorithm::Rendezvous => Table::Rendezvous(Rendezvous::new(&roster)),
            Algorithm::Ketama(key_hash) => Table::Ketama(Ketama::new(&roster, key_hash)),
        };
        Ok(Self { roster, table, hash_tag: None })
    }

    /// Routes each key by the part that `hash_tag` encloses. [`Self::rebuild`] does not carry this over.
    #[must_use]
    pub fn with_hash_tag(self, hash_tag: Option<HashTag>) -> Self {
        Self { hash_tag, ..self }
    }

    /// What [`Self::with_hash_tag`] has set.
    #[must_use]
    pub fn hash_tag(&self) -> Option<HashTag> {
        self.hash_tag
    }

    /// The algorithm that it was built for.
    #[must_use]
    pub fn algorithm(&self) -> Algorithm {
        match &self.table {
            Table::Ring(_) => Algorithm::Ring,
            Table::Keyrouter02(_) => Algorithm::Keyrouter02,
            Table::Rendezvous(_) => Algorithm::Rendezvous,
            Table::Ketama(circle) => Algorithm::Ketama(circle.key_hash),
        }
    }

    /// The name of the node at `index`.
    #[must_use]
    pub fn name(&self, index: u32) -> Option<&str> {
        self.roster.name(index as usize)
    }

    /// The weight of the node at `index`.
    #[must_use]
    pub fn weight(&self, index: u32) -> Option<f64> {
        self.roster.weight(index as usize)
    }

    /// Number of nodes in a `ring` whose weight was lowered to keep them within 1.25 times their share.
    /// Nearly always 0, and always 0 for other algorithms.
    #[must_use]
    pub fn held_back(&self) -> usize {
        if let Table::Ring(ring) = &self.table { ring.held_back() } else { 0 }
    }

    /// Memory used by the tables and names, in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        let names: usize =
            (0..self.roster.len()).filter_map(|index| self.roster.name(index)).map(str::len).sum();
        let roster =
            names + self.roster.len() * (size_of::<Box<str>>() + size_of::<f64>() + size_of::<u32>());
        let table = match &self.table {
            Table::Ring(ring) => ring.memory(),
            Table::Keyrouter02(partitions) => partitions.memory(),
            Table::Rendezvous(nodes) => nodes.memory(),
            Table::Ketama(circle) => circle.memory(),
        };
        size_of::<Self>() + roster + table
    }
}

impl Router for Rings {
    fn len(&self) -> usize {
        self.roster.len()
    }

    fn route(&self, key: &[u8], max: usize, ranking: &mut Ranking) {
        ranking.nodes.clear();
        let max = max.min(self.roster.len());
        if max == 0 {
            return;
        }

        let key = self.hash_tag.map_or(key, |tag| tag.hashed_part(key));
        match &self.table {
            Table::Ring(ring) => ring.rank(key, max, ranking),
            Table::Keyrouter02(partitions) => partitions.rank(key, max, ranking),
            Table::Rendezvous(nodes) => nodes.rank(key, max, ranking),
            Table::Ketama(circle) => circle.rank(key, max, ranking),
        }
        self.roster.unrank(&mut ranking.nodes);
    }
}
