//! Parses `kubernetes://[NAMESPACE][?OPTIONS]`. What it leaves out comes from `KUBECONFIG`, the Pod, or
//! `~/.kube/config`, in this order.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use http_fetch::Tls;
use http_fetch::url::{Parts, UrlError, host_and_port, read, shown_host};

use super::kubeconfig::{self, Context, Token};

/// Where a Pod finds `token`, `ca.crt` and `namespace`.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const OPTIONS: [&str; 8] = ["server", "token-file", "ca", "cert", "key", "kubeconfig", "context", "tls"];

/// A namespace, and how to reach its API server.
#[derive(Clone, Debug)]
pub struct KubernetesUrl {
    pub(super) namespace: String,
    /// `HOST:PORT`, and the path before `/apis` if there is one.
    pub(super) server: String,
    /// `None` for `kubectl proxy`.
    pub(super) tls: Option<Tls>,
    pub(super) token: Option<Token>,
}

impl KubernetesUrl {
    /// Parses the URL and reads the certificates. Options: `server=HOST:PORT[/PATH]`, `token-file`, `ca`, `cert`,
    /// `key`, `kubeconfig` and `context`. The credentials of the Pod or the kubeconfig are used only without
    /// `server`, so that they go to no other cluster.
    ///
    /// # Errors
    /// [`UrlError`].
    pub fn parse(url: &str) -> Result<Self, UrlError> {
        let (parts, wrong) = (Parts::of(url)?, |what: String| UrlError::new(url, what));
        let given: BTreeMap<_, _> = parts.options().collect::<Result<_, _>>()?;
        if let Some(name) = given.keys().find(|name| !OPTIONS.contains(name)) {
            return Err(parts.unknown(name, &OPTIONS[..7].join(", ")));
        }
        let file = |name| given.get(name).map(|path| read(url, path)).transpose();
        let (mut ca, mut client) = (file("ca")?, [file("cert")?, file("key")?]);
        let mut token = given.get("token-file").map(|path| Token::InFile(path.into()));
        let account = Path::new(ACCOUNT);
        let mut namespace =
            std::fs::read_to_string(account.join("namespace")).unwrap_or_default().trim().to_owned();
        let wants_kubeconfig = given.contains_key("kubeconfig") || given.contains_key("context");
        let server = match (given.get("server"), pod_server()) {
            (Some(_), _) if wants_kubeconfig => {
                return Err(wrong("give either server, or kubeconfig and context".into()));
            }
            (Some(server), _) => server.clone(),
            (None, Some(server)) if !wants_kubeconfig && !kubeconfig::is_selected_by_variable() => {
                token.get_or_insert_with(|| Token::InFile(account.join("token")));
                ca = Some(ca.map_or_else(|| read(url, &format!("{ACCOUNT}/ca.crt")), Ok)?);
                server
            }
            (None, pod_server) => {
                let context = context(&given).map_err(wrong)?;
                // The variable may be meant for the job, and runners in different clusters do not exclude each other.
                if pod_server.is_some() && !wants_kubeconfig {
                    tracing::warn!(target: "setup", "the lease is kept in the cluster that KUBECONFIG selects, which may not be this Pod's: confirm that with ?kubeconfig=PATH, or set the variable in the job's command instead");
                }
                if token.is_none() && client[0].is_none() {
                    (token, client) = context.credentials().map_err(wrong)?;
                }
                (namespace, ca) = (context.namespace, ca.or(context.ca));
                context.server
            }
        };
        if !parts.authority.is_empty() {
            parts.authority.clone_into(&mut namespace);
        }
        let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        if namespace.is_empty() || !namespace.bytes().all(is_plain) || !parts.path.is_empty() {
            return Err(wrong("write kubernetes://NAMESPACE, with a name of a-z, 0-9 and -".into()));
        }
        let client = match client {
            [Some(certificate), Some(key)] => Some((certificate, key)),
            [None, None] => None,
            _ => return Err(wrong("cert and key go together".into())),
        };
        let (is_open, server) = split_server(url, &server)?;
        // As with kubectl, no token is sent in the open.
        let (tls, token) = if is_open { (None, None) } else { (Some(Tls { ca, client }), token) };
        Ok(Self { namespace, server, tls, token })
    }
}

fn context(given: &BTreeMap<&str, String>) -> Result<Context, String> {
    let files =
        given.get("kubeconfig").map_or_else(kubeconfig::usual_files, |path| vec![PathBuf::from(path)]);
    if files.is_empty() {
        return Err(
            "this is not a Pod (KUBERNETES_SERVICE_HOST is not set), and there is no kubeconfig: set \
                    KUBECONFIG, or add ?server=HOST:PORT&ca=PATH&token-file=PATH"
                .to_owned(),
        );
    }
    Context::read(&files, given.get("context").map(String::as_str))
}

/// Whether it is plain HTTP, and `HOST:PORT[/PATH]`.
fn split_server(url: &str, server: &str) -> Result<(bool, String), UrlError> {
    let open = server.strip_prefix("http://");
    let rest = open.or(server.strip_prefix("https://")).unwrap_or(server).trim_end_matches('/');
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let host = shown_host(&host_and_port(url, host, if open.is_some() { 80 } else { 443 })?);
    Ok((open.is_some(), host + path))
}

fn pod_server() -> Option<String> {
    let host = std::env::var("KUBERNETES_SERVICE_HOST").ok().filter(|host| !host.is_empty())?;
    let port = std::env::var("KUBERNETES_SERVICE_PORT").ok().and_then(|port| port.parse().ok());
    Some(shown_host(&(host, port.unwrap_or(443))))
}

impl fmt::Display for KubernetesUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "kubernetes://{}?server={}", self.namespace, self.server)
    }
}
