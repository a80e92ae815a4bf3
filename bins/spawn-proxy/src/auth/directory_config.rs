//! The configuration of logins against an LDAP directory.

use std::fmt;

use zeroize::Zeroizing;

/// Placeholder for the login name in DN templates and filters.
pub const USER: &str = "{user}";

/// The address of the directory, and how users are found in it.
#[derive(Clone, PartialEq, Eq)]
pub struct DirectoryConfig {
    /// `ldap://HOST:PORT` or `ldaps://HOST:PORT`.
    pub url: String,
    /// Whether `ldap://` switches to TLS before anything else is sent.
    pub starttls: bool,
    /// How the DN of a user is found.
    pub find: DnLookup,
    /// The filter for the groups of a user.
    pub groups: Option<String>,
}

/// How the DN of a user is found.
#[derive(Clone, PartialEq, Eq)]
pub enum DnLookup {
    /// By substituting the name into this template.
    Template(String),
    /// By a search.
    Search {
        /// The base DN.
        base: String,
        /// The search filter.
        filter: String,
        /// The DN and password to bind with; `None` for an anonymous search.
        reader: Option<(String, Zeroizing<String>)>,
    },
}

impl fmt::Debug for DirectoryConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Never print the password of the search account.
        f.debug_struct("DirectoryConfig").field("url", &self.url).finish_non_exhaustive()
    }
}
