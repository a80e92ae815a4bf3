//! Parses `etcd://HOST1[:2379],HOST2/PREFIX?OPTIONS`.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use http_fetch::url::{Parts, TlsOptions, UrlError, decoded, shown_host};
use http_fetch::{Limits, Tls};

use crate::client::Config;
use crate::login::{Login, Password};

const PORT: u16 = 2379;

/// The members of an etcd cluster, and the caller's key prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdUrl {
    /// Their client addresses, in the order in which they are tried.
    pub hosts: Vec<(String, u16)>,
    /// The key prefix, without a leading or trailing slash; may be empty.
    pub prefix: String,
    /// TLS settings, including the trusted CAs; `None` for plain HTTP.
    pub tls: Option<Tls>,
    /// Credentials, if authentication is enabled.
    pub login: Option<Login>,
}

impl EtcdUrl {
    /// Parses `[USER:PASSWORD@]HOSTS[/PREFIX]` and reads any files that it names. `prefix` is the default if
    /// the URL has no path. Options: `user=NAME` and `password-file=PATH`; `tls=1`, and with it `ca`, `cert`
    /// and `key`.
    ///
    /// # Errors
    /// [`UrlError`], which never shows a password.
    pub fn parse(url: &str, prefix: &str) -> Result<Self, UrlError> {
        let parts = Parts::of(url)?;
        let (mut user, mut password) = (None, None);
        if let Some((info, _)) = parts.authority.rsplit_once('@') {
            let (name, secret) = info.split_once(':').unwrap_or((info, ""));
            user = Some(decoded(url, name)?);
            password = (!secret.is_empty()).then(|| decoded(url, secret).map(Password::Text)).transpose()?;
        }
        let mut tls = TlsOptions::default();
        for option in parts.options() {
            let (name, value) = option?;
            match name {
                "user" if user.is_none() && !value.is_empty() => user = Some(value),
                "password-file" if password.is_none() => {
                    let file = Password::File(PathBuf::from(value));
                    file.read().map_err(|what| UrlError::new(url, what))?;
                    password = Some(file);
                }
                "user" | "password-file" => {
                    return Err(UrlError::new(url, format!("{name} is given twice or is empty")));
                }
                _ if tls.take(url, name, &value)? => {}
                _ => {
                    let known = format!("user=NAME, password-file=PATH, {}", TlsOptions::KNOWN);
                    return Err(parts.unknown(name, &known));
                }
            }
        }
        let login = match (user, password) {
            (Some(user), Some(password)) => Some(Login { user, password }),
            (None, None) => None,
            _ => return Err(UrlError::new(url, "a user and a password go together: etcd requires both")),
        };
        Ok(Self { hosts: parts.hosts(PORT)?, prefix: parts.prefix(prefix)?, tls: tls.done(url)?, login })
    }

    /// `HOST:PORT` of each member, IPv6 in brackets.
    pub fn addresses(&self) -> Vec<String> {
        self.hosts.iter().map(shown_host).collect()
    }

    /// The client configuration, with `timeout` for each request.
    pub fn config(&self, timeout: Duration, limits: Limits) -> Config {
        Config {
            endpoints: self.addresses(),
            tls: self.tls.clone(),
            login: self.login.clone(),
            timeout,
            limits,
        }
    }
}

impl fmt::Display for EtcdUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tls = if self.tls.is_some() { "?tls=1" } else { "" };
        let slash = if self.prefix.is_empty() { "" } else { "/" };
        write!(f, "etcd://{}{slash}{}{tls}", self.addresses().join(","), self.prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_and_a_prefix_may_be_left_out() {
        let shown = |url: &str, prefix: &str| EtcdUrl::parse(url, prefix).unwrap().to_string();
        assert_eq!(shown("etcd://a,b:99,[::1]", "gone"), "etcd://a:2379,b:99,[::1]:2379/gone");
        assert_eq!(shown("etcd://a/", ""), "etcd://a:2379");
        assert_eq!(shown("etcd://a/p/q/?tls=1", "x"), "etcd://a:2379/p/q?tls=1");
        assert_eq!(shown("etcd://u:topsecret@a/x", ""), "etcd://a:2379/x");
    }

    #[test]
    fn a_user_comes_with_a_password_and_neither_is_shown() {
        let login = |url: &str| EtcdUrl::parse(url, "").unwrap().login.unwrap();
        let direct = login("etcd://me:s%40c/ret@a,b:1/x");
        assert!(direct.user == "me" && direct.password == Password::Text("s@c/ret".into()));
        assert!(!format!("{direct:?}").contains("ret"));
        let file = login("etcd://a?user=me&password-file=/dev/null");
        assert!(file.password == Password::File("/dev/null".into()));
        assert_eq!(login("etcd://me@a?password-file=/dev/null").user, "me");
        for (url, part) in [
            ("etcd://me@a", "go together"),
            ("etcd://a?password-file=/dev/null", "go together"),
            ("etcd://a?user=me&password-file=/nonexistent", "the password in /nonexistent: cannot be read"),
            ("etcd://me:topsecret@a?password-file=/dev/null", "twice"),
        ] {
            let error = EtcdUrl::parse(url, "").unwrap_err().to_string();
            assert!(error.contains(part) && !error.contains("topsecret"), "{error}");
        }
    }
}
