//! Parses store URLs: `KIND://HOST1[:PORT],HOST2/PREFIX?OPTIONS`. Errors and displayed URLs never contain the
//! password.

use std::ops::Range;

use percent_encoding::percent_decode_str;

use crate::tls::Tls;

/// An invalid URL, displayed as `URL: WHAT`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{url}: {what}")]
pub struct UrlError {
    /// The URL without its user, password and options.
    pub url: String,
    /// What is wrong with it.
    pub what: String,
}

impl UrlError {
    /// An error about this URL. Strips its user, password and options.
    pub fn new(url: &str, what: impl Into<String>) -> Self {
        Self { url: shown(url), what: what.into() }
    }
}

/// Whether this is an address of PostgreSQL in the form `host=db user=app`.
pub fn has_keywords(text: &str) -> bool {
    let is_name = |name: &str| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_lowercase() || b"_-".contains(&byte))
    };
    text.split_once('=').is_some_and(|(name, _)| is_name(name.trim()))
}

/// The address with `***` for its passwords. One that is an option hides the rest too, since nothing says where it
/// was meant to end.
pub fn masked(url: &str) -> String {
    let url = match password(url) {
        Some(range) => format!("{}***{}", &url[..range.start], &url[range.end..]),
        None => url.to_owned(),
    };
    match password_option(&url) {
        Some(start) => format!("{}***", &url[..start]),
        None => url,
    }
}

/// Where the value of the first option `password` or `sslpassword` begins.
fn password_option(url: &str) -> Option<usize> {
    let lower = url.to_ascii_lowercase();
    let value_after = |(at, name): (usize, &str)| {
        Some(url.len() - url[at + name.len()..].trim_start().strip_prefix('=')?.len())
    };
    lower.match_indices("password").find_map(value_after)
}

/// The byte range of the password before the URL's hosts, if any.
fn password(url: &str) -> Option<Range<usize>> {
    let info = user_info(url)?;
    let colon = info.start + url[info.clone()].find(':')?;
    (colon + 1 < info.end).then_some(colon + 1..info.end)
}

/// Whether the URL contains a password, which other users could read in a process list.
pub fn has_password(url: &str) -> bool {
    password(url)
        .or(password_option(url).map(|start| start..url.len()))
        .is_some_and(|range| !range.is_empty())
}

/// The byte range of user and password, up to the `@`. Generated passwords are often pasted unescaped, with
/// `/`, `?`, `#` or `@` in them. So the hosts begin where a valid host list can be parsed, and not at the
/// first `@` or slash.
fn user_info(url: &str) -> Option<Range<usize>> {
    // Among keywords, only the name of the database may be mistaken for a place for a URL.
    let is_url = |at: &usize| !has_keywords(url) || url[..*at].trim_end_matches("ql").ends_with("postgres");
    let start = url.find("://").filter(is_url)? + 3;
    let rest = &url[start..];
    let head = &rest[..rest.find(['/', '?', '#']).unwrap_or(rest.len())];
    let path = rest[head.len()..].split('?').next().unwrap_or_default();
    // Paths may contain an `@` too, except for Redis, where the path is a number.
    if head.is_empty() || are_hosts(head, false) && !(url.starts_with("redis") && path.contains('@')) {
        return None;
    }
    let found = rest
        .match_indices('@')
        .map(|(at, _)| at)
        .find(|at| is_host_part(&rest[at + 1..], url.starts_with("postgres")));
    // If no host list can be parsed, treat everything that could be a password as one.
    found.or_else(|| rest.rfind('@')).map(|at| start..start + at)
}

/// Whether this can follow a password: hosts, then a path and options that cannot be the rest of the
/// password.
fn is_host_part(text: &str, may_lack_host: bool) -> bool {
    let (text, query) = text.split_once('?').unwrap_or((text, ""));
    let (hosts, path) = text.split_once('/').unwrap_or((text, ""));
    let is_option = |option: &str| !option.split('=').next().unwrap_or_default().contains('@');
    are_hosts(hosts, may_lack_host) && !path.contains('@') && query.split('&').all(is_option)
}

fn are_hosts(text: &str, may_lack_host: bool) -> bool {
    // PostgreSQL's may be left out, with or without a port.
    let is_left_out = |host: &str| {
        host.is_empty() || host.strip_prefix(':').is_some_and(|port| port.parse::<u16>().is_ok())
    };
    !text.contains(['@', '#'])
        && text.split(',').all(|host| split_host(host, 1).is_some() || may_lack_host && is_left_out(host))
}

/// The URL for display: without user and password, and without options, which may contain a secret.
pub fn shown(url: &str) -> String {
    let (before, after) = match user_info(url) {
        Some(info) => (&url[..info.start], &url[info.end + 1..]),
        None => ("", url),
    };
    masked(&format!("{before}{}", after.split('?').next().unwrap_or_default()))
}

/// A URL split into its parts, still percent-encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parts<'a> {
    /// The whole URL.
    pub url: &'a str,
    /// The part between `//` and the path: the hosts, optionally preceded by `USER:PASSWORD@`.
    pub authority: &'a str,
    /// The path, without its leading slash.
    pub path: &'a str,
    query: &'a str,
}

impl<'a> Parts<'a> {
    /// Splits a URL into its parts.
    ///
    /// # Errors
    /// If `//` does not follow the scheme.
    pub fn of(url: &'a str) -> Result<Self, UrlError> {
        let rest = url.split_once(':').and_then(|(_, rest)| rest.strip_prefix("//"));
        let rest = rest.ok_or_else(|| UrlError::new(url, "expected //HOST:PORT after the scheme"))?;
        let hosts_at = user_info(url).map_or(0, |info| info.len() + 1);
        let end = rest[hosts_at..].find(['/', '?']).map_or(rest.len(), |at| hosts_at + at);
        let (path, query) = rest[end..].split_once('?').unwrap_or((&rest[end..], ""));
        Ok(Self { url, authority: &rest[..end], path: path.strip_prefix('/').unwrap_or(path), query })
    }

    /// The options in order, their values decoded.
    pub fn options(&self) -> impl Iterator<Item = Result<(&'a str, String), UrlError>> + use<'a> {
        let url = self.url;
        self.query.split('&').filter(|option| !option.is_empty()).map(move |option| {
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            Ok((name, decoded(url, value)?))
        })
    }

    /// The hosts of the authority.
    ///
    /// # Errors
    /// As [`host_and_port`].
    pub fn hosts(&self, default: u16) -> Result<Vec<(String, u16)>, UrlError> {
        let hosts = self.authority.rsplit('@').next().unwrap_or_default();
        hosts.split(',').map(|host| host_and_port(self.url, host, default)).collect()
    }

    /// The path as a key prefix, without leading or trailing slash; `default` if it is empty.
    ///
    /// # Errors
    /// If a segment is empty, `.` or `..`.
    pub fn prefix(&self, default: &str) -> Result<String, UrlError> {
        let path = decoded(self.url, self.path.strip_suffix('/').unwrap_or(self.path))?;
        if path.is_empty() {
            return Ok(default.to_owned());
        }
        if path.split('/').any(|part| matches!(part, "" | "." | "..")) {
            let what = format!("the prefix {path:?} has an empty part, or a '.' or '..' part");
            return Err(UrlError::new(self.url, what));
        }
        Ok(path)
    }

    /// The error for an unknown option, which lists the known ones.
    pub fn unknown(&self, option: &str, known: &str) -> UrlError {
        UrlError::new(self.url, format!("the option {option:?} is not one of {known}"))
    }
}

/// Percent-decodes a part of a URL.
///
/// # Errors
/// When it is not UTF-8.
pub fn decoded(url: &str, text: &str) -> Result<String, UrlError> {
    let decoded = percent_decode_str(text).decode_utf8();
    Ok(decoded.map_err(|_| UrlError::new(url, "not UTF-8 after percent-decoding"))?.into_owned())
}

/// Reads a PEM file that a URL refers to, with [`crate::pem::read`].
///
/// # Errors
/// When it cannot be read.
pub fn read(url: &str, path: &str) -> Result<Vec<u8>, UrlError> {
    crate::pem::read(path.as_ref()).map_err(|error| UrlError::new(url, format!("reading {path}: {error}")))
}

/// Parses `HOST[:PORT]`, with IPv6 addresses in brackets.
///
/// # Errors
/// If `text` does not have that form.
pub fn host_and_port(url: &str, text: &str, default: u16) -> Result<(String, u16), UrlError> {
    let found = split_host(text, default);
    found.ok_or_else(|| UrlError::new(url, format!("{text:?} is not HOST:PORT")))
}

fn split_host(text: &str, default: u16) -> Option<(String, u16)> {
    let (host, port) = match text.strip_prefix('[') {
        Some(rest) => {
            let (host, port) = rest.split_once(']')?;
            host.parse::<std::net::Ipv6Addr>().ok()?;
            (host, port.strip_prefix(':').or(port.is_empty().then_some(""))?)
        }
        None => text.split_once(':').unwrap_or((text, "")),
    };
    let port = if port.is_empty() { default } else { port.parse().ok()? };
    let sound = !host.is_empty() && !host.contains(char::is_whitespace) && port != 0;
    sound.then(|| (host.to_owned(), port))
}

/// Formats `HOST:PORT`, with IPv6 addresses in brackets.
pub fn shown_host((host, port): &(String, u16)) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Collects the TLS options of a URL.
#[derive(Debug, Default)]
pub struct TlsOptions {
    on: bool,
    ca: Option<Vec<u8>>,
    cert: Option<Vec<u8>>,
    key: Option<Vec<u8>>,
}

impl TlsOptions {
    /// The supported options, for error messages.
    pub const KNOWN: &str = "tls=1, ca=PATH, cert=PATH and key=PATH";

    /// Handles `tls`, `ca`, `cert` or `key`, and reads the file that it names. Returns false for any other
    /// option.
    ///
    /// # Errors
    /// If a file cannot be read, or `tls` is not 1.
    pub fn take(&mut self, url: &str, name: &str, value: &str) -> Result<bool, UrlError> {
        match name {
            "tls" if value == "1" => self.on = true,
            "tls" => return Err(UrlError::new(url, "invalid value for tls; use tls=1 to turn on TLS")),
            "ca" => self.ca = Some(read(url, value)?),
            "cert" => self.cert = Some(read(url, value)?),
            "key" => self.key = Some(read(url, value)?),
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// The resulting TLS settings; `None` without TLS.
    ///
    /// # Errors
    /// If only one of `cert` and `key` is set, or a file is given without `tls=1`.
    pub fn done(self, url: &str) -> Result<Option<Tls>, UrlError> {
        let client = match (self.cert, self.key) {
            (Some(cert), Some(key)) => Some((cert, key)),
            (None, None) => None,
            _ => return Err(UrlError::new(url, "cert and key go together: give both or neither")),
        };
        if !self.on && (self.ca.is_some() || client.is_some()) {
            return Err(UrlError::new(url, "certificates need tls=1"));
        }
        Ok(self.on.then_some(Tls { ca: self.ca, client }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_falls_into_its_parts_and_shows_no_secret() {
        let parts = Parts::of("etcd://a,b:1,[::1]/p/q%20r/?x=1%2B&&y").unwrap();
        let hosts = [("a".to_owned(), 9), ("b".to_owned(), 1), ("::1".to_owned(), 9)];
        assert_eq!(parts.hosts(9).unwrap(), hosts);
        assert_eq!(shown_host(&hosts[2]), "[::1]:9");
        assert_eq!(parts.prefix("d").unwrap(), "p/q r");
        let options: Vec<_> = parts.options().map(Result::unwrap).collect();
        assert_eq!(options, [("x", "1+".to_owned()), ("y", String::new())]);
        assert_eq!(Parts::of("etcd://a").unwrap().prefix("d").unwrap(), "d");
        assert_eq!(
            Parts::of("etcd:a").unwrap_err().to_string(),
            "etcd:a: expected //HOST:PORT after the scheme"
        );
        for bad in ["etcd://a/x//y", "etcd://a/../y", "etcd://a/%FF"] {
            assert!(Parts::of(bad).unwrap().prefix("").is_err(), "{bad}");
        }
        assert_eq!(UrlError::new("k://u:p@h/x?t=secret", "no").to_string(), "k://h/x: no");
    }

    #[test]
    fn a_password_is_found_and_hidden_however_it_is_written() {
        for (url, secret) in [
            ("redis://:qL8/xyz+abc=@h:1", "qL8/xyz+abc="),
            ("redis://u:p?q#r@h,b:2/3?sentinel=m", "p?q#r"),
            ("redis://u:12/34@h", "12/34"),
            ("redis://:p@ss@h", "p@ss"),
            ("redis://:p@s/s@h/0?ca=/a@b", "p@s/s"),
            ("etcd://u:a/b@h:1,[::1]/team", "a/b"),
            ("http://u:a#b@h/path", "a#b"),
        ] {
            assert_eq!(&url[password(url).unwrap()], secret, "{url}");
            let parts = Parts::of(url).unwrap();
            assert!(parts.authority.rsplit_once('@').unwrap().0.ends_with(secret), "{url}");
            assert!(!UrlError::new(url, "no").to_string().contains(secret), "{url}");
        }
        for url in [
            "redis://u@h/0",
            "http://h:80/a:b@c",
            "https://h/x?mail=a:b@c",
            "etcd://a:2379/team@x",
            "ipc:///run/a:b@c",
            "tcp://*:1",
            "file:/a:b@c",
        ] {
            assert_eq!(password(url), None, "{url}");
        }
        for url in [
            "host=h password = 'se cret' user=u",
            "postgres://u:secret@/d?sslpassword=se&cret",
            "pg;Password=secret",
            "host=h dbname=postgresql://u:secret@h/d",
        ] {
            assert!(
                has_password(url) && !masked(url).contains("cret") && !shown(url).contains("cret"),
                "{url}"
            );
        }
        assert!(!has_password("host=h password-file=/a") && !has_password("host=h passfile=/a://b:c@d"));
        let parts = Parts::of("redis://u:p/q@h:1/3?x=1").unwrap();
        assert_eq!((parts.authority, parts.path), ("u:p/q@h:1", "3"));
        // No host can be parsed, so everything before the last `@` is hidden.
        assert_eq!(shown("redis://u:a/b@h:x"), "redis://h:x");
    }
}
