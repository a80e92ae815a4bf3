//! Access control: passwords, login tokens and client certificates. Pure, except that token validation reads
//! the clock.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Context;
use daemon::http::{ConnectionId, Forbidden, Guard, LocalUsers, Refusal, Token};
use http::HeaderMap;
use http::header::{AUTHORIZATION, COOKIE, HOST};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation, decode, decode_header, encode};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use crate::config::{AccessConfig, ApiConfig};

/// Name of the session cookie.
pub const COOKIE_NAME: &str = "session";
/// Versions the derivation: nodes with different salts reject each other's tokens.
const SALT: &[u8] = b"muster cluster-node api v1";
const UNSIGNED: &str = "the token is not signed with HS512, the only accepted algorithm";

/// The claims of a login token.
#[derive(Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct Claims {
    /// The user name.
    pub sub: String,
    /// The user name again, under mercury's claim name.
    pub username: String,
    /// Its expiry, in seconds since 1970.
    pub exp: u64,
    /// The expiry again, under mercury's claim name.
    pub expire: u64,
}

/// The login password, and the token keys derived from it.
#[derive(Clone)]
pub struct Password {
    digest: [u8; 32],
    sign: EncodingKey,
    verify: DecodingKey,
    /// The password is the cluster secret, which must not be sent unencrypted.
    is_secret: bool,
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(hidden)")
    }
}

impl Password {
    pub(crate) fn new(text: &str, is_secret: bool) -> anyhow::Result<Self> {
        let key = cluster::stretch::<64>(text, SALT).context("deriving the token signing key")?;
        let sign = EncodingKey::from_secret(key.as_ref())?;
        let verify = DecodingKey::from_secret(key.as_ref())?;

        Ok(Self { digest: Sha256::digest(text).into(), sign, verify, is_secret })
    }

    /// Checks a password in constant time.
    pub fn is(&self, given: &str) -> bool {
        let given: [u8; 32] = Sha256::digest(given).into();
        self.digest.ct_eq(&given).into()
    }

    /// Issues a token for a caller that gave the password. Also returns its expiry.
    ///
    /// # Errors
    /// When it cannot be signed.
    pub fn token(
        &self,
        username: &str,
        now: SystemTime,
        lasts: Duration,
    ) -> anyhow::Result<(String, SystemTime)> {
        let until = seconds(now) + lasts.as_secs().max(1);
        let claims =
            Claims { sub: username.to_owned(), username: username.to_owned(), exp: until, expire: until };
        let token = encode(&Header::new(Algorithm::HS512), &claims, &self.sign).context("signing a token")?;
        Ok((token, UNIX_EPOCH + Duration::from_secs(until)))
    }

    /// Verifies a token and returns its user name.
    fn read(&self, token: &str, now: SystemTime) -> Result<String, &'static str> {
        let mut rules = Validation::new(Algorithm::HS512);
        rules.leeway = 0;
        rules.set_required_spec_claims(&["exp", "sub"]);
        let claims = decode::<Claims>(token, &self.verify, &rules).map_err(|error| match error.kind() {
            ErrorKind::ExpiredSignature => "the token has expired: log in again",
            ErrorKind::InvalidAlgorithm => UNSIGNED,
            // An algorithm that is not known at all, such as `none`.
            ErrorKind::Json(_) if decode_header(token).is_err() => UNSIGNED,
            ErrorKind::MissingRequiredClaim(_) | ErrorKind::Json(_) => {
                "the token lacks a required claim: sub, username, exp or expire"
            }
            _ => "the token is neither from a login to this API nor the one in --api-token-file",
        })?;
        let claims = claims.claims;
        let now = seconds(now);
        if claims.exp <= now || claims.expire <= now {
            return Err("the token has expired: log in again");
        }
        Ok(claims.sub)
    }
}

fn seconds(at: SystemTime) -> u64 {
    at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// The API's access policy.
#[derive(Clone, Debug)]
pub struct Access {
    token: Option<Token>,
    certificates: bool,
    insecure: bool,
    tls: bool,
    local_users: LocalUsers,
    password: Option<Password>,
}

/// The connection on which a request arrived.
#[derive(Clone, Copy, Debug)]
pub struct Caller {
    /// The client's address.
    pub peer: SocketAddr,
    /// The listener's address.
    pub local: SocketAddr,
    /// Whether the connection uses TLS.
    pub tls: bool,
    /// Whether the client presented a trusted certificate.
    pub has_certificate: bool,
    /// Tells the user of a client on this host.
    pub connection: ConnectionId,
}

impl Access {
    /// Builds the policy from the configuration. Takes about 20 ms.
    ///
    /// # Errors
    /// When no key can be derived.
    pub fn new(config: &ApiConfig) -> anyhow::Result<Self> {
        let AccessConfig { token, insecure, local_users, password, own_password } = &config.access;
        let password = password.as_ref().map(|text| Password::new(text, !own_password)).transpose()?;
        let certificates = config.tls.as_ref().is_some_and(|tls| tls.asks);
        Ok(Self {
            token: token.clone(),
            certificates,
            insecure: *insecure,
            tls: config.tls.is_some(),
            local_users: local_users.clone(),
            password,
        })
    }

    /// Checks whether this caller may read.
    ///
    /// # Errors
    /// 401 or 403.
    pub fn authorize_read(
        &self,
        headers: &HeaderMap,
        caller: Caller,
        now: SystemTime,
    ) -> Result<(), Refusal> {
        self.has_certificate(caller)?;
        if self.insecure || self.certificates {
            return Ok(());
        }
        let Err(mut refusal) = self.who(headers, now) else { return Ok(()) };

        if is_loopback(caller.peer.ip()) && !is_dns_rebinding(headers) {
            let Err(untrusted) = self.local_users.check(caller.connection) else { return Ok(()) };
            refusal.sentence = format!("{}. Without one, {untrusted}", refusal.sentence);
        }
        Err(refusal)
    }

    /// Checks whether this caller may change things. Returns its name.
    ///
    /// # Errors
    /// 401 or 403.
    pub fn authorize_write(
        &self,
        headers: &HeaderMap,
        caller: Caller,
        now: SystemTime,
    ) -> Result<String, Refusal> {
        self.has_certificate(caller)?;
        self.check_configured(caller)?;
        let who = match (self.insecure, self.certificates) {
            (true, _) => "anybody".to_owned(),
            (_, true) => "a certificate".to_owned(),
            _ => self.who(headers, now)?,
        };
        check_origin(headers)?;
        Ok(who)
    }

    /// Checks whether this caller may log in, and returns the password to check against.
    ///
    /// # Errors
    /// 403.
    pub fn may_log_in(&self, headers: &HeaderMap, caller: Caller) -> Result<&Password, Refusal> {
        self.has_certificate(caller)?;
        self.check_configured(caller)?;
        check_origin(headers)?;
        let Some(password) = &self.password else {
            return Err(Refusal::forbidden("no login password is configured: set --api-secret-file"));
        };
        if password.is_secret && !caller.tls && !is_loopback(caller.peer.ip()) {
            return Err(Refusal::forbidden(
                "the password is the cluster secret, which must not be sent unencrypted: set \
                 --api-secret-file, or --tls-cert and --tls-key",
            ));
        }
        Ok(password)
    }

    fn has_certificate(&self, caller: Caller) -> Result<(), Refusal> {
        if self.certificates && !caller.has_certificate {
            return Err(Refusal::no_certificate());
        }
        Ok(())
    }

    /// On an address that other hosts can reach, access control must be configured.
    fn check_configured(&self, caller: Caller) -> Result<(), Refusal> {
        let own_password = self.password.as_ref().is_some_and(|password| !password.is_secret || self.tls);
        let known = self.token.is_some() || own_password || self.certificates || self.insecure;
        if known || is_loopback(caller.local.ip()) {
            return Ok(());
        }
        Err(Refusal::forbidden(format!(
            "changes are not allowed on {}: authenticate callers with --api-secret-file, --api-token-file, \
             TLS or --tls-client-ca, listen on 127.0.0.1 (--api), or turn authentication off with \
             --insecure-api",
            caller.local
        )))
    }

    fn who(&self, headers: &HeaderMap, now: SystemTime) -> Result<String, Refusal> {
        if self.token.as_ref().is_some_and(|token| token.is_in(headers)) {
            return Ok("the API token".to_owned());
        }
        let Some(given) = credential(headers) else {
            return Err(Refusal::unauthorized(
                "login required: POST /api/v1/login, then send the token as Authorization: Bearer or as the \
                 session cookie",
            ));
        };
        let Some(password) = &self.password else {
            return Err(Refusal::forbidden("the token does not match --api-token-file"));
        };
        password.read(&given, now).map_err(Refusal::forbidden)
    }
}

/// The token in a request's `Authorization` header or cookie; empty if the header is malformed.
fn credential(headers: &HeaderMap) -> Option<String> {
    let mut given = headers.get_all(AUTHORIZATION).iter();
    if let Some(value) = given.next() {
        let bearer = value.to_str().ok().and_then(|text| text.split_once(' '));
        let bearer =
            bearer.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer") && given.next().is_none());
        return Some(bearer.map_or(String::new(), |(_, token)| token.trim().to_owned()));
    }
    let cookies = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
    let mut pairs = cookies.flat_map(|value| value.split(';')).filter_map(|pair| pair.trim().split_once('='));
    pairs.find(|(name, _)| *name == COOKIE_NAME).map(|(_, token)| token.to_owned())
}

fn is_loopback(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback()
}

/// Whether `Host` is a name that anyone could have pointed at this machine. A browser lets a page from that
/// name read the response (DNS rebinding), and only a login distinguishes it from a local program.
fn is_dns_rebinding(headers: &HeaderMap) -> bool {
    let Some(host) = headers.get(HOST) else { return false };
    let Ok(host) = host.to_str() else { return true };
    let host = match host.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => host,
    };
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    !bare.eq_ignore_ascii_case("localhost") && bare.parse::<IpAddr>().is_err()
}

/// Rejects cross-origin requests: browsers attach the visitor's cookie to them.
fn check_origin(headers: &HeaderMap) -> Result<(), Refusal> {
    let guard = Guard { insecure: true, ..Guard::default() };
    match guard.check_origin(headers) {
        Err(Forbidden::ForeignOrigin(origin)) => Err(Refusal::forbidden(format!(
            "changes are not allowed from pages of another origin, such as {origin}"
        ))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: SystemTime = UNIX_EPOCH;
    const TEXT: &str = "a password of 16 bytes";

    fn now() -> SystemTime {
        SystemTime::now()
    }

    fn password() -> Password {
        Password::new(TEXT, true).unwrap()
    }

    fn access(password: Option<Password>) -> Access {
        Access {
            token: None,
            certificates: false,
            insecure: false,
            tls: false,
            local_users: LocalUsers::default(),
            password,
        }
    }

    fn caller(peer: &str, local: &str) -> Caller {
        Caller {
            peer: peer.parse().unwrap(),
            local: local.parse().unwrap(),
            tls: false,
            has_certificate: false,
            connection: ConnectionId::unknown(peer.parse().unwrap()),
        }
    }

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs
            .iter()
            .map(|(name, value)| (http::HeaderName::from_static(name), value.parse().unwrap()))
            .collect()
    }

    fn signed(algorithm: Algorithm, key: &EncodingKey, claims: &serde_json::Value) -> String {
        encode(&Header::new(algorithm), claims, key).unwrap()
    }

    #[test]
    fn a_token_holds_until_it_expires_and_on_every_node_of_the_password() {
        let (token, until) = password().token("ann", now(), Duration::from_secs(60)).unwrap();
        assert_eq!(password().read(&token, now()), Ok("ann".to_owned()));
        assert!(password().read(&token, until).unwrap_err().contains("expired"));
        let other = Password::new("another password of the same length", true).unwrap();
        assert!(other.read(&token, now()).is_err());
        assert!(password().is(TEXT) && !password().is("a password of 16 byteS"));
    }

    #[test]
    fn forged_tokens_do_not_hold() {
        let (password, later) = (password(), seconds(now()) + 60);
        let all = serde_json::json!({"sub":"ann","username":"ann","exp":later,"expire":later});
        assert!(password.read(&signed(Algorithm::HS512, &password.sign, &all), now()).is_ok());
        assert_eq!(password.read(&signed(Algorithm::HS256, &password.sign, &all), now()), Err(UNSIGNED));
        let guessed = EncodingKey::from_secret(TEXT.as_bytes()).unwrap();
        assert!(password.read(&signed(Algorithm::HS512, &guessed, &all), now()).is_err());
        for lacking in ["sub", "username", "exp", "expire"] {
            let mut some = all.clone();
            some.as_object_mut().unwrap().remove(lacking);
            assert!(
                password.read(&signed(Algorithm::HS512, &password.sign, &some), now()).is_err(),
                "{lacking}"
            );
        }
        let mut expired = all.clone();
        expired["expire"] = 1.into();
        assert!(password.read(&signed(Algorithm::HS512, &password.sign, &expired), now()).is_err());
        // {"alg":"none"}
        let none = "eyJhbGciOiJub25lIiwidHlwIjoiSldUIn0";
        let body = signed(Algorithm::HS512, &password.sign, &all);
        let body = body.split('.').nth(1).unwrap();
        assert_eq!(password.read(&format!("{none}.{body}."), now()), Err(UNSIGNED));
        for token in ["", "a.b.c"] {
            assert!(password.read(token, now()).is_err(), "{token}");
        }
    }

    #[test]
    fn nothing_is_401_and_what_does_not_hold_is_403() {
        let access = access(Some(password()));
        let here = caller("127.0.0.1:5", "127.0.0.1:9480");
        let status = |pairs: &[(&'static str, &str)]| {
            access
                .authorize_write(&headers(pairs), here, now())
                .map_or_else(|refusal| refusal.status.as_u16(), |_| 200)
        };
        let (token, _) =
            access.password.as_ref().unwrap().token("ann", now(), Duration::from_secs(60)).unwrap();
        assert_eq!(status(&[]), 401);
        assert_eq!(status(&[("authorization", "Bearer x")]), 403);
        assert_eq!(status(&[("authorization", "Basic x")]), 403);
        assert_eq!(status(&[("cookie", "session=x")]), 403);
        assert_eq!(status(&[("authorization", &format!("Bearer {token}"))]), 200);
        assert_eq!(status(&[("cookie", &format!("a=b; session={token}"))]), 200);
        let cookie = format!("session={token}");
        assert_eq!(status(&[("cookie", &cookie), ("origin", "http://evil.example")]), 403);
        assert_eq!(status(&[("cookie", &cookie), ("host", "h:1"), ("origin", "http://h:1")]), 200);

        let refusal = access.authorize_read(&HeaderMap::new(), here, now()).unwrap_err();
        assert!(refusal.status == 401 && refusal.sentence.contains("api.local-users"), "an unknown user");

        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let _client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (accepted, client) = listener.accept().unwrap();
        let socket = rustix::net::sockopt::socket_cookie(&accepted).unwrap();
        let connection = ConnectionId::between(client, listener.local_addr().unwrap(), socket);
        let here = Caller { connection, ..here };
        let look = |pairs: &[(&'static str, &str)]| {
            access.authorize_read(&headers(pairs), here, now()).map_or_else(|no| no.status.as_u16(), |()| 200)
        };
        for own in ["127.0.0.1:9480", "localhost:9480", "LocalHost", "[::1]:9480", "[::1]"] {
            assert_eq!(look(&[("host", own)]), 200, "{own}");
        }
        for pointed in
            ["evil.example:9480", "evil.example", "localhost.evil.example", "127.0.0.1.evil.example"]
        {
            assert_eq!(look(&[("host", pointed)]), 401, "{pointed}");
            assert_eq!(look(&[("host", pointed), ("cookie", &cookie)]), 200, "{pointed}, logged in");
        }
    }

    #[test]
    fn others_need_a_login_to_look_and_the_secret_does_not_go_over_an_open_connection() {
        let far = caller("10.0.0.9:5", "10.0.0.1:9480");
        let none = HeaderMap::new();
        let secret = access(Some(password()));
        assert_eq!(secret.authorize_read(&none, far, NOW).unwrap_err().status, 401);
        assert_eq!(secret.authorize_write(&none, far, NOW).unwrap_err().status, 403);
        assert_eq!(secret.may_log_in(&none, far).unwrap_err().status, 403);
        let own = access(Some(Password::new(TEXT, false).unwrap()));
        assert_eq!(own.authorize_write(&none, far, NOW).unwrap_err().status, 401);
        assert!(own.may_log_in(&none, far).is_ok());
        let tls = Access { tls: true, ..access(Some(password())) };
        assert!(tls.may_log_in(&none, Caller { tls: true, ..far }).is_ok());
        let insecure = Access { insecure: true, ..access(None) };
        assert!(
            insecure.authorize_write(&none, far, NOW).is_ok()
                && insecure.authorize_read(&none, far, NOW).is_ok()
        );
        let certificates = Access { certificates: true, ..access(None) };
        assert_eq!(certificates.authorize_read(&none, far, NOW).unwrap_err().status, 403);
        assert!(certificates.authorize_write(&none, Caller { has_certificate: true, ..far }, NOW).is_ok());
    }
}
