//! The `auth.*` settings, and those of the `passwd` subcommand.

use std::time::Duration;

use daemon::settings::{BareUnit, Kind, Setting};

const LOGINS: &str = "Logins";

/// How users log in.
pub(super) static SETTINGS: &[Setting] = &[
    Setting::new(
        "auth.type",
        Kind::Choice(&["guest", "users", "ldap"]),
        "Who may use the API: everybody (guest), the users in auth.file (users), or those in an LDAP \
         directory (ldap)",
    )
    .flag("auth")
    .warn_if_removed("the API no longer requires a login")
    .group(LOGINS)
    .default("guest"),
    Setting::new(
        "auth.file",
        Kind::Path,
        "File with the users' entries, as printed by `spawn-proxy passwd NAME`. A reload reads it again",
    )
    .flag("auth-file")
    .group(LOGINS),
    Setting::new(
        "auth.expiration",
        Kind::Duration { min: Duration::from_secs(1), max: Duration::from_secs(31_536_000) },
        "How long a login lasts. A number without a unit means minutes",
    )
    .bare(BareUnit::Minutes)
    .group(LOGINS)
    .default("30m"),
    Setting::new(
        "auth.attempts",
        Kind::Integer { min: 1, max: 10_000 },
        "Maximum failed logins a minute from one address, or one /64 in IPv6. Further logins get 429",
    )
    .group(LOGINS)
    .default("10"),
    Setting::new(
        "auth.attempts-total",
        Kind::Integer { min: 1, max: 10_000 },
        "Maximum failed logins a minute from all addresses together. Further logins get 429",
    )
    .group(LOGINS)
    .default("300"),
    Setting::new(
        "auth.concurrency",
        Kind::Integer { min: 1, max: 64 },
        "Maximum number of passwords that are checked at a time",
    )
    .group(LOGINS)
    .default("2")
    .at_start(),
    Setting::new(
        "auth.max-sessions",
        Kind::Integer { min: 1, max: 1_000_000 },
        "Maximum number of open logins. At the limit, a new login ends an older one",
    )
    .group(LOGINS)
    .default("10000"),
    Setting::new(
        "auth.timeout",
        Kind::WAIT,
        "How long a login may wait for its password check, including the LDAP directory, before it gets 503",
    )
    .group(LOGINS)
    .default("5s"),
    Setting::new(
        "auth.ldap.url",
        Kind::Url,
        "URL of the LDAP directory: ldap://HOST:PORT or ldaps://HOST:PORT",
    )
    .group(LOGINS),
    Setting::new("auth.ldap.starttls", Kind::Switch, "Switch to TLS on ldap:// before anything is sent")
        .group(LOGINS)
        .default("true"),
    Setting::new("auth.ldap.ca", Kind::Path, "PEM file with the CAs to trust for the LDAP directory")
        .group(LOGINS)
        .default_note("the system's"),
    Setting::new(
        "auth.ldap.bind-dn",
        Kind::Text,
        "Template for the DN of the user who logs in, such as uid={user},ou=people,dc=example",
    )
    .group(LOGINS),
    Setting::new(
        "auth.ldap.base",
        Kind::Text,
        "Base DN under which to search for the user, instead of using auth.ldap.bind-dn",
    )
    .aliases(&["auth.settings.base"])
    .group(LOGINS),
    Setting::new("auth.ldap.filter", Kind::Text, "Filter for the user search")
        .aliases(&["auth.settings.filters.user"])
        .compat(percent_s)
        .group(LOGINS)
        .default("(uid={user})"),
    Setting::new(
        "auth.ldap.search-dn",
        Kind::Text,
        "DN that the proxy binds as when it searches the directory",
    )
    .group(LOGINS)
    .default_note("nobody"),
    Setting::new(
        "auth.ldap.search-password-file",
        Kind::Path,
        "File with the password for auth.ldap.search-dn",
    )
    .group(LOGINS),
    Setting::new("auth.ldap.group-filter", Kind::Text, "Filter for the groups that /login/:token shows")
        .aliases(&["auth.settings.filters.group"])
        .compat(percent_s)
        .group(LOGINS),
    Setting::new("auth.host", Kind::Host, "Host of the LDAP directory, if auth.ldap.url is not set")
        .group(LOGINS),
    Setting::new("auth.port", Kind::PORT, "Port of the LDAP directory, if auth.ldap.url is not set")
        .group(LOGINS)
        .default_note("389, with ssl 636"),
    Setting::new(
        "auth.settings.ssl",
        Kind::Switch,
        "Connect to auth.host with ldaps://, instead of ldap:// with StartTLS",
    )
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
        "Memory that it takes to compute the password hash",
    )
    .flag("memory")
    .default("19MiB")
    .flag_only(),
    Setting::new(
        "passwd.passes",
        Kind::Integer { min: 1, max: 100 },
        "Number of passes that the password hash makes over its memory",
    )
    .flag("passes")
    .default("2")
    .flag_only(),
];
