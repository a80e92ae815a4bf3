//! In primary mode: keeps the values in the primary's answer, and learns from them what another node calls them.

use std::time::{SystemTime, UNIX_EPOCH};

use http1::Fields;
use translate::{Kind, Lesson, Values};
use update_log::WriteBody;

use super::attempt::Attempt;
use super::receive::Receiver;
use crate::judge::Judge;

impl Attempt {
    fn values(&self, headers: &Fields, body: Option<&[u8]>) -> Values {
        Values::of(headers.iter(), body.unwrap_or_default(), &self.config.translate.selection)
    }

    /// Keeps the values that the client gets.
    pub(super) fn keep_reference(&self, judge: &Judge, headers: &Fields, body: Option<&[u8]>) {
        let values = self.values(headers, body);
        if !values.is_empty() {
            judge.log.set_reference(self.write.sequence, values.encode());
        }
    }

    fn lesson(&self, public: &Values, own: &Values) -> Lesson {
        let mut request: Vec<&[u8]> = self.write.headers.iter().map(|(_, value)| value).collect();
        request.push(self.write.target.as_bytes());
        if let WriteBody::Memory(body) = &self.write.body {
            request.push(body);
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        translate::learn(
            &self.live.dictionary.table(),
            public,
            own,
            &request,
            self.config.translate.selection.shortest,
            now,
        )
    }

    /// Adds the pairs that the node's answer shows. Returns the public values if fields differ that are not
    /// translated.
    pub(super) fn learn(&self, judge: &Judge, answer: &Receiver) -> Option<Values> {
        let public = Values::decode(&judge.log.reference(self.write.sequence)?);
        // After an attempt in doubt, a new id may be that of a second copy.
        if !self.is_idempotent() && self.is_in_doubt() {
            return None;
        }
        let Lesson { pairs, unlisted } =
            self.lesson(&public, &self.values(&answer.headers, answer.own_body()));
        let (shared, node, limits) = (self.shared(), &self.live.id, self.config.translate.limits);
        for pair in &pairs {
            match self.live.dictionary.add(pair, limits, |key, value| judge.log.set_note(node, key, value)) {
                Ok(0) => {}
                Ok(forgotten) => {
                    shared.metrics.forgotten.inc_by(forgotten as u64);
                    shared.hints.once("forgotten pairs", || {
                        tracing::warn!(%node, "old cookies or validators are no longer translated: see translate.max-cookies and translate.cookie-age");
                    });
                }
                Err(_) => shared.in_court(|court| court.table_is_full(&self.live, self.write.sequence)),
            }
        }
        let is_filling = |(kind, count): (Kind, usize)| kind == Kind::Id && count > limits.ids / 5 * 4;
        if !pairs.is_empty() && self.live.dictionary.table().counts().into_iter().any(is_filling) {
            shared.hints.once("filling table", || tracing::warn!(%node, "the node's table of ids is over 80 % full: raise translate.max-ids"));
        }
        (!unlisted.is_empty() && self.live.role.is_trusted()).then_some(public)
    }

    /// Names the fields that still differ in the node's translated answer.
    pub(super) fn name_unlisted(&self, public: &Values, headers: &Fields, body: Option<&[u8]>) {
        for field in self.lesson(public, &self.values(headers, body)).unlisted {
            self.shared().hints.once(&format!("field {field}"), || {
                tracing::warn!(field, "each node invents its own value for this field: if clients send it back, add it to translate.fields");
            });
        }
    }
}
