//! Authorizes API calls with the rules of [`daemon::http::Guard`].

use std::net::SocketAddr;

use daemon::http::{Forbidden, Guard, Peer};
use http::StatusCode;
use http::header::HeaderMap;

use super::access::{Caller, check_origin, guard_of_logins};
use super::call::Call;
use super::fault::Fault;
use crate::auth::Auth;

/// Whether the caller may make this call. [`ask_for_login`](super::access::ask_for_login) has already checked
/// that a required login is present.
///
/// # Errors
/// 401 or 403, with the setting that would allow the call.
pub(super) fn check(
    auth: &Auth,
    guard: &Guard,
    call: &Call,
    headers: &HeaderMap,
    caller: &Caller,
    peer: &Peer,
    local: SocketAddr,
) -> Result<(), Fault> {
    let by_cookie = matches!(caller, Caller::Person { by_cookie: true, .. });
    let certificate = peer.tls.as_ref().is_some_and(|tls| tls.certificate.is_some());
    let judged = match call {
        // Any client may try to log in, but not from a page of another origin.
        Call::LogIn | Call::LogOut(_) => guard_of_logins(guard).check_origin(headers),
        call if call.shows_requests() && !auth.is_on() => {
            guard.check_private_read(headers, certificate, local, peer.connection)
        }
        call if !call.changes() => return Ok(()),
        _ if auth.is_on() => {
            if by_cookie {
                check_origin(headers)?;
            }
            guard_of_logins(guard).check(headers, certificate, local, peer.connection)
        }
        _ => guard.check(headers, certificate, local, peer.connection),
    };
    judged.map_err(refused)
}

fn refused(refusal: Forbidden) -> Fault {
    match refusal {
        Forbidden::OpenAddress(local) => {
            let info = format!(
                "The API listens on {local}: set auth.type, --api-token-file or --tls-client-ca to require a login, a token or a certificate, listen on 127.0.0.1 (--api-host), or let everybody change nodes with --insecure-api"
            );
            Fault::new(StatusCode::FORBIDDEN, "Changes are not allowed on this address", info)
        }
        Forbidden::NoCertificate => {
            let info = "Connect with a certificate issued by a CA in tls.client-ca";
            Fault::new(StatusCode::FORBIDDEN, "A client certificate is required", info)
        }
        Forbidden::NoToken => {
            Fault::Unauthorized("A valid token is required: send Authorization: Bearer TOKEN")
        }
        Forbidden::ForeignOrigin(origin) => Fault::new(
            StatusCode::FORBIDDEN,
            "Changes are not allowed from pages of another origin",
            format!("The request comes from {origin}: only the one origin in --cors-origin is allowed"),
        ),
        Forbidden::User(user) => {
            Fault::new(StatusCode::FORBIDDEN, "This local user is not allowed", user.to_string())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use daemon::http::{ConnectionId, Token};
    use http::header;

    use super::*;

    #[test]
    fn refusals_have_this_apis_messages() {
        let open = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 7118);
        let check = |guard: Guard, headers: &HeaderMap| {
            refused(guard.check(headers, false, open, ConnectionId::unknown(open)).unwrap_err())
        };
        let none = HeaderMap::new();
        let fault = check(Guard::default(), &none);
        assert_eq!(fault.status(), 403);
        let info = fault.data()["info"].to_string();
        assert!(info.contains("--api-token-file") && info.contains("--insecure-api"), "{info}");

        let with_token = Guard { token: Some(Token::new("0123456789abcdef")), ..Guard::default() };
        assert_eq!(check(with_token, &none).status(), 401);

        let foreign = [(header::ORIGIN, "http://evil.example".parse().unwrap())].into_iter().collect();
        let fault = check(Guard { insecure: true, ..Guard::default() }, &foreign);
        assert_eq!(fault.status(), 403);
        assert!(fault.data()["info"].to_string().contains("http://evil.example"));
    }
}
