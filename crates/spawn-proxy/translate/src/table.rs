//! The table of one node: public values and its own.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;
use foldhash::HashMap;

use crate::id_list::{IdList, OWN, PUBLIC};
use crate::ids::{Ids, WholeIds};

/// The use of a cookie is stored at most once in this many seconds.
const RENEWAL_INTERVAL: u64 = 600;

/// How long a pair is kept, and whether it may be bound again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Names an item or is a credential: kept for ever, and bound once.
    Id,
    /// An ETag, a lock token or a signed value, which the next write may replace.
    Validator,
    /// `NAME=VALUE` of a cookie.
    Cookie,
}

impl Kind {
    const ALL: [Self; 3] = [Self::Id, Self::Validator, Self::Cookie];

    /// The name for people.
    pub fn as_str(self) -> &'static str {
        ["id", "validator", "cookie"][self as usize]
    }

    pub(crate) fn of_code(code: u8) -> Option<Self> {
        Self::ALL.get(usize::from(code)).copied()
    }
}

/// A public value, and what one node calls the same thing. It has no `Debug`, because values are secrets.
#[derive(Clone, PartialEq, Eq)]
pub struct Pair {
    /// What the values are.
    pub kind: Kind,
    /// The value that clients know.
    pub public: Bytes,
    /// The node's value.
    pub own: Bytes,
    /// When it was learnt or renewed, in seconds since the Unix epoch.
    pub learnt: u64,
}

impl Pair {
    /// The pair of an id in an [`IdList`], which does not keep when it was learnt.
    pub fn of_id([public, own]: [Bytes; 2]) -> Self {
        Self { kind: Kind::Id, public, own, learnt: 0 }
    }
}

/// All pairs of a table, without the means to search them.
#[derive(Clone, Default)]
pub struct Pairs {
    /// The ids.
    pub ids: IdList,
    /// The cookies and validators, in any order.
    pub others: Vec<Pair>,
}

impl Pairs {
    /// The ids in their order, and then the others.
    pub fn into_each(self) -> impl Iterator<Item = Pair> + Send {
        self.ids.pairs_from(0).map(Pair::of_id).chain(self.others)
    }
}

/// Which way values are translated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// In a request.
    ToNode,
    /// In an answer.
    ToClient,
}

/// The bounds of a table.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Maximum number of ids. No more are learnt beyond it, since none can be forgotten.
    pub ids: usize,
    /// Maximum number of cookies, and of validators. Beyond it, the oldest that no client has sent goes first.
    pub cookies: usize,
    /// Validators are forgotten after so many seconds. Cookies are not: a session may be in use for reads at
    /// other nodes and other proxies, which this table never sees.
    pub age: u64,
}

/// The table has as many ids as it may.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TableFull;

struct Entry {
    pair: Pair,
    /// A client has sent it since it was last due to be forgotten.
    used: AtomicBool,
}

/// The pairs of one node.
#[derive(Default)]
pub struct Table {
    ids: Ids,
    /// The cookies and validators.
    by_public: HashMap<Bytes, Entry>,
    /// The newest public value of each own one.
    by_own: HashMap<Bytes, Bytes>,
    /// The public values of validators, and of cookies, in the order in which they are due to be forgotten.
    queues: [VecDeque<Bytes>; 2],
}

impl Table {
    /// A table of a few pairs.
    pub fn new(pairs: Vec<Pair>) -> Self {
        Self::load(Pairs { ids: IdList::default(), others: pairs })
    }

    /// A table of stored pairs. It takes about a tenth of a second for a million ids.
    pub fn load(Pairs { ids, mut others }: Pairs) -> Self {
        let mut table = Self { ids: Ids::new(ids), ..Self::default() };

        others.sort_by_key(|pair| pair.learnt);
        others.into_iter().for_each(|pair| table.bind(pair));
        table
    }

    /// Whether nothing is translated.
    pub fn is_empty(&self) -> bool {
        self.ids.len() == 0 && self.by_public.is_empty()
    }

    /// The number of pairs of each kind.
    pub fn counts(&self) -> [(Kind, usize); 3] {
        [
            (Kind::Id, self.ids.len()),
            (Kind::Validator, self.queues[0].len()),
            (Kind::Cookie, self.queues[1].len()),
        ]
    }

    /// A copy of all pairs. That of the ids is cheap.
    pub fn pairs(&self) -> Pairs {
        let others = self.by_public.values().map(|entry| entry.pair.clone()).collect();
        Pairs { ids: self.ids().clone(), others }
    }

    /// The ids.
    pub fn ids(&self) -> &IdList {
        self.ids.list()
    }

    /// The counterpart of one whole value.
    pub fn get(&self, direction: Direction, value: &[u8]) -> Option<&[u8]> {
        match direction {
            Direction::ToClient => (self.ids.find(OWN, value).map(|(pair, _)| pair[PUBLIC]))
                .or_else(|| self.by_own.get(value).map(|public| &public[..])),
            Direction::ToNode => {
                let (_, own, used) = self.find(value)?;
                used.store(true, Relaxed);
                Some(own)
            }
        }
    }

    fn find(&self, public: &[u8]) -> Option<(Kind, &[u8], &AtomicBool)> {
        let id = self.ids.find(PUBLIC, public).map(|(pair, used)| (Kind::Id, pair[OWN], used));
        id.or_else(|| self.by_public.get(public).map(|Entry { pair, used }| (pair.kind, &pair.own[..], used)))
    }

    /// Translates the values in a text without escapes.
    pub fn text<'a>(&self, direction: Direction, text: &'a [u8]) -> Cow<'a, [u8]> {
        self.escaped(direction, None, text)
    }

    /// The ids that are no token, or whose counterpart is none.
    pub(crate) fn whole_ids(&self, direction: Direction) -> WholeIds<'_> {
        self.ids.whole(match direction {
            Direction::ToNode => PUBLIC,
            Direction::ToClient => OWN,
        })
    }

    /// Whether a request with this public value has been translated.
    pub(crate) fn is_used(&self, public: &[u8]) -> bool {
        self.find(public).is_some_and(|(_, _, used)| used.load(Relaxed))
    }

    /// The kind of a public value, and the node's own.
    pub(crate) fn of_public(&self, public: &[u8]) -> Option<(Kind, &[u8])> {
        self.find(public).map(|(kind, own, _)| (kind, own))
    }

    /// The pairs of a `Cookie` header that are due to be stored again, so that a table that is loaded or copied
    /// knows that they are in use.
    pub fn renewals(&self, cookies: &[u8], now: u64) -> Vec<Pair> {
        let sent =
            cookies.split(|byte| *byte == b';').filter_map(|cookie| self.by_public.get(cookie.trim_ascii()));
        sent.map(|entry| &entry.pair)
            .filter(|pair| pair.kind == Kind::Cookie && now.saturating_sub(pair.learnt) >= RENEWAL_INTERVAL)
            .map(|pair| Pair { learnt: now, ..pair.clone() })
            .collect()
    }

    /// Adds a pair, or binds its public value again. Returns the pairs that were forgotten to make room.
    ///
    /// # Errors
    /// [`TableFull`]; nothing was changed.
    pub fn insert(&mut self, pair: Pair, limits: Limits) -> Result<Vec<Pair>, TableFull> {
        let (mut forgotten, Some(queue)) = (Vec::new(), (pair.kind as usize).checked_sub(1)) else {
            if self.ids.len() >= limits.ids {
                return Err(TableFull);
            }
            self.bind(pair);
            return Ok(Vec::new());
        };
        if self.of_public(&pair.public).is_some() {
            self.bind(pair);
            return Ok(forgotten);
        }
        while let Some(entry) = self.queues[queue].front().and_then(|oldest| self.by_public.get(oldest)) {
            let expired =
                pair.kind == Kind::Validator && entry.pair.learnt.saturating_add(limits.age) < pair.learnt;
            if !expired && self.queues[queue].len() < limits.cookies {
                break;
            }
            // Anybody can ask for cookies without end. That must not push out the sessions that are in use.
            if !expired && entry.used.swap(false, Relaxed) {
                self.queues[queue].rotate_left(1);
            } else if let Some(oldest) = self.queues[queue].pop_front() {
                forgotten.extend(self.unbind(&oldest));
            }
        }
        self.bind(pair);
        Ok(forgotten)
    }

    fn bind(&mut self, pair: Pair) {
        // One that is known keeps its kind, and so its place in the count or in a queue.
        let known = self.of_public(&pair.public).map(|(kind, _)| kind);
        let kind = known.unwrap_or(pair.kind);
        if kind == Kind::Id {
            return self.ids.add([&pair.public, &pair.own]);
        }

        // Copies, because the values may be slices of far more.
        let [public, own] = [&pair.public, &pair.own].map(|value| Bytes::copy_from_slice(value));
        if self.unbind(&public).is_none() {
            self.queues[kind as usize - 1].push_back(public.clone());
        }
        self.by_own.insert(own.clone(), public.clone());
        let pair = Pair { kind, public: public.clone(), own, learnt: pair.learnt };
        self.by_public.insert(public, Entry { pair, used: AtomicBool::new(known.is_some()) });
    }

    fn unbind(&mut self, public: &[u8]) -> Option<Pair> {
        let pair = self.by_public.remove(public)?.pair;
        if self.by_own.get(&pair.own) == Some(&pair.public) {
            self.by_own.remove(&pair.own);
        }
        Some(pair)
    }
}
