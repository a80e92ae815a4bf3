//! Builds the typed configuration from the settings' values, and reports all problems at once.

mod peers;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cluster::{Identity, KeyPair, Keyring, Node, Tags, check_name, key_file};
use daemon::http::{Limits, LocalUsers, Token};
use daemon::settings::{Address, Config as DaemonConfig, Problems, Source, Values, key};
use daemon::tls::{ClientAuth, ListenerTls, TlsKeys};
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use crate::data_dir;
use crate::members::Members;
use crate::on_change::OnChange;
use crate::tunables::Tunables;

/// A shorter password could be guessed.
const SHORTEST_PASSWORD: usize = 16;

/// The configuration of one invocation.
#[derive(Clone, Debug)]
pub enum Config {
    /// `keygen`.
    Keygen {
        /// Print the public key of this key file.
        public_of: Option<PathBuf>,
    },
    /// `members` or `query`, which need only the API's address: their caller may not be allowed to read the
    /// secrets.
    Client {
        /// The tags by which they select nodes.
        required: Tags,
    },
    /// A node, or its `doctor`.
    Node(Box<NodeConfig>),
}

/// A node's configuration, from flags, environment and file.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// Its name.
    pub name: Arc<str>,
    /// Where peers connect.
    pub listen: String,
    /// The shared secrets; `None` without `--secret-file`.
    pub keyring: Option<Keyring>,
    /// Digest of the secret file, to notice that its content changed.
    pub keyring_digest: [u8; 32],
    /// Its own key; `None` without `--key-file`.
    pub key: Option<KeyPair>,
    /// Its peers.
    pub nodes: Vec<Node>,
    /// How it describes itself to them.
    pub tags: Tags,
    /// Directory that stores membership changes made through the API.
    pub data_dir: PathBuf,
    /// Settings that can change at run time.
    pub tunables: Tunables,
    /// The command that follows members and quorum; `None` without `--on-change`.
    pub on_change: Option<OnChange>,
    /// The command that replies to queries; `None` without `--on-query`.
    pub on_query: Option<String>,
    /// The endpoint for applications; `None` without `--app`.
    pub app: Option<AppConfig>,
    /// The API; `None` with `--no-api`.
    pub api: Option<ApiConfig>,
}

/// Configuration of the endpoint for applications.
#[derive(Clone, Debug)]
pub struct AppConfig {
    /// The address to listen on.
    pub endpoint: AppEndpoint,
    /// How long an application may read nothing while its buffer is full.
    pub stall_timeout: Duration,
    /// Maximum number of connected applications.
    pub most: usize,
    /// Who may connect over TCP.
    pub local_users: LocalUsers,
}

/// An address that only local programs can reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AppEndpoint {
    /// A socket file.
    Ipc(PathBuf),
    /// A loopback address.
    Tcp(SocketAddr),
}

/// Configuration of the HTTP API.
#[derive(Clone, Debug)]
pub struct ApiConfig {
    /// Where it listens.
    pub address: Address,
    /// Connection limits and timeouts.
    pub limits: Limits,
    /// TLS settings; `None` for plain HTTP.
    pub tls: Option<ListenerTls>,
    /// Access control.
    pub access: AccessConfig,
    /// How long a body may pause.
    pub body_timeout: Duration,
    /// Memory for all request bodies, in bytes.
    pub max_buffer: u64,
    /// Maximum number of open event streams.
    pub streams: usize,
}

/// Configuration of the API's access control.
#[derive(Clone, Debug)]
pub struct AccessConfig {
    /// A bearer token that can be used instead of a login.
    pub token: Option<Token>,
    /// Disables authentication.
    pub insecure: bool,
    /// Who may read over loopback without a login.
    pub local_users: LocalUsers,
    /// The login password.
    pub password: Option<Zeroizing<String>>,
    /// The password is the API's own, not the cluster's secret.
    pub own_password: bool,
}

impl DaemonConfig for Config {
    fn from_values(values: &Values, problems: &mut Problems) -> Option<Self> {
        if values.knows(key!("public-of")) {
            return Some(Self::Keygen { public_of: values.opt_path(key!("public-of")) });
        }
        if values.knows(key!("json")) {
            // The file and the environment have the tags of the node itself, which must not select.
            let selects = values.source(key!("tags")) == Source::Flag;
            return Some(Self::Client {
                required: if selects { tags(values, problems)? } else { Tags::default() },
            });
        }
        let name = name(values, problems);
        let listen = listen(values, problems);
        let secrets = secrets(values, problems);
        let key = key(values, problems);
        let has_ring = secrets.as_ref().is_none_or(Option::is_some);
        if !has_ring && matches!(key, Some(None)) {
            problems.report(
                values,
                key!("secret-file"),
                "is required unless --key-file is set: a file of mode 0600 with a secret of at least 16 \
                 bytes, the same on all nodes",
            );
        }
        let ring = secrets.as_ref().and_then(Option::as_ref).map(|secrets| secrets.ring.clone());
        let identity = identity(ring, key.clone().flatten());
        let identity = identity.filter(|_| secrets.is_some() && key.is_some());
        let nodes = peers::read(values, problems, name.as_deref(), identity.as_ref());
        let tags = tags(values, problems);
        let tunables = tunables(values, problems);
        let app = app(values, problems);
        let first = secrets.as_ref().and_then(|secrets| secrets.as_ref()).map(|secrets| &secrets.first);
        let api = api(values, problems, first);
        let secrets = secrets?;
        Some(Self::Node(Box::new(NodeConfig {
            name: name?,
            listen: listen?,
            keyring_digest: secrets.as_ref().map(|secrets| secrets.digest).unwrap_or_default(),
            keyring: secrets.map(|secrets| secrets.ring),
            key: key?,
            nodes: nodes?,
            tags: tags?,
            data_dir: data_dir::choose(values),
            tunables: tunables?,
            on_change: on_change(values),
            on_query: values.opt_text(key!("on-query")).filter(|line| !line.trim().is_empty()),
            app: app?,
            api: api?,
        })))
    }

    fn check(values: &Values, problems: &mut Problems) {
        let Some(Self::Node(node)) = Self::from_values(values, &mut Problems::default()) else { return };

        if let Err(refusal) = data_dir::check_no_members_are_left_behind(values, &node.data_dir, &node.name) {
            problems.report_combination(values, key!("data-dir"), refusal.to_string());
        }
    }
}

/// Combines the credentials; `None` if there is neither a secret nor a key.
fn identity(ring: Option<Keyring>, key: Option<KeyPair>) -> Option<Identity> {
    match (ring, key) {
        (Some(ring), Some(key)) => Some(Identity::shared(ring).with_key(key)),
        (Some(ring), None) => Some(Identity::shared(ring)),
        (None, Some(key)) => Some(Identity::own_key(key)),
        (None, None) => None,
    }
}

impl NodeConfig {
    /// This node's credentials.
    pub fn identity(&self) -> Identity {
        identity(self.keyring.clone(), self.key.clone()).unwrap_or_default()
    }

    /// The configured members, without changes made through the API.
    pub fn members(&self) -> Members {
        Members { peers: self.nodes.clone(), expect: self.tunables.cluster.expect }
    }
}

fn name(values: &Values, problems: &mut Problems) -> Option<Arc<str>> {
    let Some(name) = values.opt_text(key!("name")) else {
        problems.report(values, key!("name"), "is required: the name by which peers know this node");
        return None;
    };
    if let Err(problem) = check_name(&name) {
        problems.report(values, key!("name"), problem.to_string());
        return None;
    }
    Some(name.into())
}

fn tags(values: &Values, problems: &mut Problems) -> Option<Tags> {
    let tags = Tags::parse(values.texts(key!("tags")));
    tags.map_err(|error| problems.report(values, key!("tags"), error.to_string())).ok()
}

fn listen(values: &Values, problems: &mut Problems) -> Option<String> {
    let text = values.opt_text(key!("listen"))?;
    let Some(rest) = text.strip_prefix("tcp://") else {
        problems.report(
            values,
            key!("listen"),
            format!("'{text}' is not an endpoint; write tcp://IP:PORT or tcp://*:PORT"),
        );
        return None;
    };
    let good = match rest.strip_prefix("*:") {
        Some(port) => port.parse::<u16>().is_ok() || port == "*",
        None => rest
            .strip_suffix(":*")
            .map_or(rest.to_owned(), |host| format!("{host}:0"))
            .parse::<SocketAddr>()
            .is_ok(),
    };
    if !good {
        problems.report(
            values,
            key!("listen"),
            format!("'{text}' is not an IP address and port; write tcp://IP:PORT or tcp://*:PORT"),
        );
        return None;
    }
    Some(text)
}

struct Secrets {
    ring: Keyring,
    first: Zeroizing<String>,
    digest: [u8; 32],
}

fn secrets(values: &Values, problems: &mut Problems) -> Option<Option<Secrets>> {
    let Some(path) = values.opt_path(key!("secret-file")) else { return Some(None) };
    // Read once, so that secrets and digest match even while somebody writes the file.
    let read = Keyring::text(&path).and_then(|text| Ok((Keyring::parse(&text)?, text)));
    match read.map_err(|error| error.to_string()) {
        Ok((ring, text)) => {
            let digest = Sha256::digest(text.as_bytes()).into();
            let first = text_file::secret::all(&text).next().map_or("", |(_, secret)| secret);
            Some(Some(Secrets { ring, first: Zeroizing::new(first.to_owned()), digest }))
        }
        Err(sentence) => {
            let path = path.display().to_string();
            let named = if sentence.contains(&path) { sentence } else { format!("{path}: {sentence}") };
            problems.report(values, key!("secret-file"), named);
            None
        }
    }
}

fn key(values: &Values, problems: &mut Problems) -> Option<Option<KeyPair>> {
    let Some(path) = values.opt_path(key!("key-file")) else { return Some(None) };
    match key_file::read(&path) {
        Ok(pair) => Some(Some(pair)),
        Err(error) => {
            problems.report(values, key!("key-file"), error.to_string());
            None
        }
    }
}

fn tunables(values: &Values, problems: &mut Problems) -> Option<Tunables> {
    let tunables = Tunables::of(values)?;
    for problem in tunables.problems() {
        problems.report_combination(values, Tunables::key_in(&problem).unwrap_or(key!("buffer")), problem);
    }
    Some(tunables)
}

fn on_change(values: &Values) -> Option<OnChange> {
    let command = values.opt_text(key!("on-change")).filter(|command| !command.trim().is_empty())?;
    Some(OnChange { command, timeout: values.opt_duration(key!("on-change-timeout"))? })
}

fn app(values: &Values, problems: &mut Problems) -> Option<Option<AppConfig>> {
    let Some(text) = values.opt_text(key!("app.endpoint")) else { return Some(None) };
    match endpoint(&text) {
        Ok(endpoint) => Some(Some(AppConfig {
            endpoint,
            stall_timeout: values.opt_duration(key!("app.patience"))?,
            local_users: LocalUsers::from_values(values),
            most: values.opt_integer(key!("app.max"))?,
        })),
        Err(problem) => {
            problems.report(values, key!("app.endpoint"), problem);
            None
        }
    }
}

/// Capacity of the path in a `sockaddr_un`, without the terminating NUL.
const LONGEST_PATH: usize = 107;

fn endpoint(text: &str) -> Result<AppEndpoint, String> {
    if let Some(path) = text.strip_prefix("ipc://") {
        if !path.starts_with('/') {
            return Err(format!("'{text}' needs an absolute path, as in ipc:///run/cluster-node/app.sock"));
        }
        if path.len() > LONGEST_PATH {
            return Err(format!("'{text}' is too long: a socket path is limited to {LONGEST_PATH} bytes"));
        }
        return Ok(AppEndpoint::Ipc(path.into()));
    }
    let Some(rest) = text.strip_prefix("tcp://") else {
        return Err(format!("'{text}' is not an endpoint; write ipc:///PATH or tcp://127.0.0.1:PORT"));
    };
    let rest = rest.strip_suffix(":*").map_or(rest.to_owned(), |host| format!("{host}:0"));
    let rest = rest.strip_prefix("localhost:").map_or(rest.clone(), |port| format!("127.0.0.1:{port}"));
    match rest.parse::<SocketAddr>() {
        Ok(addr) if addr.ip().to_canonical().is_loopback() => Ok(AppEndpoint::Tcp(addr)),
        Ok(_) => Err(format!(
            "'{text}' is reachable from other hosts, and applications do not authenticate: write \
             ipc:///PATH or tcp://127.0.0.1:PORT, and run a node on each host"
        )),
        Err(_) => Err(format!(
            "'{text}' is not a loopback address and port; write ipc:///PATH or tcp://127.0.0.1:PORT"
        )),
    }
}

fn api(
    values: &Values,
    problems: &mut Problems,
    cluster: Option<&Zeroizing<String>>,
) -> Option<Option<ApiConfig>> {
    let token = values.opt_path(key!("api.token-file")).map(|path| Token::read(&path)).transpose();
    if let Err(error) = &token {
        problems.report(values, key!("api.token-file"), error.clone());
    }
    let own = values.opt_path(key!("api.secret-file")).map(|path| password(&path)).transpose();
    if let Err(error) = &own {
        problems.report(values, key!("api.secret-file"), error.clone());
    }
    let tls = ListenerTls::from_values(values, problems, TlsKeys::ONE, ClientAuth::Optional);
    if values.switch(key!("no-api")) {
        return Some(None);
    }
    let own = own.ok()?;
    let access = AccessConfig {
        token: token.ok()?,
        insecure: values.switch(key!("api.insecure")),
        local_users: LocalUsers::from_values(values),
        own_password: own.is_some(),
        password: own.or_else(|| cluster.cloned()),
    };
    Some(Some(ApiConfig {
        address: values.opt_address(key!("api.address"))?,
        limits: Limits::from_values(values)?,
        tls: tls?,
        access,
        body_timeout: values.opt_duration(key!("body-timeout"))?,
        max_buffer: values.opt_size(key!("max-buffer"))?,
        streams: values.opt_integer(key!("max-streams"))?,
    }))
}

fn password(path: &Path) -> Result<Zeroizing<String>, String> {
    let password = text_file::secret::read(path).map_err(|error| error.to_string())?;
    if password.len() < SHORTEST_PASSWORD {
        let path = path.display();
        return Err(format!(
            "{path}: the password (the first secret in the file) must have at least {SHORTEST_PASSWORD} bytes"
        ));
    }
    Ok(password)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn applications_connect_from_this_host_only() {
        assert_eq!(endpoint("ipc:///run/a.sock"), Ok(AppEndpoint::Ipc("/run/a.sock".into())));
        for good in ["tcp://127.0.0.1:0", "tcp://[::1]:5", "tcp://127.0.0.1:*", "tcp://localhost:5"] {
            assert!(matches!(endpoint(good), Ok(AppEndpoint::Tcp(_))), "{good}");
        }
        for bad in
            ["tcp://0.0.0.0:5", "tcp://10.0.0.1:5", "tcp://*:5", "ipc://a", "http://a", "tcp://127.0.0.1"]
        {
            assert!(endpoint(bad).is_err(), "{bad}");
        }
    }
}
