//! The network, and both ends of the installer's protocol on it.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, anyhow};
use firewall::{Admission, Judgement};
use floating_address::{FloatingAddress, Presence};
use parking_lot::Mutex;
use secret_tls::{ConnectError, SharedKeys};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use service_needs::LARGEST_SINGLE_FILE;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::host::{JoinServer, MOMENT, Network};
use crate::offer::protocol::{NoResponse, OTHER_VERSION, Request};
use crate::offer::token::Token;
use crate::settings::Settings;

/// An address for documentation, which only the default route covers.
const ANYWHERE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Describing a service reads its whole directory tree.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
const LONGEST_REQUEST: u64 = 4 << 20;
/// Base64 makes a file a third longer.
const LONGEST_RESPONSE: u64 = LARGEST_SINGLE_FILE / 3 * 4 + LONGEST_REQUEST;
const MOST_CONNECTIONS: usize = 64;

pub(super) struct Tcp {
    runtime: Handle,
    keys: LastKeys,
}

/// The keys of the last token. Deriving them is slow on purpose, so a stranger must not cause that.
#[derive(Default)]
struct LastKeys(Mutex<Option<(Token, SharedKeys)>>);

impl LastKeys {
    fn of(&self, token: &Token) -> anyhow::Result<SharedKeys> {
        let mut last = self.0.lock();
        if let Some((_, keys)) = last.as_ref().filter(|(known, _)| known == token) {
            return Ok(keys.clone());
        }

        let keys = token.keys()?;
        *last = Some((token.clone(), keys.clone()));
        Ok(keys)
    }
}

impl Tcp {
    pub(super) fn new(runtime: Handle) -> Self {
        Self { runtime, keys: LastKeys::default() }
    }
}

impl Network for Tcp {
    fn address_towards(&self, other: Option<IpAddr>) -> anyhow::Result<IpAddr> {
        let other = other.unwrap_or(ANYWHERE);
        let socket = UdpSocket::bind(if other.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
        socket.connect((other, 1)).context("cannot tell this machine's address: name it with --address")?;
        Ok(socket.local_addr()?.ip())
    }

    fn can_listen(&self, address: SocketAddr) -> bool {
        std::net::TcpListener::bind(address).is_ok()
    }

    fn connects(&self, address: SocketAddr) -> bool {
        std::net::TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok()
    }

    fn check_link(&self, address: FloatingAddress) -> anyhow::Result<()> {
        Ok(address.check_link()?)
    }

    fn presence_of(&self, address: FloatingAddress) -> anyhow::Result<Presence> {
        address.presence().with_context(|| format!("cannot find out whether this machine has {address}"))
    }

    fn holder_of(&self, address: FloatingAddress) -> anyhow::Result<Option<String>> {
        address.other_holder().with_context(|| format!("cannot find out whether {address} is free"))
    }

    fn judge_firewall(&self, settings: &Settings, model: Option<&Admission>) -> anyhow::Result<Judgement> {
        super::firewall::judge(settings, model)
    }

    fn ask(&self, token: &Token, request: &Request) -> anyhow::Result<Value> {
        self.runtime.block_on(ask(token, &self.keys.of(token)?, request))
    }

    fn serve(&self, address: SocketAddr, server: Arc<dyn JoinServer>) -> anyhow::Result<()> {
        let listener = self.runtime.block_on(TcpListener::bind(address));
        self.runtime
            .spawn(accept_all(listener.with_context(|| format!("cannot listen on {address}"))?, server));
        Ok(())
    }
}

async fn ask(token: &Token, keys: &SharedKeys, request: &Request) -> anyhow::Result<Value> {
    let connect =
        async { keys.connect(TcpStream::connect(token.address).await.map_err(ConnectError::Io)?).await };
    let connected =
        timeout(HANDSHAKE_TIMEOUT, connect).await.unwrap_or_else(|late| Err(ConnectError::Io(late.into())));
    let mut stream = connected.map_err(|error| explain(token, error))?;

    let exchange = async {
        send(&mut stream, request).await?;
        timeout(RESPONSE_TIMEOUT, receive::<Result<Value, String>>(&mut stream, LONGEST_RESPONSE)).await?
    };
    let response = exchange.await.context(NoResponse(format!("{} does not respond", token.address.ip())))?;
    response.map_err(anyhow::Error::msg)
}

fn explain(token: &Token, error: ConnectError) -> anyhow::Error {
    let address = token.address;
    let advice = "get a new one with `standby-runner token`";
    match error {
        _ if token.has_expired(SystemTime::now()) => anyhow!("the token has expired: {advice}"),
        ConnectError::OtherSecret => {
            anyhow!("{} has another token now: use that one, or {advice}", address.ip())
        }
        ConnectError::OtherProtocol(how) => anyhow!("another program listens on {address} ({how}): {advice}"),
        ConnectError::Io(error) => anyhow::Error::new(NoResponse(format!(
            "cannot reach {address} ({error}): check that the machine is up, and that no firewall closes that port; \
             the port also closes when the token is revoked; behind a NAT, a backup needs a token from `standby-runner token \
             --public-address IP`"
        ))),
    }
}

async fn accept_all(listener: TcpListener, server: Arc<dyn JoinServer>) {
    let connections = Arc::new(Semaphore::new(MOST_CONNECTIONS));
    let keys = Arc::new(LastKeys::default());

    while let Ok(permit) = connections.clone().acquire_owned().await {
        let Ok((socket, from)) = listener.accept().await else {
            sleep(MOMENT).await;
            continue;
        };

        let served = respond(socket, keys.clone(), server.clone());
        tokio::spawn(async move {
            if let Err(error) = served.await {
                tracing::debug!(%from, %error, "a connection has failed");
            }
            drop(permit);
        });
    }
}

async fn respond(socket: TcpStream, keys: Arc<LastKeys>, server: Arc<dyn JoinServer>) -> anyhow::Result<()> {
    // The command `token` may have replaced it since the last connection.
    let token = server.token()?;
    let keys = keys.of(&token)?;
    let source = socket.peer_addr()?.ip();
    let mut stream = timeout(HANDSHAKE_TIMEOUT, keys.accept(socket)).await??;
    let request = timeout(HANDSHAKE_TIMEOUT, receive(&mut stream, LONGEST_REQUEST)).await??;

    let response = threads::blocking(move || server.respond(&token, source, &Request::read(request)?)).await;
    timeout(RESPONSE_TIMEOUT, send(&mut stream, &response.map_err(|error| format!("{error:#}")))).await?
}

async fn send(stream: &mut (impl AsyncWrite + Unpin), message: &impl Serialize) -> anyhow::Result<()> {
    stream.write_all(format!("{}\n", serde_json::to_string(message)?).as_bytes()).await?;
    Ok(stream.flush().await?)
}

async fn receive<T: DeserializeOwned>(
    stream: &mut (impl AsyncRead + Unpin),
    longest: u64,
) -> anyhow::Result<T> {
    let mut line = String::new();
    BufReader::new(stream.take(longest)).read_line(&mut line).await?;
    serde_json::from_str(&line).context(OTHER_VERSION)
}
