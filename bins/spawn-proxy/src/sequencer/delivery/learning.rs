//! In primary mode: keeps the values in the primary's answer, and learns from them what another node calls them.

use std::time::{SystemTime, UNIX_EPOCH};

use http1::Fields;
use replication::Event;
use translate::names::{ends_with, is_among};
use translate::{Answer, Comparison, Content, Kind, Pair, Values};
use update_log::WriteBody;

use super::attempt::Attempt;
use super::receive::{Ending, Receiver};

/// The advice where no setting helps.
const ONE_COPY: &str = "run this service as one copy whose files are replicated (standby-runner)";

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

fn may_have_ids(headers: &Fields) -> bool {
    let has_fields = |kind| matches!(Content::of(kind), Some(Content::Json | Content::Xml));
    headers.get("content-type").is_none_or(has_fields)
}

impl Attempt {
    /// Whether the answer has a body that may hold ids, and that is too large or compressed to learn them from.
    pub(super) fn has_unread_body(&self, answer: &Receiver) -> bool {
        answer.ending == Ending::Complete && answer.own_body().is_none() && may_have_ids(&answer.headers)
    }

    /// What can be read of an answer. Warns if that lacks a body which may have ids.
    fn readable<'a>(&self, headers: &'a Fields, body: Option<&'a [u8]>) -> Answer<'a> {
        if body.is_none() && may_have_ids(headers) {
            self.warn_once(if headers.has("content-encoding") {
                "cannot learn ids from a compressed response: if the nodes generate any, turn off their \
                 compression, or"
            } else {
                "cannot learn ids from a response that is too large (over 1 MiB) or incomplete: if the nodes \
                 generate any, write in smaller batches, or"
            });
        }

        Answer { headers: headers.iter().collect(), body: body.unwrap_or_default() }
    }

    /// Names the write by its number, since a path may hold a secret.
    fn warn_once(&self, problem: &str) {
        self.shared().hints.once(problem, || {
            tracing::warn!(node = %self.node_state.id, sequence = %self.write.sequence, "{problem} {ONE_COPY}");
        });
    }

    /// Keeps the values that the client gets.
    pub(super) fn keep_reference(&self, headers: &Fields, body: Option<&[u8]>) {
        self.renew_cookies();
        let values = Values::of(&self.readable(headers, body), &self.config.translate.selection);
        if !values.is_empty() {
            self.sequencer.log.set_reference(self.write.sequence, values.encode());
        }
    }

    fn compare(&self, public: &Values, own: &Answer<'_>) -> Comparison {
        let mut request: Vec<&[u8]> = self.write.headers.iter().map(|(_, value)| value).collect();
        request.push(self.write.target.as_bytes());
        if let WriteBody::Memory(body) = &self.write.body {
            request.push(body);
        }

        let table = self.node_state.dictionary.table();
        translate::learn(&table, public, own, &request, &self.config.translate.selection, now())
    }

    /// Adds the pairs that the node's answer shows, and warns of what differs and cannot be paired. Returns whether
    /// the node now knows every id that the client got.
    pub(super) fn learn(&self, answer: &Receiver) -> bool {
        self.renew_cookies();

        let Some(reference) = self.sequencer.log.reference(self.write.sequence) else { return true };

        let public = Values::decode(&reference);
        let own = self.readable(&answer.headers, answer.own_body());
        let comparison = self.compare(&public, &own);

        // After an attempt in doubt, a new id may be that of a second copy.
        if !self.is_idempotent() && self.is_in_doubt() {
            return comparison.pairs.is_empty() && comparison.unpaired_ids.is_empty();
        }
        self.add_pairs(&comparison.pairs);

        let unpaired =
            comparison.unpaired_ids.iter().find(|name| self.names_resources(name, &answer.headers)).cloned();
        let differs =
            comparison.has_unmatched || comparison.has_unselectable || !comparison.unlisted.is_empty();
        if differs && answer.own_body().is_some() && self.node_state.role.is_trusted() {
            // The new pairs may explain the difference.
            let unexplained =
                if comparison.pairs.is_empty() { comparison } else { self.compare(&public, &own) };
            self.warn_of(unexplained);
        }

        if let Some(field) = &unpaired {
            self.warn_of_unpaired(field);
        }
        unpaired.is_none()
    }

    /// Whether clients find resources by this field or header. Other headers tend to name the server, and a token that a
    /// node does not know costs only a new login.
    fn names_resources(&self, name: &str, headers: &Fields) -> bool {
        let is_other_header = headers.has(name) && !name.ends_with("location");
        is_among(name, &self.config.translate.selection.fields)
            || !is_other_header && !ends_with(name, &["token"])
    }

    fn warn_of_unpaired(&self, field: &str) {
        self.shared().hints.once(&format!("unpaired {field}"), || {
            tracing::warn!(
                node = %self.node_state.id, sequence = %self.write.sequence, field,
                "the node has another id than the client got, and the two cannot be paired: if the nodes generate it, \
                 lower translate.min-length, and if clients never send it back, add it to updates.ignore-fields"
            );
        });
    }

    fn renew_cookies(&self) {
        for cookies in self.write.headers.all("cookie") {
            let renewals = self.node_state.dictionary.table().renewals(cookies, now());
            self.add_pairs(&renewals);
        }
    }

    fn add_pairs(&self, pairs: &[Pair]) {
        pairs.iter().for_each(|pair| self.add_pair(pair));

        if !pairs.is_empty() && self.is_table_filling() {
            self.shared().hints.once("filling table", || {
                tracing::warn!(node = %self.node_state.id, "the node's table of ids is over 80 % full: raise translate.max-ids");
            });
        }
    }

    fn add_pair(&self, pair: &Pair) {
        let sequencer = &self.sequencer;
        let node = &self.node_state.id;
        let store = |key, value| sequencer.log.set_note(node, key, value);

        match self.node_state.dictionary.add(pair, self.config.translate.limits, store) {
            Ok(0) => {}
            Ok(forgotten) => {
                sequencer.shared.metrics.forgotten.inc_by(forgotten as u64);
                sequencer.shared.hints.once("forgotten pairs", || {
                    tracing::warn!(%node, "old cookies or validators are no longer translated: see translate.max-cookies and translate.cookie-age");
                });
            }
            Err(_) => sequencer.driver.send_from(&self.node_state, Event::TableFull(self.delivery()), drop),
        }
    }

    fn is_table_filling(&self) -> bool {
        let threshold = self.config.translate.limits.ids / 5 * 4;
        let counts = self.node_state.dictionary.table().counts();
        counts.into_iter().any(|(kind, count)| kind == Kind::Id && count > threshold)
    }

    fn warn_of(&self, comparison: Comparison) {
        if comparison.has_unmatched {
            self.warn_once(
                "cannot pair the ids in a response, because its items differ between nodes or cannot be told \
                 apart: add fields that may differ to updates.ignore-fields, create one item with each \
                 write, or",
            );
        }

        if comparison.has_unselectable {
            self.warn_once(
                "each node generates its own value in a response, and no setting can translate it: if \
                 clients send it back,",
            );
        }

        for field in comparison.unlisted {
            self.shared().hints.once(&format!("field {field}"), || {
                tracing::warn!(field, "each node generates its own value for this field: if clients send it back, add it to translate.fields");
            });
        }
    }
}
