//! Sorted lists whose index is a hash of their content.

use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash, Hasher};

use super::Names;
use crate::instances::{Instances, Snapshot};
use crate::service::{Instance, Name};
use crate::tags::Tag;

/// The largest index. Indexes pass through JSON, whose numbers are exact only up to this value.
const LARGEST: u64 = (1 << 53) - 1;

/// Equal content always has the same index. The store's own counter would not do: it can go back after data loss, and
/// also advances on unrelated changes.
impl From<Instances> for Snapshot {
    fn from(instances: Instances) -> Self {
        Self { index: digest(|hasher| instances.digest().hash(hasher)), instances }
    }
}

/// Sorts instances by creation.
pub(crate) fn snapshot(instances: Vec<Instance>) -> Snapshot {
    Instances::from_iter(instances).into()
}

impl Snapshot {
    /// The instances that have all of these tags, with an index that changes only when they do.
    #[must_use]
    pub fn with_tags(&self, required: &[Tag]) -> Self {
        let selected = self.instances.iter().filter(|instance| instance.service.has_tags(required));
        snapshot(selected.cloned().collect())
    }
}

/// Sorts and deduplicates names.
pub(crate) fn names(names: impl IntoIterator<Item = Name>) -> Names {
    let mut names: Vec<Name> = names.into_iter().collect();
    names.sort();
    names.dedup();
    let index = digest(|hasher| names.hash(hasher));
    Names { names, index }
}

fn digest(content: impl FnOnce(&mut DefaultHasher)) -> u64 {
    let mut hasher = DefaultHasher::new();
    content(&mut hasher);
    hasher.finish() & LARGEST
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::Service;

    #[test]
    fn an_index_follows_from_the_content() {
        let instance = |id: &str, port, created| {
            let service = Service::new("web", "h", port).unwrap().with_id(id).unwrap();
            Instance { service, created }
        };
        let (a, b) = (instance("a", 1, 7), instance("b", 1, 5));
        let list = snapshot(vec![a.clone(), b.clone()]);
        assert!(list.instances.iter().eq([&b, &a]));
        assert_eq!(snapshot(vec![b.clone(), a.clone()]), list);
        assert!(list.index <= LARGEST);
        for other in
            [vec![a.clone()], vec![], vec![b.clone(), instance("a", 2, 7)], vec![b, instance("a", 1, 8)]]
        {
            assert_ne!(snapshot(other).index, list.index);
        }
        let two = names([Name::new("b").unwrap(), Name::new("a").unwrap(), Name::new("b").unwrap()]);
        assert_eq!(two.names, [Name::new("a").unwrap(), Name::new("b").unwrap()]);
        assert_ne!(two.index, names([Name::new("ab").unwrap()]).index);
    }
}
