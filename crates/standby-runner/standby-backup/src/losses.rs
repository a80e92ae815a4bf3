//! Follows the files that a partial restore leaves out through the changes, which may rename or delete them. No I/O.

use std::collections::BTreeMap;

use mirror::{Change, Operation, RelativePath};
use rustix::fs::RenameFlags;

/// Equal for the names of one file. `None` if nothing is known of the file.
pub(crate) type Identity = Option<u64>;

/// The paths that should exist at this point of the replay, and do not. Each stands for everything below it.
#[derive(Debug, Default)]
pub(crate) struct Losses(pub(crate) BTreeMap<RelativePath, Identity>);

/// What becomes of a change.
pub(crate) enum Effect {
    Apply,
    Skip,
    /// A lost file takes part in a rename, so neither path would have the right file.
    Remove([RelativePath; 2]),
    /// A sound file changes places with a lost one.
    Move {
        from: RelativePath,
        to: RelativePath,
    },
}

impl Losses {
    fn has(&self, path: &RelativePath) -> bool {
        path.ancestors().any(|above| self.0.contains_key(above))
    }

    fn identity(&self, path: &RelativePath) -> Identity {
        *self.0.get(path)?
    }

    fn take_within(&mut self, top: &RelativePath) -> Vec<(RelativePath, Identity)> {
        let later = self.0.range::<RelativePath, _>(top..).map(|(path, _)| path);
        let within: Vec<RelativePath> = later.take_while(|path| path.is_within(top)).cloned().collect();
        within.iter().filter_map(|path| self.0.remove_entry(path)).collect()
    }

    fn add_moved(&mut self, taken: Vec<(RelativePath, Identity)>, from: &RelativePath, to: &RelativePath) {
        self.0
            .extend(taken.into_iter().filter_map(|(path, identity)| Some((path.moved(from, to)?, identity))));
    }

    pub(crate) fn meet(&mut self, change: &Change<'_>) -> Effect {
        let path = &change.path;
        if self.0.is_empty() {
            return Effect::Apply;
        }

        let is_lost = match &change.operation {
            Operation::Rename { to, flags } => {
                return self.rename(
                    path,
                    to,
                    RenameFlags::from_bits_retain(*flags).contains(RenameFlags::EXCHANGE),
                );
            }
            Operation::Link { existing } if self.has(existing) => {
                self.0.insert(path.clone(), self.identity(existing));
                true
            }
            Operation::Remove | Operation::Purge => {
                let was_lost = self.has(path);
                self.take_within(path);
                was_lost
            }
            _ => self.has(path),
        };
        if is_lost { Effect::Skip } else { Effect::Apply }
    }

    fn rename(&mut self, from: &RelativePath, to: &RelativePath, is_exchange: bool) -> Effect {
        // A rename between two names of one file leaves both.
        let identities = [self.identity(from), self.identity(to)];
        if identities[0].is_some() && identities[0] == identities[1] {
            return Effect::Skip;
        }

        let is_in_lost_directory =
            |path: &RelativePath| path.parent().is_some_and(|parent| self.has(&parent));
        let has_lost_directory = is_in_lost_directory(from) || is_in_lost_directory(to);
        let are_lost = [self.has(from), is_exchange && self.has(to)];

        let within_from = self.take_within(from);
        let within_to = self.take_within(to);
        self.add_moved(within_from, from, to);
        if is_exchange {
            self.add_moved(within_to, to, from);
        }

        let both = [from.clone(), to.clone()];
        if has_lost_directory {
            self.0.extend(both.iter().skip(usize::from(!is_exchange)).map(|path| (path.clone(), None)));
            return Effect::Remove(both);
        }
        match are_lost {
            [false, false] => Effect::Apply,
            [false, true] => Effect::Move { from: from.clone(), to: to.clone() },
            [true, false] if is_exchange => Effect::Move { from: to.clone(), to: from.clone() },
            [true, _] => Effect::Remove(both),
        }
    }
}
