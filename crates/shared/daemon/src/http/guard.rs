//! Access control for API requests that make changes: by listen address, local user, token, client
//! certificate and origin.
//!
//! A web page can make a visitor's browser send requests to this API (CSRF). Such requests carry the page's
//! origin, which is compared with the allowed origin and with the `Host` header. With DNS rebinding, an
//! attacker can point the page's host name at this host, so that the two match. A host name is therefore
//! trusted only if a token, a certificate or `--insecure-api` authorizes the call. With TLS, the browser has
//! checked the name against our certificate.
use std::net::{IpAddr, SocketAddr};

use http::header::{self, HeaderMap, HeaderName, HeaderValue};

use super::{ConnectionId, LocalUsers, Token, UntrustedUser};

/// The access rules for requests that make changes.
#[derive(Debug, Clone, Default)]
pub struct Guard {
    /// The bearer token that changes require.
    pub token: Option<Token>,
    /// Whether changes require a client certificate.
    pub certificates: bool,
    /// Whether every client that reaches the API may make changes (`--insecure-api`).
    pub insecure: bool,
    /// The origin that CORS allows, or `*`.
    pub cors_origin: Option<String>,
    /// Who may make changes if neither a token nor a certificate is required.
    pub local_users: LocalUsers,
}

/// Why a change is forbidden.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Forbidden {
    /// Other hosts can reach the API, and no token or certificate is configured: 403.
    OpenAddress(SocketAddr),
    /// The client certificate is missing: 403.
    NoCertificate,
    /// The token is missing or wrong: 401.
    NoToken,
    /// The request came from a page of this other origin: 403.
    ForeignOrigin(String),
    /// The caller is on this host, but not one of its trusted users: 403.
    User(UntrustedUser),
}

impl From<UntrustedUser> for Forbidden {
    fn from(user: UntrustedUser) -> Self {
        Self::User(user)
    }
}

impl Guard {
    /// Whether an API that listens on this address allows changes at all.
    pub fn may_change_on(&self, local: IpAddr) -> bool {
        local.to_canonical().is_loopback() || !self.is_local_only()
    }

    /// Whether nothing is configured that says who may make changes, so that only callers on this host can.
    fn is_local_only(&self) -> bool {
        self.token.is_none() && !self.certificates && !self.insecure
    }

    /// Checks whether the client that sent `headers` over `connection` to the listener at `local` may make a change.
    ///
    /// # Errors
    /// The first check that failed.
    pub fn check(
        &self,
        headers: &HeaderMap,
        has_certificate: bool,
        local: SocketAddr,
        connection: ConnectionId,
    ) -> Result<(), Forbidden> {
        if !self.may_change_on(local.ip()) {
            return Err(Forbidden::OpenAddress(local));
        }
        self.check_credentials(headers, has_certificate)?;
        self.check_origin(headers)?;

        if self.is_local_only() {
            self.local_users.check(connection)?;
        }
        Ok(())
    }

    /// Checks whether a client may read the data of the daemon's own clients. On loopback, that takes a trusted user or
    /// the configured credentials. An API on another address was opened to readers on purpose.
    ///
    /// # Errors
    /// The credentials that are missing, or else why the user is not trusted.
    pub fn check_private_read(
        &self,
        headers: &HeaderMap,
        has_certificate: bool,
        local: SocketAddr,
        connection: ConnectionId,
    ) -> Result<(), Forbidden> {
        if !local.ip().to_canonical().is_loopback() {
            return Ok(());
        }
        if self.is_local_only() {
            return Ok(self.local_users.check(connection)?);
        }

        let credentials = self.check_credentials(headers, has_certificate);
        credentials.or_else(|missing| self.local_users.check(connection).map_err(|_| missing))
    }

    /// Checks the client certificate and the token, as far as they are configured.
    ///
    /// # Errors
    /// Which of them is missing.
    pub fn check_credentials(&self, headers: &HeaderMap, has_certificate: bool) -> Result<(), Forbidden> {
        if self.certificates && !has_certificate {
            return Err(Forbidden::NoCertificate);
        }
        if self.token.as_ref().is_some_and(|token| !token.is_in(headers)) {
            return Err(Forbidden::NoToken);
        }
        Ok(())
    }

    /// Checks that the request comes from no page, or from one of this API or of the allowed origin.
    ///
    /// # Errors
    /// [`Forbidden::ForeignOrigin`].
    pub fn check_origin(&self, headers: &HeaderMap) -> Result<(), Forbidden> {
        self.foreign_origin(headers).map_or(Ok(()), |origin| Err(Forbidden::ForeignOrigin(origin)))
    }

    /// Whether a reader may see what is only for those who may make changes. Browsers send no origin with a
    /// page's reads of its own host, so `Host` itself must rule out DNS rebinding.
    pub fn may_see_secrets(
        &self,
        headers: &HeaderMap,
        has_certificate: bool,
        local: SocketAddr,
        connection: ConnectionId,
    ) -> bool {
        let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
        self.check(headers, has_certificate, local, connection).is_ok()
            && host.is_none_or(|host| self.trusts_host(host))
    }

    /// Whether CORS allows this origin.
    pub fn allows_origin(&self, origin: &str) -> bool {
        self.cors_origin.as_deref().is_some_and(|allowed| {
            allowed == "*" || allowed.trim_end_matches('/').eq_ignore_ascii_case(origin)
        })
    }

    /// Adds the CORS headers that let the allowed origin read the response and its `exposed` headers. For a
    /// preflight request, also adds the allowed methods (`allow`) and headers.
    pub fn add_cors(
        &self,
        request: &HeaderMap,
        allow: Option<&str>,
        exposed: &'static str,
        answer: &mut HeaderMap,
    ) {
        let Some(allowed) = &self.cors_origin else { return };
        if allowed != "*" {
            answer.append(header::VARY, HeaderValue::from_static("Origin"));
        }
        let Some(origin) = request.get(header::ORIGIN) else { return };
        if !origin.to_str().is_ok_and(|origin| self.allows_origin(origin)) {
            return;
        }
        let allow_origin = if allowed == "*" { HeaderValue::from_static("*") } else { origin.clone() };
        answer.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, allow_origin);
        answer.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(exposed));
        let Some(allow) = allow else { return };
        let mut allow_header = |question: HeaderName, name: HeaderName, value: &str| {
            if let (true, Ok(value)) = (request.contains_key(question), HeaderValue::from_str(value)) {
                answer.insert(name, value);
            }
        };
        allow_header(header::ACCESS_CONTROL_REQUEST_METHOD, header::ACCESS_CONTROL_ALLOW_METHODS, allow);
        let sendable = "authorization, content-type";
        allow_header(header::ACCESS_CONTROL_REQUEST_HEADERS, header::ACCESS_CONTROL_ALLOW_HEADERS, sendable);
        allow_header(header::ACCESS_CONTROL_REQUEST_METHOD, header::ACCESS_CONTROL_MAX_AGE, "600");
    }

    /// The origin of the page that sent the request, if it is neither this API's own nor an allowed one.
    fn foreign_origin(&self, headers: &HeaderMap) -> Option<String> {
        let foreign = |origin: &&HeaderValue| {
            let Ok(origin) = origin.to_str() else { return true };
            !self.allows_origin(origin) && !self.is_own(origin, headers)
        };
        let origin = headers.get_all(header::ORIGIN).iter().find(foreign)?;
        Some(String::from_utf8_lossy(origin.as_bytes()).into_owned())
    }

    /// Whether the request is same-origin. If the host is a name and not an IP address, a token, a
    /// certificate or `--insecure-api` must authorize the call, because an attacker can point a name at this
    /// host.
    fn is_own(&self, origin: &str, headers: &HeaderMap) -> bool {
        let Some((scheme, authority)) = origin.split_once("://") else { return false };
        let Some(host) = headers.get(header::HOST).and_then(|host| host.to_str().ok()) else { return false };
        let port = if scheme.eq_ignore_ascii_case("https") { ":443" } else { ":80" };
        let bare = |authority: &str| authority.strip_suffix(port).unwrap_or(authority).to_ascii_lowercase();
        bare(authority) == bare(host) && self.trusts_host(host)
    }

    fn trusts_host(&self, host: &str) -> bool {
        !self.is_local_only() || is_unmistakable(host)
    }
}

/// Whether the host is an IP address or `localhost`, which DNS rebinding cannot affect.
fn is_unmistakable(authority: &str) -> bool {
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    };
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    host.eq_ignore_ascii_case("localhost") || bare.parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::super::socket_owner::tests::connect;
    use super::*;

    const LOCAL: SocketAddr = SocketAddr::new(IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 7118);
    const OPEN: SocketAddr = SocketAddr::new(IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1)), 7118);
    const STRANGER: ConnectionId = ConnectionId::unknown(LOCAL);

    fn headers(pairs: &[(HeaderName, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.clone(), value.parse().unwrap())).collect()
    }

    #[test]
    fn an_untrusted_user_needs_credentials_on_loopback() {
        let none = HeaderMap::new();
        let plain = Guard::default();
        assert!(matches!(plain.check(&none, false, LOCAL, STRANGER), Err(Forbidden::User(_))));
        assert!(matches!(plain.check_private_read(&none, false, LOCAL, STRANGER), Err(Forbidden::User(_))));

        let with_token = Guard { token: Some(Token::new("0123456789abcdef")), ..Guard::default() };
        let token = headers(&[(header::AUTHORIZATION, "Bearer 0123456789abcdef")]);
        assert_eq!(with_token.check_private_read(&none, false, LOCAL, STRANGER), Err(Forbidden::NoToken));
        assert_eq!(with_token.check_private_read(&token, false, LOCAL, STRANGER), Ok(()));
        assert_eq!(with_token.check(&token, false, LOCAL, STRANGER), Ok(()));

        let insecure = Guard { insecure: true, ..Guard::default() };
        assert_eq!(insecure.check_private_read(&none, false, LOCAL, STRANGER), Ok(()));
        assert_eq!(insecure.check(&none, false, LOCAL, STRANGER), Ok(()));
    }

    #[tokio::test]
    async fn an_open_address_allows_no_changes_by_default() {
        let own = connect("127.0.0.1", "127.0.0.1").await;
        let none = HeaderMap::new();
        assert_eq!(Guard::default().check(&none, false, OPEN, own.id), Err(Forbidden::OpenAddress(OPEN)));
        assert_eq!(Guard::default().check(&none, false, LOCAL, own.id), Ok(()));
        let mapped = "[::ffff:127.0.0.1]:1".parse().unwrap();
        assert_eq!(Guard::default().check(&none, false, mapped, own.id), Ok(()));
        let insecure = Guard { insecure: true, ..Guard::default() };
        assert_eq!(insecure.check(&none, false, OPEN, STRANGER), Ok(()));
        let certificates = Guard { certificates: true, ..Guard::default() };
        assert_eq!(certificates.check(&none, false, OPEN, STRANGER), Err(Forbidden::NoCertificate));
        assert_eq!(certificates.check(&none, true, OPEN, STRANGER), Ok(()));
    }

    #[tokio::test]
    async fn secrets_are_hidden_on_open_addresses_and_from_rebound_names() {
        let own = connect("127.0.0.1", "127.0.0.1").await;
        let sees = |host, local| {
            Guard::default().may_see_secrets(&headers(&[(header::HOST, host)]), false, local, own.id)
        };
        assert!(sees("127.0.0.1:7118", LOCAL) && sees("localhost:7118", LOCAL));
        assert!(!sees("evil.example:7118", LOCAL) && !sees("10.0.0.1:7118", OPEN));
    }

    #[test]
    fn a_configured_token_is_required() {
        let guard = Guard { token: Some(Token::new("0123456789abcdef")), ..Guard::default() };
        let with =
            |value: &str| guard.check(&headers(&[(header::AUTHORIZATION, value)]), false, OPEN, STRANGER);
        assert_eq!(with("Bearer 0123456789abcdef"), Ok(()));
        assert_eq!(with("Bearer 0123456789abcde"), Err(Forbidden::NoToken));
        assert_eq!(guard.check(&HeaderMap::new(), false, OPEN, STRANGER), Err(Forbidden::NoToken));
    }

    #[test]
    fn pages_read_nothing_until_their_origin_is_named() {
        let asks = [(header::ORIGIN, "https://a.example"), (header::ACCESS_CONTROL_REQUEST_METHOD, "PUT")];
        let cors = |allowed: Option<&str>| {
            let guard = Guard { cors_origin: allowed.map(Into::into), ..Guard::default() };
            let mut answer = HeaderMap::new();
            guard.add_cors(&headers(&asks), Some("GET, PUT"), "Allow", &mut answer);
            answer
        };
        assert!(cors(None).is_empty());
        let named = cors(Some("https://a.example"));
        assert_eq!(named[header::ACCESS_CONTROL_ALLOW_ORIGIN], "https://a.example");
        assert_eq!(named[header::ACCESS_CONTROL_ALLOW_METHODS], "GET, PUT");
        assert_eq!(named[header::VARY], "Origin");
        assert!(!named.contains_key(header::ACCESS_CONTROL_ALLOW_CREDENTIALS));
        assert!(!named.contains_key(header::ACCESS_CONTROL_ALLOW_HEADERS));
        let star = cors(Some("*"));
        assert_eq!(star[header::ACCESS_CONTROL_ALLOW_ORIGIN], "*");
        assert!(!star.contains_key(header::VARY));
        let other = cors(Some("https://b.example"));
        assert_eq!((other.len(), &other[header::VARY]), (1, &HeaderValue::from_static("Origin")));
    }

    #[test]
    fn pages_of_other_origins_change_nothing() {
        let from = |guard: &Guard, host: &str, origin: &str| {
            guard.check_origin(&headers(&[(header::HOST, host), (header::ORIGIN, origin)])).is_ok()
        };
        let plain = Guard::default();
        for (host, origin) in [
            ("127.0.0.1:7118", "http://127.0.0.1:7118"),
            ("localhost:7118", "http://LOCALHOST:7118"),
            ("[::1]:7118", "http://[::1]:7118"),
            ("10.0.0.1", "https://10.0.0.1:443"),
        ] {
            assert!(from(&plain, host, origin), "{origin}");
        }
        for origin in [
            "http://evil.example",
            "null",
            "http://127.0.0.1:80",
            "127.0.0.1:7118",
            "http://127.0.0.1:7118.evil.example",
        ] {
            assert!(!from(&plain, "127.0.0.1:7118", origin), "{origin}");
        }
        // DNS rebinding.
        assert!(!from(&plain, "evil.example:7118", "http://evil.example:7118"));
        let insecure = Guard { insecure: true, ..Guard::default() };
        assert!(from(&insecure, "spawn.example:7118", "http://spawn.example:7118"));
        let page = [(header::HOST, "spawn.example"), (header::ORIGIN, "https://spawn.example")];
        let certificates = Guard { certificates: true, ..Guard::default() };
        assert_eq!(certificates.check(&headers(&page), true, OPEN, STRANGER), Ok(()));
        let named = Guard { cors_origin: Some("https://panel.example/".into()), ..Guard::default() };
        assert!(from(&named, "127.0.0.1:7118", "https://panel.example"));
        assert!(!from(&named, "127.0.0.1:7118", "https://panel.example.evil"));
        assert!(from(&Guard { cors_origin: Some("*".into()), ..Guard::default() }, "127.0.0.1:7118", "null"));
    }
}
