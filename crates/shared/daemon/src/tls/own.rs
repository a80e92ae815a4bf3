//! A TLS client for querying our own daemon, whose certificate need not name the address that is dialled.
use std::io;
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};

use super::{certificates, provider};

/// Opens a TLS connection to our own daemon. With `pinned`, the daemon must present the certificate in that
/// file. Without it any certificate is accepted, so send no secret: that suits a probe, which must pass while
/// the file has been replaced and the daemon has not reloaded yet.
pub(crate) fn connect_to_own(
    mut stream: TcpStream,
    pinned: Option<&Path>,
) -> Result<rustls::StreamOwned<rustls::ClientConnection, TcpStream>, String> {
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Any(provider())))
        .with_no_client_auth();
    let name = ServerName::from(io_peer(&stream).map_err(|error| error.to_string())?);
    let mut session =
        rustls::ClientConnection::new(Arc::new(config), name).map_err(|error| error.to_string())?;
    while session.is_handshaking() {
        session.complete_io(&mut stream).map_err(|error| handshake_failure(&error))?;
    }
    if let Some(file) = pinned {
        let chain = certificates(file).map_err(|error| error.to_string())?;
        if session.peer_certificates().and_then(<[_]>::first) != chain.first() {
            return Err(format!(
                "its certificate is not the one in {}, so the token was not sent. Check the address; if you \
                 replaced that file, reload the daemon first",
                file.display()
            ));
        }
    }
    Ok(rustls::StreamOwned::new(session, stream))
}

fn handshake_failure(error: &io::Error) -> String {
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType)) => {
            "it does not use TLS, so run this command without https:// and without the TLS settings"
                .to_owned()
        }
        _ => error.to_string(),
    }
}

fn io_peer(stream: &TcpStream) -> io::Result<std::net::IpAddr> {
    Ok(stream.peer_addr()?.ip())
}

/// Accepts any certificate whose key the server holds.
#[derive(Debug)]
struct Any(Arc<CryptoProvider>);

impl ServerCertVerifier for Any {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, certificate, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, certificate, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
