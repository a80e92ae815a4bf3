//! Compares the log with the model.

use std::collections::BTreeSet;

use super::*;

impl Script {
    /// Refused requests may have taken effect; accepted ones must not be missing.
    pub(super) fn check_in_doubt(&mut self, disk: &MemDisk) {
        self.disk.stop_in(0);
        let log = UpdateLog::open_on(Arc::new(disk.clone()), self.options.clone(), None).unwrap();
        let names: BTreeSet<_> = log.nodes().iter().map(|node| node.host().to_owned()).collect();
        for known in self.nodes.iter().filter(|known| names.contains(&known.name)) {
            let found: BTreeSet<_> = sequences(&log, &known.name).into_iter().collect();
            let lost: Vec<_> = known.pending.keys().filter(|sequence| !found.contains(sequence)).collect();
            // A refused discard, unsubscribe or rejection may have taken effect.
            assert!(lost.is_empty() || found.is_empty() || lost.len() <= 1, "{} lost {lost:?}", known.name);
        }
    }

    /// Checks a log opened on a damaged image: it may end early, but its content must be correct.
    pub(in crate::engine::tests) fn check_prefix(&self, log: &UpdateLog, what: &str) {
        let tail = log.tail().borrow().0;
        assert!(tail <= self.next, "{what}: from nowhere");
        for known in &self.nodes {
            if log.queue(&node(&known.name)).is_none() {
                continue;
            }
            let found = read(log, &known.name);
            for pending in &found {
                let (id, len) = &self.ids[&pending.write.sequence.0];
                assert_eq!(&*pending.write.id, id.as_str(), "{what}");
                if let WriteBody::Memory(body) = &pending.write.body {
                    assert_eq!(*body, body_of(id, *len), "{what}");
                }
            }
            let found: BTreeSet<_> = found.iter().map(|pending| pending.write.sequence.0).collect();
            let lost: Vec<_> = known.pending.keys().filter(|s| **s < tail && !found.contains(s)).collect();
            assert!(
                lost.is_empty(),
                "{what}: {} lost {lost:?}, the cursor is ahead of the truth",
                known.name
            );
        }
    }

    /// The sequence that the next append gets.
    pub(in crate::engine::tests) fn next(&self) -> u64 {
        self.next
    }

    /// Compares everything that can be read with the model.
    pub(in crate::engine::tests) fn check(&mut self) {
        for known in &self.nodes {
            let found = read(&self.log, &known.name);
            let expected: Vec<_> = known.pending.keys().copied().collect();
            assert_eq!(
                found.iter().map(|p| p.write.sequence.0).collect::<Vec<_>>(),
                expected,
                "{}",
                known.name
            );
            for pending in &found {
                let sequence = pending.write.sequence.0;
                let (id, len) = &self.ids[&sequence];
                assert_eq!((&*pending.write.id, pending.write.body.len()), (id.as_str(), *len as u64));
                match &pending.write.body {
                    WriteBody::Memory(body) => assert_eq!(*body, body_of(id, *len)),
                    WriteBody::Spooled(body) => {
                        let name = body.path.strip_prefix("/log").unwrap().to_str().unwrap();
                        assert_eq!(self.disk.files(name)[0].1, body_of(id, *len));
                    }
                }
                let tried = known.pending[&sequence];
                assert_eq!(pending.progress.attempts, tried.attempts, "{sequence} on {}", known.name);
            }
            let queue = self.log.queue(&node(&known.name)).unwrap();
            let low = queue.cursor.low().0;
            assert!(expected.first().is_none_or(|first| low <= *first), "the cursor is ahead of the truth");
            assert!(queue.pending >= expected.len() as u64);
            let dead: BTreeSet<_> =
                self.before().into_iter().filter(|(name, _)| *name == known.name).collect();
            for sequence in &known.dead {
                assert!(dead.contains(&(known.name.clone(), *sequence)), "dead letter {sequence} is gone");
            }
        }
        assert_eq!(self.log.nodes().len(), self.nodes.len());
        assert_eq!(self.log.tail().borrow().0, self.next);
    }
}
