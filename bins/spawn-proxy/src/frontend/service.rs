//! Classifies each request, prepares its headers, and handles it as a read or a write.

use std::future::Future;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use daemon::http::Peer;
use http::{Method, StatusCode};
use http1::BadRequest;
use http1::fields::is;
use http1::head::{AnswerHead, RequestHead};
use http1::server::Request;
use rand::RngExt;
use tracing::{Instrument, Span};

use super::client::Client;
use super::run_to_completion::RunToCompletion;
use super::target::{check_spares_wrapper, normalize};
use super::{forward, min_sequence, reads};
use crate::config::rules::Class;
use crate::config::trace;
use crate::frontend::{Frontend, SequencerLink};
use crate::refusal::Refusal;
use crate::request_stats::Kind;
use crate::response::body::ClientBody;
use crate::response::reply::{self, Answer};
use crate::sequencer::Sequencer;
use crate::sequencer::writes::answer::StoredWrite;
use crate::sequencer::writes::store::store;
use crate::state::worker::Worker;
use crate::upstream::headers;

/// Serves one client.
pub struct Service {
    worker: Rc<Worker>,
    frontend: Arc<Frontend>,
    client: Rc<Client>,
}

impl Service {
    /// The service for a client connection.
    pub fn new(worker: Rc<Worker>, frontend: Arc<Frontend>, peer: &Peer) -> Self {
        Self { worker, frontend, client: Rc::new(Client::new(peer)) }
    }
}

impl http1::Service for Service {
    type Body = ClientBody;

    /// A write is stored even if its client has disconnected.
    #[inline(always)] // So that the future is built in its place: it is too large to copy.
    fn answer(&self, request: Request) -> impl Future<Output = Answer> {
        let Self { worker, frontend, client } = self;
        let began = Instant::now();
        let (work, span) = classify(frontend, client, request);
        let kind = work.kind();
        async move {
            // Pinned first, because `instrument` would copy the whole future.
            let answering = pin!(async {
                let answered = match work {
                    Work::Read(request, class) => read(worker, frontend, client, request, class, &span).await,
                    Work::Write(taking) => match taking.await {
                        // Boxed, so that a read does not pay for its size.
                        Ok(Taken::Stored(stored, sequencer)) => {
                            Ok(Box::pin(stored.answer(&sequencer, &span)).await)
                        }
                        Ok(Taken::Answered(answer)) => Ok(*answer),
                        Err(refusal) => Err(refusal),
                    },
                    Work::Refuse(refusal) => Err(refusal),
                };
                let answer = respond(worker, answered);
                worker.stats.count(kind, answer.head.status, began.elapsed());
                answer
            });
            answering.instrument(span.clone()).await
        }
    }

    fn refuse(&self, why: BadRequest) -> Option<Answer> {
        let message = match why.status() {
            StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE => "The head of the request is too large",
            StatusCode::NOT_IMPLEMENTED => "The transfer coding is not known",
            _ => "The request cannot be read",
        };
        self.worker.stats.count(Kind::Other, why.status(), Duration::ZERO);
        Some(respond(&self.worker, Err(Refusal::new(why.status(), message, why.to_string()).closing())))
    }
}

/// Checks a request, and decides what to do with it.
fn classify(
    frontend: &Arc<Frontend>,
    client: &Rc<Client>,
    mut request: Request,
) -> (Work<impl Future<Output = Result<Taken, Refusal>> + use<>>, Span) {
    let config = frontend.shared.config.load();
    let head = &mut request.head;
    let checked =
        normalize(head).and_then(|()| if config.has_wrappers { check_spares_wrapper(head) } else { Ok(()) });
    let class = checked.map(|()| config.rules.classify(&head.method, &head.target));
    trace::normalize(&mut head.fields, config.traceparent, || rand::rng().random());
    let span = trace::request_span(head);
    let work = match class {
        Ok(Some(Class::Write)) => Work::Write(RunToCompletion::new(
            take_write(frontend.clone(), client.clone(), request).instrument(span.clone()),
        )),
        Ok(class) => Work::Read(request, class),
        Err(refusal) => Work::Refuse(refusal),
    };
    (work, span)
}

/// What is left to do for a request once it is classified.
enum Work<W> {
    Read(Request, Option<Class>),
    Write(W),
    Refuse(Refusal),
}

impl<W> Work<W> {
    fn kind(&self) -> Kind {
        match self {
            Self::Read(_, Some(_)) => Kind::Read,
            Self::Write(_) => Kind::Write,
            Self::Read(_, None) | Self::Refuse(_) => Kind::Other,
        }
    }
}

fn respond(worker: &Worker, answered: Result<Answer, Refusal>) -> Answer {
    if let Ok(answer) = &answered {
        tracing::debug!(status = answer.head.status.as_u16(), "responded");
    }
    answered.unwrap_or_else(|refusal| {
        worker.shared.metrics.refused.inc();
        tracing::debug!(
            status = refusal.status.as_u16(),
            message = refusal.message,
            info = refusal.info,
            "refused"
        );
        reply::refused(&refusal)
    })
}

/// A write whose client may leave now.
enum Taken {
    Stored(StoredWrite, Arc<Sequencer>),
    /// By the leader.
    Answered(Box<Answer>),
}

async fn take_write(
    frontend: Arc<Frontend>,
    client: Rc<Client>,
    mut request: Request,
) -> Result<Taken, Refusal> {
    let version = request.head.version;
    headers::prepare_request(&mut request.head.fields, &client.origin, version);
    match &frontend.sequencer {
        SequencerLink::Local(nodes) => {
            let stored = store(nodes, request, &client.certificate, None).await?;
            Ok(Taken::Stored(stored, nodes.sequencer.clone()))
        }
        SequencerLink::Remote(leader) => {
            let answer =
                Box::pin(forward::write(&frontend.shared, leader, request, &client.certificate)).await?;
            Ok(Taken::Answered(Box::new(answer)))
        }
    }
}

async fn read(
    worker: &Rc<Worker>,
    frontend: &Arc<Frontend>,
    client: &Client,
    mut request: Request,
    class: Option<Class>,
    span: &Span,
) -> Result<Answer, Refusal> {
    let head = &mut request.head;
    if class.is_none() {
        let message = format!("The method {} is neither a read nor a write", head.method);
        let info = "Add it to reads.methods or to updates.methods in the configuration";
        worker.shared.hints.once(head.method.as_str(), || tracing::warn!(method = %head.method, "a client uses a method that is refused: add it to reads.methods or to updates.methods"));
        return Err(Refusal::new(StatusCode::NOT_IMPLEMENTED, message, info).closing());
    }
    if let Some(own) = count_max_forwards(head) {
        return Ok(own);
    }
    let min_sequence = min_sequence::requested(&head.fields)?;
    let upgrade = headers::requested_upgrade(&head.fields, head.version);
    headers::prepare_request(&mut head.fields, &client.origin, head.version);
    reads::serve(worker, frontend, client, request, upgrade, min_sequence, span).await
}

/// Decrements `Max-Forwards` of OPTIONS and TRACE (RFC 9110, 7.6.2). At 0, the proxy answers itself.
fn count_max_forwards(head: &mut RequestHead) -> Option<Answer> {
    if ![Method::OPTIONS, Method::TRACE].contains(&head.method) {
        return None;
    }
    let left: u64 = head.fields.text("max-forwards")?.parse().ok()?;
    if left > 0 {
        head.fields.set("max-forwards", (left - 1).to_string());
        return None;
    }
    let mut answer = AnswerHead::new(StatusCode::OK);
    let mut echo = Vec::new();
    if head.method == Method::TRACE {
        answer.fields.push("content-type", "message/http");
        let secret = ["authorization", "cookie", "proxy-authorization"];
        let fields = head.fields.copy(|name| !secret.iter().any(|secret| is(name, secret)));
        RequestHead::encode(&head.method, &head.target, &fields, &mut echo);
        echo.extend_from_slice(b"\r\n");
    }
    let body = ClientBody::Whole(Some(echo.into()).filter(|echo: &Bytes| !echo.is_empty()));
    Some(Answer { head: answer, body, upgrade: None })
}
