//! Divergences: writes that nodes answered differently. Their file is written periodically, so a crash may
//! lose the newest. A corrupt file is replaced, since nothing else depends on it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;

use common::node::NodeId;
use common::queue::Sequence;
use http::Method;

use super::state::State;
use crate::codec::{Corrupt, Decoded, Input, put_bytes, put_number};
use crate::disk::{self, Disk};
use crate::format::record::Slot;
use crate::{DeliveryState, Divergence, Write};

pub(crate) const FILE: &str = "divergences";
/// Number of divergences kept; the oldest are dropped.
const MAX: usize = 1024;

/// The list of divergences.
#[derive(Debug, Default)]
pub(crate) struct Divergences {
    found: BTreeMap<u64, Divergence>,
    /// Differing responses since startup.
    pub(crate) count: u64,
    /// Changed since it was last written.
    pub(crate) dirty: bool,
}

impl Divergences {
    /// A list with these divergences.
    pub(super) fn of(list: Vec<Divergence>) -> Self {
        Self { found: list.into_iter().map(|one| (one.sequence.0, one)).collect(), ..Self::default() }
    }

    /// All divergences, by sequence.
    pub(crate) fn list(&self) -> Vec<Divergence> {
        self.found.values().cloned().collect()
    }

    /// Reads the file; starts empty if it is missing, unreadable or corrupt.
    pub(crate) fn load(disk: &dyn Disk) -> Self {
        let read = || {
            let file = disk.open(FILE)?;
            disk::read(&*file, 0, file.len()? as usize)
        };
        let found = match read() {
            Ok(bytes) => decode(&bytes).unwrap_or_else(|error| {
                tracing::warn!(error = error.0, "the list of divergences is damaged, starting an empty one");
                BTreeMap::new()
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeMap::new(),
            Err(error) => {
                tracing::warn!(%error, "cannot read the list of divergences, starting an empty one");
                BTreeMap::new()
            }
        };
        Self { found, count: 0, dirty: false }
    }

    /// Compares a node's response to its first attempt with those of the other nodes.
    pub(crate) fn compare(&mut self, state: &State, slot: Slot, write: &Write, digest: u64) {
        let sequence = write.sequence.0;
        let answered = |progress: &crate::Progress| progress.state == DeliveryState::Delivered;
        if digest != 0 {
            let others = state.nodes_of(sequence).filter(|(other, _)| *other != slot);
            let differs = others
                .filter(|(_, progress)| answered(progress) && progress.digest != 0)
                .any(|(_, progress)| progress.digest != digest);
            if differs {
                self.count += 1;
                if let Entry::Vacant(entry) = self.found.entry(sequence) {
                    // Times in answers make every write differ. The caller logs what matters.
                    tracing::debug!(%sequence, method = %write.method, path = %common::mask_target(&write.target),
                        node = %state.node(slot).map_or("", |node| node.name.as_str()), "nodes answered this write differently");
                    let (method, target) = (write.method.clone(), write.target.to_string());
                    entry.insert(Divergence {
                        sequence: write.sequence,
                        method,
                        target,
                        answers: Vec::new(),
                    });
                }
            }
        }
        if self.found.contains_key(&sequence) {
            let answers = state.nodes_of(sequence).filter(|(_, progress)| answered(progress));
            let named = answers
                .filter_map(|(slot, progress)| Some((state.node(slot)?.name.clone(), progress.status)));
            if let Some(one) = self.found.get_mut(&sequence) {
                for (node, status) in named {
                    // Keep a node's first response: one after a rewind must not replace it.
                    if one.answers.iter().all(|(known, _)| *known != node) {
                        one.answers.push((node, status));
                    }
                }
            }
            self.dirty = true;
            if self.found.len() > MAX {
                self.found.pop_first();
            }
        }
    }

    /// Masks the targets of writes before `first`, which have left the log, so that no password stays here.
    pub(crate) fn mask_before(&mut self, first: u64) {
        for (_, one) in self.found.range_mut(..first) {
            let masked = common::mask_target(&one.target);
            self.dirty |= masked != one.target;
            one.target = masked;
        }
    }

    /// Encodes the file's content.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = vec![0; 4];
        put_number(&mut out, self.found.len() as u64);
        for one in self.found.values() {
            put_number(&mut out, one.sequence.0);
            put_bytes(&mut out, one.method.as_str().as_bytes());
            put_bytes(&mut out, one.target.as_bytes());
            put_number(&mut out, one.answers.len() as u64);
            for (node, status) in &one.answers {
                put_bytes(&mut out, node.as_str().as_bytes());
                put_number(&mut out, (*status).into());
            }
        }
        let crc = crc32c::crc32c(&out[4..]);
        out[..4].copy_from_slice(&crc.to_le_bytes());
        out
    }
}

fn decode(bytes: &[u8]) -> Decoded<BTreeMap<u64, Divergence>> {
    let mut input = Input(bytes);
    if u32::from_le_bytes(input.array()?) != crc32c::crc32c(input.0) {
        return Err(Corrupt("checksum mismatch"));
    }
    let mut found = BTreeMap::new();
    for _ in 0..input.number()? {
        let sequence = input.number()?;
        let method = Method::from_bytes(input.bytes()?).map_err(|_| Corrupt("invalid method"))?;
        let target = input.text()?.to_owned();
        let mut answers = Vec::new();
        for _ in 0..input.number()? {
            let node: NodeId = input.text()?.parse().map_err(|_| Corrupt("invalid node name"))?;
            answers.push((node, input.small()?));
        }
        found.insert(sequence, Divergence { sequence: Sequence(sequence), method, target, answers });
    }
    Ok(found)
}
