//! Ends a ZooKeeper client's session without waiting for its timeout.

use std::net::{Ipv4Addr, SocketAddr};

use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

/// A proxy that tells every client that reconnects that its session has expired. New sessions pass.
///
/// The server is not told, so it keeps the old session's nodes until the real timeout.
pub(crate) struct Expirer {
    addr: SocketAddr,
    task: JoinHandle<()>,
}

impl Expirer {
    pub(crate) async fn before(server: SocketAddr) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let addr = listener.local_addr().unwrap();
        let task = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(serve(client, server));
            }
        });
        Self { addr, task }
    }

    pub(crate) fn addr(&self) -> SocketAddr {
        self.addr
    }
}

impl Drop for Expirer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve(mut client: TcpStream, server: SocketAddr) -> std::io::Result<()> {
    // A ConnectRequest begins with its length (4 bytes), version (4), last zxid (8), timeout (4) and session
    // id (8).
    let mut head = [0; 28];
    client.read_exact(&mut head).await?;
    if head[20..] != [0; 8] {
        client.write_all(&expired()).await?;
        // Closing with unread bytes would reset the connection, and could discard the response.
        return tokio::io::copy(&mut client, &mut tokio::io::sink()).await.map(drop);
    }
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    server.write_all(&head).await?;
    copy_bidirectional(&mut client, &mut server).await.map(drop)
}

/// The `ConnectResponse` for an expired session: all zeros, but for its own length and the password's.
fn expired() -> Vec<u8> {
    let (version_timeout_and_id, password, read_only) = ([0; 16], [0; 16], [0]);
    [&37_u32.to_be_bytes()[..], &version_timeout_and_id, &16_u32.to_be_bytes(), &password, &read_only]
        .concat()
}
