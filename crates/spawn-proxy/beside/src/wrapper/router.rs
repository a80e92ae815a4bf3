//! Decides who may do what. Only a client that knows the secret gets through the handshake of TLS.

use std::rc::Rc;

use daemon::admin::Admin;
use daemon::http::Peer;
use http::StatusCode;
use http1::{AnswerHead, Fields, Request, RequestHead};

use super::answer::{Answer, whole, with_text};
use super::{AnyBody, Wrapper, control, forward};
use crate::protocol::{REFUSAL, Refusal, TICKET};

/// Serves one connection.
#[derive(Clone)]
pub(super) struct Router {
    wrapper: Rc<Wrapper>,
    admin: Rc<Admin>,
    knows_secret: bool,
}

impl Router {
    pub(super) fn new(wrapper: Rc<Wrapper>, admin: Admin) -> Self {
        Self { wrapper, admin: Rc::new(admin), knows_secret: false }
    }

    pub(super) fn for_peer(&self, peer: &Peer) -> Self {
        Self { knows_secret: peer.tls.is_some(), ..self.clone() }
    }

    /// Health checks and monitoring may ask for the admin routes. A proxy that does so means the service's.
    fn answer_stranger(&self, head: &RequestHead) -> Answer {
        let names_proxy = |name| head.fields.list(name).any(|value| value.contains("spawn-proxy"));
        let is_from_proxy = names_proxy("via") || names_proxy("user-agent");

        let Some(response) = self.admin.respond(&head.method, &head.target).filter(|_| !is_from_proxy) else {
            return refuse(Refusal::Stranger);
        };
        let (parts, body) = response.into_parts();
        let head = AnswerHead { fields: Fields::from(&parts.headers), ..AnswerHead::new(parts.status) };
        Answer { head, body: whole(body), upgrade: None }
    }
}

impl http1::Service for Router {
    type Body = AnyBody;

    async fn answer(&self, request: Request) -> Answer {
        if !self.knows_secret {
            self.answer_stranger(&request.head)
        } else if request.head.fields.has(TICKET) {
            forward::pass_on(&self.wrapper, request).await.unwrap_or_else(refuse)
        } else {
            control::serve(&self.wrapper, request).await
        }
    }
}

fn refuse(refusal: Refusal) -> Answer {
    let status = match refusal {
        Refusal::Stranger => StatusCode::FORBIDDEN,
        Refusal::Closed | Refusal::Stale => StatusCode::SERVICE_UNAVAILABLE,
        Refusal::Broke => StatusCode::BAD_GATEWAY,
    };

    let mut answer = with_text(status, format!("spawn-proxy beside: {refusal}\n"));
    answer.head.fields.push(REFUSAL, refusal.word());
    answer
}
