//! Connections between machines: HTTP/2 in TLS, with one stream for each call.

mod batching;
mod compression;
mod keys;
mod stream;

use std::io;
use std::time::Duration;

use bytes::Bytes;
use daemon::release::{self, Release};
use h2::client::SendRequest;
use http::{HeaderMap, Request, Response, StatusCode};
use serde::de::DeserializeOwned;
use socket2::SockRef;
use standby::SILENCE;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::protocol::{Call, PATH, RELEASE};
use batching::Batched;
pub(crate) use keys::{Keys, OtherSecret};
pub(crate) use stream::{Receiver, Refused, Sender, Stream};

const HANDSHAKE: Duration = Duration::from_secs(2);
const PING_EVERY: Duration = Duration::from_secs(1);
const PING_TIMEOUT: Duration = Duration::from_secs(5);
/// What one stream may have on its way. The connection's window is unlimited, so that a client that does not
/// read holds up no other.
const WINDOW: u32 = 256 << 10;
const MIRROR_WINDOW: u32 = 4 << 20;
/// Pings queue behind the data, and on a slow link more than this would make them late.
const BACKUP_WINDOW: u32 = 512 << 10;
const UNLIMITED: u32 = i32::MAX as u32;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Purpose {
    Calls,
    Backup,
    Following,
}

/// A connection to another machine. It ends with its last clone and stream, or when the other is silent.
#[derive(Clone)]
pub(crate) struct Peer(SendRequest<Bytes>);

impl Peer {
    pub(crate) async fn connect(keys: &Keys, address: &str, purpose: Purpose) -> io::Result<Self> {
        let window = match purpose {
            Purpose::Calls => WINDOW,
            Purpose::Backup => BACKUP_WINDOW,
            Purpose::Following => MIRROR_WINDOW,
        };
        let (requests, mut connection, socket) = within(HANDSHAKE, async {
            let socket = TcpStream::connect(address).await?;
            // Once heartbeats have not arrived for this long, the primary has given the connection up.
            SockRef::from(&socket)
                .set_tcp_user_timeout((purpose == Purpose::Following).then_some(SILENCE))?;
            let socket = Batched::new(keys.connect(socket).await?);

            let mut http = h2::client::Builder::new();
            http.initial_window_size(window).initial_connection_window_size(UNLIMITED).max_frame_size(WINDOW);
            http.max_local_error_reset_streams(None);
            let (requests, connection) = http.handshake(socket.clone()).await.map_err(stream::broken)?;
            Ok((requests, connection, socket))
        })
        .await?;

        let silent = until_silent(connection.ping_pong());
        tokio::spawn(async move {
            tokio::select! {
                _ = socket.drive(connection) => {}
                () = silent => {}
            }
        });
        Ok(Self(requests))
    }

    pub(crate) async fn is_open(&self) -> bool {
        self.0.clone().ready().await.is_ok()
    }

    /// Returns the answer, and the stream for what follows it.
    pub(crate) async fn call<T: DeserializeOwned>(&self, call: &Call) -> io::Result<(T, Stream)> {
        let request =
            Request::post(format!("https://standby{PATH}")).header(RELEASE, release::own().to_string());
        let request = request.body(()).map_err(io::Error::other)?;
        let mut requests = self.0.clone().ready().await.map_err(stream::broken)?;
        let (response, body) = requests.send_request(request, false).map_err(stream::broken)?;
        let mut sender = Sender::new(body);
        sender.json(call).await?;
        let response = response.await.map_err(stream::broken)?;
        if response.status() != StatusCode::OK {
            return Err(io::Error::other(
                "it speaks another version of the protocol: run the same version everywhere",
            ));
        }
        let release = told_release(response.headers());
        let mut receiver = Receiver::new(response.into_body(), release);
        Ok((receiver.answer().await?, Stream { sender, receiver }))
    }
}

/// A connection from a machine that has proved to know the secret.
pub(crate) struct Incoming {
    connection: h2::server::Connection<AcceptedSocket, Bytes>,
    socket: AcceptedSocket,
}

type AcceptedSocket = Batched<secret_tls::server::TlsStream<TcpStream>>;

impl Incoming {
    pub(crate) async fn accept(keys: &Keys, socket: TcpStream) -> io::Result<Self> {
        let mut http = h2::server::Builder::new();
        http.initial_window_size(WINDOW).initial_connection_window_size(UNLIMITED).max_frame_size(WINDOW);
        // Resets are those of clients that hang up, and must not end the connection that all others share.
        http.max_pending_accept_reset_streams(usize::MAX).max_local_error_reset_streams(None);
        within(HANDSHAKE, async {
            let socket = Batched::new(keys.accept(socket).await?);
            let connection = socket.drive(http.handshake(socket.clone())).await?.map_err(stream::broken)?;
            Ok(Self { connection, socket })
        })
        .await
    }

    /// Passes each call's stream to `start`, until the connection ends.
    pub(crate) async fn serve(mut self, start: impl Fn(Stream)) {
        let silent = until_silent(self.connection.ping_pong());
        let accepting = async {
            while let Some(Ok((request, mut respond))) = self.connection.accept().await {
                let is_known = request.uri().path() == PATH;
                let status = if is_known { StatusCode::OK } else { StatusCode::NOT_FOUND };
                let response = Response::builder().status(status).header(RELEASE, release::own().to_string());
                let response = response.body(()).expect("a release is a valid header");

                if let (Ok(body), true) = (respond.send_response(response, !is_known), is_known) {
                    let release = told_release(request.headers());
                    start(Stream {
                        sender: Sender::new(body),
                        receiver: Receiver::new(request.into_body(), release),
                    });
                }
            }
        };
        tokio::select! {
            _ = self.socket.drive(accepting) => {}
            () = silent => {}
        }
    }
}

fn told_release(headers: &HeaderMap) -> Option<Release> {
    headers.get(RELEASE)?.to_str().ok()?.parse().ok()
}

/// Whether a call has failed for this reason.
pub(crate) fn is_due_to<Cause: std::error::Error + 'static>(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<Cause>())
}

async fn until_silent(pings: Option<h2::PingPong>) {
    let mut pings = pings.expect("they are taken once");
    loop {
        sleep(PING_EVERY).await;
        let Ok(Ok(_)) = timeout(PING_TIMEOUT, pings.ping(h2::Ping::opaque())).await else { return };
    }
}

pub(crate) async fn within<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, format!("no response within {limit:?}"));
    timeout(limit, work).await.map_err(late)?
}
