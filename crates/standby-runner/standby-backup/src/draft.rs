//! A directory that is to become a copy, and what a refill needs to know of it.

use std::io;

use mirror::{Applier, Change, History, Milestone, Point, Scan, Scope, SharedCopy, Tree};
use standby::{Position, Span};

/// What it knows is in memory only. After an error, it is of no more use.
#[derive(Debug)]
pub struct Draft {
    pub(crate) tree: Tree,
    shared: SharedCopy,
    applier: Applier,
    /// The last position that the files have had. Without one, a refill compares them all.
    position: Option<Position>,
    /// What refills have changed since then, so that one that was interrupted can go on.
    since_position: Scope,
    /// How far the last refill has come, and what it has changed after that.
    milestone: Option<(Milestone, Scope)>,
}

impl Draft {
    /// A draft in a directory that may hold anything, but shares no file with another.
    pub fn of_its_own(tree: Tree) -> Self {
        Self::new(SharedCopy::of_its_own(tree.clone()), tree)
    }

    /// Fills an empty directory with links to the files of an earlier copy.
    ///
    /// # Errors
    /// If they cannot be linked.
    pub fn sharing(earlier: &Tree, tree: Tree) -> io::Result<Self> {
        Ok(Self::new(SharedCopy::begin(earlier, tree.clone())?, tree))
    }

    /// See [`SharedCopy::hollow`]. Such a draft serves a refill, and must never become a copy.
    pub(crate) fn hollow(self) -> Self {
        Self { shared: self.shared.hollow(), ..self }
    }

    fn new(shared: SharedCopy, tree: Tree) -> Self {
        let applier = Applier::new(tree.clone());
        Self { tree, shared, applier, position: None, since_position: Scope::default(), milestone: None }
    }

    /// Declares the files to be exactly those of this position.
    pub fn set_position(&mut self, position: Position) {
        self.position = Some(position);
        self.since_position = Scope::default();
        self.milestone = None;
    }

    /// Applies one of the service's own changes.
    pub(crate) fn replay(&mut self, change: &Change<'_>) -> io::Result<()> {
        self.shared.apply(change, &mut self.applier)
    }

    /// Applies a change of a refill.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn refill(&mut self, change: &Change<'_>) -> io::Result<()> {
        // Until then the file has names in other copies, and would count as a hard link.
        self.shared.prepare_for(change, &mut self.applier)?;

        for region in mirror::regions_of(change, &mut self.applier) {
            if let Some((_, since_milestone)) = &mut self.milestone {
                since_milestone.add(region.clone());
            }
            self.since_position.add(region);
        }
        self.replay(change)
    }

    /// See [`mirror::Target::history`].
    pub fn history(&self) -> History {
        let milestone = self.milestone.as_ref().map(|(milestone, _)| milestone.clone());
        History { spans: self.position.map(Span::at).into_iter().collect(), milestone }
    }

    /// See [`mirror::Target::changed_since`].
    pub fn changed_since(&self, point: Point) -> Scope {
        match (point, &self.milestone) {
            (Point::Position(position), _) if self.position == Some(position) => self.since_position.clone(),
            (Point::Milestone, Some((_, since_milestone))) => since_milestone.clone(),
            _ => Scope::everything(),
        }
    }

    /// See [`mirror::Target::pass`].
    pub fn pass(&mut self, milestone: Milestone) {
        self.milestone = Some((milestone, Scope::default()));
    }

    /// See [`mirror::Target::scan`].
    pub fn scan(&self, scope: Scope) -> Scan {
        self.shared.scan(scope)
    }
}
