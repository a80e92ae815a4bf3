//! Bodies that differ although status and ids agree. One such difference may be chance, so they are counted.
//!
//! Bodies also differ between two versions of a service, so they take no node out. Clients are only steered away from
//! it until the bodies agree again.

use smallvec::SmallVec;

use super::Step;
use super::outcome::Outcome;
use crate::event::Effect;
use crate::fingerprint::Fingerprint;

/// A node is unchecked once it alone has answered so many writes to one path in a row with a different body.
const STRIKES: u8 = 5;
/// Maximum number of paths with strikes, for each node.
const MAX_PATHS: usize = 1024;

impl Step<'_> {
    /// A node has agreed on a write. Its bodies are compared once every node that is in service has.
    pub(super) fn count_strikes(&mut self, sequence: u64, path: &str) {
        let mut heard = self.outcomes(sequence);
        let is_awaited =
            |outcome: &Outcome| outcome.is_pending() && self.group.replicas[outcome.node].is_available();
        if heard.iter().any(is_awaited) {
            return;
        }

        // A late response has other times in it, which masking may miss.
        heard.retain(|outcome| outcome.is_accepted() && outcome.evidence().votes && !outcome.evidence().late);
        let bodies: SmallVec<Fingerprint, 4> =
            heard.iter().map(|outcome| Fingerprint::from_bits(outcome.evidence().fingerprint)).collect();

        if bodies.windows(2).any(|pair| pair[0].has_other_fields_than(pair[1])) {
            self.advise(
                "nodes respond to a write with different fields, as they do during an upgrade: such responses are \
                 compared only in part",
            );
        }

        let Some(usual) = usual_body(&bodies) else { return };
        let odd = bodies.iter().position(|body| usual.same_body(*body) == Some(false));
        let odd_node = odd.map(|index| heard[index].node);

        for outcome in heard.iter().filter(|outcome| Some(outcome.node) != odd_node) {
            let writes = &mut self.group.replicas[outcome.node].writes;
            writes.strikes.remove(path);
            writes.odd_path.take_if(|odd_path| **odd_path == *path);
        }

        if let Some(node) = odd_node
            && self.add_strike(node, path) == STRIKES
        {
            self.steer_clients_away(node, sequence, path);
        }
    }

    /// Returns the node's strikes on this path.
    fn add_strike(&mut self, node: usize, path: &str) -> u8 {
        let strikes = &mut self.group.replicas[node].writes.strikes;
        // Paths that were written once go first.
        if strikes.len() == MAX_PATHS {
            strikes.retain(|_, count| *count > 1);
        }
        if strikes.len() == MAX_PATHS {
            strikes.clear();
        }

        let count = strikes.entry(path.into()).or_default();
        *count = count.saturating_add(1);
        *count
    }

    fn steer_clients_away(&mut self, node: usize, sequence: u64, path: &str) {
        let replica = &mut self.group.replicas[node];
        let is_news = replica.writes.odd_path.is_none();
        replica.writes.odd_path = Some(path.into());

        if is_news {
            tracing::warn!(
                node = %replica.id, sequence,
                "the node alone keeps responding to writes with a different body, and is unchecked until \
                 that ends. This is normal during an upgrade. Otherwise compare its data, or add the field \
                 to updates.ignore-fields"
            );
            self.effects.push(Effect::Conflict);
            self.group.audits.is_wanted = true;
        }
    }
}

/// The body that all nodes have, or all but one. It takes three nodes to tell which one is odd.
fn usual_body(bodies: &[Fingerprint]) -> Option<Fingerprint> {
    let count_equal =
        |own: Fingerprint| bodies.iter().filter(|other| own.same_body(**other) == Some(true)).count();
    bodies.iter().copied().find(|own| bodies.len() >= 3 && count_equal(*own) + 1 >= bodies.len())
}
