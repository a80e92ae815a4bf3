//! Decides what a repeated request gets: a stored response, a tracker to wait on, or a new write.
//!
//! A key's [`Rank`] says which. An entry in [`Core::unwritten_responses`] is newer than what the index of keys knows
//! from the answers files, so it is looked at first.

use std::sync::Arc;

use super::{Core, finished_report};
use crate::engine::inbox::StoredResponse;
use crate::engine::keys::Key;
use crate::format::responses::{Rank, SavedResponse, is_storable};
use crate::{DeliveryState, Digest, Report, Tracker, WriteResponse};

/// What a repeated request gets. With neither, the write is finished and its response is unknown.
pub(crate) struct RepeatResult {
    pub(crate) response: Option<StoredResponse>,
    /// Set if the final response is still to come.
    pub(crate) tracker: Option<Arc<Tracker>>,
}

impl Core {
    /// Stores a response for repeated requests, if it is the first or better than the stored one.
    pub(super) fn offer_response(&mut self, sequence: u64, response: &Arc<WriteResponse>, rank: Rank) {
        let Some((scope, key)) = self.keys.of(sequence) else { return };
        let unwritten = self.unwritten_responses.get(&sequence);
        let stored_rank = unwritten.map_or(key.rank, |entry| entry.rank);
        let has_response = unwritten.map_or(key.has_response, |entry| entry.response.is_some());

        let is_better = stored_rank == Rank::Interim && (rank == Rank::Final || !has_response);
        if is_better {
            let response = is_storable(response).then(|| response.clone());
            self.unwritten_responses
                .insert(sequence, SavedResponse { response, ..entry_of(scope, key, rank) });
        }
    }

    /// Makes a key void if every node has refused its write, so that a repeated request makes a new one. Takes that
    /// back if a rewind has made the write pending again.
    pub(super) fn update_key_rank(&mut self, sequence: u64) {
        let Some((scope, key)) = self.keys.of(sequence) else { return };
        let is_refused = self.state.is_refused(sequence);
        let was_refused = key.rank == Rank::Void;

        if is_refused != was_refused {
            let rank = if is_refused { Rank::Void } else { Rank::Interim };
            self.keys.set_rank(sequence, rank);
            self.unwritten_responses.insert(sequence, entry_of(scope, key, rank));
        }
    }

    /// Does the same for all writes from `first` on.
    pub(crate) fn update_key_ranks(&mut self, first: u64) {
        for sequence in self.keys.since(first) {
            self.update_key_rank(sequence);
        }
    }

    /// Queues a write's key for the answers file, unless it is stored or queued already.
    pub(crate) fn queue_key(&mut self, sequence: u64) {
        let Some((scope, key)) = self.keys.of(sequence) else { return };
        if key.place.is_none() {
            self.unwritten_responses.entry(sequence).or_insert(entry_of(scope, key, key.rank));
        }
    }

    /// After recovery: expires old keys, and queues those of finished writes for the answers file.
    pub(crate) fn restore_keys(&mut self, now_ms: u64) {
        self.update_key_ranks(self.state.first());
        self.keys.expire(now_ms, |sequence| self.state.is_open(sequence));

        for sequence in self.keys.unplaced() {
            if !self.state.is_open(sequence) {
                self.queue_key(sequence);
            }
        }
    }

    /// What a request gets that repeats this write. While a better response may come, it waits for that.
    pub(crate) fn result_for_repeat(&mut self, sequence: u64) -> RepeatResult {
        let (response, rank) = self.stored_response(sequence);
        if rank == Rank::Final || !self.state.is_open(sequence) {
            return RepeatResult { response, tracker: None };
        }

        let tracker = self.find_tracker(sequence).unwrap_or_else(|| self.rebuild_tracker(sequence));
        tracker.expect_repeat();
        RepeatResult { response: None, tracker: Some(tracker) }
    }

    fn stored_response(&self, sequence: u64) -> (Option<StoredResponse>, Rank) {
        if let Some(entry) = self.unwritten_responses.get(&sequence) {
            return (entry.response.clone().map(StoredResponse::InMemory), entry.rank);
        }

        let Some((_, key)) = self.keys.of(sequence) else { return (None, Rank::Interim) };
        (key.place.filter(|_| key.has_response).map(StoredResponse::OnDisk), key.rank)
    }

    /// A new tracker for a write that has left memory. It has a report from each node that has finished the write.
    fn rebuild_tracker(&mut self, sequence: u64) -> Arc<Tracker> {
        let nodes: Vec<_> = self.state.nodes_of(sequence).collect();
        let names = nodes.iter().filter_map(|(slot, _)| self.name_of(*slot));
        let tracker = Arc::new(Tracker::new(names.collect()));

        for (slot, progress) in nodes {
            if progress.state != DeliveryState::Pending
                && let Some(node) = self.name_of(slot)
            {
                tracker
                    .report(Report { digest: progress.digest, ..finished_report(node, progress.attempts) });
            }
        }

        self.follow(sequence, &tracker);
        tracker
    }
}

/// The entry of a key in an answers file, without a response.
fn entry_of(scope: Digest, key: Key, rank: Rank) -> SavedResponse {
    SavedResponse { scope, body: key.body, sequence: key.sequence, at_ms: key.at_ms, rank, response: None }
}
