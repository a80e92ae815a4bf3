//! Checks the certificate of our own daemon, which need not name the address that is dialled.
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, SignatureScheme};

use super::{certificates, provider};

/// Accepts a certificate whose key the server holds.
#[derive(Debug)]
pub(crate) struct OwnVerifier {
    pinned: Option<CertificateDer<'static>>,
    has_refused: AtomicBool,
    provider: Arc<CryptoProvider>,
}

impl OwnVerifier {
    /// With `pinned`, the daemon must present the certificate in that file. Without it any certificate is accepted, so
    /// send no secret: that suits a probe, which must pass while the file has been replaced and the daemon has not
    /// reloaded yet.
    pub(crate) fn new(pinned: Option<&Path>) -> anyhow::Result<Arc<Self>> {
        let first_in = |file| anyhow::Ok(certificates(file)?.swap_remove(0));
        let pinned = pinned.map(first_in).transpose()?;
        Ok(Arc::new(Self { pinned, has_refused: AtomicBool::new(false), provider: provider() }))
    }

    pub(crate) fn client_config(self: &Arc<Self>) -> Result<ClientConfig, rustls::Error> {
        let builder =
            ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
        Ok(builder.dangerous().with_custom_certificate_verifier(self.clone()).with_no_client_auth())
    }

    /// Whether a server has presented another certificate than the pinned one.
    pub(crate) fn has_refused(&self) -> bool {
        self.has_refused.load(Relaxed)
    }
}

impl ServerCertVerifier for OwnVerifier {
    fn verify_server_cert(
        &self,
        presented: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.pinned.as_ref().is_some_and(|pinned| pinned != presented) {
            self.has_refused.store(true, Relaxed);
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, certificate, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, certificate, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
