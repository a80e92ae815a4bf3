//! Health check settings: a shell command or an HTTP URL.

/// A health check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HealthCheck {
    /// Healthy if `sh -c LINE` exits with 0.
    Command(String),
    /// Healthy if the response is 2xx, unless [`HttpUrl::fails_on`] says otherwise.
    Url(HttpUrl),
}

/// An `http://` or `https://` URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpUrl {
    /// Whether it is `https://`.
    pub uses_tls: bool,
    /// Host and port.
    pub authority: String,
    /// Path and query.
    pub path: String,
    /// Which responses fail the check.
    pub fails_on: FailsOn,
}

/// Which responses fail the check of a URL. A server that takes the request and stays silent always does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailsOn {
    /// All but 2xx.
    NoSuccess,
    /// Only 5xx, for a page that was not made for a check. Its owner may put it behind a login or a redirect, have
    /// the server hang up on an unknown host name, turn on a maintenance mode, which responds with 503, or have a
    /// firewall admit only the real clients.
    ServerError,
}

impl FailsOn {
    pub(super) fn accepts(self, status: http::StatusCode) -> bool {
        match self {
            Self::NoSuccess => status.is_success(),
            Self::ServerError => !status.is_server_error() || status == http::StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

impl HttpUrl {
    /// Parses the URL. The default port is 80, or 443 with TLS.
    ///
    /// # Errors
    /// A message that says why it is invalid.
    pub fn parse(text: &str) -> Result<Self, String> {
        let uri: http::Uri = text.parse().map_err(|error| format!("'{text}' is not a URL: {error}"))?;
        let uses_tls = match uri.scheme_str() {
            Some("http") => false,
            Some("https") => true,
            _ => {
                return Err(format!(
                    "'{text}' is not an http:// or https:// URL; for other schemes use --check-cmd"
                ));
            }
        };

        let authority = uri.authority().ok_or_else(|| format!("'{text}' has no host"))?;
        if authority.as_str().contains('@') {
            return Err(
                "credentials in the URL are not supported: remove them, or use --check-cmd".to_owned()
            );
        }
        let authority = match authority.port() {
            Some(_) => authority.to_string(),
            None if uses_tls => format!("{authority}:443"),
            None => format!("{authority}:80"),
        };

        let path = uri.path_and_query().map_or("/", |path| path.as_str());
        Ok(Self { uses_tls, authority, path: path.to_owned(), fails_on: FailsOn::NoSuccess })
    }
}

impl std::fmt::Display for HttpUrl {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let scheme = if self.uses_tls { "https" } else { "http" };
        write!(formatter, "{scheme}://{}{}", self.authority, self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_a_login_or_maintenance_is_no_server_error() {
        let accepted = |rule: FailsOn| {
            let codes = [200, 301, 401, 404, 500, 502, 503, 504].into_iter();
            Vec::from_iter(codes.filter(|code| rule.accepts((*code).try_into().unwrap())))
        };
        assert_eq!(accepted(FailsOn::NoSuccess), [200u16]);
        assert_eq!(accepted(FailsOn::ServerError), [200, 301, 401, 404, 503]);
    }

    #[test]
    fn urls_are_read_with_their_port_and_query() {
        let url = HttpUrl::parse("http://localhost/health?deep=1").unwrap();
        assert_eq!((url.authority.as_str(), url.path.as_str()), ("localhost:80", "/health?deep=1"));
        assert_eq!(HttpUrl::parse("http://[::1]:8080").unwrap().authority, "[::1]:8080");
        assert_eq!(HttpUrl::parse("https://h").unwrap().to_string(), "https://h:443/");
        for text in ["h/", "ftp://h/", "http:///x"] {
            assert!(HttpUrl::parse(text).is_err(), "{text}");
        }
    }
}
