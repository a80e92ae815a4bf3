//! Bodies that differ although status and ids agree. One such difference may be chance, so they are counted.
//!
//! Bodies also differ between two versions of a service, so they take no node out. Clients are only steered away from
//! it until the bodies agree again.

use super::Step;
use super::outcome::Outcome;
use crate::event::Effect;
use crate::verdict::Bodies;

/// A node is unchecked once it alone has answered so many writes to one path in a row with a different body.
const STRIKES: u8 = 5;
/// Maximum number of paths with strikes, for each node.
const MAX_PATHS: usize = 1024;

impl Step<'_> {
    pub(super) fn count_strikes(&mut self, sequence: u64, path: &str, heard: &[Outcome], bodies: Bodies) {
        let odd_node = match bodies {
            Bodies::Incomparable => return,
            Bodies::Equal => None,
            Bodies::Odd(vote) => Some(heard[vote].node),
        };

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
