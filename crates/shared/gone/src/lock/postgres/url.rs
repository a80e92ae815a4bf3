//! Decides from the options of an address which servers, database, user and table it means.

use std::fmt;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use http_fetch::url::{Parts, UrlError, has_keywords, masked, shown_host};
use tokio_postgres::Config;
use tokio_postgres::config::ChannelBinding;

use super::conninfo::{self, Options, at_home, variable_of};
use super::tls::Protection;

const PORT: u16 = 5432;
const TABLE: &str = "gone_leases";
/// Where distributions put the socket, and where PostgreSQL itself does.
const SOCKETS: [&str; 2] = ["/var/run/postgresql", "/tmp"];

/// The options that libpq lacks.
const OWN: [&str; 6] = ["password-file", "table", "tls", "ca", "cert", "key"];
/// libpq's options that are followed, or that make no difference to requests that have their own timeouts.
const LIBPQ: &str = "host hostaddr port dbname user password passfile service options application_name \
    connect_timeout channel_binding target_session_attrs sslmode sslrootcert sslcert sslkey sslcertmode sslsni \
    sslnegotiation ssl_min_protocol_version ssl_max_protocol_version min_protocol_version max_protocol_version gssencmode \
    fallback_application_name client_encoding keepalives keepalives_idle keepalives_interval keepalives_count \
    tcp_user_timeout load_balance_hosts sslcompression sslpassword krbsrvname gsslib gssdelegation";
/// Those that ask for a check or a protocol that we lack.
const UNSUPPORTED: [&str; 6] =
    ["require_auth", "requirepeer", "requiressl", "sslcrl", "sslcrldir", "replication"];
/// With these alone, a URL was valid before the environment was read.
const OF_0_2: [&str; 5] = ["user", "sslmode", "sslrootcert", "sslcert", "sslkey"];

/// A database and its table of leases.
#[derive(Clone)]
pub struct PostgresUrl {
    pub(super) servers: Vec<Server>,
    /// All but the server, the password and TLS.
    pub(super) config: Config,
    pub(super) protection: Protection,
    pub(super) connect_timeout: Option<Duration>,
    /// Only lower-case letters, digits, `_` and `.`, so that it can stand in a statement.
    pub(super) table: String,
    password: Password,
    /// What the operator should know, for the log.
    pub(super) warnings: Vec<String>,
}

#[derive(Clone)]
pub(super) struct Server {
    /// A name, an address, or the directory of a socket.
    pub(super) host: String,
    /// Replaces the lookup of the name.
    pub(super) address: Option<IpAddr>,
    pub(super) port: u16,
}

#[derive(Clone)]
enum Password {
    Given(String),
    InFile(PathBuf),
    /// In a file of many, or else in `~/.pgpass`.
    Listed(Option<PathBuf>),
}

impl PostgresUrl {
    /// Parses an address in either of libpq's forms, adds what its `PG*` variables and service files say, and
    /// reads the certificates. Beyond libpq's options there are `password-file`, `table`, `tls=1`, `ca`, `cert` and
    /// `key`.
    ///
    /// # Errors
    /// [`UrlError`], which never shows a password.
    pub fn parse(url: &str) -> Result<Self, UrlError> {
        Self::of(url).map_err(|what| UrlError::new(url, what))
    }

    fn of(url: &str) -> Result<Self, String> {
        let mut given = conninfo::parse(url)?;
        let is_of_0_2 = is_of_0_2(url, &given);
        rename_own(&mut given)?;
        let mut options = conninfo::defaults(&given, LIBPQ.split(' ').chain(UNSUPPORTED))?;
        // That of the environment is for the job.
        options.remove("target_session_attrs");
        let warnings = if is_of_0_2 { keep_target(&given, &mut options) } else { Vec::new() };
        options.extend(given.clone());
        check_names(url, &options)?;
        check_separators(&options)?;
        options.retain(|_, value| !value.is_empty());

        let get = |name: &str| options.get(name).map(String::as_str);
        let password = match (get("password-file"), get("password")) {
            (Some(_), _) if given.contains_key("password") => {
                return Err("the password is given twice".into());
            }
            (Some(path), _) => Password::InFile(path.into()),
            (None, Some(password)) => Password::Given(password.to_owned()),
            (None, None) => Password::Listed(get("passfile").map(PathBuf::from)),
        };
        let table = get("table").unwrap_or(TABLE).to_owned();
        if !is_table(&table) {
            return Err("write the table as NAME or SCHEMA.NAME, of a-z, 0-9 and _".into());
        }
        let seconds = get("connect_timeout").map(str::parse::<i64>).transpose();
        let seconds = seconds.map_err(|_| "connect_timeout is not a number of seconds")?;
        let parsed = Self {
            servers: servers(&options)?,
            config: config(&options)?,
            protection: Protection::of(&options, &given, is_of_0_2)?,
            connect_timeout: seconds
                .filter(|seconds| *seconds > 0)
                .map(|seconds| Duration::from_secs(seconds.unsigned_abs())),
            table,
            password,
            warnings,
        };
        if let Password::InFile(_) = parsed.password {
            parsed.password(&parsed.servers[0])?;
        }
        Ok(parsed)
    }

    /// The password for a server. Files are read each time, so that they can be replaced.
    pub(super) fn password(&self, server: &Server) -> Result<Option<String>, String> {
        let path = match &self.password {
            Password::Given(password) => return Ok(Some(password.clone())),
            Password::InFile(path) => {
                let password =
                    text_file::secret::read(path).map_err(|error| format!("the password in {error}"))?;
                return Ok(Some(password.as_str().to_owned()));
            }
            Password::Listed(path) => path.clone().or_else(|| at_home(".pgpass")),
        };
        let Some((path, Ok(file))) = path.as_ref().map(|path| (path, path.metadata())) else {
            return Ok(None);
        };
        if file.permissions().mode() & 0o077 != 0 && !text_file::secret::is_credential(path) {
            tracing::warn!(target: "setup", path = %path.display(), "ignoring the password file because other users have access to it: run chmod 600 on it");
            return Ok(None);
        }
        let host = if server.host == default_socket() { "localhost" } else { &server.host };
        let wanted =
            [host, &server.port.to_string(), self.database(), self.config.get_user().unwrap_or_default()];
        Ok(conninfo::read(path).ok().and_then(|text| conninfo::password_in(&text, wanted)))
    }

    fn database(&self) -> &str {
        self.config.get_dbname().unwrap_or_default()
    }
}

/// Whether 0.2 took this address, and so found its database without the environment.
fn is_of_0_2(url: &str, given: &Options) -> bool {
    let has_old_options = |parts: Parts<'_>| {
        let is_old = |name| OF_0_2.contains(&name) || OWN.contains(&name);
        parts.hosts(PORT).is_ok_and(|hosts| hosts.iter().all(|(host, _)| !host.starts_with('%')))
            && parts.options().flatten().all(|(name, _)| is_old(name))
    };
    !has_keywords(url)
        && Parts::of(url).is_ok_and(has_old_options)
        && given.contains_key("user")
        && given.get("sslmode").is_none_or(|mode| mode != "prefer" && mode != "allow")
}

/// Drops the defaults that would lead to another lease than before, while runners that are not upgraded yet hold
/// that one. Returns a warning for each that would have made a difference.
fn keep_target(given: &Options, defaults: &mut Options) -> Vec<String> {
    let (port, mut warnings) = (PORT.to_string(), Vec::new());
    for (name, usual) in [("port", &port[..]), ("dbname", &given["user"]), ("hostaddr", ""), ("options", "")]
    {
        let moves = |value: &String| value != usual && (name != "options" || value.contains("search_path"));
        if defaults.get(name).is_some_and(moves)
            && defaults.remove(name).is_some()
            && !given.contains_key(name)
        {
            warnings.push(format!(
                "{} is ignored for an address that names its user and host, and so is `{name}` of a service file, so \
                 that no upgrade moves a lease: state `{name}` in the address",
                variable_of(name)
            ));
        }
    }
    warnings
}

/// Turns our own names for TLS into libpq's.
fn rename_own(given: &mut Options) -> Result<(), String> {
    let tls = given.remove("tls");
    if tls.as_ref().is_some_and(|tls| tls != "1") {
        return Err("invalid value for tls; use tls=1 to turn on TLS".to_owned());
    }
    let mut has_files = false;
    for (own, theirs) in [("ca", "sslrootcert"), ("cert", "sslcert"), ("key", "sslkey")] {
        has_files |= given.remove(own).map(|path| given.insert(theirs.to_owned(), path)).is_some();
    }
    if tls.is_some() || has_files && !given.contains_key("sslmode") {
        given.insert("sslmode".to_owned(), "verify-full".to_owned());
    }
    Ok(())
}

fn check_names(url: &str, options: &Options) -> Result<(), String> {
    for (name, value) in options {
        let is_unsupported = match name.as_str() {
            "gssencmode" | "sslcertmode" => value == "require",
            "requiressl" | "replication" => value != "0",
            // The client speaks version 3.0, which every maximum allows.
            "min_protocol_version" => value != "3.0",
            "target_session_attrs" if matches!(value.as_str(), "read-only" | "standby") => {
                return Err(
                    "a lease needs the server that takes writes: remove target_session_attrs".to_owned()
                );
            }
            name => UNSUPPORTED.contains(&name) && !value.is_empty(),
        };
        if is_unsupported {
            let variable = variable_of(name);
            return Err(format!(
                "{name}={value} is not supported: remove it from the address, or unset {variable}"
            ));
        }
        if !LIBPQ.split(' ').chain(OWN).chain(UNSUPPORTED).any(|known| known == name) {
            // What follows a password may be a part of it.
            let name = if masked(url).contains(name.as_str()) {
                format!("the option {name:?}")
            } else {
                "an option".to_owned()
            };
            return Err(format!("{name} is neither one of libpq's, nor one of {}", OWN.join(", ")));
        }
    }
    Ok(())
}

/// With a wrong separator, a password becomes a part of a name, and names appear in messages.
fn check_separators(options: &Options) -> Result<(), String> {
    let is_merged = |value: &String| value.contains("://") || masked(value) != *value;
    match ["host", "dbname", "user"].into_iter().find(|name| options.get(*name).is_some_and(is_merged)) {
        Some(name) => Err(format!(
            "the {name} contains another part of the address; begin a URL's options with ?, and separate keywords \
             by spaces"
        )),
        None => Ok(()),
    }
}

fn servers(options: &Options) -> Result<Vec<Server>, String> {
    let [hosts, addresses, ports] = ["host", "hostaddr", "port"]
        .map(|name| options.get(name).map_or_else(Vec::new, |list| list.split(',').collect()));
    let count = hosts.len().max(addresses.len()).max(1);
    if ![0, count].contains(&hosts.len())
        || ![0, count].contains(&addresses.len())
        || ![0, 1, count].contains(&ports.len())
    {
        return Err("give one port for all hosts or one for each, and one hostaddr for each".to_owned());
    }
    let server = |at: usize| {
        let [host, address, port] = [hosts.get(at), addresses.get(at), ports.get(at).or(ports.first())]
            .map(|item| item.copied().filter(|item| !item.is_empty()));
        let port = port.map_or(Some(PORT), |port| port.parse().ok()).filter(|port| *port != 0);
        Ok(Server {
            host: host.or(address).unwrap_or(default_socket()).to_owned(),
            address: address.map(str::parse).transpose().map_err(|_| "hostaddr is not an IP address")?,
            port: port.ok_or("a server is not HOST:PORT, with a port from 1 to 65535")?,
        })
    };
    (0..count).map(server).collect()
}

fn default_socket() -> &'static str {
    SOCKETS[usize::from(!Path::new(SOCKETS[0]).exists())]
}

fn config(options: &Options) -> Result<Config, String> {
    let (mut config, get) = (Config::new(), |name: &str| options.get(name).map(String::as_str));
    let user = match get("user") {
        Some(user) => user.to_owned(),
        None => whoami::username().map_err(|_| "the user is missing; write postgres://USER@HOST/DATABASE")?,
    };
    config.dbname(get("dbname").unwrap_or(&user)).user(user);
    config.application_name(get("application_name").or(get("fallback_application_name")).unwrap_or("gone"));
    get("options").map(|options| config.options(options));
    config.channel_binding(match get("channel_binding").unwrap_or("prefer") {
        "disable" => ChannelBinding::Disable,
        "prefer" => ChannelBinding::Prefer,
        "require" => ChannelBinding::Require,
        _ => return Err("channel_binding is not one of disable, prefer and require".to_owned()),
    });
    Ok(config)
}

fn is_table(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    name.splitn(2, '.').all(|part| (1..64).contains(&part.len()) && part.bytes().all(is_plain))
}

impl Server {
    pub(super) fn is_socket(&self) -> bool {
        self.address.is_none() && self.host.starts_with('/')
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = self.address.map_or_else(|| self.host.replace('/', "%2F"), |address| address.to_string());
        f.write_str(&shown_host(&(host, self.port)))
    }
}

impl fmt::Display for PostgresUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let servers: Vec<String> = self.servers.iter().map(ToString::to_string).collect();
        write!(f, "postgres://{}/{}", servers.join(","), self.database())?;
        if self.table == TABLE { Ok(()) } else { write!(f, "?table={}", self.table) }
    }
}

impl fmt::Debug for PostgresUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PostgresUrl({self})")
    }
}
