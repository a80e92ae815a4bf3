//! Parses `zk://HOST1:2181,HOST2/PREFIX` and `exhibitor://HOST:8080/exhibitor/v1/cluster/list?path=/PREFIX`.

use std::fmt;
use std::path::PathBuf;

use http_fetch::url::{Parts, UrlError, decoded, shown, shown_host};

use crate::error::Error;

const PORT: u16 = 2181;
const EXHIBITOR_PORT: u16 = 8080;

/// A parsed store URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Address {
    /// The URL without secrets, for messages.
    pub(super) shown: String,
    pub(super) source: ServerSource,
    /// The parent node of all services: empty, or with a leading slash and no trailing one.
    pub(super) root: String,
    pub(super) login: Option<Login>,
}

/// Credentials for ZooKeeper's `digest` scheme.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Login {
    user: String,
    password: Password,
}

#[derive(Clone, PartialEq, Eq)]
enum Password {
    Text(String),
    /// Read on every connection attempt.
    File(PathBuf),
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Login({})", self.user)
    }
}

impl Login {
    /// `USER:PASSWORD`, as the scheme expects.
    pub(super) fn digest(&self) -> Result<String, String> {
        let password = match &self.password {
            Password::Text(text) => text.clone(),
            Password::File(path) => {
                let password =
                    text_file::secret::read(path).map_err(|error| format!("the password in {error}"))?;
                password.as_str().to_owned()
            }
        };
        Ok(format!("{}:{password}", self.user))
    }
}

/// Where the list of servers comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ServerSource {
    /// Listed in the URL: `HOST1:PORT,HOST2:PORT`.
    Servers(String),
    /// The Exhibitor at this URL.
    Exhibitor(String),
}

impl Address {
    /// Parses the URL; `prefix` overrides the prefix in it.
    ///
    /// # Errors
    /// [`Error::Url`].
    pub(super) fn of(url: &str, prefix: Option<&str>) -> Result<Self, Error> {
        parsed(url, prefix).map_err(|UrlError { url, what }| Error::Url { url, what })
    }
}

fn parsed(url: &str, prefix: Option<&str>) -> Result<Address, UrlError> {
    let parts = Parts::of(url)?;
    let is_exhibitor = match url.split_once(':') {
        Some(("zk", _)) => false,
        Some(("exhibitor", _)) => true,
        _ => return Err(UrlError::new(url, "the URL must begin with zk:// or exhibitor://")),
    };
    let (mut user, mut password) = (None, None);
    if let Some((info, _)) = parts.authority.rsplit_once('@') {
        let (name, secret) = info.split_once(':').unwrap_or((info, ""));
        user = Some(decoded(url, name)?);
        password = (!secret.is_empty()).then(|| decoded(url, secret).map(Password::Text)).transpose()?;
    }
    let mut own = if is_exhibitor { String::new() } else { parts.prefix("")? };
    for option in parts.options() {
        match option? {
            ("path", value) if is_exhibitor => own = value.trim_matches('/').to_owned(),
            ("user", value) if user.is_none() && !value.is_empty() => user = Some(value),
            ("password-file", value) if password.is_none() => password = Some(Password::File(value.into())),
            (name, _) => {
                let path = if is_exhibitor { "path=/PREFIX, " } else { "" };
                return Err(
                    parts.unknown(name, &format!("{path}user=NAME and password-file=PATH, each once"))
                );
            }
        }
    }
    let login = match (user, password) {
        (Some(user), Some(password)) => Some(Login { user, password }),
        (None, None) => None,
        _ => return Err(UrlError::new(url, "logging in requires both a user and a password")),
    };
    if let Some(login) = &login {
        login.digest().map_err(|what| UrlError::new(url, what))?;
    }
    let source = if is_exhibitor { exhibitor(&parts)? } else { servers(&parts)? };
    let prefix = prefix.map_or(own, str::to_owned);
    if !prefix.is_empty() && prefix.split('/').any(|part| matches!(part, "" | "." | "..")) {
        return Err(UrlError::new(url, format!("the prefix {prefix:?} has an empty, `.` or `..` segment")));
    }
    let root = if prefix.is_empty() { prefix } else { format!("/{prefix}") };
    Ok(Address { shown: shown(url), source, root, login })
}

fn servers(parts: &Parts<'_>) -> Result<ServerSource, UrlError> {
    let hosts: Vec<_> = parts.hosts(PORT)?.iter().map(shown_host).collect();
    Ok(ServerSource::Servers(hosts.join(",")))
}

fn exhibitor(parts: &Parts<'_>) -> Result<ServerSource, UrlError> {
    if parts.path.is_empty() {
        let what = "the path of the server list is missing, usually /exhibitor/v1/cluster/list";
        return Err(UrlError::new(parts.url, what));
    }
    let [host] = &parts.hosts(EXHIBITOR_PORT)?[..] else {
        return Err(UrlError::new(parts.url, "give exactly one Exhibitor host; it lists the servers"));
    };
    Ok(ServerSource::Exhibitor(format!("http://{}/{}", shown_host(host), parts.path)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(url: &str) -> Address {
        Address::of(url, None).unwrap()
    }

    #[test]
    fn servers_have_ports_and_a_prefix_or_not() {
        let address = of("zk://a,b:2182,[::1]:3/x/y/");
        assert_eq!(address.source, ServerSource::Servers("a:2181,b:2182,[::1]:3".to_owned()));
        assert_eq!(address.root, "/x/y");
        assert_eq!(of("zk://a").root, "");
        assert_eq!(of("zk://a/").root, "");
        assert_eq!(Address::of("zk://a/x", Some("other/one")).unwrap().root, "/other/one");
        assert_eq!(Address::of("zk://a/x", Some("")).unwrap().root, "");
    }

    #[test]
    fn exhibitor_is_queried_over_http() {
        let address = of("exhibitor://h/exhibitor/v1/cluster/list?path=/p/q");
        assert_eq!(
            address.source,
            ServerSource::Exhibitor("http://h:8080/exhibitor/v1/cluster/list".to_owned())
        );
        assert_eq!((address.root.as_str(), of("exhibitor://h:1/list").root.as_str()), ("/p/q", ""));
    }

    #[test]
    fn invalid_addresses_are_refused() {
        for url in [
            "zk://",
            "zk:a",
            "zk://a,",
            "zk://a:x",
            "zk://u@a",
            "zk://a?user=u",
            "zk://u@a?password-file=/nonexistent",
            "exhibitor://a,b/list",
            "zk://a/x//y",
            "zk://a?b=c",
            "exhibitor://h",
            "exhibitor://h/list?paht=x",
            "exhibitor://h/list?path=a/../b",
            "http://a/list",
        ] {
            let error = Address::of(url, None).unwrap_err();
            assert!(matches!(error, Error::Url { .. }), "{url}: {error}");
        }
        assert!(!Address::of("zk://u:secret@a:x", None).unwrap_err().to_string().contains("secret"));
    }

    #[test]
    fn a_user_logs_in_by_digest_and_is_not_shown() {
        let address = of("zk://me:s/ecret@a,b/x");
        assert_eq!(address.login.as_ref().unwrap().digest().unwrap(), "me:s/ecret");
        assert_eq!((address.shown.as_str(), address.root.as_str()), ("zk://a,b/x", "/x"));
        assert!(!format!("{address:?}").contains("ecret"));
        let file = of("exhibitor://h/list?path=/p&user=me&password-file=/dev/null");
        assert_eq!(file.login.unwrap().digest().unwrap(), "me:");
        assert_eq!(of("zk://a").login, None);
    }
}
