//! Derives from the judge's state who answers clients and who is primary, and publishes it.

use std::sync::atomic::Ordering::SeqCst;

use super::court::Court;
use super::member::Member;
use super::standing;
use crate::config::Mode;
use crate::upstream::role::Trust;

impl Court<'_> {
    pub(super) fn publish(&mut self) {
        self.admit_if_alone();
        // If every node is in doubt, none is better than another, and somebody has to serve.
        let is_clear =
            |member: &Member| member.is_available() && member.doubts.is_empty() && member.open.is_empty();
        let doubt_counts = self.members.iter().any(is_clear);
        let takes_out = self.config.takes_out;
        let trust = |member: &Member| match member {
            _ if !takes_out => Trust::Always,
            _ if member.is_out_of_sync() => Trust::Never,
            _ if member.standing.probation
                || !member.open.is_empty()
                || doubt_counts && !member.doubts.is_empty() =>
            {
                Trust::NotYet
            }
            _ => Trust::UntilAway(member.absences),
        };
        let is_trusted = |member: &Member| matches!(trust(member), Trust::Always | Trust::UntilAway(_));
        if self.config.mode == Mode::Primary {
            self.elect(is_trusted);
        }
        let (judge, mut changed) = (self.judge, false);
        for member in self.members.iter_mut() {
            let role = &member.entry.live.role;
            if is_trusted(member) && !role.is_trusted() {
                // Its answers so far may now reach clients.
                judge.floor.raise(member.newest);
            }
            changed |= role.set(trust(member), member.standing.primary && self.config.mode == Mode::Primary);
            if member.standing != member.saved {
                member.saved = member.standing.clone();
                let value = serde_json::to_vec(&member.standing).unwrap_or_default();
                judge.log.set_note(&member.entry.node.id, standing::NOTE.into(), Some(value.into()));
                judge.needs_sync.store(true, SeqCst);
            }
        }
        if changed {
            judge.floor.wake();
            judge.turns.send_replace(());
        }
    }

    /// With no node to compare with, the best one that is back is let in.
    fn admit_if_alone(&mut self) {
        if !self.members.iter().any(Member::is_available)
            && let Some(at) =
                self.members.iter().position(|member| member.is_present() && !member.is_out_of_sync())
        {
            if self.members.len() > 1 {
                tracing::warn!(node = %self.members[at].entry.node.id, "the node is back and serves clients unchecked, since no other node is in sync and up: make sure that it has its data");
            }
            self.admit(at, false);
        }
    }

    /// Keeps the primary while it can serve, and otherwise takes the best node that can.
    fn elect(&mut self, is_trusted: impl Fn(&Member) -> bool) {
        // A node that is being drained or copied will soon take no writes, but is better than none.
        let rank = |member: &Member| {
            (member.is_present() && is_trusted(member)).then_some(!member.entry.draining && !member.is_copied)
        };
        let ranked = self
            .members
            .iter()
            .enumerate()
            .rev()
            .filter_map(|(at, member)| Some((at, (rank(member)?, member.standing.primary))));
        if let Some((best, _)) = ranked.max_by_key(|(_, rank)| *rank) {
            self.make_primary_at(best);
        }
    }

    pub(super) fn make_primary_at(&mut self, at: usize) {
        if !self.members[at].standing.primary {
            let before = self.members.iter().find(|member| member.standing.primary);
            let before = before.map(|member| member.entry.node.id.as_str());
            tracing::info!(node = %self.members[at].entry.node.id, before, "the node is primary");
        }
        self.members.iter_mut().enumerate().for_each(|(other, member)| member.standing.primary = other == at);
    }
}
