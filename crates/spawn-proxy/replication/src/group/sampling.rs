//! Keeps the [sample](crate::sample) of probes in step with writes and reads, and stores it.

use std::time::Duration;

use smallvec::SmallVec;

use super::{Group, Step};
use crate::event::{Answer, Effect};
use crate::probe::{Probe, ProbeKind};
use crate::replica::Replica;

const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// In the stored sample, the delay of a node that did not have the resource yet.
const UNKNOWN_DELAY: Duration = Duration::MAX;

impl Group {
    /// The targets that should exist, and are safe to read.
    pub fn probed_targets(&self) -> impl Iterator<Item = &str> {
        // What all nodes but one got late may just have expired at that one.
        let is_on_time_at_two = |probe: &&Probe| probe.delays.len() + 1 < self.replicas.len();
        self.sample
            .probes
            .iter()
            .filter(|probe| !probe.is_deleted)
            .filter(is_on_time_at_two)
            .map(|probe| &*probe.target)
    }
}

impl Step<'_> {
    /// A node has applied a write. Only a response that `adds_probe` changes what is asked for.
    pub(super) fn update_sample(&mut self, node: usize, sequence: u64, answer: Answer<'_>, adds_probe: bool) {
        let is_late = answer.is_late();

        if adds_probe {
            self.group.sample.written(answer.method, answer.path, sequence);

            // A PATCH does not make a resource any younger.
            let is_new = |made: &Probe| answer.method != "PATCH" || !self.group.sample.has_earlier(made);
            if let Some(made) = answer.made.filter(is_new) {
                self.add_probe(made);
            }
        }

        if is_late {
            self.group.sample.delivered_late(&self.group.replicas[node].id, sequence, answer.age);
        }
    }

    /// A crash can keep the probe of a write, and lose the response that it came from. If the write then fails, an
    /// audit would blame the node that has failed it for lacking the resource.
    pub(super) fn forget_probe_of_failed_write(&mut self, sequence: u64) {
        self.group.sample.remove(|probe| probe.kind == ProbeKind::Made && probe.sequence == sequence);
    }

    pub(super) fn add_probe(&mut self, probe: Probe) {
        if self.group.replicas.iter().all(|replica| replica.observed.is_wrapped) {
            return self.group.sample.remove(|_| true);
        }

        let in_sync = || self.group.replicas.iter().filter(|replica| !replica.is_out_of_sync());
        let is_worth_an_audit = match probe.kind {
            ProbeKind::Missing => return self.group.audits.note_missing(probe.target),
            ProbeKind::Verified => true,
            // A client's read may be of old data, which is what an unchecked node has yet to show.
            ProbeKind::Read => in_sync().any(Replica::is_unchecked),
            ProbeKind::Made | ProbeKind::State => false,
        };
        let pinned: SmallVec<u64, 4> = in_sync().filter_map(pinned_sequence).collect();

        self.group.audits.is_wanted |= is_worth_an_audit;
        self.group.sample.add(probe, self.now, &pinned);
    }

    /// Stores new probes once in an interval, and the removal of a stored probe at once. So each probe causes at most one
    /// further save, however fast clients create and delete.
    ///
    /// After a crash, the sample may therefore lack the last PUTs. If one of those has restored an earlier version at
    /// only one node, an audit can take that node for restored from a backup.
    pub(super) fn save_sample(&mut self) {
        let has_removal = std::mem::take(&mut self.group.sample.stored.has_removal);

        if self.is_saving_due() {
            self.group.sample.stored.probes = self.probes_to_store();
            self.group.sample.has_changed = false;
            self.group.sample.saved_at = self.now;
        } else if !has_removal {
            return;
        }
        self.effects.push(Effect::Sample(self.group.sample.stored.probes.clone()));
    }

    fn is_saving_due(&mut self) -> bool {
        let next_turn = self.group.sample.saved_at + SAVE_INTERVAL;
        // A pause may be followed by a stop.
        self.group.sample.has_changed && (self.group.is_paused || self.has_come_or_set_timer(next_turn))
    }

    fn probes_to_store(&self) -> Vec<Probe> {
        // Reads are left out, because a query may hold its client's credentials.
        let made = self.group.sample.probes.iter().filter(|probe| probe.kind == ProbeKind::Made);
        let mut probes: Vec<Probe> = made.cloned().collect();

        // After a crash, it would not be known how late these nodes got what they lack now.
        let is_late = |replica: &&Replica| replica.observed.is_behind || !replica.is_present();
        for replica in self.group.replicas.iter().filter(is_late) {
            for probe in probes.iter_mut().filter(|probe| probe.sequence >= replica.observed.applied_before) {
                probe.delays.insert(replica.id.to_string(), UNKNOWN_DELAY);
            }
        }
        probes
    }

    /// Takes the stored sample at a start. Each node has a copy, and the first that is not empty counts.
    pub(super) fn load_sample(&mut self, mut probes: Vec<Probe>) {
        if !self.group.sample.probes.is_empty() {
            return;
        }
        self.group.sample.stored.probes = probes.clone();

        // No node has got a resource later than now.
        for probe in &mut probes {
            let longest = self.now.saturating_sub(probe.since);
            probe
                .delays
                .values_mut()
                .filter(|delay| **delay == UNKNOWN_DELAY)
                .for_each(|delay| *delay = longest);
        }
        self.group.sample.probes = probes;
    }
}

/// The write up to which the newest probes must stay in the sample, for the sake of one replica. The evidence against it
/// must outlast the grace, and the resources from before an absence must outlast that absence.
fn pinned_sequence(replica: &Replica) -> Option<u64> {
    if let Some(difference) = replica.checks.differences.first() {
        Some(difference.probe.sequence)
    } else if replica.is_returning() {
        Some(replica.checks.left_at)
    } else {
        replica.first_doubt()
    }
}
