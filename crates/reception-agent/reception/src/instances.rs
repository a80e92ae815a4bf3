//! Lists of instances whose versions share their memory, so that a change costs little however long the list is.

use std::cmp::Ordering;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::{fmt, ops};

use serde::{Serialize, Serializer};

use crate::service::{Instance, Service};

/// A chunk is split beyond this length. A change copies one chunk, and the list of all chunks.
const CHUNK: usize = 256;

/// It is never empty.
type Chunk = Arc<Vec<Arc<Instance>>>;

/// Instances in the order of their creation. A copy is cheap.
#[derive(Clone, Default)]
pub struct Instances {
    chunks: Arc<Vec<Chunk>>,
    len: usize,
    /// The sum of a hash of each instance.
    digest: u64,
}

/// A service's instances at one point in time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// The instances in the order of their creation.
    pub instances: Instances,
    /// Changes whenever the list changes. Compare it for equality only.
    pub index: u64,
}

/// How two lists differ. An instance that has changed is in both parts.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Differences {
    /// Only the earlier list has these.
    pub removed: Vec<Arc<Instance>>,
    /// Only the later one has these.
    pub added: Vec<Arc<Instance>>,
}

fn hash_of(instance: &Instance) -> u64 {
    let mut hasher = DefaultHasher::new();
    instance.hash(&mut hasher);
    hasher.finish()
}

impl Instances {
    /// The number of instances.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &Instance> + Clone {
        instances_in(&self.chunks)
    }

    /// The oldest.
    pub fn first(&self) -> Option<&Instance> {
        self.iter().next()
    }

    /// Equal content always has the same digest.
    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    pub(crate) fn insert(&mut self, instance: Arc<Instance>) {
        self.len += 1;
        self.digest = self.digest.wrapping_add(hash_of(&instance));

        let at = self.chunk_for(&instance);
        let chunks = Arc::make_mut(&mut self.chunks);
        let Some(chunk) = chunks.get_mut(at).map(Arc::make_mut) else {
            return chunks.push(Arc::new(vec![instance]));
        };

        chunk.insert(chunk.partition_point(|other| *other < instance), instance);
        if chunk.len() > CHUNK {
            let second_half = chunk.split_off(CHUNK / 2);
            chunks.insert(at + 1, Arc::new(second_half));
        }
    }

    /// Removes an instance, if the list has it.
    pub(crate) fn remove(&mut self, instance: &Instance) {
        let at = self.chunk_for(instance);
        let search = |chunk: &Chunk| chunk.binary_search_by(|other| (**other).cmp(instance)).ok();
        let Some(within) = self.chunks.get(at).and_then(search) else { return };

        self.len -= 1;
        self.digest = self.digest.wrapping_sub(hash_of(instance));

        let chunks = Arc::make_mut(&mut self.chunks);
        Arc::make_mut(&mut chunks[at]).remove(within);
        if chunks[at].is_empty() {
            chunks.remove(at);
        }
    }

    /// The first chunk that does not end before this instance, or else the last.
    fn chunk_for(&self, instance: &Instance) -> usize {
        let all_but_last = &self.chunks[..self.chunks.len().saturating_sub(1)];
        all_but_last.partition_point(|chunk| chunk.last().is_some_and(|last| **last < *instance))
    }

    /// What has changed in a `later` list. The chunks that the two share are not looked at.
    pub fn differences(&self, later: &Self) -> Differences {
        let by_first = |one: &&Chunk, other: &&Chunk| one.first().cmp(&other.first());
        let is_shared = |one: &&Chunk, other: &&Chunk| Arc::ptr_eq(one, other);
        let [ours, theirs] =
            without_common([self, later].map(|list| list.chunks.iter()), is_shared, by_first);

        let instances = [ours, theirs].map(|chunks| chunks.into_iter().flat_map(|chunk| chunk.iter()));
        let [removed, added] = without_common(instances, PartialEq::eq, Ord::cmp);
        Differences {
            removed: removed.into_iter().cloned().collect(),
            added: added.into_iter().cloned().collect(),
        }
    }
}

fn instances_in(chunks: &[Chunk]) -> impl Iterator<Item = &Instance> + Clone {
    chunks.iter().flat_map(|chunk| chunk.iter()).map(Arc::as_ref)
}

/// What is left of two sorted sequences without the items that both have.
fn without_common<T>(
    sequences: [impl Iterator<Item = T>; 2],
    is_same: impl Fn(&T, &T) -> bool,
    order: impl Fn(&T, &T) -> Ordering,
) -> [Vec<T>; 2] {
    let [mut first, mut second] = sequences.map(Iterator::peekable);
    let [mut only_first, mut only_second] = [Vec::new(), Vec::new()];

    while let (Some(one), Some(other)) = (first.peek(), second.peek()) {
        if is_same(one, other) {
            first.next();
            second.next();
        } else if order(one, other).is_le() {
            only_first.extend(first.next());
        } else {
            only_second.extend(second.next());
        }
    }

    only_first.extend(first);
    only_second.extend(second);
    [only_first, only_second]
}

impl FromIterator<Instance> for Instances {
    fn from_iter<T: IntoIterator<Item = Instance>>(instances: T) -> Self {
        let mut all: Vec<Arc<Instance>> = instances.into_iter().map(Arc::new).collect();
        all.sort();

        Self {
            chunks: Arc::new(all.chunks(CHUNK).map(|chunk| Arc::new(chunk.to_vec())).collect()),
            len: all.len(),
            digest: all.iter().map(|instance| hash_of(instance)).fold(0, u64::wrapping_add),
        }
    }
}

impl PartialEq for Instances {
    fn eq(&self, other: &Self) -> bool {
        self.digest == other.digest && self.differences(other) == Differences::default()
    }
}

impl Eq for Instances {}

impl ops::Index<usize> for Instances {
    type Output = Instance;

    fn index(&self, at: usize) -> &Instance {
        self.iter().nth(at).expect("the list is long enough")
    }
}

impl fmt::Debug for Instances {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

/// Services in an order, for readers that do not care when each was created. A copy is cheap.
#[derive(Clone, Default)]
pub struct ServiceList(Instances);

impl ServiceList {
    /// The number of services.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// In their order.
    pub fn iter(&self) -> impl Iterator<Item = &Service> + Clone {
        self.0.iter().map(|instance| &instance.service)
    }
}

impl From<Instances> for ServiceList {
    fn from(instances: Instances) -> Self {
        Self(instances)
    }
}

impl AsRef<Instances> for ServiceList {
    fn as_ref(&self) -> &Instances {
        &self.0
    }
}

impl FromIterator<Service> for ServiceList {
    fn from_iter<T: IntoIterator<Item = Service>>(services: T) -> Self {
        Self(services.into_iter().zip(0..).map(|(service, created)| Instance { created, service }).collect())
    }
}

impl From<Vec<Service>> for ServiceList {
    fn from(services: Vec<Service>) -> Self {
        services.into_iter().collect()
    }
}

impl PartialEq for ServiceList {
    fn eq(&self, other: &Self) -> bool {
        let both_chunks = self.0.chunks.iter().zip(other.0.chunks.iter());
        let shared = both_chunks.take_while(|(ours, theirs)| Arc::ptr_eq(ours, theirs)).count();

        let [ours, theirs] = [self, other].map(|list| instances_in(&list.0.chunks[shared..]));
        self.len() == other.len() && ours.zip(theirs).all(|(ours, theirs)| ours.service == theirs.service)
    }
}

impl Eq for ServiceList {}

impl Serialize for ServiceList {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter())
    }
}

impl fmt::Debug for ServiceList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

/// Selects from one version of a list after another, and looks only at what has changed.
#[derive(Debug, Default)]
pub struct Filter {
    all: Instances,
    selected: Instances,
}

impl Filter {
    /// The instances that are wanted. That rule must be the same at each call.
    pub fn apply(&mut self, all: &Instances, is_wanted: impl Fn(&Service) -> bool) -> Instances {
        let Differences { removed, added } = self.all.differences(all);
        self.all = all.clone();

        for instance in removed {
            self.selected.remove(&instance);
        }
        for instance in added.into_iter().filter(|instance| is_wanted(&instance.service)) {
            self.selected.insert(instance);
        }
        self.selected.clone()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use testkit::Rng;

    use super::*;

    fn instance(created: u64, port: u16) -> Instance {
        Instance { created, service: Service::new("web", "h", port).unwrap().with_id("a").unwrap() }
    }

    #[test]
    fn a_list_its_differences_and_a_filter_agree_with_a_sorted_set() {
        let mut rng = Rng::from_env();
        let mut list = Instances::default();
        let mut model = BTreeSet::new();
        let mut filter = Filter::default();
        let is_even = |service: &Service| service.port.is_multiple_of(2);

        for round in 0..60 {
            let (earlier_list, earlier_model) = (list.clone(), model.clone());
            for _ in 0..rng.within(0..4).pow(5) {
                let one = instance(rng.within(0..400), rng.within(0..4) as u16);
                if round >= 40 || rng.percent(20) {
                    list.remove(&one);
                    model.remove(&one);
                } else if model.insert(one.clone()) {
                    list.insert(Arc::new(one));
                }
            }

            assert!(list.iter().eq(&model) && earlier_list.iter().eq(&earlier_model));
            assert_eq!((list.len(), &list), (model.len(), &model.iter().cloned().collect()));

            let Differences { removed, added } = earlier_list.differences(&list);
            assert!(removed.iter().map(Arc::as_ref).eq(earlier_model.difference(&model)));
            assert!(added.iter().map(Arc::as_ref).eq(model.difference(&earlier_model)));

            let expected = model.iter().filter(|instance| is_even(&instance.service));
            assert!(filter.apply(&list, is_even).iter().eq(expected));
        }
    }

    #[test]
    fn a_filter_looks_only_at_what_has_changed() {
        let mut list: Instances = (0..10_000).map(|created| instance(created, 1)).collect();
        let mut filter = Filter::default();
        let before = filter.apply(&list, |_| true);

        list.remove(&instance(5000, 1));
        list.insert(Arc::new(instance(5000, 2)));
        let after = filter.apply(&list, |service| {
            assert_eq!(service.port, 2);
            true
        });

        let is_new = |chunk: &&Chunk| !before.chunks.iter().any(|earlier| Arc::ptr_eq(earlier, chunk));
        assert_eq!((after.chunks.iter().filter(is_new).count(), after), (1, list));
    }

    #[test]
    fn lists_of_services_are_equal_whenever_those_were_created() {
        let list = |instances: [Instance; 2]| ServiceList::from(Instances::from_iter(instances));

        assert_eq!(list([instance(1, 80), instance(2, 81)]), list([instance(5, 80), instance(9, 81)]));
        assert_ne!(list([instance(1, 80), instance(2, 81)]), list([instance(2, 80), instance(1, 81)]));
    }
}
