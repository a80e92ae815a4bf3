//! The sample of probes. Old ones find a node that was emptied, and recent ones a node that was restored.

use std::time::Duration;

use common::node::NodeId;

use crate::probe::{Probe, ProbeKind};

const MAX_PROBES: usize = 32;
/// The longest target. The sample is stored whole.
const MAX_TARGET: usize = 512;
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
}

impl Sample {
    /// Adds a probe. Those just before the `pinned` sequences are not dropped for it.
    pub(crate) fn add(&mut self, mut probe: Probe, now: Duration, pinned: &[u64]) {
        if probe.target.len() > MAX_TARGET {
            return;
        }
        (probe.since, probe.confirmed) = (now, now);
        self.has_changed |= probe.kind == ProbeKind::Made;
        if let Some(at) = self.probes.iter().position(|known| known.target == probe.target) {
            let known = self.probes.remove(at);
            if probe.kind != ProbeKind::Made {
                // A read brings fresh credentials, and does not make the resource any younger.
                let kind = if probe.kind == ProbeKind::Read { known.kind } else { probe.kind };
                probe = Probe { kind, host: probe.host, headers: probe.headers, ..known };
            } else {
                probe.earlier_contents = known.earlier_contents;
            }
        }
        let at = self.probes.partition_point(|known| known.sequence <= probe.sequence);
        self.probes.insert(at, probe);
        if self.probes.len() > MAX_PROBES {
            self.probes.remove(self.least_useful(at, pinned));
        }
    }

    /// The probe that leaves the smallest gap for its age, so that the gaps grow with the age.
    fn least_useful(&self, new: usize, pinned: &[u64]) -> usize {
        let probes = &self.probes;
        // One busy collection must not push out all others, since it may not even be readable.
        let collection = probes[new].target.trim_end_matches('/').rsplit_once('/').map_or("", |(own, _)| own);
        let is_alike = |own: &Probe| {
            own.kind == probes[new].kind
                && (own.kind != ProbeKind::Made || own.target.starts_with(collection))
        };
        let is_crowded = probes.iter().filter(|own| is_alike(own)).count() > MAX_PROBES / 2;
        let cost = |at: &usize| {
            let is_pinned =
                pinned.iter().any(|pin| (probes[*at].sequence..probes[at + KEPT].sequence).contains(pin));
            let gap = probes[at + 1].sequence - probes[at - 1].sequence;
            let age = probes[MAX_PROBES].sequence - probes[at - 1].sequence + 1;
            (is_pinned, is_crowded && !is_alike(&probes[*at]), gap.saturating_mul(1024) / age)
        };
        (KEPT..probes.len() - KEPT).min_by_key(cost).unwrap_or(new)
    }

    pub(crate) fn has_earlier(&self, made: &Probe) -> bool {
        self.probes.iter().any(|known| {
            known.kind == ProbeKind::Made && known.sequence < made.sequence && known.target == made.target
        })
    }

    /// A write has changed or deleted what is at this path.
    pub(crate) fn written(&mut self, method: &str, path: &str, sequence: u64) {
        let is_below = |inner: &str, outer: &str| {
            let rest = inner.strip_prefix(outer.trim_end_matches('/'));
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?']))
        };
        if matches!(method, "DELETE" | "MOVE") {
            self.remove(|probe| probe.sequence < sequence && is_below(&probe.target, path));
        }
        for probe in
            self.probes.iter_mut().filter(|probe| probe.sequence < sequence && is_below(path, &probe.target))
        {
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

    /// A node has joined, perhaps as a copy of the one that got a resource last.
    pub(crate) fn joined(&mut self, node: &NodeId) {
        for probe in &mut self.probes {
            probe.delays.extend(probe.delays.values().max().map(|delay| (node.to_string(), *delay)));
            // The sample is stored with each node.
            self.has_changed = true;
        }
    }

    pub(crate) fn remove(&mut self, is_gone: impl Fn(&Probe) -> bool) {
        self.has_changed |= self.probes.extract_if(.., |probe| is_gone(probe)).count() > 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            assert!(kept.iter().any(|own| (age..age * 4).contains(&(100_000 - own))), "{age}: {kept:?}");
        }
        sample.written("DELETE", "/events/", u64::MAX);
        assert_eq!(sample.probes.len(), 1);
    }
}
