//! Passes bytes between a client and the service, each direction until its own end.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};

use crate::peer::{Receiver, Sender};
use crate::run::state::traffic::Connection;

/// Reads grow between these sizes, since each waits at the gate once.
const SMALL_READ: usize = 8 << 10;
const LARGE_READ: usize = 256 << 10;
/// How long a client may be silent after the service has closed its side, and before the kernel probes it.
const IDLE: Duration = Duration::from_secs(60);

pub(super) trait Input: Send {
    /// About `size` bytes at most, or `None` at the end.
    fn receive(&mut self, size: usize) -> impl Future<Output = io::Result<Option<Bytes>>> + Send;
}

pub(super) trait Output: Send {
    /// `None` ends this direction.
    fn pass(&mut self, bytes: Option<Bytes>) -> impl Future<Output = io::Result<()>> + Send;
}

pub(super) fn prepare_client(socket: &TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    // A close can mean "done", so only the service's own reaches the client. Any other end is a reset.
    socket.set_zero_linger()?;
    SockRef::from(socket).set_tcp_keepalive(&TcpKeepalive::new().with_time(IDLE))
}

/// Whatever comes from the service waits for `gate`, also its close.
pub(super) async fn relay<G: Future<Output = io::Result<()>>>(
    (mut from_client, mut to_client): (impl Input, impl Output),
    (mut from_service, mut to_service): (impl Input, impl Output),
    connection: &Connection,
    gate: impl Fn() -> G,
) -> io::Result<()> {
    let requests = async {
        let mut size = SMALL_READ;
        while let Some(bytes) = from_client.receive(size).await? {
            size = next_size(&bytes);
            connection.asked();
            // A service may answer and close before it has read all, and that answer must still arrive.
            if to_service.pass(Some(bytes)).await.is_err() {
                break;
            }
        }
        let _ = to_service.pass(None).await;
        io::Result::Ok(())
    };
    let answers = async {
        let mut size = SMALL_READ;
        while let Some(bytes) = from_service.receive(size).await.or_else(reset_as_close)? {
            size = next_size(&bytes);
            connection.answering();
            gate().await?;
            to_client.pass(Some(bytes)).await?;
            connection.answered();
        }
        connection.closing();
        gate().await?;
        to_client.pass(None).await.inspect(|()| connection.closed())
    };
    tokio::pin!(requests, answers);
    tokio::select! {
        sent = &mut requests => return async { sent?; answers.await }.await,
        passed = &mut answers => passed?,
    }
    tokio::select! {
        sent = requests => sent,
        () = connection.idle_for(IDLE) => Ok(()),
    }
}

fn next_size(last: &Bytes) -> usize {
    (last.len() * 4).clamp(SMALL_READ, LARGE_READ)
}

/// A service that closes with unread input resets. Passed on as such, that would discard its last answer.
fn reset_as_close(error: io::Error) -> io::Result<Option<Bytes>> {
    if error.kind() == io::ErrorKind::ConnectionReset { Ok(None) } else { Err(error) }
}

impl Input for ReadHalf<'_> {
    async fn receive(&mut self, size: usize) -> io::Result<Option<Bytes>> {
        loop {
            // An idle connection has no buffer.
            std::future::poll_fn(|context| self.as_ref().poll_read_ready(context)).await?;
            let mut bytes = Vec::with_capacity(size);
            if let Some(length) = self.read_buf(&mut bytes).now_or_never().transpose()? {
                return Ok((length > 0).then(|| bytes.into_boxed_slice().into()));
            }
        }
    }
}

impl Output for WriteHalf<'_> {
    async fn pass(&mut self, bytes: Option<Bytes>) -> io::Result<()> {
        let Some(bytes) = bytes else {
            SockRef::from(self.as_ref()).set_linger(None)?;
            return self.shutdown().await;
        };
        self.write_all(&bytes).await
    }
}

impl Input for Receiver {
    async fn receive(&mut self, _: usize) -> io::Result<Option<Bytes>> {
        self.bytes().await
    }
}

impl Output for Sender {
    async fn pass(&mut self, bytes: Option<Bytes>) -> io::Result<()> {
        match bytes {
            Some(bytes) => self.bytes(bytes).await,
            None => self.finish(),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use tokio::sync::Semaphore;
    use tokio::time::timeout;

    use super::*;
    use crate::run::state::traffic::Traffic;

    async fn socket_pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (near, listener.accept().await.unwrap().0)
    }

    #[tokio::test]
    async fn a_stop_waits_for_a_close_that_is_at_the_gate() {
        let (_client, mut of_client) = socket_pair().await;
        let (mut service, mut of_service) = socket_pair().await;
        service.write_all(b"ok").await.unwrap();
        drop(service);

        let traffic = Traffic::default();
        let connection = traffic.open();
        let passes = Semaphore::new(1);
        let gate = async || passes.acquire().await.map(|pass| pass.forget()).map_err(io::Error::other);

        let stop = async {
            assert!(timeout(Duration::from_millis(700), traffic.settle()).await.is_err());
            passes.add_permits(1);
            traffic.settle().await;
        };
        tokio::select! {
            _ = relay(of_client.split(), of_service.split(), &connection, gate) => panic!("the client is still there"),
            () = stop => {}
        }
    }
}
