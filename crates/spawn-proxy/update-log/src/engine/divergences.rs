//! Divergences: writes to which nodes responded differently. Their file is written periodically, so a crash may
//! lose the newest. A corrupt file is replaced, since nothing else depends on it.

use std::collections::BTreeMap;
use std::io;

use common::node::NodeId;
use common::queue::Sequence;
use http::Method;

use super::state::State;
use crate::codec::{Corrupt, Decoded, Input, begin_file, put_bytes, put_number, seal_file};
use crate::disk::{self, Disk};
use crate::format::record::Slot;
use crate::{DeliveryState, Divergence, Write};

pub(crate) const FILE: &str = "divergences";
/// Number of divergences kept; the oldest are dropped.
const MAX_DIVERGENCES: usize = 1024;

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
        Self {
            found: list.into_iter().map(|divergence| (divergence.sequence.0, divergence)).collect(),
            ..Self::default()
        }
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
        if differs_from_others(state, slot, sequence, digest) {
            self.count += 1;
            self.found.entry(sequence).or_insert_with(|| new_divergence(state, slot, write));
        }

        // Also for a node that agrees with the others so far: the list shows every node's status.
        let Some(divergence) = self.found.get_mut(&sequence) else { return };
        add_responses(divergence, state);
        self.dirty = true;

        if self.found.len() > MAX_DIVERGENCES {
            self.found.pop_first();
        }
    }

    /// Masks the targets of writes before `first`, which have left the log, so that no password stays here.
    pub(crate) fn mask_before(&mut self, first: u64) {
        for (_, divergence) in self.found.range_mut(..first) {
            let masked = common::mask_target(&divergence.target);
            self.dirty |= masked != divergence.target;
            divergence.target = masked;
        }
    }

    /// Encodes the file's content.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = begin_file();
        put_number(&mut out, self.found.len() as u64);

        for divergence in self.found.values() {
            put_number(&mut out, divergence.sequence.0);
            put_bytes(&mut out, divergence.method.as_str().as_bytes());
            put_bytes(&mut out, divergence.target.as_bytes());
            put_number(&mut out, divergence.answers.len() as u64);
            for (node, status) in &divergence.answers {
                put_bytes(&mut out, node.as_str().as_bytes());
                put_number(&mut out, (*status).into());
            }
        }
        seal_file(out)
    }
}

/// A digest of 0 is not compared.
fn differs_from_others(state: &State, slot: Slot, sequence: u64, digest: u64) -> bool {
    digest != 0
        && state.nodes_of(sequence).any(|(other, progress)| {
            let is_comparable =
                other != slot && progress.state == DeliveryState::Delivered && progress.digest != 0;
            is_comparable && progress.digest != digest
        })
}

fn new_divergence(state: &State, slot: Slot, write: &Write) -> Divergence {
    let sequence = write.sequence.0;
    // Only at this level, because times in responses make every write differ. The caller logs what matters.
    tracing::debug!(
        %sequence,
        method = %write.method,
        path = %common::mask_target(&write.target),
        node = %state.node(slot).map_or("", |node| node.name.as_str()),
        "nodes responded differently to this write"
    );

    Divergence {
        sequence: write.sequence,
        method: write.method.clone(),
        target: write.target.to_string(),
        answers: Vec::new(),
    }
}

/// Adds the status of each node that has responded. A node keeps its first: one after a rewind must not replace it.
fn add_responses(divergence: &mut Divergence, state: &State) {
    for (slot, progress) in state.nodes_of(divergence.sequence.0) {
        let Some(node) = state.node(slot) else { continue };
        let is_listed = divergence.answers.iter().any(|(name, _)| *name == node.name);
        if progress.state == DeliveryState::Delivered && !is_listed {
            divergence.answers.push((node.name.clone(), progress.status));
        }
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
