//! Hides clients' secrets from API callers who may not make changes.

use std::net::SocketAddr;

use common::{MASK, mask_target};
use daemon::http::{ConnectionId, Guard, Peer};
use http::HeaderMap;
use serde_json::Value;

use super::access::guard_of_logins;
use super::envelope::{Content, Reply};
use crate::auth::Auth;

/// What a caller has presented. An event stream keeps it, because a reload may change the rules.
#[derive(Debug, Clone)]
pub(super) struct Viewer {
    headers: HeaderMap,
    certificate: bool,
    local: SocketAddr,
    connection: ConnectionId,
}

impl Viewer {
    pub(super) fn new(headers: &HeaderMap, peer: &Peer, local: SocketAddr) -> Self {
        let certificate = peer.tls.as_ref().is_some_and(|tls| tls.certificate.is_some());
        Self { headers: headers.clone(), certificate, local, connection: peer.connection }
    }

    /// Whether the caller may see clients' requests at all. A required login has been checked before.
    pub(super) fn sees_requests(&self, auth: &Auth, guard: &Guard) -> bool {
        auth.is_on()
            || guard.check_private_read(&self.headers, self.certificate, self.local, self.connection).is_ok()
    }

    /// Whether the caller may see clients' secrets. A required login has been checked before.
    pub(super) fn sees_secrets(&self, auth: &Auth, guard: &Guard) -> bool {
        let may_see = |guard: &Guard| {
            guard.may_see_secrets(&self.headers, self.certificate, self.local, self.connection)
        };
        if auth.is_on() { may_see(&guard_of_logins(guard)) } else { may_see(guard) }
    }
}

/// Masks a list of writes, dead letters or divergences.
pub(super) fn mask_list(reply: &mut Reply) {
    if let Content::Wrapped(data) = &mut reply.content
        && let Some(Value::Array(records)) = data.get_mut("results")
    {
        records.iter_mut().for_each(mask_record);
    }
}

/// Masks the `Idempotency-Key`, the values in the target, and the header values of nodes' answers.
pub(super) fn mask_record(record: &mut Value) {
    if let Some(id) = record.get_mut("id") {
        *id = MASK.into();
    }
    if let Some(Value::String(path)) = record.get_mut("path") {
        *path = mask_target(path);
    }
    let answers = record.get_mut("answers").and_then(Value::as_object_mut);
    for answer in answers.into_iter().flat_map(|answers| answers.values_mut()) {
        if let Some(Value::Object(headers)) = answer.get_mut("headers") {
            headers.values_mut().for_each(|value| *value = MASK.into());
        }
    }
}
