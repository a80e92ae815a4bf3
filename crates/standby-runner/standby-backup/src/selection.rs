//! Which paths have to be restored to get some of them. No I/O.
//!
//! A file may have had another name earlier in the day, and may be written through another name. So each path that a
//! rename or a link connects with a wanted one is restored too, and removed at the end. Another name matters
//! only if a change has used it, so the rest of the copy is not searched for any.

use std::collections::BTreeSet;

use mirror::{Change, Operation, Region, RelativePath, Scope};

/// Some paths, each with everything below it.
#[derive(Clone, Debug)]
pub(crate) struct Selection(BTreeSet<RelativePath>);

impl Selection {
    /// Without any paths, it is the whole tree.
    pub(crate) fn of(paths: &[RelativePath]) -> Self {
        Self(if paths.is_empty() { [RelativePath::root()].into() } else { paths.iter().cloned().collect() })
    }

    pub(crate) fn is_everything(&self) -> bool {
        self.0.contains(&RelativePath::root())
    }

    pub(crate) fn scope(&self) -> Scope {
        Scope::of_trees(&self.0)
    }

    fn contains(&self, path: &RelativePath) -> bool {
        path.ancestors().any(|above| self.0.contains(above))
    }

    /// Whether it has this path, or one below it.
    pub(crate) fn touches(&self, path: &RelativePath) -> bool {
        self.contains(path)
            || self.0.range::<RelativePath, _>(path..).next().is_some_and(|next| next.is_within(path))
    }

    /// Adds both paths of each pair that it touches, until it has all that are connected with it.
    pub(crate) fn widened_by(mut self, mut pairs: Vec<[RelativePath; 2]>) -> Self {
        loop {
            let before = pairs.len();

            // From the last rename to the first, one round follows a file through all its names.
            pairs.reverse();
            pairs.retain(|pair| {
                let is_connected = pair.iter().any(|path| self.touches(path));
                if is_connected {
                    let new: Vec<_> = pair.iter().filter(|path| !self.contains(path)).cloned().collect();
                    self.0.extend(new);
                }
                !is_connected
            });

            if pairs.len() == before {
                return self;
            }
        }
    }
}

/// The two names that a change gives to one file.
pub(crate) fn pair_in(change: &Change<'_>) -> Option<[RelativePath; 2]> {
    match &change.operation {
        Operation::Rename { to: other, .. } | Operation::Link { existing: other } => {
            Some([change.path.clone(), other.clone()])
        }
        _ => None,
    }
}

/// The paths at which a change can alter a file, or give it a name under which a later one does.
pub(crate) fn reach_of(change: &Change<'_>) -> Vec<Region> {
    match (pair_in(change), &change.operation) {
        (Some(pair), _) => pair.map(Region::Tree).into(),
        (None, Operation::Edit(_)) => vec![Region::Bytes(change.path.clone(), 0..0)],
        (None, _) => Vec::new(),
    }
}
