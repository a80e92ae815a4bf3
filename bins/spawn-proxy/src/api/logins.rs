//! `/login` and `/logout`.

use std::sync::Arc;
use std::time::Duration;

use daemon::http::Peer;
use http::header::{self, HeaderMap};
use http::{StatusCode, request};
use serde::Deserialize;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::Api;
use super::access::Caller;
use super::call::SessionRef;
use super::envelope::{Content, Reply};
use super::fault::Fault;
use super::query::Query;
use crate::auth::Denied;
use crate::auth::sessions::{COOKIE, Person};
use crate::refusal::Refusal;

/// The body of a login request.
#[derive(Default, Deserialize)]
struct Credentials {
    #[serde(default)]
    username: String,
    #[serde(default)]
    password: String,
}

/// `POST /login`: exchanges a user name and password for a session token.
///
/// # Errors
/// 401 if they are wrong, 429 after too many failures, 503 if they cannot be checked now.
pub(super) async fn log_in(
    api: &Api,
    head: &request::Parts,
    body: &[u8],
    peer: &Peer,
) -> Result<Reply, Fault> {
    let Credentials { username, password } = credentials(&head.headers, body);
    let token = api.auth.log_in(peer.addr.ip(), &username, Zeroizing::new(password)).await;
    let token = token.map_err(|denied| {
        log_refusal(&denied, peer, &username);
        fault(denied)
    })?;
    tracing::info!(peer = %peer.addr, user = ?username, "logged in");
    let reply = Reply::new(StatusCode::OK, Content::Bare(json!({ "success": true, "token": token })));
    Ok(reply.with(header::SET_COOKIE, &cookie(&token, api.auth.lasts(), peer)))
}

/// Rate-limited logins are logged at debug level only, so that they cannot fill the log.
fn log_refusal(denied: &Denied, peer: &Peer, username: &str) {
    match denied {
        // The name may be a password typed into the wrong field: it stays out of the log.
        Denied::Wrong => {
            tracing::warn!(peer = %peer.addr, length = username.len(), "login refused: wrong user name or password")
        }
        Denied::Unavailable(reason) => {
            tracing::error!(peer = %peer.addr, reason, "cannot check the password: the LDAP directory is unavailable")
        }
        Denied::Busy => tracing::warn!(peer = %peer.addr, "login refused: too many logins at once"),
        Denied::TooOften(_) | Denied::Missing => tracing::debug!(peer = %peer.addr, ?denied, "login refused"),
    }
}

/// Parses the body as JSON if the media type says so, ignoring its parameters, and otherwise as a form.
fn credentials(headers: &HeaderMap, body: &[u8]) -> Credentials {
    let media = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let media = media.split(';').next().unwrap_or_default().trim();
    if media.eq_ignore_ascii_case("application/json") {
        return serde_json::from_slice(body).unwrap_or_default();
    }
    let form = Query::form(std::str::from_utf8(body).unwrap_or_default());
    let get = |key| form.get(key).unwrap_or_default().to_owned();
    Credentials { username: get("username"), password: get("password") }
}

fn fault(denied: Denied) -> Fault {
    let later = |status, message: &str, info: &str, seconds| {
        Fault::Login(Refusal { retry_after: Some(seconds), ..Refusal::new(status, message, info) })
    };
    match denied {
        Denied::Missing => Fault::Unauthorized("Username/Password is required"),
        Denied::Wrong => Fault::Unauthorized("Username or password is wrong"),
        Denied::TooOften(wait) => later(
            StatusCode::TOO_MANY_REQUESTS,
            "Too many failed logins",
            "Wait for the time given in Retry-After",
            wait.as_secs() + u64::from(wait.subsec_nanos() > 0),
        ),
        Denied::Busy => {
            later(StatusCode::SERVICE_UNAVAILABLE, "Too many logins are in progress", "Try again", 1)
        }
        // The reason is only logged: the caller is not authenticated.
        Denied::Unavailable(_) => later(
            StatusCode::SERVICE_UNAVAILABLE,
            "Logins are not possible now",
            "The LDAP directory is unavailable; existing logins stay valid",
            5,
        ),
    }
}

/// `GET /login/:token`: the user of this session.
///
/// # Errors
/// 401 if there is no such session.
pub(super) fn session(api: &Api, session_ref: &SessionRef, caller: &Caller) -> Result<Reply, Fault> {
    let found = match (session_ref, caller) {
        (SessionRef::Token(token), _) => api.auth.session(token),
        (SessionRef::Cookie, Caller::Person { session, by_cookie: true, .. }) => Some(session.clone()),
        (SessionRef::Cookie, _) => None,
    };
    let session = found.ok_or(Fault::Unauthorized("Token is not valid"))?;
    let body = json!({ "info": info(&session.person), "success": true });
    Ok(Reply::new(StatusCode::OK, Content::Bare(body)))
}

fn info(person: &Person) -> Value {
    json!({
        "UID": person.uid,
        "Name": { "First": person.first, "Last": person.last },
        "Email": person.email,
        "Groups": person.groups,
    })
}

/// `DELETE /logout/:token`.
///
/// # Errors
/// 401 if there is no such session.
pub(super) fn log_out(
    api: &Api,
    session_ref: &SessionRef,
    caller: &Caller,
    peer: &Peer,
) -> Result<Reply, Fault> {
    let ended: Option<Arc<Person>> = match (session_ref, caller) {
        (SessionRef::Token(token), _) => api.auth.log_out(token),
        (SessionRef::Cookie, Caller::Person { token, by_cookie: true, .. }) => api.auth.log_out(token),
        (SessionRef::Cookie, _) => None,
    };
    let person = ended.ok_or(Fault::Unauthorized("User has not logged in"))?;
    tracing::info!(peer = %peer.addr, user = ?person.uid, "logged out");
    let reply = Reply::new(StatusCode::OK, Content::Bare(json!({ "success": true })));
    Ok(reply.with(header::SET_COOKIE, &cookie("", Duration::ZERO, peer)))
}

/// The `Set-Cookie` value for a token, `HttpOnly` so that scripts cannot read it. An empty token with a zero
/// lifetime deletes the cookie.
fn cookie(token: &str, lasts: Duration, peer: &Peer) -> String {
    let secure = if peer.tls.is_some() { "; Secure" } else { "" };
    format!("{COOKIE}={token}; Path=/; Max-Age={}; HttpOnly; SameSite=Strict{secure}", lasts.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(media: &str, body: &str) -> (String, String) {
        let headers = HeaderMap::from_iter([(header::CONTENT_TYPE, media.parse().unwrap())]);
        let Credentials { username, password } = credentials(&headers, body.as_bytes());
        (username, password)
    }

    #[test]
    fn json_and_forms_are_read() {
        let both = ("a b".to_owned(), "c&d".to_owned());
        let json = r#"{"username":"a b","password":"c&d","more":1}"#;
        for media in
            ["application/json", "application/json; charset=utf-8", "APPLICATION/JSON;charset=latin1"]
        {
            assert_eq!(read(media, json), both, "{media}");
        }
        for media in
            ["application/x-www-form-urlencoded", "application/x-www-form-urlencoded; charset=utf-8", ""]
        {
            assert_eq!(read(media, "username=a+b&password=c%26d"), both, "{media}");
        }
        for bad in ["", "{", "[]", "null", r#"{"username":1}"#, r#"{"username":"a"}"#] {
            assert_eq!(read("application/json", bad).1, "", "{bad}");
        }
        assert_eq!(read("text/plain", "\u{ff}"), Default::default());
    }

    #[test]
    fn the_cookie_is_kept_from_scripts_and_other_sites() {
        let addr = "127.0.0.1:9".parse().unwrap();
        let plain = Peer { addr, tls: None, connection: daemon::http::ConnectionId::unknown(addr) };
        let tls = Some(daemon::http::TlsPeer { certificate: None, server_name: None });
        let secure = Peer { tls, ..plain.clone() };
        let lasts = Duration::from_secs(1800);
        assert_eq!(cookie("t", lasts, &plain), "spawn=t; Path=/; Max-Age=1800; HttpOnly; SameSite=Strict");
        assert!(cookie("t", lasts, &secure).ends_with("; SameSite=Strict; Secure"));
        assert!(cookie("", Duration::ZERO, &plain).starts_with("spawn=; Path=/; Max-Age=0;"));
    }

    #[test]
    fn waits_are_whole_seconds_and_never_too_short() {
        let wait = |millis| match fault(Denied::TooOften(Duration::from_millis(millis))) {
            Fault::Login(refusal) => (refusal.status.as_u16(), refusal.retry_after),
            other => panic!("{other:?}"),
        };
        assert_eq!(wait(1), (429, Some(1)));
        assert_eq!(wait(2000), (429, Some(2)));
        assert_eq!(wait(2001), (429, Some(3)));
    }
}
