//! Reads the changes between two places of a chain.

use std::io;

use mirror::Change;

use crate::archive::Archive;
use crate::log::{Cursor, Depth, Entry, Reader};
use crate::mark::Mark;

/// Why changes could not be replayed.
pub(crate) enum ReplayError {
    /// A sentence about the files of changes, and the last mark that was reached.
    Damage(String, Option<Mark>),
    Disk(io::Error),
}

impl Archive {
    /// Passes each change between two places to `apply`.
    pub(crate) fn replay(
        &self,
        from: Cursor,
        to: Cursor,
        mut apply: impl FnMut(&Change<'_>) -> io::Result<()>,
    ) -> Result<(), ReplayError> {
        if from == to {
            return Ok(());
        }

        let mut reached = None;
        let damage = |what: String, reached| ReplayError::Damage(what, reached);
        let mut reader = Reader::open(&self.changes(), from, Depth::Content)
            .map_err(|error| damage(error.to_string(), None))?;

        while reader.cursor() < to {
            match reader.next().map_err(|error| damage(error.to_string(), reached))? {
                None => return Err(damage(format!("{} ends too early", self.changes().display()), reached)),
                Some(Entry::Mark(mark)) => reached = Some(mark),
                Some(Entry::Description(_)) => {}
                Some(Entry::Changes(changes)) => {
                    let applied = changes.encoded().try_for_each(|encoded| apply(&Change::decode(encoded)?));
                    applied.map_err(ReplayError::Disk)?;
                }
            }
        }
        Ok(())
    }
}
