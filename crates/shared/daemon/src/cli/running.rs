//! Calls the running daemon's API, which is located through the settings that it was started with.
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{Request, StatusCode};
/// The daemon's response.
pub use http_fetch::Response as Answer;
use http_fetch::{Fetch, FetchError, Limits};

use crate::error::Failure;
use crate::settings::{Address, Api, Key, Loaded, Program, Values};
use crate::tls::OwnVerifier;

const TIMEOUT: Duration = Duration::from_secs(5);
const TLS_ADVICE: &str = "if it expects TLS, write its address with https://, or give this command the daemon's TLS \
                          settings; if it wants a client certificate, use curl with --cert";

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
        let Answer { status, body, .. } = self.ask("GET", "/version", None)?;
        let version: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
        if status == StatusCode::OK && version["name"] == program.name {
            return Ok(self);
        }

        let advice = if status.is_success() { "another program listens there" } else { TLS_ADVICE };
        Err(Failure::running(format!(
            "{} does not respond as the API of {} ({status}): check the address; {advice}",
            self.address, program.name
        )))
    }

    fn configured(program: &Program, values: &Values) -> Result<Self, Failure> {
        let (address, certificates) = match program.api {
            Api::None => return Err(Failure::usage(format!("{} has no API to query", program.name))),
            Api::Address { address: key, certificates } => {
                let unset = || Failure::usage(format!("'{key}' is not set, so there is no API to query"));
                (values.opt_address(Key::unchecked(key)).ok_or_else(unset)?, certificates)
            }
            Api::HostPort { host, port, certificates } => (
                Address::new(&values.text(Key::unchecked(host)), values.integer(Key::unchecked(port))),
                certificates,
            ),
        };
        let certificate = certificates.iter().find_map(|key| values.opt_path(Key::unchecked(key)));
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
        let pinned = self.certificate.as_deref().filter(|_| self.is_pinned || call.token.is_some());
        if self.has_tls && call.token.is_some() && pinned.is_none() {
            return Err(Failure::running(format!(
                "the certificate of {} is not trusted, so no token is sent there: name its certificate with --tls-cert",
                self.address
            )));
        }

        let cannot_call = |error| Failure::running(format!("cannot call {}: {error:#}", self.address));
        let verifier = OwnVerifier::new(pinned).map_err(cannot_call)?;
        let send = || {
            let limits = Limits { connect: TIMEOUT, ..Limits::default() };
            let fetch = Fetch::with_tls_config(verifier.client_config()?, limits);
            anyhow::Ok(
                threads::local_runtime()?.block_on(fetch.send(self.request(call)?, TIMEOUT + call.wait)),
            )
        };

        let answer = send().map_err(cannot_call)?;
        answer.map_err(|error| self.explain(&error, pinned.filter(|_| verifier.has_refused())))
    }

    fn request(&self, call: &ApiRequest<'_>) -> http::Result<Request<Bytes>> {
        let scheme = if self.has_tls { "https" } else { "http" };
        let url = format!("{scheme}://{}{}", authority(&self.address), call.path);

        let mut request = Request::builder().method(call.method).uri(url);
        if let Some(token) = call.token {
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        request.body(Bytes::copy_from_slice(call.body))
    }

    /// `unmatched` is the file of the pinned certificate, if the server has presented another.
    fn explain(&self, error: &FetchError, unmatched: Option<&Path>) -> Failure {
        let address = &self.address;
        Failure::running(match (unmatched, error) {
            (Some(file), _) => format!(
                "the certificate of {address} is not the one in {}, so the token was not sent. Check the address; if \
                 you replaced that file, reload the daemon first",
                file.display()
            ),
            (None, FetchError::Broken { .. }) => {
                format!("{address} does not respond ({error}): {TLS_ADVICE}")
            }
            (None, _) => format!("{address} does not respond: {error}"),
        })
    }
}

/// A daemon on the wildcard address is reached over loopback.
fn authority(address: &Address) -> String {
    let host = address.host().unwrap_or("0.0.0.0");
    let ip: IpAddr = match host.parse() {
        Ok(IpAddr::V4(Ipv4Addr::UNSPECIFIED)) => Ipv4Addr::LOCALHOST.into(),
        Ok(IpAddr::V6(Ipv6Addr::UNSPECIFIED)) => Ipv6Addr::LOCALHOST.into(),
        Ok(ip) => ip,
        Err(_) => return format!("{host}:{}", address.port()),
    };
    SocketAddr::new(ip, address.port()).to_string()
}
