//! The configuration of logins against an LDAP directory.

use std::fmt;

use zeroize::Zeroizing;

/// Placeholder for the login name in the template of a DN and in filters.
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
    /// By putting the name into this template.
    Template(String),
    /// By a search.
    Search {
        /// Below this DN.
        base: String,
        /// By this filter.
        filter: String,
        /// As this user, with a password; else anonymously.
        reader: Option<(String, Zeroizing<String>)>,
    },
}

impl fmt::Debug for DirectoryConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Never the reader's password.
        f.debug_struct("DirectoryConfig").field("url", &self.url).finish_non_exhaustive()
    }
}
