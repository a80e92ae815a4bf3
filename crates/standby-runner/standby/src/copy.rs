//! What a machine knows of its own copy.

use serde::{Deserialize, Serialize};

use crate::record::{Id, Record, Setback};
use crate::ring::Position;

/// Whether a copy still has all that it acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Integrity {
    /// It has.
    Intact,
    /// The service could start on it, but changes may be missing, as after a power cut.
    Doubtful,
    /// It is empty, or a refill of it is unfinished.
    Partial,
}

/// What a copy keeps on disk beside its files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyMarks {
    /// A new one whenever the data directory is replaced.
    pub copy: Id,
    /// `None` until it first follows a primary.
    pub group: Option<Id>,
    /// The epoch of the last record that it acted on.
    pub epoch: u64,
    /// The counter of that record.
    pub counter: u64,
    /// As of the last write of these marks.
    pub integrity: Integrity,
    /// The boot in whose page cache its changes may be. `None` after a clean stop.
    pub boot: Option<String>,
    /// Saved only at a clean stop.
    pub position: Option<Position>,
    /// It may have changes that the group has lost in a [`Setback`]. That ends when they have been rescued, or when
    /// it follows or leads with the files that it has.
    #[serde(default)]
    pub may_have_more: bool,
}

/// Why a runner must stop and leave its files alone (rule 6).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Halt {
    /// The copy belongs to another group than the record.
    OtherGroup,
    /// The copy belongs to a group, and the store has no record.
    RecordMissing,
    /// The copy has seen a later record.
    RecordOlder,
}

impl CopyMarks {
    /// The marks of an empty directory.
    pub fn new(copy: Id) -> Self {
        Self {
            copy,
            group: None,
            epoch: 0,
            counter: 0,
            integrity: Integrity::Partial,
            boot: None,
            position: None,
            may_have_more: false,
        }
    }

    /// A runner starts in this boot. Returns the position, which must be off the disk before the next change.
    pub fn start(&mut self, boot: &str) -> Option<Position> {
        if self.boot.replace(boot.to_owned()).is_some_and(|last| last != boot) {
            self.doubt();
        }
        self.position.take().filter(|_| self.integrity == Integrity::Intact)
    }

    /// The runner stops, and its files are on disk.
    pub fn stop(&mut self, position: Option<Position>) {
        (self.boot, self.position) = (None, position);
    }

    /// Changes may have been lost.
    pub fn doubt(&mut self) {
        if self.integrity == Integrity::Intact {
            self.integrity = Integrity::Doubtful;
        }
    }

    /// The copy acts on this record, and will refuse older ones.
    pub fn accept(&mut self, record: &Record) {
        self.may_have_more |= record.setback.as_ref().is_some_and(|setback| self.was_spared_by(setback));
        (self.group, self.epoch, self.counter) = (Some(record.group), record.epoch, record.counter);
    }

    /// Rule 11. A copy that has accepted a later epoch has dealt with this setback then.
    fn was_spared_by(&self, setback: &Setback) -> bool {
        self.group.is_some() && self.epoch < setback.epoch && !setback.exempt.contains(&self.copy)
    }

    /// Why the copy must not act on what the store has, if so.
    pub fn objection(&self, record: Option<&Record>) -> Option<Halt> {
        let group = self.group?;
        let Some(record) = record else { return Some(Halt::RecordMissing) };
        if record.group != group {
            return Some(Halt::OtherGroup);
        }
        (record.epoch < self.epoch || record.counter < self.counter).then_some(Halt::RecordOlder)
    }
}

/// The state of this machine's copy at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Local {
    /// As in its marks.
    pub integrity: Integrity,
    /// `None` if its runner was killed, or a change failed halfway.
    pub position: Option<Position>,
    /// It has come at least this far. Unlike the position, this outlives the runner.
    #[serde(skip)]
    pub reached: Option<Position>,
    /// Whether its disk has space left.
    pub has_room: bool,
}
