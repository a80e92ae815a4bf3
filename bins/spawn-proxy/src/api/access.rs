//! Authenticates API callers by the API token, a session token, or the session cookie.

use daemon::http::{Guard, Token};
use http::header::{self, HeaderMap};
use http::{HeaderName, Method, StatusCode};

use super::fault::Fault;
use super::routes::Route;
use crate::auth::Auth;
use crate::auth::sessions::{COOKIE, Session};

/// Maximum number of session cookies to check. Other programs on this host may have set a cookie of the same
/// name for another path.
const MOST_COOKIES: usize = 4;
/// The header in which a browser says which site a request comes from.
const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// The caller of the API.
#[derive(Debug, Clone)]
pub(super) enum Caller {
    /// A caller without credentials, or with unknown ones.
    Unknown,
    /// A program with the token of `--api-token-file`.
    Program(Token),
    /// A user who has logged in.
    Person {
        /// The session token.
        token: String,
        /// The session.
        session: Session,
        /// Whether the token came in the cookie, which browsers send automatically.
        by_cookie: bool,
    },
}

impl Caller {
    /// Identifies the sender of these headers. A bearer token takes precedence over a cookie, even if it is
    /// wrong.
    pub(super) fn of(auth: &Auth, guard: &Guard, headers: &HeaderMap) -> Self {
        if let Some(token) = guard.token.as_ref().filter(|token| token.is_in(headers)) {
            return Self::Program(token.clone());
        }
        let known = |token: &str, by_cookie| {
            let session = auth.session(token)?;
            Some(Self::Person { token: token.to_owned(), session, by_cookie })
        };
        let found = match bearer(headers) {
            Some(token) => known(token, false),
            None => cookies(headers).take(MOST_COOKIES).find_map(|token| known(token, true)),
        };
        found.unwrap_or(Self::Unknown)
    }

    /// The caller's session, if it has one.
    pub(super) fn session(&self) -> Option<&Session> {
        match self {
            Self::Person { session, .. } => Some(session),
            Self::Unknown | Self::Program(_) => None,
        }
    }

    /// Whether the caller may still read: the session may have ended, or a reload may have replaced the
    /// token.
    pub(super) fn may_still_read(&self, auth: &Auth, guard: &Guard) -> bool {
        !auth.is_on()
            || match self {
                Self::Unknown => false,
                Self::Program(token) => guard.token.as_ref() == Some(token),
                Self::Person { token, .. } => auth.session(token).is_some(),
            }
    }
}

/// The token in `Authorization: Bearer TOKEN`. Only one such header is allowed.
fn bearer(headers: &HeaderMap) -> Option<&str> {
    let given = |value: &'_ header::HeaderValue| {
        value
            .to_str()
            .is_ok_and(|text| text.get(..7).is_some_and(|scheme| scheme.eq_ignore_ascii_case("bearer ")))
    };
    let mut all = headers.get_all(header::AUTHORIZATION).iter().filter(|value| given(value));
    let one = all.next()?;
    // Several tokens count as a wrong one: the cookie is not checked either.
    if all.next().is_some() {
        return Some("");
    }
    one.to_str().ok().map(|text| text[7..].trim())
}

/// The values of all cookies with the session cookie's name.
fn cookies(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(header::COOKIE).iter().filter_map(|line| line.to_str().ok());
    let pairs = lines.flat_map(|line| line.split(';')).filter_map(|pair| pair.trim().split_once('='));
    pairs.filter(|(name, _)| *name == COOKIE).map(|(_, value)| value.trim_matches('"'))
}

/// Whether this caller may use a route at all, checked before the request is parsed.
///
/// # Errors
/// 401 if the route requires a login and the caller has none.
pub(super) fn ask_for_login(
    auth: &Auth,
    route: &Route,
    method: &Method,
    headers: &HeaderMap,
    caller: &Caller,
) -> Result<(), Fault> {
    let preflight = route.options && method == Method::OPTIONS;
    if preflight || route.resource.is_open() || !auth.is_on() || !matches!(caller, Caller::Unknown) {
        return Ok(());
    }
    let shown = bearer(headers).is_some() || cookies(headers).next().is_some();
    Err(Fault::Unauthorized(if shown {
        "Token is not valid"
    } else {
        "Log in with POST /login, then send Authorization: Bearer TOKEN"
    }))
}

/// The guard for users who are logged in or logging in: it still checks client certificates and rejects other
/// origins. With a login, `Host` may be a name as well as an address.
pub(super) fn guard_of_logins(guard: &Guard) -> Guard {
    Guard { token: None, insecure: true, ..guard.clone() }
}

/// CSRF check. Browsers send the cookie from any page, so the request must be same-origin, whatever
/// `--cors-origin` says.
///
/// # Errors
/// 403 unless the browser says that the request comes from our own page.
pub(super) fn check_origin(headers: &HeaderMap) -> Result<(), Fault> {
    let site = headers.get(FETCH_SITE).map(|site| site.as_bytes());
    let says_own = site == Some(b"same-origin") || (site.is_none() && headers.contains_key(header::ORIGIN));
    // A guard without a CORS origin accepts only our own.
    let strict = Guard { insecure: true, ..Guard::default() };
    if says_own && strict.check_origin(headers).is_ok() {
        return Ok(());
    }
    let info =
        "With a cookie, changes must come from a page of this API; programs send Authorization: Bearer TOKEN";
    Err(Fault::new(StatusCode::FORBIDDEN, "Changes are not allowed from pages of another origin", info))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(HeaderName, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.clone(), value.parse().unwrap())).collect()
    }

    #[test]
    fn bearer_and_cookie_are_found_among_others() {
        let auth = header::AUTHORIZATION;
        assert_eq!(bearer(&headers(&[(auth.clone(), "bearer  abc ")])), Some("abc"));
        assert_eq!(bearer(&headers(&[(auth.clone(), "Basic YTpi")])), None);
        let mut twice = headers(&[(auth.clone(), "Bearer a")]);
        twice.append(auth, "Bearer a".parse().unwrap());
        assert_eq!(bearer(&twice), Some(""), "two are none");
        let map = headers(&[(header::COOKIE, "a=b; spawn=one;spawnx=no; Spawn=no; spawn=\"two\"")]);
        assert_eq!(cookies(&map).collect::<Vec<_>>(), ["one", "two"]);
        assert_eq!(cookies(&HeaderMap::new()).count(), 0);
    }

    #[test]
    fn a_cookie_changes_things_from_our_own_pages_alone() {
        let own = |pairs: &[(HeaderName, &str)]| {
            let mut headers = headers(pairs);
            headers.insert(header::HOST, "spawn.example:7118".parse().unwrap());
            check_origin(&headers).is_ok()
        };
        let (origin, here) = (header::ORIGIN, "http://spawn.example:7118");
        assert!(own(&[(origin.clone(), here)]));
        assert!(own(&[(origin.clone(), here), (FETCH_SITE, "same-origin")]));
        assert!(own(&[(FETCH_SITE, "same-origin")]));
        for site in ["cross-site", "same-site", "none", ""] {
            assert!(!own(&[(origin.clone(), here), (FETCH_SITE, site)]), "{site}");
        }
        for other in ["http://evil.example", "null", "http://spawn.example:7119"] {
            assert!(!own(&[(origin.clone(), other)]), "{other}");
            assert!(!own(&[(origin.clone(), other), (FETCH_SITE, "same-origin")]), "{other}");
        }
        assert!(!own(&[]), "a program says nothing of where it comes from: it sends the token instead");
    }
}
