//! Sends one attempt, up to the head of its answer.

use std::cell::Cell;
use std::pin::pin;
use std::time::{Duration, Instant};

use http::StatusCode;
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
        let (config, write) = (&self.config, &self.write);
        let translation = (config.mode == Mode::Primary || self.node_state.dictionary.is_in_use())
            .then(|| Translation::new(&self.node_state, &config.translate, &write.method, &write.target));
        let request = self.request(translation.as_ref(), leads).await?;
        if let Some(tracker) = &self.write.tracker {
            tracker.sent(&self.node_state.reads);
            // A leader does not see the reads that may show the write.
            if self.node_state.is_watched() || self.shared().term.is_some() {
                tracker.mark_answered();
            }
        }
        let mut answer = self.head(request).await;
        if !leads && answer.as_ref().is_ok_and(|answer| self.is_failed_condition(answer.head.status)) {
            // The primary has decided that the condition holds.
            let mut request = self.request(translation.as_ref(), leads).await?;
            let locks = request.fields.text("if").and_then(translate::without_validators);
            CONDITIONS.iter().for_each(|name| request.fields.remove(name));
            locks.into_iter().for_each(|locks| request.fields.push("if", locks));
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
                Ok(Receiver::of_status(
                    &self.node_state,
                    status,
                    if is_malformed { Ending::Malformed } else { Ending::BrokeOff },
                ))
            }
            Err(error) => Err(error),
        }
    }

    /// Whether this status says, in primary mode, that a validator did not match. Not after an attempt in doubt,
    /// which may have changed it.
    pub(super) fn is_failed_condition(&self, status: StatusCode) -> bool {
        status == StatusCode::PRECONDITION_FAILED
            && self.config.mode == Mode::Primary
            && CONDITIONS.iter().any(|name| self.write.headers.has(name))
            && (self.is_idempotent() && !self.node_state.role.is_primary() || !self.is_in_doubt())
    }

    async fn request(
        &self,
        translation: Option<&Translation>,
        leads: bool,
    ) -> Result<NodeRequest, ExchangeError> {
        let write = &self.write;
        let body = match (
            &write.body,
            translation.and_then(|own| own.translator(Direction::ToNode, &write.headers)),
        ) {
            (WriteBody::Spooled(spooled), Some(translator)) => {
                translator.file(spooled.path.clone(), self.shared().data_dir.clone()).await
            }
            _ => OutBody::of_write(&write.body).await,
        };
        let body = body.map_err(|error| {
            ExchangeError::Body(format!("write {} cannot be sent: {error}", write.sequence))
        })?;
        let speaks = leads || self.config.mode == Mode::Broadcast && self.node_state.role.is_trusted();
        let early = write.tracker.clone().filter(|_| speaks).map_or(Early::NONE, |tracker| {
            let node_state = self.node_state.clone();
            Early::to(move |head| tracker.report_interim(&node_state.id, head))
        });
        let (method, target, fields) =
            (write.method.clone(), write.target.clone(), write.headers.copy(|_| true));
        // Not sent again on another connection: each attempt has its own number.
        let mut request = NodeRequest { method, target, fields, body, again: false, early };
        translation.inspect(|translation| translation.request(&mut request));
        let fields = &mut request.fields;
        if let Some(trailers) = trailers::take(fields) {
            request.body = OutBody::WithTrailers(WithTrailers::new(request.body, trailers));
        }
        fields.push(IDEMPOTENCY_KEY, &*write.id);
        fields.push(SPAWN_SEQUENCE, write.sequence.0.to_string());
        fields.push(SPAWN_ATTEMPT, self.number.to_string());
        if let Some(term) = &self.shared().term {
            fields.push(SPAWN_TERM, term.number().to_string());
        }
        if self.config.host_of_node || !fields.has("host") {
            fields.set("host", &self.node_state.header);
        }
        Ok(request)
    }

    /// Waits for the head of the answer. A slow node is checked, and not sent the write again: it may still be working.
    async fn head(&self, request: NodeRequest) -> Result<NodeAnswer, ExchangeError> {
        let (after, connecting, began) = (self.config.writes.timeout, Cell::new(true), Instant::now());
        let mut open = pin!(self.worker.pool.attempt(&self.node_state, request, &connecting));
        let timed_out = |after| ExchangeError::TimedOut {
            node: self.node_state.id.clone(),
            after,
            connecting: connecting.get(),
        };
        let mut lapsed = pin!(async {
            let Some(term) = &self.shared().term else { return std::future::pending().await };
            term.until_lapsed(true).await;
        });
        loop {
            let slow = if self.node_state.role.is_primary() { after.min(SLOW_PRIMARY) } else { after };
            tokio::select! {
                biased;
                // Dropping it resets the connection, so that the write cannot arrive after those of a successor.
                () = &mut lapsed => return Err(timed_out(began.elapsed())),
                waited = timeout(slow, &mut open) => if let Ok(ended) = waited {
                    return ended;
                },
            }
            self.node_state.ask_for_check();
            if began.elapsed() >= after * if connecting.get() { 1 } else { TIMEOUTS_UNTIL_CUT } {
                return Err(timed_out(after));
            } else if began.elapsed() >= after {
                self.node_state.set_queue_error(Some(timed_out(after).to_string()));
            }
        }
    }
}
