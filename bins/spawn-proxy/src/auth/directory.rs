//! LDAP authentication: checks a password by binding with it.
//!
//! One connection per login. Referrals are not followed: passwords are sent to the configured server only.

use std::fmt;
use std::sync::Arc;

use ldap3::{
    Ldap, LdapConnAsync, LdapConnSettings, LdapError, Scope, SearchEntry, SearchOptions, dn_escape,
    ldap_escape,
};
use rustls::ClientConfig;

use super::directory_config::{DirectoryConfig, DnLookup, USER};
use super::sessions::Person;

/// Result codes for a wrong user name or password (RFC 4511): noSuchObject, invalidDNSyntax,
/// inappropriateAuthentication, invalidCredentials, insufficientAccessRights, unwillingToPerform (locked
/// accounts).
const WRONG: &[u32] = &[32, 34, 48, 49, 50, 53];
const SUCCESS: u32 = 0;
const SIZE_LIMIT_EXCEEDED: u32 = 4;
/// Maximum number of groups shown per user.
const MOST_GROUPS: i32 = 200;

/// A directory that checks logins.
#[derive(Clone)]
pub struct Directory {
    /// The configuration.
    pub config: Arc<DirectoryConfig>,
    /// The TLS configuration, with the trusted CAs.
    pub tls: Arc<ClientConfig>,
}

impl fmt::Debug for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.config.fmt(f)
    }
}

/// Aborts the task that drives a connection when dropped.
struct Driver(tokio::task::JoinHandle<()>);

impl Drop for Driver {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Directory {
    /// The user, if the password is right. The caller must set a timeout.
    ///
    /// # Errors
    /// Why the password could not be checked.
    pub async fn check(&self, name: &str, password: &str) -> Result<Option<Person>, String> {
        // A bind without a password always succeeds: it is an anonymous one (RFC 4513, 5.1.2).
        if password.is_empty() {
            return Ok(None);
        }
        let settings =
            LdapConnSettings::new().set_config(self.tls.clone()).set_starttls(self.config.starttls);
        let opened = LdapConnAsync::with_settings(settings, &self.config.url).await;
        let (connection, mut ldap) = opened.map_err(|error| self.failed("connecting", &error))?;
        let _driver = Driver(tokio::spawn(async move {
            if let Err(error) = connection.drive().await {
                tracing::debug!(%error, "the connection to the directory ended");
            }
        }));
        let found = match &self.config.find {
            DnLookup::Template(template) => {
                let dn = template.replace(USER, &dn_escape(name));
                let person = Person { uid: name.to_owned(), ..Person::default() };
                self.binds(&mut ldap, &dn, password).await?.then_some(person)
            }
            DnLookup::Search { base, filter, reader } => {
                let reader = reader.as_ref().map(|(dn, password)| (dn.as_str(), password.as_str()));
                self.search(&mut ldap, (base, filter), reader, (name, password)).await?
            }
        };
        // The connection ends anyway.
        let _ = ldap.unbind().await;
        Ok(found)
    }

    async fn search(
        &self,
        ldap: &mut Ldap,
        (base, filter): (&str, &str),
        reader: Option<(&str, &str)>,
        (name, password): (&str, &str),
    ) -> Result<Option<Person>, String> {
        if let Some((dn, secret)) = reader
            && !self.binds(ldap, dn, secret).await?
        {
            return Err(format!("{}: the bind as auth.ldap.search-dn was refused", self.config.url));
        }
        let filter = filter.replace(USER, &ldap_escape(name));
        // Two entries are enough to know that the name is ambiguous.
        let options = SearchOptions::new().sizelimit(2);
        let attributes = ["givenName", "sn", "mail"];
        let found = ldap.with_search_options(options).search(base, Scope::Subtree, &filter, attributes).await;
        let (entries, result) =
            found.map(|found| (found.0, found.1)).map_err(|error| self.failed("searching", &error))?;
        if result.rc != SUCCESS && result.rc != SIZE_LIMIT_EXCEEDED {
            return Err(self.refused("the search", &result));
        }
        let mut entries = entries.into_iter().map(SearchEntry::construct);
        let (first, more) = (entries.next(), entries.next().is_some());
        if more {
            tracing::warn!(user = ?name, "auth.ldap.filter matches several users: login refused");
        }
        let Some(entry) = first.filter(|_| !more) else {
            // Binds once more, as for a wrong password, so that timing does not reveal which users exist.
            let nobody = format!("cn={},{base}", super::sessions::fresh_token());
            self.binds(ldap, &nobody, password).await?;
            return Ok(None);
        };
        if !self.binds(ldap, &entry.dn, password).await? {
            return Ok(None);
        }
        let attribute = |name: &str| {
            let same = |(key, _): &(&String, &Vec<String>)| key.eq_ignore_ascii_case(name);
            entry.attrs.iter().find(same).and_then(|(_, values)| values.first()).cloned().unwrap_or_default()
        };
        Ok(Some(Person {
            uid: name.to_owned(),
            first: attribute("givenName"),
            last: attribute("sn"),
            email: attribute("mail"),
            groups: self.groups(ldap, base, name).await,
        }))
    }

    /// The groups of a user. They are only for display, so an error does not prevent the login.
    async fn groups(&self, ldap: &mut Ldap, base: &str, name: &str) -> Option<Vec<String>> {
        let filter = self.config.groups.as_ref()?.replace(USER, &ldap_escape(name));
        let options = SearchOptions::new().sizelimit(MOST_GROUPS);
        let found =
            ldap.with_search_options(options).search(base, Scope::Subtree, &filter, ["cn"]).await.ok()?;
        let names = found.0.into_iter().map(SearchEntry::construct);
        Some(names.filter_map(|mut group| group.attrs.remove("cn")?.into_iter().next()).collect())
    }

    /// Whether the directory accepts this password for this DN.
    async fn binds(&self, ldap: &mut Ldap, dn: &str, password: &str) -> Result<bool, String> {
        let result = ldap.simple_bind(dn, password).await.map_err(|error| self.failed("binding", &error))?;
        match result.rc {
            SUCCESS => Ok(true),
            rc if WRONG.contains(&rc) => Ok(false),
            _ => Err(self.refused("the bind", &result)),
        }
    }

    fn failed(&self, what: &str, error: &LdapError) -> String {
        format!("{}: {what} failed: {error}", self.config.url)
    }

    fn refused(&self, what: &str, result: &ldap3::LdapResult) -> String {
        format!("{}: {what} failed with result code {} {}", self.config.url, result.rc, result.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_a_value_in_filters_and_names() {
        for (name, filter, dn) in [
            ("alice", "(uid=alice)", "uid=alice,o=x"),
            ("*)(uid=*", r"(uid=\2a\29\28uid=\2a)", r"uid=*)(uid\3d*,o=x"),
            ("a,o=y", "(uid=a,o=y)", r"uid=a\2co\3dy,o=x"),
            ("\\\0", r"(uid=\5c\00)", r"uid=\5c\00,o=x"),
            (" # ", "(uid= # )", r"uid=\20#\20,o=x"),
        ] {
            assert_eq!("(uid={user})".replace(USER, &ldap_escape(name)), filter);
            assert_eq!("uid={user},o=x".replace(USER, &dn_escape(name)), dn);
        }
    }
}
