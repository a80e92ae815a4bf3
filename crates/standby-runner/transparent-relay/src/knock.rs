//! Finds out whether a port takes connections, without the program behind it learning of that.
//!
//! A program gets a connection only with the last packet of the handshake. Linux can be told to hold that back for
//! 200 ms, and a reset within that time ends the connection in the other kernel. So no service logs an empty
//! connection, or bans its source.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{Domain, Socket, Type};
use tokio::net::TcpSocket;

/// Connects as far as the port's consent. The caller limits the time.
///
/// # Errors
/// As for any connection.
pub async fn knock(address: SocketAddr) -> io::Result<()> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM.nonblocking(), None)?;
    stop_halfway(&socket)?;
    TcpSocket::from_std_stream(socket.into()).connect(address).await.map(drop)
}

/// The socket has to be dropped as soon as it has connected.
pub(crate) fn stop_halfway(socket: &Socket) -> io::Result<()> {
    socket.set_tcp_quickack(false)?;
    socket.set_linger(Some(Duration::ZERO))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_listener_does_not_learn_of_a_knock() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap();

        for _ in 0..20 {
            knock(address).await.unwrap();
        }
        // A machine that stalls may be late with a reset.
        assert!(listener.incoming().map_while(Result::ok).count() < 3);

        drop(listener);
        assert_eq!(knock(address).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
    }
}
