//! Upstream TLS, for connections to nodes: trusted CAs, our client certificate, and the expected server name.

use std::fmt;
use std::sync::{Arc, OnceLock};

use beside::Keys;
use common::node::{Node, NodeId};
use daemon::settings::{Problems, Values, key};
use daemon::tls::{ClientFiles, TlsError, key_pair};
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

/// The settings `nodes-tls.*`, which apply to all nodes.
#[derive(Debug, Default)]
pub struct UpstreamTls {
    files: ClientFiles,
    name: Option<ServerName<'static>>,
    config: OnceLock<Arc<ClientConfig>>,
    /// From `nodes-secret-file`.
    pub keys: Option<Keys>,
}

impl UpstreamTls {
    /// Reads the settings and the files they refer to; `None` if there is a problem with one of them. Without
    /// files, the system's CAs are loaded when the first node needs them.
    pub fn from_values(values: &Values, problems: &mut Problems) -> Option<Self> {
        let identity = key_pair(values, problems, [key!("nodes-tls.cert"), key!("nodes-tls.key")])?;
        let name = match values.opt_text(key!("nodes-tls.server-name")) {
            None => None,
            Some(text) => match ServerName::try_from(text.clone()) {
                Ok(name) => Some(name),
                Err(_) => {
                    let message = format!("'{text}' is not a valid TLS server name");
                    problems.report(values, key!("nodes-tls.server-name"), message);
                    return None;
                }
            },
        };
        let files = ClientFiles { ca: values.opt_path(key!("nodes-tls.ca")), identity };
        let config = OnceLock::new();
        if files != ClientFiles::default() {
            let key = if files.ca.is_some() { key!("nodes-tls.ca") } else { key!("nodes-tls.cert") };
            let failed = |error: TlsError| problems.report_combination(values, key, error.to_string());
            let _ = config.set(files.load().map_err(failed).ok()?);
        }
        let keys = values.opt_path(key!("nodes-secret-file")).map(|file| Keys::read(&file)).transpose();
        let keys =
            keys.map_err(|error| problems.report(values, key!("nodes-secret-file"), error.to_string()));

        Some(Self { files, name, config, keys: keys.ok()? })
    }

    /// The TLS settings for all wrappers; `None` without a secret. That identifies them, whatever their names are.
    pub fn of_wrappers(&self) -> Option<NodeTls> {
        let config = self.keys.as_ref()?.client_config();
        Some(NodeTls { config, name: ServerName::try_from("wrapper").ok() })
    }

    /// The TLS settings for this node; `None` for plain HTTP.
    pub fn of(&self, node: &Node) -> Option<NodeTls> {
        if !node.tls {
            return None;
        }
        let config = self.config.get_or_init(|| {
            self.files.load().unwrap_or_else(|error| {
                tracing::error!(%error, "cannot connect to nodes over TLS: set nodes-tls.ca to their certificate authority");
                ClientFiles::trusting_nobody()
            })
        });
        let name = self.name.clone().or_else(|| own_name(&node.id));
        Some(NodeTls { config: config.clone(), name })
    }
}

fn own_name(id: &NodeId) -> Option<ServerName<'static>> {
    ServerName::try_from(id.host().to_owned()).ok()
}

/// The TLS settings for one node.
#[derive(Clone)]
pub struct NodeTls {
    /// Trusted CAs and our client certificate.
    pub config: Arc<ClientConfig>,
    /// The name that the node's certificate must be valid for; `None` if there is no valid one.
    pub name: Option<ServerName<'static>>,
}

impl PartialEq for NodeTls {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.config, &other.config) && self.name == other.name
    }
}

impl fmt::Debug for NodeTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeTls").field("name", &self.name).finish_non_exhaustive()
    }
}
