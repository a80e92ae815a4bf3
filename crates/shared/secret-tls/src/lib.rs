//! TLS 1.3 from one shared secret.
//!
//! Both ends derive the same Ed25519 key from the secret. They present it as a raw public key (RFC 7250) and accept no
//! other, so there are no certificates to issue or to expire.

#![forbid(unsafe_code)]

use std::io;
use std::sync::Arc;

use anyhow::{Context, anyhow};
use argon2::{Algorithm, Argon2, Params, Version};
use rustls::client::AlwaysResolvesClientRawPublicKeys;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::AlwaysResolvesServerRawPublicKeys;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme,
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};
pub use tokio_rustls::{client, server};

/// A PKCS #8 document of an Ed25519 key, up to its seed (RFC 8410).
const PKCS8: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// Why a connection was not made.
#[derive(Debug)]
pub enum ConnectError {
    /// The server has another secret.
    OtherSecret,
    /// The server does not speak this kind of TLS, as this error shows.
    OtherProtocol(Error),
    /// The connection has failed.
    Io(io::Error),
}

/// Both ends of connections between those who know a secret.
#[derive(Clone)]
pub struct SharedKeys {
    connector: TlsConnector,
    acceptor: TlsAcceptor,
    known: Arc<Known>,
}

impl SharedKeys {
    /// The first secret is used, and all are accepted. `salt` names the purpose, and has eight bytes or more.
    ///
    /// # Errors
    /// If there is no secret.
    pub fn derive(secrets: &[String], salt: &str) -> anyhow::Result<Self> {
        let keys = secrets.iter().map(|secret| derive(secret, salt)).collect::<Result<Vec<_>, _>>()?;
        let own = keys.first().context("there is no secret")?.clone();
        let provider = Arc::new(aws_lc_rs::default_provider());
        // The first use gathers entropy, which on a busy machine takes longer than a handshake may.
        provider.secure_random.fill(&mut [0]).map_err(Error::from)?;
        let known = Arc::new(Known { keys, algorithms: provider.signature_verification_algorithms });
        let client = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(known.clone())
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(own.clone())));
        let mut server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(known.clone())
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(own)));
        server.send_tls13_tickets = 0;
        Ok(Self { connector: Arc::new(client).into(), acceptor: Arc::new(server).into(), known })
    }

    /// Signs a message with each secret, in the order of the secrets. Ed25519 is deterministic, so a signature is
    /// verified by making it again.
    pub fn signatures(&self, message: &[u8]) -> impl Iterator<Item = Vec<u8>> {
        // What TLS signs begins with spaces, so no signature can serve for both.
        let message = [b"secret-tls message\0", message].concat();
        self.known.keys.iter().map(move |key| {
            let signer =
                key.key.choose_scheme(&[SignatureScheme::ED25519]).expect("each key is of that scheme");
            signer.sign(&message).expect("Ed25519 signs any message")
        })
    }

    /// For a client that makes its handshakes itself. The server's name does not matter.
    pub fn client_config(&self) -> Arc<ClientConfig> {
        self.connector.config().clone()
    }

    /// For a server that makes its handshakes itself.
    pub fn server_config(&self) -> Arc<ServerConfig> {
        self.acceptor.config().clone()
    }

    /// The client's handshake.
    ///
    /// # Errors
    /// [`ConnectError`]
    pub async fn connect(&self, socket: TcpStream) -> Result<client::TlsStream<TcpStream>, ConnectError> {
        let server = socket.set_nodelay(true).and_then(|()| socket.peer_addr()).map_err(ConnectError::Io)?;
        self.connector.connect(ServerName::from(server.ip()), socket).await.map_err(|error| {
            match error.downcast() {
                Ok(Error::InvalidCertificate(_)) => ConnectError::OtherSecret,
                Ok(other) => ConnectError::OtherProtocol(other),
                Err(error) => ConnectError::Io(error),
            }
        })
    }

    /// The server's handshake.
    ///
    /// # Errors
    /// Also if the client has another secret.
    pub async fn accept(&self, socket: TcpStream) -> io::Result<server::TlsStream<TcpStream>> {
        socket.set_nodelay(true)?;
        self.acceptor.accept(socket).await
    }
}

/// Anyone who connects sees the public key and can test guesses against it, so each guess is made dear.
fn derive(secret: &str, salt: &str) -> anyhow::Result<Arc<CertifiedKey>> {
    let mut seed = [0; 32];
    Params::new(7 << 10, 5, 1, None)
        .map(|cost| Argon2::new(Algorithm::Argon2id, Version::V0x13, cost))
        .and_then(|argon| argon.hash_password_into(secret.as_bytes(), salt.as_bytes(), &mut seed))
        .map_err(|error| anyhow!("cannot derive a key from the secret: {error}"))?;
    let key = aws_lc_rs::sign::any_eddsa_type(&[PKCS8, &seed].concat().into())?;
    let public = key.public_key().context("the key has no public part")?.to_vec();
    Ok(Arc::new(CertifiedKey::new(vec![public.into()], key)))
}

#[derive(Debug)]
struct Known {
    keys: Vec<Arc<CertifiedKey>>,
    algorithms: WebPkiSupportedAlgorithms,
}

type Key<'a> = CertificateDer<'a>;
type Signed = Result<HandshakeSignatureValid, Error>;

impl Known {
    fn check(&self, key: &Key<'_>) -> Result<(), Error> {
        let is_known = self.keys.iter().any(|known| known.cert[0] == *key);
        is_known.then_some(()).ok_or(CertificateError::UnknownIssuer.into())
    }
}

/// The methods that rustls asks of both verifiers.
macro_rules! signatures {
    () => {
        fn verify_tls12_signature(&self, _: &[u8], _: &Key<'_>, _: &DigitallySignedStruct) -> Signed {
            Err(rustls::PeerIncompatible::Tls12NotOffered.into())
        }

        fn verify_tls13_signature(&self, text: &[u8], key: &Key<'_>, by: &DigitallySignedStruct) -> Signed {
            verify_tls13_signature_with_raw_key(text, &key.as_ref().into(), by, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for Known {
    signatures!();

    fn verify_server_cert(
        &self,
        key: &Key<'_>,
        _: &[Key<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(key).map(|()| ServerCertVerified::assertion())
    }
}

impl ClientCertVerifier for Known {
    signatures!();

    fn verify_client_cert(
        &self,
        key: &Key<'_>,
        _: &[Key<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(key).map(|()| ClientCertVerified::assertion())
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }
}
