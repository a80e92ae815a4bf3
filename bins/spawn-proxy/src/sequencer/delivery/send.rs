//! Sends one attempt, up to the head of its answer.

use std::cell::Cell;
use std::pin::pin;
use std::time::{Duration, Instant};

use http::StatusCode;
use http1::Fields;
use http1::server::Early;
use tokio::time::timeout;
use translate::Direction;
use update_log::WriteBody;

use super::attempt::Attempt;
use super::receive::{Ending, Receiver, TIMEOUTS_UNTIL_CUT};
use crate::config::Mode;
use crate::upstream::body::OutBody;
use crate::upstream::headers::{IDEMPOTENCY_KEY, SPAWN_ATTEMPT, SPAWN_SEQUENCE, SPAWN_TERM};
use crate::upstream::pool::{ExchangeError, NodeAnswer, NodeRequest};
use crate::upstream::trailers::{self, WithTrailers};
use crate::upstream::translation::Translation;

/// Conditions on validators, which each node makes up for itself.
const CONDITIONS: [&str; 3] = ["if-match", "if-unmodified-since", "if"];
/// A primary that takes longer over a write is checked early, so that a frozen one is replaced soon.
const SLOW_PRIMARY: Duration = Duration::from_secs(1);

impl Attempt {
    pub(super) async fn send(&self, leads: bool) -> Result<Receiver, ExchangeError> {
        let translation = self.translation();
        let request = self.request(translation.as_ref(), leads).await?;
        self.tell_tracker();

        let mut answer = self.head(request).await;
        if !leads && answer.as_ref().is_ok_and(|answer| self.is_failed_condition(answer.head.status)) {
            // The primary has decided that the condition holds.
            let mut request = self.request(translation.as_ref(), leads).await?;
            remove_conditions(&mut request.fields);
            drop(answer);
            answer = self.head(request).await;
        }

        match answer {
            Ok(answer) => Ok(Receiver::new(answer, &self.node_state, translation)),
            // The status decides the outcome even if the rest of the answer cannot be read.
            Err(ExchangeError::Broken { status: Some(status), reason, is_malformed, .. }) => {
                tracing::warn!(
                    node = %self.node_state.id, sequence = %self.write.sequence, %status, reason,
                    "the rest of a response cannot be read"
                );
                let ending = if is_malformed { Ending::Malformed } else { Ending::BrokeOff };
                Ok(Receiver::of_status(&self.node_state, status, ending))
            }
            Err(error) => Err(error),
        }
    }

    fn translation(&self) -> Option<Translation> {
        let translates = self.config.mode == Mode::Primary || self.node_state.dictionary.is_in_use();
        translates.then(|| {
            Translation::new(&self.node_state, &self.config.translate, &self.write.method, &self.write.target)
        })
    }

    /// From now on, a read at the node may show the write.
    fn tell_tracker(&self) {
        let Some(tracker) = &self.write.tracker else { return };
        tracker.sent(&self.node_state.reads);

        // A leader does not see the reads that may show the write.
        if self.node_state.is_watched() || self.sequencer.term.is_some() {
            tracker.mark_answered();
        }
    }

    /// Whether this status says that a validator did not match. Not after an attempt in doubt,
    /// which may have changed it.
    pub(super) fn is_failed_condition(&self, status: StatusCode) -> bool {
        status == StatusCode::PRECONDITION_FAILED
            && CONDITIONS.iter().any(|name| self.write.headers.has(name))
            && (self.is_idempotent() && !self.node_state.role.is_primary() || !self.is_in_doubt())
    }

    async fn request(
        &self,
        translation: Option<&Translation>,
        leads: bool,
    ) -> Result<NodeRequest, ExchangeError> {
        let mut request = NodeRequest {
            body: self.body(translation).await?,
            early: self.interim_responses(leads),
            method: self.write.method.clone(),
            target: self.write.target.clone(),
            fields: self.write.headers.copy(|_| true),
            // Not sent again on another connection: each attempt has its own number.
            again: false,
        };

        if let Some(translation) = translation {
            translation.request(&mut request);
        }
        if let Some(trailers) = trailers::take(&mut request.fields) {
            request.body = OutBody::WithTrailers(WithTrailers::new(request.body, trailers));
        }

        self.add_own_headers(&mut request.fields);
        Ok(request)
    }

    /// A body in a file is translated here, and one in memory with the rest of the request.
    async fn body(&self, translation: Option<&Translation>) -> Result<OutBody, ExchangeError> {
        let write = &self.write;
        let translator = translation.and_then(|own| own.translator(Direction::ToNode, &write.headers));

        let body = if let WriteBody::Spooled(spooled) = &write.body
            && let Some(translator) = translator
        {
            translator.file(spooled.path.clone(), self.shared().data_dir.clone()).await
        } else {
            OutBody::of_write(&write.body).await
        };
        body.map_err(|error| ExchangeError::Body(format!("write {} cannot be sent: {error}", write.sequence)))
    }

    /// Where the node's 1xx responses go: to the client, if that may get this node's response.
    fn interim_responses(&self, leads: bool) -> Early {
        let Some(tracker) = self.write.tracker.clone().filter(|_| leads) else { return Early::NONE };

        let node_state = self.node_state.clone();
        Early::to(move |head| tracker.report_interim(&node_state.id, head))
    }

    fn add_own_headers(&self, fields: &mut Fields) {
        fields.push(IDEMPOTENCY_KEY, &*self.write.id);
        fields.push(SPAWN_SEQUENCE, self.write.sequence.0.to_string());
        fields.push(SPAWN_ATTEMPT, self.number.to_string());
        if self.node_state.wrapper.has_permit() {
            fields.set(beside::protocol::SETTLED, self.settled.to_string());
        }
        if let Some(term) = &self.sequencer.term {
            fields.push(SPAWN_TERM, term.number().to_string());
        }

        // The node closes first, so that its side waits out the connection, and the proxy does not run out of ports.
        if !self.is_repeatable() {
            fields.push("connection", "close");
        }

        if self.config.host_of_node || !fields.has("host") {
            fields.set("host", &self.node_state.header);
        }
    }

    /// Waits for the head of the answer. A slow node is checked, and not sent the write again: it may still be working.
    async fn head(&self, request: NodeRequest) -> Result<NodeAnswer, ExchangeError> {
        let write_timeout = self.config.writes.timeout;
        let began = Instant::now();
        let connecting = Cell::new(true);
        let timed_out = |after| ExchangeError::TimedOut {
            node: self.node_state.id.clone(),
            after,
            connecting: connecting.get(),
        };

        let mut exchange = pin!(self.worker.pool.attempt(&self.node_state, request, &connecting));
        let mut lapsed = pin!(self.lease_lapses());
        loop {
            let is_primary = self.node_state.role.is_primary();
            let until_check = if is_primary { write_timeout.min(SLOW_PRIMARY) } else { write_timeout };
            tokio::select! {
                biased;
                // Dropping it resets the connection, so that the write cannot arrive after those of a successor.
                () = &mut lapsed => return Err(timed_out(began.elapsed())),
                waited = timeout(until_check, &mut exchange) => if let Ok(ended) = waited {
                    return ended;
                },
            }

            self.node_state.ask_for_check();
            let limit = if connecting.get() { write_timeout } else { write_timeout * TIMEOUTS_UNTIL_CUT };
            if began.elapsed() >= limit {
                return Err(timed_out(write_timeout));
            }
            if began.elapsed() >= write_timeout {
                self.node_state.set_queue_error(Some(timed_out(write_timeout).to_string()));
            }
        }
    }

    /// Resolves when this proxy may no longer be the leader, and never if it has its log to itself.
    async fn lease_lapses(&self) {
        let Some(term) = &self.sequencer.term else { return std::future::pending().await };
        term.until_lapsed(true).await;
    }
}

/// The lock tokens in WebDAV's `If` stay.
fn remove_conditions(fields: &mut Fields) {
    let locks = fields.text("if").and_then(translate::without_validators);
    CONDITIONS.iter().for_each(|name| fields.remove(name));

    if let Some(locks) = locks {
        fields.push("if", locks);
    }
}
