//! The keys that proxies and wrappers derive from their secret.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use anyhow::ensure;
use rustls::{ClientConfig, ServerConfig};
use secret_tls::SharedKeys;

const SHORTEST_SECRET: usize = 16;

/// Both ends of TLS between those who know the secret. The secret itself is never sent.
#[derive(Clone)]
pub struct Keys(SharedKeys);

impl Keys {
    /// Reads one secret a line. The first is used and all are accepted, so that it can be changed node by node.
    ///
    /// # Errors
    /// If the file cannot be read, others can read it, or a secret is too short.
    pub fn read(file: &Path) -> anyhow::Result<Self> {
        let text = text_file::secret::private_text(file)?;
        let secrets: Vec<String> =
            text_file::secret::all(&text).map(|(_, secret)| secret.to_owned()).collect();
        ensure!(
            secrets.iter().map(String::len).min() >= Some(SHORTEST_SECRET),
            "{}: a secret needs at least {SHORTEST_SECRET} characters; make one with `openssl rand -hex 32`",
            file.display()
        );

        SharedKeys::derive(&secrets, "spawn-proxy beside 1").map(Self)
    }

    /// For connections to a wrapper.
    pub fn client_config(&self) -> Arc<ClientConfig> {
        self.0.client_config()
    }

    pub(crate) fn server_config(&self) -> Arc<ServerConfig> {
        self.0.server_config()
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Keys(..)")
    }
}
