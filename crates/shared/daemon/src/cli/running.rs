//! A minimal HTTP client for the running daemon's API, located through the settings it was started with.
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, ToSocketAddrs};
use std::path::PathBuf;
use std::time::Duration;

use crate::error::Failure;
use crate::settings::{Address, Api, Key, Loaded, Program, Values};

const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum response size in bytes. The largest has the replies of a whole cluster.
const MOST: u64 = 64 << 20;
/// The first byte of a TLS alert, which is how a TLS server answers plain HTTP.
const TLS_ALERT: char = '\x15';

/// The daemon's response.
#[derive(Debug)]
pub struct Answer {
    /// The status code, such as `200`. If the response is not HTTP, its second word.
    pub status: String,
    /// The body.
    pub body: String,
}

/// Sends `METHOD /path` without a body to the daemon that runs with these settings. `token` is the bearer
/// token. It is sent only to a server that has named itself as this daemon and, over TLS, presents the
/// configured certificate.
///
/// # Errors
/// If these settings configure no API, the daemon does not respond, or another program does.
pub fn ask_running(
    loaded: &Loaded,
    method: &str,
    path: &str,
    token: Option<&str>,
) -> Result<Answer, Failure> {
    call_running(loaded, &ApiRequest { method, path, token, ..ApiRequest::default() })
}

/// A request to the running daemon.
#[derive(Clone, Copy, Debug, Default)]
pub struct ApiRequest<'a> {
    /// Such as `POST`.
    pub method: &'a str,
    /// With its query.
    pub path: &'a str,
    /// The bearer token.
    pub token: Option<&'a str>,
    /// May be empty.
    pub body: &'a [u8],
    /// How much longer than usual the response may take.
    pub wait: Duration,
}

/// Like [`ask_running`], for a request that has a body or takes long.
///
/// # Errors
/// The same as there.
pub fn call_running(loaded: &Loaded, call: &ApiRequest<'_>) -> Result<Answer, Failure> {
    let mut api = OwnApi::configured(loaded.program(), loaded.values())?;
    // From the first request on, so that the error names the certificate whatever that server would have said.
    api.is_pinned = call.token.is_some() && api.certificate.is_some();

    api.identify(loaded.program())?.call(call)
}

/// Where the daemon serves its API.
pub(super) struct OwnApi {
    pub(super) address: Address,
    /// The certificate file, if the API uses TLS.
    certificate: Option<PathBuf>,
    /// It uses TLS, because that file is given or the address is an `https://` URL.
    has_tls: bool,
    /// The server must present the certificate in that file.
    is_pinned: bool,
}

impl OwnApi {
    /// Locates the API by the settings, and checks that this program answers there.
    pub(super) fn find(program: &Program, values: &Values) -> Result<Self, Failure> {
        Self::configured(program, values)?.identify(program)
    }

    /// Checks that this program answers at the address.
    fn identify(self, program: &Program) -> Result<Self, Failure> {
        let Answer { status, body } = self.ask("GET", "/version", None)?;
        let version: serde_json::Value = serde_json::from_str(&body).unwrap_or_default();
        if status == "200" && version["name"] == program.name {
            return Ok(self);
        }
        // What a server or a proxy before it says to plain HTTP on a port for TLS, or to a client that it does not trust.
        let why = match body.to_lowercase() {
            body if status != "200" && body.contains("certificate") => {
                "it does not trust this client's certificate, or lacks one; use curl with --cert"
            }
            body if status == "400" && body.contains("https") => {
                "it expects TLS; run this command with its TLS settings"
            }
            _ => "another program listens there; check the address",
        };
        Err(Failure::running(format!(
            "{} does not respond as the API of {}: {why}",
            self.address, program.name
        )))
    }

    fn configured(program: &Program, values: &Values) -> Result<Self, Failure> {
        let (address, certificates) = match program.api {
            Api::None => return Err(Failure::usage(format!("{} has no API to query", program.name))),
            Api::Address { address: key, certificates } => {
                let unset = || Failure::usage(format!("'{key}' is not set, so there is no API to query"));
                (values.opt_address(Key(key)).ok_or_else(unset)?, certificates)
            }
            Api::HostPort { host, port, certificates } => {
                (Address::new(&values.text(Key(host)), values.integer(Key(port))), certificates)
            }
        };
        let certificate = certificates.iter().find_map(|key| values.opt_path(Key(key)));
        Ok(Self {
            has_tls: certificate.is_some() || address.is_https(),
            is_pinned: false,
            address,
            certificate,
        })
    }

    pub(super) fn ask(&self, method: &str, path: &str, token: Option<&str>) -> Result<Answer, Failure> {
        self.call(&ApiRequest { method, path, token, ..ApiRequest::default() })
    }

    fn call(&self, call: &ApiRequest<'_>) -> Result<Answer, Failure> {
        let ApiRequest { method, path, token, body, wait } = *call;
        let address = &self.address;
        let silent = |error| Failure::running(format!("{address} does not respond: {error}"));
        let authorization =
            token.map(|token| format!("Authorization: Bearer {token}\r\n")).unwrap_or_default();
        let length =
            if body.is_empty() { String::new() } else { format!("Content-Length: {}\r\n", body.len()) };
        let head = format!("{method} {path} HTTP/1.0\r\nHost: {address}\r\n{authorization}{length}\r\n");
        let request = [head.as_bytes(), body].concat();

        let stream = connect(address, TIMEOUT + wait).map_err(silent)?;
        let text = match self.certificate.as_deref() {
            _ if !self.has_tls => send_and_read(stream, &request),
            None if token.is_some() => {
                let advice = "so no token is sent there: name its certificate with --tls-cert";
                return Err(Failure::running(format!(
                    "the certificate of {address} is not trusted, {advice}"
                )));
            }
            file => {
                let stream =
                    crate::tls::connect_to_own(stream, file.filter(|_| self.is_pinned || token.is_some()))
                        .map_err(|error| {
                            Failure::running(format!("no TLS connection to {address}: {error}"))
                        })?;
                send_and_read(stream, &request)
            }
        };
        let text = text.map_err(silent)?;
        if text.starts_with(TLS_ALERT) {
            let advice = "write its address with https://, or give this command the daemon's TLS settings";
            return Err(Failure::running(format!("{address} expects TLS: {advice}")));
        }
        Ok(Answer::parse(&text))
    }
}

impl Answer {
    pub(super) fn parse(text: &str) -> Self {
        let status = text.split_whitespace().nth(1).unwrap_or("");
        let body = text.split_once("\r\n\r\n").map_or("", |(_, body)| body);
        Self { status: status.to_owned(), body: body.to_owned() }
    }
}

/// Connects to the first address that accepts. A daemon on the wildcard address is reached over loopback.
fn connect(address: &Address, read_timeout: Duration) -> std::io::Result<TcpStream> {
    let candidates: Vec<SocketAddr> = match address.host() {
        None => vec![(Ipv4Addr::LOCALHOST, address.port()).into()],
        Some(host) => (host, address.port()).to_socket_addrs()?.map(reachable).collect(),
    };
    let mut last = std::io::Error::other("the host name resolves to no address");
    for candidate in candidates {
        match TcpStream::connect_timeout(&candidate, TIMEOUT) {
            Ok(stream) => {
                stream.set_read_timeout(Some(read_timeout))?;
                stream.set_write_timeout(Some(TIMEOUT))?;
                return Ok(stream);
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn reachable(mut address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        let loopback = match address.ip() {
            IpAddr::V4(_) => IpAddr::from(Ipv4Addr::LOCALHOST),
            IpAddr::V6(_) => IpAddr::from(std::net::Ipv6Addr::LOCALHOST),
        };
        address.set_ip(loopback);
    }
    address
}

fn send_and_read(mut stream: impl Read + Write, request: &[u8]) -> std::io::Result<String> {
    stream.write_all(request)?;
    stream.flush()?;
    let mut answer = Vec::new();
    match stream.take(MOST).read_to_end(&mut answer) {
        // TLS peers may close without `close_notify`. Only a missing response is an error.
        Err(error) if answer.is_empty() => Err(error),
        _ => Ok(String::from_utf8_lossy(&answer).into_owned()),
    }
}
