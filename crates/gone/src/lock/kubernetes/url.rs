//! Parses `kubernetes://[NAMESPACE][?OPTIONS]`. What it leaves out comes from the Pod.

use std::fmt;
use std::path::{Path, PathBuf};

use http_fetch::Tls;
use http_fetch::url::{Parts, TlsOptions, UrlError, host_and_port, shown_host};

/// Where a Pod finds `token`, `ca.crt` and `namespace`.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const PORT: u16 = 443;

/// A namespace, and how to reach its API server.
#[derive(Clone, Debug)]
pub struct KubernetesUrl {
    pub(super) namespace: String,
    /// `HOST:PORT`.
    pub(super) server: String,
    pub(super) tls: Option<Tls>,
    pub(super) token_file: Option<PathBuf>,
}

impl KubernetesUrl {
    /// Parses the URL and reads the certificates. Options: `server=HOST:PORT`, `token-file`, `ca`, `cert` and
    /// `key`. The Pod's token and CA are used only without `server`, so that they go to no other cluster.
    ///
    /// # Errors
    /// [`UrlError`].
    pub fn parse(url: &str) -> Result<Self, UrlError> {
        let (parts, account) = (Parts::of(url)?, Path::new(ACCOUNT));
        let (mut server, mut token_file, mut tls) = (None, None, TlsOptions::default());
        let given: Vec<_> = parts.options().collect::<Result<_, _>>()?;
        tls.take(url, "tls", "1")?;
        for (name, value) in &given {
            match *name {
                "server" => {
                    let host = value.strip_prefix("https://").unwrap_or(value).trim_end_matches('/');
                    server = Some(host_and_port(url, host, PORT)?);
                }
                "token-file" => token_file = Some(PathBuf::from(value)),
                _ if tls.take(url, name, value)? => {}
                _ => {
                    return Err(parts.unknown(
                        name,
                        "server=HOST:PORT, token-file=PATH, ca=PATH, cert=PATH and key=PATH",
                    ));
                }
            }
        }
        let namespace = match parts.authority {
            "" => std::fs::read_to_string(account.join("namespace")).unwrap_or_default().trim().to_owned(),
            given => given.to_owned(),
        };
        let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        if namespace.is_empty() || !namespace.bytes().all(is_plain) || !parts.path.is_empty() {
            return Err(UrlError::new(url, "write kubernetes://NAMESPACE, with a name of a-z, 0-9 and -"));
        }
        if server.is_none() {
            server = pod_server();
            token_file.get_or_insert_with(|| account.join("token"));
            if server.is_some() && given.iter().all(|(name, _)| *name != "ca") {
                tls.take(url, "ca", &format!("{ACCOUNT}/ca.crt"))?;
            }
        }
        let outside = "this is not a Pod (KUBERNETES_SERVICE_HOST is not set): add \
            ?server=HOST:PORT&ca=PATH&token-file=PATH";
        let server = shown_host(&server.ok_or_else(|| UrlError::new(url, outside))?);
        Ok(Self { namespace, server, tls: tls.done(url)?, token_file })
    }
}

fn pod_server() -> Option<(String, u16)> {
    let host = std::env::var("KUBERNETES_SERVICE_HOST").ok().filter(|host| !host.is_empty())?;
    let port = std::env::var("KUBERNETES_SERVICE_PORT").ok().and_then(|port| port.parse().ok());
    Some((host, port.unwrap_or(PORT)))
}

impl fmt::Display for KubernetesUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "kubernetes://{}?server={}", self.namespace, self.server)
    }
}
