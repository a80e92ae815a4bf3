//! Certificates for TLS tests, and a client that uses them.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::{WantsServerCert, WebPkiClientVerifier};
use rustls::{ClientConfig, ConfigBuilder, RootCertStore, ServerConfig, WantsVerifier};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::TempDir;
use crate::http::{Ask, Response};

/// A CA, a server certificate for `localhost` and 127.0.0.1, and a client certificate, with their keys.
pub struct Pki {
    /// The CA certificate, PEM.
    pub authority: PathBuf,
    /// The server's certificate, PEM.
    pub certificate: PathBuf,
    /// The server's key, PEM.
    pub key: PathBuf,
    /// The client's certificate, PEM.
    pub client_certificate: PathBuf,
    /// The client's key, PEM.
    pub client_key: PathBuf,
    issuer: Issuer<'static, KeyPair>,
    root: CertificateDer<'static>,
    client: (CertificateDer<'static>, PrivateKeyDer<'static>),
}

impl Pki {
    /// Generates the certificates and keys, and writes them to `dir`.
    pub fn new(dir: &TempDir) -> Self {
        let mut params = CertificateParams::new(Vec::new()).expect("no names are good names");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        // OpenSSL takes a certificate that has its issuer's name for a self-signed one.
        params.distinguished_name.push(rcgen::DnType::CommonName, "test authority");
        let key = KeyPair::generate().expect("a key");
        let root = params.self_signed(&key).expect("an authority signs itself");
        let issuer = Issuer::new(params, key);
        let (client, client_key) = signed(&issuer, &["client"]);
        let client_files =
            (dir.write("client.pem", client.pem()), dir.write("client-key.pem", client_key.serialize_pem()));
        let client_key = PrivateKeyDer::try_from(client_key.serialize_der()).expect("a key in DER");
        let pki = Self {
            authority: dir.write("authority.pem", root.pem()),
            certificate: dir.join("certificate.pem"),
            key: dir.join("key.pem"),
            client_certificate: client_files.0,
            client_key: client_files.1,
            issuer,
            root: root.der().clone(),
            client: (client.der().clone(), client_key),
        };
        pki.renew();
        pki
    }

    /// Replaces the server's certificate and key.
    pub fn renew(&self) {
        let (certificate, key) = signed(&self.issuer, &["localhost", "127.0.0.1"]);
        std::fs::write(&self.certificate, certificate.pem()).expect("the certificate is written");
        std::fs::write(&self.key, key.serialize_pem()).expect("the key is written");
    }

    /// A server configuration with a certificate for `names`, signed by this CA.
    pub fn server(&self, names: &[&str]) -> Arc<ServerConfig> {
        let builder = server_builder().with_no_client_auth();
        self.with_certificate(builder, params(names))
    }

    /// Like `server`, with a certificate that expired years ago.
    pub fn expired_server(&self, names: &[&str]) -> Arc<ServerConfig> {
        let mut params = params(names);
        params.not_before = rcgen::date_time_ymd(2001, 1, 1);
        params.not_after = rcgen::date_time_ymd(2002, 1, 1);
        self.with_certificate(server_builder().with_no_client_auth(), params)
    }

    /// Like `server`, with a certificate that is itself a CA (CA:TRUE).
    pub fn authority_server(&self, names: &[&str]) -> Arc<ServerConfig> {
        let mut params = params(names);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        self.with_certificate(server_builder().with_no_client_auth(), params)
    }

    /// Like `server`, but requires a client certificate from this CA.
    pub fn asking_server(&self, names: &[&str]) -> Arc<ServerConfig> {
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(self.roots()), provider());
        let verifier = verifier.build().expect("an authority to verify by");
        self.with_certificate(server_builder().with_client_cert_verifier(verifier), params(names))
    }

    fn with_certificate(
        &self,
        builder: ConfigBuilder<ServerConfig, WantsServerCert>,
        params: CertificateParams,
    ) -> Arc<ServerConfig> {
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("an authority signs");
        let key = PrivateKeyDer::try_from(key.serialize_der()).expect("a key in DER");
        Arc::new(builder.with_single_cert(vec![certificate.der().clone()], key).expect("a pair"))
    }

    fn roots(&self) -> RootCertStore {
        let mut roots = RootCertStore::empty();
        roots.add(self.root.clone()).expect("an authority is a root");
        roots
    }

    /// Sends a request over TLS, optionally with the client certificate. Returns the response and the
    /// server's certificate.
    ///
    /// # Errors
    /// The handshake or the request failed.
    pub async fn ask(
        &self,
        addr: SocketAddr,
        ask: Ask,
        with_certificate: bool,
    ) -> io::Result<(Response, CertificateDer<'static>)> {
        let mut connection = self.open(addr, false, with_certificate.then_some(self)).await?;
        Ok((connection.ask(ask).await?, connection.shown.clone()))
    }

    /// Sends an HTTP/2 request over a new TLS connection.
    ///
    /// # Errors
    /// The handshake or the request failed.
    pub async fn ask_http2(&self, addr: SocketAddr, ask: Ask) -> io::Result<Response> {
        self.open(addr, true, None).await?.ask(ask).await
    }

    /// Opens a reusable HTTP/1.1 or HTTP/2 connection over TLS. Presents the client certificate of `client`,
    /// if given, which may be another PKI.
    ///
    /// # Errors
    /// The connection or the handshake failed.
    pub async fn open(&self, addr: SocketAddr, http2: bool, client: Option<&Self>) -> io::Result<Secure> {
        let stream = TcpStream::connect(addr).await?;
        let stream = self.connect_as(stream, http2.then_some("h2"), client).await?;
        let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first).cloned();
        let shown = shown.ok_or_else(|| io::Error::other("the server showed no certificate"))?;
        let io = TokioIo::new(stream);
        let (sender, task) = if http2 {
            let executor = TokioExecutor::new();
            let made = hyper::client::conn::http2::handshake(executor, io).await;
            let (sender, connection) = made.map_err(io::Error::other)?;
            (Sender::Http2(sender), tokio::spawn(async { drop(connection.await) }))
        } else {
            let made = hyper::client::conn::http1::handshake(io).await;
            let (sender, connection) = made.map_err(io::Error::other)?;
            (Sender::Http1(sender), tokio::spawn(async { drop(connection.await) }))
        };
        Ok(Secure { shown, sender, task })
    }

    /// Performs a TLS handshake on `stream`, optionally offering an ALPN `protocol` and the client
    /// certificate.
    ///
    /// # Errors
    /// The handshake failed.
    pub async fn connect(
        &self,
        stream: TcpStream,
        protocol: Option<&str>,
        with_certificate: bool,
    ) -> io::Result<TlsStream<TcpStream>> {
        self.connect_as(stream, protocol, with_certificate.then_some(self)).await
    }

    async fn connect_as(
        &self,
        stream: TcpStream,
        protocol: Option<&str>,
        client: Option<&Self>,
    ) -> io::Result<TlsStream<TcpStream>> {
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_root_certificates(self.roots());
        let mut config = match client {
            Some(of) => {
                let (certificate, key) = (of.client.0.clone(), of.client.1.clone_key());
                config.with_client_auth_cert(vec![certificate], key).map_err(io::Error::other)?
            }
            None => config.with_no_client_auth(),
        };
        config.alpn_protocols = protocol.iter().map(|name| name.as_bytes().to_vec()).collect();
        let name = ServerName::try_from("localhost").expect("a good name");
        TlsConnector::from(Arc::new(config)).connect(name, stream).await
    }
}

/// An HTTP connection over TLS. Closed on drop.
pub struct Secure {
    /// The certificate that the server presented.
    pub shown: CertificateDer<'static>,
    sender: Sender,
    task: tokio::task::JoinHandle<()>,
}

enum Sender {
    Http1(hyper::client::conn::http1::SendRequest<Full<Bytes>>),
    Http2(hyper::client::conn::http2::SendRequest<Full<Bytes>>),
}

impl Secure {
    /// Sends a request and returns the response with a streaming body.
    ///
    /// # Errors
    /// No response arrived.
    pub async fn send(&mut self, ask: Ask) -> io::Result<http::Response<Incoming>> {
        let response = match &mut self.sender {
            Sender::Http1(sender) => {
                sender.ready().await.map_err(io::Error::other)?;
                sender.send_request(ask.into_request(false)).await
            }
            Sender::Http2(sender) => sender.send_request(ask.into_request(true)).await,
        };
        response.map_err(io::Error::other)
    }

    /// Sends a request and reads the whole response.
    ///
    /// # Errors
    /// No complete response arrived.
    pub async fn ask(&mut self, ask: Ask) -> io::Result<Response> {
        let response = self.send(ask).await?;
        read_whole(response).await
    }
}

impl Drop for Secure {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

fn server_builder() -> ConfigBuilder<ServerConfig, WantsVerifier> {
    let builder = ServerConfig::builder_with_provider(provider());
    builder.with_safe_default_protocol_versions().expect("the provider has the usual versions")
}

async fn read_whole(response: http::Response<Incoming>) -> io::Result<Response> {
    let (head, body) = response.into_parts();
    let body = body.collect().await.map_err(io::Error::other)?.to_bytes().to_vec();
    let text = |value: &http::HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
    let headers = head.headers.iter().map(|(name, value)| (name.to_string(), text(value))).collect();
    Ok(Response { status: head.status.as_u16(), headers, body })
}

fn params(names: &[&str]) -> CertificateParams {
    CertificateParams::new(names.iter().map(ToString::to_string).collect::<Vec<_>>()).expect("good names")
}

fn signed(issuer: &Issuer<'_, KeyPair>, names: &[&str]) -> (rcgen::Certificate, KeyPair) {
    let key = KeyPair::generate().expect("a key");
    (params(names).signed_by(&key, issuer).expect("an authority signs"), key)
}

impl Ask {
    /// With HTTP/2 the URI names the host; otherwise `Host` does.
    fn into_request(self, http2: bool) -> http::Request<Full<Bytes>> {
        let origin = if http2 { "https://localhost" } else { "" };
        let uri = format!("{origin}{}", self.target);
        let mut request = http::Request::builder().method(self.method.as_str()).uri(uri);
        if !http2 && !self.headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("host")) {
            request = request.header("Host", "localhost");
        }
        for (name, value) in self.headers {
            request = request.header(name, value);
        }
        request.body(Full::new(self.body.into())).expect("a good request")
    }
}
