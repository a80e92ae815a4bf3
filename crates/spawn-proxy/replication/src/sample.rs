//! The sample of probes. Old ones find a node that was emptied, and recent ones a node that was restored.

use std::time::Duration;

use common::node::NodeId;

use crate::probe::{Probe, ProbeKind};

const MAX_PROBES: usize = 32;
/// So many of them at most are of deleted resources, the newest. They cannot show that a node is empty.
const MAX_DELETED: usize = 8;
/// The longest target, and the longest host. The sample is stored whole.
const MAX_LENGTH: usize = 512;
/// The oldest probes, and the newest before each pinned sequence, of which this many stay.
const KEPT: usize = 3;
/// The versions of one resource by which a backup is recognized.
const MAX_EARLIER_CONTENTS: usize = 8;

/// The probes, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Sample {
    pub(crate) probes: Vec<Probe>,
    /// Whether it differs from the stored one.
    pub(crate) has_changed: bool,
    pub(crate) saved_at: Duration,
    pub(crate) stored: StoredProbes,
}

/// The probes as the log has them. A crash may cost the newest probes. But it must not bring back that of a resource
/// which is gone, since it would accuse a good node. So [`Sample::remove`] also applies here, and is stored at once.
#[derive(Debug, Default)]
pub(crate) struct StoredProbes {
    pub(crate) probes: Vec<Probe>,
    pub(crate) has_removal: bool,
}

/// What it costs to drop a probe. Earlier fields count more.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    is_pinned: bool,
    /// One busy collection must not push out all others, since it may not even be readable.
    is_of_minority: bool,
    /// The gap that it leaves, for its age. So the gaps grow with the age.
    gap: u64,
}

impl Sample {
    /// Adds a probe. Those just before the `pinned` sequences are not dropped for it.
    pub(crate) fn add(&mut self, mut probe: Probe, now: Duration, pinned: &[u64]) {
        let host = probe.host.as_deref().unwrap_or_default();
        if probe.target.len().max(host.len()) > MAX_LENGTH {
            return;
        }
        probe.since = now;
        probe.confirmed = now;
        self.has_changed |= probe.kind == ProbeKind::Made;

        // A deleted resource can also come back by a write to its collection.
        self.remove(|known| {
            known.is_deleted && known.target == probe.target && known.sequence < probe.sequence
        });
        if let Some(index) = self.probes.iter().position(|known| known.target == probe.target) {
            probe = merge(self.probes.remove(index), probe);
        }

        let index = self.probes.partition_point(|known| known.sequence <= probe.sequence);
        self.probes.insert(index, probe);

        let mut deleted = (0..self.probes.len()).filter(|index| self.probes[*index].is_deleted);
        if let Some(oldest) = deleted.nth_back(MAX_DELETED) {
            self.probes.remove(oldest);
        } else if self.probes.len() > MAX_PROBES {
            self.probes.remove(self.least_useful(index, pinned));
        }
    }

    /// `new` is the index of the probe that has just been added.
    fn least_useful(&self, new: usize, pinned: &[u64]) -> usize {
        let probes = &self.probes;
        let (collection, _) = probes[new].place();
        let is_like_new = |probe: &Probe| {
            probe.kind == probes[new].kind
                && (probe.kind != ProbeKind::Made || probe.target.starts_with(collection))
        };
        let is_crowded = probes.iter().filter(|probe| is_like_new(probe)).count() > MAX_PROBES / 2;

        let cost = |index: &usize| {
            let covered = probes[*index].sequence..probes[index + KEPT].sequence;
            let gap = probes[index + 1].sequence - probes[index - 1].sequence;
            let age = probes[MAX_PROBES].sequence - probes[index - 1].sequence + 1;
            Cost {
                is_pinned: pinned.iter().any(|pin| covered.contains(pin)),
                is_of_minority: is_crowded && !is_like_new(&probes[*index]),
                gap: gap.saturating_mul(1024) / age,
            }
        };
        (KEPT..probes.len() - KEPT).min_by_key(cost).unwrap_or(new)
    }

    /// Whether an earlier write has made a resource at the same place.
    pub(crate) fn has_earlier(&self, made: &Probe) -> bool {
        self.probes.iter().any(|known| {
            known.kind == ProbeKind::Made && known.sequence < made.sequence && known.target == made.target
        })
    }

    /// Whether an earlier write has made a resource in the same collection, with the same number or a higher one.
    pub(crate) fn has_number_of(&self, made: &Probe) -> bool {
        let is_earlier_sibling = |known: &&Probe| {
            !known.is_deleted && known.sequence < made.sequence && known.place().0 == made.place().0
        };
        let highest = self.probes.iter().filter(is_earlier_sibling).filter_map(Probe::number).max();

        made.number().zip(highest).is_some_and(|(number, highest)| number <= highest)
    }

    /// Whether a resource in the same collection is known to outlast a GET.
    pub(crate) fn has_harmless_sibling(&self, probe: &Probe) -> bool {
        self.probes.iter().any(|known| known.is_harmless && known.place().0 == probe.place().0)
    }

    /// A node has returned the resource twice.
    pub(crate) fn note_harmless(&mut self, tried: &Probe) {
        for probe in self.probes.iter_mut().filter(|probe| probe.is_same_version(tried)) {
            probe.is_harmless = true;
            self.has_changed = true;
        }
    }

    /// A write has changed or deleted what is at this path.
    pub(crate) fn written(&mut self, method: &str, path: &str, sequence: u64) {
        if matches!(method, "DELETE" | "MOVE") {
            self.remove(|probe| probe.sequence < sequence && is_at_or_below(&probe.target, path));
        }
        self.remove(|probe| {
            probe.is_deleted && probe.sequence < sequence && is_at_or_below(path, &probe.target)
        });

        let is_changed =
            |probe: &&mut Probe| probe.sequence < sequence && is_at_or_below(path, &probe.target);
        for probe in self.probes.iter_mut().filter(is_changed) {
            if let Some(content) = probe.content.take() {
                if probe.earlier_contents.len() == MAX_EARLIER_CONTENTS {
                    probe.earlier_contents.remove(0);
                }
                probe.earlier_contents.push(content);
                self.has_changed = true;
            }
        }
    }

    /// A node has got a write long after it was received.
    pub(crate) fn delivered_late(&mut self, node: &NodeId, sequence: u64, delay: Duration) {
        for probe in self.probes.iter_mut().filter(|probe| probe.sequence == sequence) {
            probe.delays.insert(node.to_string(), delay);
            self.has_changed = true;
        }
    }

    /// A node may have these resources as a copy of the one that got each of them last.
    pub(crate) fn inherit_delays(&mut self, node: &NodeId, is_copied: impl Fn(&Probe) -> bool) {
        for probe in self.probes.iter_mut().filter(|probe| is_copied(probe)) {
            probe.delays.extend(probe.delays.values().max().map(|delay| (node.to_string(), *delay)));
            // The sample is stored with each node.
            self.has_changed = true;
        }
    }

    /// An audit that began at this time has found the resource.
    pub(crate) fn confirm(&mut self, found: &Probe, time: Duration) {
        for probe in self.probes.iter_mut().filter(|probe| probe.is_same_version(found)) {
            probe.confirmed = time;
        }
    }

    pub(crate) fn remove(&mut self, is_gone: impl Fn(&Probe) -> bool) {
        let remove_from = |probes: &mut Vec<Probe>| probes.extract_if(.., |probe| is_gone(probe)).count() > 0;
        self.has_changed |= remove_from(&mut self.probes);
        self.stored.has_removal |= remove_from(&mut self.stored.probes);
    }

    pub(crate) fn assert_is_bounded_and_sorted(&self) {
        assert!(self.probes.len() <= MAX_PROBES, "the sample has {} probes", self.probes.len());
        assert!(self.probes.is_sorted_by_key(|probe| probe.sequence), "the sample is out of order");
    }
}

/// One probe from two of the same target.
fn merge(known: Probe, new: Probe) -> Probe {
    match new.kind {
        // The newest write counts, even if a node that lags responds to an earlier one afterwards. A later response to
        // the same write comes without credentials.
        ProbeKind::Made if known.kind == ProbeKind::Made && known.sequence >= new.sequence => known,
        ProbeKind::Made => Probe { earlier_contents: known.earlier_contents, ..new },
        // A read brings fresh credentials, and does not make the resource any younger.
        ProbeKind::Read => Probe { host: new.host, headers: new.headers, is_harmless: true, ..known },
        kind => Probe { kind, host: new.host, headers: new.headers, ..known },
    }
}

fn is_at_or_below(inner: &str, outer: &str) -> bool {
    let rest = inner.strip_prefix(outer.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_probe_of_an_earlier_write_does_not_replace_that_of_a_later_one() {
        let put = |sequence, content| Probe {
            content: Some(content),
            ..Probe::new(ProbeKind::Made, "/a", sequence)
        };
        let mut sample = Sample::default();

        sample.add(put(16, 1600), Duration::ZERO, &[]);
        sample.add(put(15, 1500), Duration::ZERO, &[]);

        let kept: Vec<_> = sample.probes.iter().map(|probe| (probe.sequence, probe.content)).collect();
        assert_eq!(kept, [(16, Some(1600))]);
    }

    #[test]
    fn a_client_cannot_make_the_sample_large_with_its_host() {
        let host = Some("h".repeat(MAX_LENGTH + 1));
        let mut sample = Sample::default();

        sample.add(Probe { host, ..Probe::new(ProbeKind::Made, "/a", 1) }, Duration::ZERO, &[]);

        assert!(sample.probes.is_empty());
    }

    #[test]
    fn a_busy_sample_keeps_every_age_what_is_pinned_and_quiet_collections() {
        let mut sample = Sample::default();
        for sequence in 1..=100_000 {
            let target = format!("/{}/{sequence}", if sequence == 77 { "users" } else { "events" });
            sample.add(Probe::new(ProbeKind::Made, &target, sequence), Duration::ZERO, &[5000]);
        }
        let kept: Vec<u64> = sample.probes.iter().map(|probe| probe.sequence).collect();
        assert_eq!(kept.len(), MAX_PROBES);
        assert!([1, 77, 4999, 5000, 100_000].iter().all(|sequence| kept.contains(sequence)), "{kept:?}");
        for age in [10, 100, 1000, 10_000] {
            assert!(
                kept.iter().any(|sequence| (age..age * 4).contains(&(100_000 - sequence))),
                "{age}: {kept:?}"
            );
        }
        sample.written("DELETE", "/events/", u64::MAX);
        assert_eq!(sample.probes.len(), 1);
    }
}
