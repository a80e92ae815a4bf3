//! The `auth.*` settings, and those of the `passwd` subcommand.

use std::time::Duration;

use daemon::settings::{BareUnit, Kind, Setting};

const LOGINS: &str = "Logins";

/// How users log in.
pub(super) static SETTINGS: &[Setting] = &[
    Setting::new(
        "auth.type",
        Kind::Choice(&["guest", "users", "ldap"]),
        "Who may use the API: everybody, the users in auth.file, or those in an LDAP directory",
    )
    .flag("auth")
    .warn_if_removed("the API no longer requires a login")
    .group(LOGINS)
    .default("guest"),
    Setting::new(
        "auth.file",
        Kind::Path,
        "File of users, made with `spawn-proxy passwd NAME`; read again at a reload",
    )
    .flag("auth-file")
    .group(LOGINS),
    Setting::new(
        "auth.expiration",
        Kind::Duration { min: Duration::from_secs(1), max: Duration::from_secs(31_536_000) },
        "How long a login lasts; a plain number is minutes",
    )
    .bare(BareUnit::Minutes)
    .group(LOGINS)
    .default("30m"),
    Setting::new(
        "auth.attempts",
        Kind::Integer { min: 1, max: 10_000 },
        "Failed logins a minute from one address (IPv6: one /64); further ones get 429",
    )
    .group(LOGINS)
    .default("10"),
    Setting::new(
        "auth.attempts-total",
        Kind::Integer { min: 1, max: 10_000 },
        "Failed logins a minute from everywhere; further ones get 429",
    )
    .group(LOGINS)
    .default("300"),
    Setting::new("auth.concurrency", Kind::Integer { min: 1, max: 64 }, "Maximum concurrent password checks")
        .group(LOGINS)
        .default("2")
        .at_start(),
    Setting::new(
        "auth.max-sessions",
        Kind::Integer { min: 1, max: 1_000_000 },
        "Maximum open logins; one more evicts another",
    )
    .group(LOGINS)
    .default("10000"),
    Setting::new(
        "auth.timeout",
        Kind::WAIT,
        "How long a login may wait for its turn and for the directory; then 503",
    )
    .group(LOGINS)
    .default("5s"),
    Setting::new("auth.ldap.url", Kind::Url, "The directory: ldap://HOST:PORT or ldaps://HOST:PORT")
        .group(LOGINS),
    Setting::new("auth.ldap.starttls", Kind::Switch, "Switch to TLS on ldap:// before anything is sent")
        .group(LOGINS)
        .default("true"),
    Setting::new("auth.ldap.ca", Kind::Path, "CAs trusted for the directory's certificate, PEM")
        .group(LOGINS)
        .default_note("the system's"),
    Setting::new(
        "auth.ldap.bind-dn",
        Kind::Text,
        "The DN of the user who logs in, such as uid={user},ou=people,dc=example",
    )
    .group(LOGINS),
    Setting::new("auth.ldap.base", Kind::Text, "Base DN for the user search, instead of bind-dn")
        .aliases(&["auth.settings.base"])
        .group(LOGINS),
    Setting::new("auth.ldap.filter", Kind::Text, "Filter for the user search")
        .aliases(&["auth.settings.filters.user"])
        .compat(percent_s)
        .group(LOGINS)
        .default("(uid={user})"),
    Setting::new("auth.ldap.search-dn", Kind::Text, "DN to bind as for searching")
        .group(LOGINS)
        .default_note("nobody"),
    Setting::new("auth.ldap.search-password-file", Kind::Path, "File with the password of search-dn")
        .group(LOGINS),
    Setting::new("auth.ldap.group-filter", Kind::Text, "Filter for the groups that /login/:token shows")
        .aliases(&["auth.settings.filters.group"])
        .compat(percent_s)
        .group(LOGINS),
    Setting::new("auth.host", Kind::Host, "The directory's host, if auth.ldap.url is not set").group(LOGINS),
    Setting::new("auth.port", Kind::PORT, "Its port").group(LOGINS).default_note("389, with ssl 636"),
    Setting::new("auth.settings.ssl", Kind::Switch, "Use ldaps:// for auth.host, not ldap:// with starttls")
        .group(LOGINS),
];

/// Converts the legacy placeholder `%s` to `{user}`.
fn percent_s(filter: &str) -> Option<String> {
    filter.contains("%s").then(|| filter.replace("%s", "{user}"))
}

/// The cost of the hashes that `passwd` makes.
pub(super) static PASSWD: &[Setting] = &[
    Setting::new(
        "passwd.memory",
        Kind::Size { min: 8 * 1024, max: 1024 * 1024 * 1024 },
        "Memory cost of the password hash",
    )
    .flag("memory")
    .default("19MiB")
    .flag_only(),
    Setting::new("passwd.passes", Kind::Integer { min: 1, max: 100 }, "Passes over that memory")
        .flag("passes")
        .default("2")
        .flag_only(),
];
