//! TLS configuration for outgoing connections.
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::{ClientConfig, RootCertStore};

use super::{TlsError, certificates, private_key, provider, roots};

/// The PEM files for outgoing TLS connections.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientFiles {
    /// The CAs for server certificates, PEM; `None` for the system's trust store.
    pub ca: Option<PathBuf>,
    /// Our own certificate with its chain, and its private key, PEM.
    pub identity: Option<(PathBuf, PathBuf)>,
}

impl ClientFiles {
    /// Reads and validates the files. The server's certificate and name are always verified. ALPN offers only
    /// HTTP/1.1.
    ///
    /// # Errors
    /// If a file cannot be used, or the system's trust store is empty.
    pub fn load(&self) -> Result<Arc<ClientConfig>, TlsError> {
        let trusted = match &self.ca {
            Some(file) => roots(file)?,
            None => system_roots()?,
        };
        let Some((certificate, key)) = &self.identity else { return Ok(trusting(trusted)) };
        let config = builder(trusted)
            .with_client_auth_cert(certificates(certificate)?, private_key(key)?)
            .map_err(|error| match error {
                rustls::Error::InconsistentKeys(_) => TlsError::new(
                    key,
                    format!("is not the key of the certificate in {}", certificate.display()),
                ),
                error => TlsError::new(certificate, error.to_string()),
            })?;
        Ok(speaking_http1(config))
    }

    /// A configuration without any CA, so every handshake fails. For daemons that must keep running
    /// regardless.
    pub fn trusting_nobody() -> Arc<ClientConfig> {
        trusting(RootCertStore::empty())
    }
}

fn trusting(roots: RootCertStore) -> Arc<ClientConfig> {
    speaking_http1(builder(roots).with_no_client_auth())
}

fn speaking_http1(mut config: ClientConfig) -> Arc<ClientConfig> {
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Arc::new(config)
}

fn builder(roots: RootCertStore) -> rustls::ConfigBuilder<ClientConfig, rustls::client::WantsClientCert> {
    ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("the provider has what the default versions need")
        .with_root_certificates(roots)
}

fn system_roots() -> Result<RootCertStore, TlsError> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    let (added, _) = roots.add_parsable_certificates(found.certs);
    if added == 0 {
        return Err(TlsError::new(
            Path::new("the system's certificates"),
            "no CA certificate found; install ca-certificates",
        ));
    }
    Ok(roots)
}
