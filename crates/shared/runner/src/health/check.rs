//! Health check settings: a shell command or an HTTP URL.

/// A health check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HealthCheck {
    /// Healthy if `sh -c LINE` exits with 0.
    Command(String),
    /// Healthy if the response is 2xx.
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
        Ok(Self { uses_tls, authority, path: path.to_owned() })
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
