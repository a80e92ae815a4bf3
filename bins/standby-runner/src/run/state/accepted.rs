//! The amendments that this runner applies, which are those of the record only if they are signed.

use standby::Record;

use super::node::Node;

impl Node {
    /// For each record that comes from the store, before the state machine gets it.
    pub(crate) fn accept_amendments(&self, record: &Record) {
        self.accepted.lock().update(record, &self.keys);
    }

    /// On the primary: what to write in place of this record, if it lacks the accepted amendments or their signature.
    pub(crate) fn correction(&self, record: &Record) -> Option<Record> {
        self.plan().lead?;
        self.accepted.lock().correction(record, &self.keys)
    }

    /// What the state directory keeps of the record: not the floor, which moves all the time, and no forgery.
    pub(crate) fn record_to_remember(&self) -> Option<Record> {
        let record = Record { floor: None, ..self.record()? };
        Some(self.accepted.lock().signed_into(&record, &self.keys))
    }

    /// Why this runner does not apply the amendments of the record, and what to do.
    pub(crate) fn refused_amendments(&self) -> Option<String> {
        let stored = self.record()?.amendments;
        (stored != self.amendments()).then(|| {
            "the store has additions of `protect` or `ignore` that are not signed with the group's secret, or are \
             outdated, so the runner does not apply them: check who can \
             write to the store, and run the last `protect` or `ignore` again"
                .to_owned()
        })
    }
}
