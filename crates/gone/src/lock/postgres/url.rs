//! Parses `postgres://USER[:PASSWORD]@HOST1[:5432],HOST2/DATABASE?OPTIONS`.

use std::fmt;
use std::path::PathBuf;

use http_fetch::Tls;
use http_fetch::url::{Parts, TlsOptions, UrlError, decoded, shown_host};

const PORT: u16 = 5432;
const TABLE: &str = "gone_leases";

/// A database and its table of leases.
#[derive(Clone)]
pub struct PostgresUrl {
    pub(super) hosts: Vec<(String, u16)>,
    pub(super) user: String,
    pub(super) database: String,
    /// Only lower-case letters, digits, `_` and `.`, so that it can stand in a statement.
    table: String,
    pub(super) tls: Option<Tls>,
    password: Option<String>,
    password_file: Option<PathBuf>,
}

impl PostgresUrl {
    /// Parses the URL and reads the files that it names. Options: `user`, `password-file`, `table`; `tls=1`,
    /// and with it `ca`, `cert` and `key`, or libpq's `sslmode`, `sslrootcert`, `sslcert` and `sslkey`.
    ///
    /// # Errors
    /// [`UrlError`], which never shows a password.
    pub fn parse(url: &str) -> Result<Self, UrlError> {
        let (parts, wrong) = (Parts::of(url)?, |what: &str| UrlError::new(url, what));
        let info = parts.authority.rsplit_once('@').map_or("", |(info, _)| info);
        let (user, password) = info.split_once(':').unwrap_or((info, ""));
        let mut user = decoded(url, user)?;
        let password = Some(decoded(url, password)?).filter(|password| !password.is_empty());
        let (mut table, mut password_file, mut tls) = (TABLE.to_owned(), None, TlsOptions::default());
        for option in parts.options() {
            let (name, value) = option?;
            match (name, value.as_str()) {
                ("user", _) => user = value,
                ("password-file", _) if password.is_none() => password_file = Some(PathBuf::from(value)),
                ("password-file", _) => return Err(wrong("the password is given twice")),
                ("table", name) if is_table(name) => table = value,
                ("table", _) => {
                    return Err(wrong("write the table as NAME or SCHEMA.NAME, of a-z, 0-9 and _"));
                }
                ("sslmode", "disable") => {}
                ("sslmode", "require" | "verify-ca" | "verify-full") => drop(tls.take(url, "tls", "1")?),
                ("sslmode", _) => {
                    return Err(wrong("TLS is either on or off: use sslmode=verify-full or disable"));
                }
                ("sslrootcert", _) => drop(tls.take(url, "ca", &value)?),
                ("sslcert", _) => drop(tls.take(url, "cert", &value)?),
                ("sslkey", _) => drop(tls.take(url, "key", &value)?),
                _ if tls.take(url, name, &value)? => {}
                _ => {
                    let known = format!("user=NAME, password-file=PATH, table=NAME, {}", TlsOptions::KNOWN);
                    return Err(parts.unknown(name, &known));
                }
            }
        }
        if user.is_empty() {
            return Err(wrong("the user is missing; write postgres://USER@HOST/DATABASE"));
        }
        let database = if parts.path.is_empty() { user.clone() } else { decoded(url, parts.path)? };
        let (hosts, tls) = (parts.hosts(PORT)?, tls.done(url)?);
        let parsed = Self { hosts, user, database, table, tls, password, password_file };
        parsed.password().map_err(|what| wrong(&what))?;
        Ok(parsed)
    }

    /// The password. Its file is read each time, so that it can be replaced.
    pub(super) fn password(&self) -> Result<Option<String>, String> {
        let Some(path) = &self.password_file else { return Ok(self.password.clone()) };
        let password = text_file::secret::read(path).map_err(|error| format!("the password in {error}"))?;
        Ok(Some(password.as_str().to_owned()))
    }

    /// The table's name for a statement. The quotes allow a name that is a keyword.
    pub(super) fn quoted_table(&self) -> String {
        format!("\"{}\"", self.table.replace('.', "\".\""))
    }
}

fn is_table(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    name.splitn(2, '.').all(|part| (1..64).contains(&part.len()) && part.bytes().all(is_plain))
}

impl fmt::Display for PostgresUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hosts: Vec<String> = self.hosts.iter().map(shown_host).collect();
        write!(f, "postgres://{}/{}", hosts.join(","), self.database)?;
        if self.table == TABLE { Ok(()) } else { write!(f, "?table={}", self.table) }
    }
}

impl fmt::Debug for PostgresUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PostgresUrl({self})")
    }
}
