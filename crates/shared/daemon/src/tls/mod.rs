//! TLS for listeners: loads certificate, key and client CA from PEM files, and swaps them on reload without
//! affecting open connections. [`ClientFiles`] is for outgoing connections.
mod client;
mod configured;
mod own;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;
use http_fetch::pem;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};

pub use client::ClientFiles;
pub use configured::{ListenerTls, TlsKeys, key_pair};
pub(crate) use own::OwnVerifier;

/// What is wrong with the files, in one sentence that names the file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{file}: {reason}")]
pub struct TlsError {
    file: String,
    reason: String,
}

impl TlsError {
    fn new(file: &Path, reason: impl Into<String>) -> Self {
        Self { file: file.display().to_string(), reason: reason.into() }
    }

    /// The file at fault.
    pub fn file(&self) -> &str {
        &self.file
    }
}

/// Client certificate authentication (mutual TLS), with the path of the CA.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum ClientAuth {
    /// No certificate is requested.
    #[default]
    None,
    /// A certificate is requested but not required, and each route checks
    /// [`crate::http::TlsPeer::certificate`]. This lets probes reach the admin routes.
    Optional(PathBuf),
    /// Clients without one are rejected in the handshake.
    Required(PathBuf),
}

/// The PEM files of a TLS listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificate with its chain, PEM.
    pub certificate: PathBuf,
    /// Its private key, PEM.
    pub key: PathBuf,
    /// The CA of client certificates.
    pub client_auth: ClientAuth,
}

impl TlsFiles {
    /// Reads and checks the files.
    pub fn load(&self) -> Result<Arc<ServerConfig>, TlsError> {
        let chain = certificates(&self.certificate)?;
        let key = private_key(&self.key)?;
        let builder = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| TlsError::new(&self.certificate, error.to_string()))?;
        let builder = match &self.client_auth {
            ClientAuth::None => builder.with_no_client_auth(),
            ClientAuth::Optional(ca) | ClientAuth::Required(ca) => {
                let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots(ca)?), provider());
                let verifier = match &self.client_auth {
                    ClientAuth::Optional(_) => verifier.allow_unauthenticated(),
                    _ => verifier,
                };
                let verifier = verifier.build().map_err(|error| TlsError::new(ca, error.to_string()))?;
                builder.with_client_cert_verifier(verifier)
            }
        };
        let mut config = builder.with_single_cert(chain, key).map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => {
                let certificate = self.certificate.display();
                TlsError::new(&self.key, format!("is not the key of the certificate in {certificate}"))
            }
            error => TlsError::new(&self.certificate, error.to_string()),
        })?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Arc::new(config))
    }
}

/// A listener's current TLS configuration, which a reload can replace. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Tls {
    config: Arc<ArcSwap<ServerConfig>>,
}

impl Tls {
    /// Starts with this configuration.
    pub fn new(config: Arc<ServerConfig>) -> Self {
        Self { config: Arc::new(ArcSwap::new(config)) }
    }

    /// The configuration for the next handshake.
    pub fn current(&self) -> Arc<ServerConfig> {
        self.config.load_full()
    }

    /// Wraps a listener's configuration; `None` without TLS.
    pub fn of(configured: Option<&ListenerTls>) -> Option<Self> {
        configured.map(|tls| Self::new(tls.config.clone()))
    }

    /// Whether a reload can change `own` to what is configured now.
    ///
    /// # Errors
    /// If TLS would be turned on or off, which requires a restart.
    pub fn can_become(own: Option<&Self>, configured: Option<&ListenerTls>) -> Result<(), String> {
        if own.is_some() == configured.is_some() {
            return Ok(());
        }
        Err("a listener's certificate was added or removed: turning TLS on or off requires a restart"
            .to_owned())
    }

    /// Uses another configuration from the next handshake on.
    pub fn replace(&self, config: Arc<ServerConfig>) {
        self.config.store(config);
    }
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

fn read(file: &Path) -> Result<Vec<u8>, TlsError> {
    pem::read(file).map_err(|error| {
        let text = error.to_string();
        let reason = text.split(" (os error").next().unwrap_or(&text);
        TlsError::new(file, format!("cannot be read: {reason}"))
    })
}

fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(file)?).collect();
    match chain {
        Ok(chain) if chain.is_empty() => Err(TlsError::new(file, "contains no PEM certificate")),
        Ok(chain) => Ok(chain),
        Err(error) => Err(TlsError::new(file, format!("is not PEM: {error}"))),
    }
}

fn private_key(file: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    pem::private_key(&read(file)?).map_err(|what| TlsError::new(file, what))
}

fn roots(file: &Path) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(file)? {
        roots.add(certificate).map_err(|error| TlsError::new(file, error.to_string()))?;
    }
    Ok(roots)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_with_byte_order_marks_load() {
        let dir = testkit::TempDir::new();
        let pki = testkit::Pki::new(&dir);
        let marked = |files: &[&Path]| {
            files
                .iter()
                .map(|file| format!("\u{feff}{}", std::fs::read_to_string(file).unwrap()))
                .collect::<String>()
        };
        let (chain, key) = (marked(&[&pki.certificate, &pki.authority]), marked(&[&pki.key]));
        let authority = dir.write("marked-authority.pem", marked(&[&pki.authority]));
        let (certificate, key) = (dir.write("marked-chain.pem", chain), dir.write("marked-key.pem", key));
        assert_eq!(certificates(&certificate).unwrap().len(), 2, "the server's is not skipped");
        let client_auth = ClientAuth::Required(authority.clone());
        let identity = Some((certificate.clone(), key.clone()));
        TlsFiles { certificate, key, client_auth }.load().unwrap();
        ClientFiles { ca: Some(authority), identity }.load().unwrap();
    }
}
