//! Parses and validates the `auth.*` settings.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use daemon::http::LoginLimits;
use daemon::settings::{Key, Place, Problems, Values, key};
use daemon::tls::ClientFiles;
use zeroize::Zeroizing;

use super::directory::Directory;
use super::directory_config::{DirectoryConfig, DnLookup, USER};
use super::files;
use super::sessions::{LoginSource, Session};
use super::users::Users;

/// How users log in.
#[derive(Debug, Clone)]
pub struct AuthConfig {
    /// How names and passwords are checked.
    pub method: LoginMethod,
    /// Lifetime of a session.
    pub expiration: Duration,
    /// Rate limits for failed logins.
    pub attempts: LoginLimits,
    /// Maximum number of open sessions.
    pub max_sessions: usize,
    /// Timeout of a login attempt, including the wait for other password checks.
    pub timeout: Duration,
    /// Maximum number of concurrent password checks.
    pub concurrency: usize,
}

/// How names and passwords are checked.
#[derive(Debug, Clone)]
pub enum LoginMethod {
    /// Not at all: the API requires no login.
    Guest,
    /// Against the users file.
    Users(Arc<Users>),
    /// Against an LDAP directory.
    Directory(Directory),
}

impl LoginMethod {
    /// The value of `auth.type`.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Guest => "guest",
            Self::Users(_) => "users",
            Self::Directory(_) => "ldap",
        }
    }

    /// Whether a session is still valid with this configuration.
    pub fn accepts(&self, session: &Session) -> bool {
        match (self, &session.source) {
            (Self::Guest, LoginSource::Guest) => true,
            (Self::Users(users), LoginSource::User(hash)) => users.hash_of(&session.person.uid) == Some(hash),
            (Self::Directory(directory), LoginSource::Directory(config)) => directory.config == *config,
            _ => false,
        }
    }
}

impl AuthConfig {
    /// Reads the settings, and the files they refer to.
    pub fn from_values(values: &Values, problems: &mut Problems) -> Option<Self> {
        // The `passwd` subcommand creates entries for the users file, so it must not require that file.
        let method = match values.opt_choice(key!("auth.type"))?.as_ref() {
            _ if values.knows(key!("passwd.memory")) => Some(LoginMethod::Guest),
            "users" => users(values, problems),
            "ldap" => directory(values, problems),
            _ => {
                if values.is_set(key!("auth.file")) {
                    problems.warn(values, key!("auth.file"), "is ignored while auth.type is guest");
                }
                Some(LoginMethod::Guest)
            }
        };
        Some(Self {
            method: method?,
            expiration: values.opt_duration(key!("auth.expiration"))?,
            attempts: LoginLimits {
                each: values.opt_integer(key!("auth.attempts"))?,
                total: values.opt_integer(key!("auth.attempts-total"))?,
            },
            max_sessions: values.opt_integer(key!("auth.max-sessions"))?,
            timeout: values.opt_duration(key!("auth.timeout"))?,
            concurrency: values.opt_integer(key!("auth.concurrency"))?,
        })
    }
}

fn users(values: &Values, problems: &mut Problems) -> Option<LoginMethod> {
    let Some(path) = values.opt_path(key!("auth.file")) else {
        problems.report_combination(
            values,
            key!("auth.type"),
            "the type users needs auth.file: make its entries with `spawn-proxy passwd NAME`",
        );
        return None;
    };
    let text = guarded(values, key!("auth.file"), &path, problems)?;
    match Users::parse(&text) {
        Ok(users) => {
            if users.is_empty() {
                problems.warn(
                    values,
                    key!("auth.file"),
                    format!("{} has no [[users]]: nobody can log in", path.display()),
                );
            }
            Some(LoginMethod::Users(Arc::new(users)))
        }
        Err(wrong) => {
            for (line, reason) in wrong {
                problems.at(&Place::line_of(&path.to_string_lossy(), line), reason);
            }
            None
        }
    }
}

/// Reads a file that only its owner may write, and reports any problem.
fn guarded(values: &Values, key: Key, path: &Path, problems: &mut Problems) -> Option<Zeroizing<String>> {
    match files::read(path) {
        Ok(read) => {
            if let Some(warning) = read.warning {
                problems.warn(values, key, format!("{}: {warning}", path.display()));
            }
            Some(read.text)
        }
        Err(reason) => {
            problems.report_combination(values, key, reason);
            None
        }
    }
}

fn directory(values: &Values, problems: &mut Problems) -> Option<LoginMethod> {
    let (url, find) = (url(values, problems), find(values, problems));
    let tls = tls(values, problems);
    let (url, find, tls) = (url?, find?, tls?);
    let starttls = url.starts_with("ldap://") && values.switch(key!("auth.ldap.starttls"));
    if url.contains("://[") && (starttls || url.starts_with("ldaps://")) {
        // ldap3 would expect a certificate for the address with its brackets.
        let message = format!("{url}: over TLS a directory needs a host name, not an IPv6 address");
        problems.report_combination(values, key!("auth.ldap.url"), message);
        return None;
    }
    if url.starts_with("ldap://") && !starttls && !is_local(&url) {
        problems.warn(
            values,
            key!("auth.ldap.starttls"),
            format!("passwords go to {url} unencrypted: use ldaps:// or leave starttls on"),
        );
    }
    let groups = values.opt_text(key!("auth.ldap.group-filter")).filter(|filter| !filter.is_empty());
    if let Some(filter) = &groups {
        check_filter(values, key!("auth.ldap.group-filter"), filter, problems)?;
    }
    let config = DirectoryConfig { url, starttls, find, groups };
    Some(LoginMethod::Directory(Directory { config: Arc::new(config), tls }))
}

/// `auth.ldap.url`, or a URL built from the legacy settings `auth.host` and `auth.port`.
fn url(values: &Values, problems: &mut Problems) -> Option<String> {
    let Some(url) = values.opt_text(key!("auth.ldap.url")) else {
        let Some(host) = values.opt_text(key!("auth.host")) else {
            problems.report_combination(
                values,
                key!("auth.type"),
                "ldap needs auth.ldap.url, such as ldaps://ldap.example.org",
            );
            return None;
        };
        let (scheme, default) =
            if values.switch(key!("auth.settings.ssl")) { ("ldaps", 636) } else { ("ldap", 389) };
        let port = values.opt_integer::<u16>(key!("auth.port")).unwrap_or(default);
        return Some(format!("{scheme}://{host}:{port}"));
    };
    let rest = url.strip_prefix("ldap://").or_else(|| url.strip_prefix("ldaps://"));
    let good = rest.is_some_and(|rest| {
        let host = rest.strip_suffix('/').unwrap_or(rest);
        !host.is_empty() && !host.starts_with(':') && !host.contains(['/', '?', '@'])
    });
    if !good {
        problems.report(values, key!("auth.ldap.url"), "write it as ldap://HOST:PORT or ldaps://HOST:PORT");
        return None;
    }
    Some(url)
}

fn find(values: &Values, problems: &mut Problems) -> Option<DnLookup> {
    let (template, base) =
        (values.opt_text(key!("auth.ldap.bind-dn")), values.opt_text(key!("auth.ldap.base")));
    match (template, base) {
        (Some(_), Some(_)) => {
            let message =
                "the DN comes from a template (auth.ldap.bind-dn) or a search (auth.ldap.base): set only one";
            problems.report_combination(values, key!("auth.ldap.bind-dn"), message);
            None
        }
        (None, None) => {
            let message = "ldap needs auth.ldap.bind-dn, such as uid={user},ou=people,dc=example,dc=org, or a search base in auth.ldap.base";
            problems.report_combination(values, key!("auth.type"), message);
            None
        }
        (Some(template), None) => {
            if !template.contains(USER) {
                let message = format!("has no {USER}, so every login would be the same user");
                problems.report(values, key!("auth.ldap.bind-dn"), message);
                return None;
            }
            Some(DnLookup::Template(template))
        }
        (None, Some(base)) => {
            let filter = values.opt_text(key!("auth.ldap.filter"))?;
            check_filter(values, key!("auth.ldap.filter"), &filter, problems)?;
            Some(DnLookup::Search { base, filter, reader: reader(values, problems)? })
        }
    }
}

fn check_filter(values: &Values, key: Key, filter: &str, problems: &mut Problems) -> Option<()> {
    if !filter.contains(USER) {
        problems.report(values, key, format!("has no {USER}, so every login would be the same user"));
        return None;
    }
    if ldap3::parse_filter(filter.replace(USER, "x")).is_err() {
        problems.report(values, key, format!("'{filter}' is not an LDAP filter: write it as (uid={USER})"));
        return None;
    }
    Some(())
}

/// The account that searches the directory; `Some(None)` for an anonymous search.
#[expect(
    clippy::option_option,
    reason = "the outer one is whether the settings make sense, as everywhere here"
)]
fn reader(values: &Values, problems: &mut Problems) -> Option<Option<(String, Zeroizing<String>)>> {
    let (dn, file) = (
        values.opt_text(key!("auth.ldap.search-dn")),
        values.opt_path(key!("auth.ldap.search-password-file")),
    );
    match (dn, file) {
        (None, None) => Some(None),
        (Some(dn), Some(path)) => {
            let text = guarded(values, key!("auth.ldap.search-password-file"), &path, problems)?;
            let password = match text_file::secret::only(&text) {
                Ok("") => Err("is empty, and a bind without a password is anonymous"),
                found => found,
            };
            match password {
                Ok(password) => Some(Some((dn, Zeroizing::new(password.to_owned())))),
                Err(problem) => {
                    let message = format!("{}: {problem}", path.display());
                    problems.report(values, key!("auth.ldap.search-password-file"), message);
                    None
                }
            }
        }
        (Some(_), None) => {
            let message = "needs auth.ldap.search-password-file";
            problems.report_combination(values, key!("auth.ldap.search-dn"), message);
            None
        }
        (None, Some(_)) => {
            let message = "needs auth.ldap.search-dn";
            problems.report_combination(values, key!("auth.ldap.search-password-file"), message);
            None
        }
    }
}

fn tls(values: &Values, problems: &mut Problems) -> Option<Arc<rustls::ClientConfig>> {
    let files = ClientFiles { ca: values.opt_path(key!("auth.ldap.ca")), identity: None };
    match files.load() {
        Ok(config) => {
            let mut config = Arc::unwrap_or_clone(config);
            // Not HTTP.
            config.alpn_protocols.clear();
            Some(Arc::new(config))
        }
        Err(error) => {
            problems.report(values, key!("auth.ldap.ca"), error.to_string());
            None
        }
    }
}

/// Whether the server is on this host.
fn is_local(url: &str) -> bool {
    let host = url.trim_start_matches("ldap://");
    ["localhost", "127.0.0.1", "[::1]"].into_iter().any(|local| {
        host.strip_prefix(local).is_some_and(|rest| rest.is_empty() || rest.starts_with([':', '/']))
    })
}
