//! Finds out what listens at an address, by the greeting that opens every ZeroMQ connection. libzmq does not
//! say whether a peer that hung up had sent one.

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};

/// Length of the greeting: signature, version, mechanism.
const LENGTH: usize = 64;
const SIGNATURE: usize = 10;

/// How the other end greets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Greeting {
    /// As a node does.
    Node,
    /// In another protocol, or without CURVE.
    Foreign,
    /// It accepts the connection and closes it without a byte, as a port mapping does while its target is down.
    Closed,
    /// It does not accept the connection.
    Refused,
}

/// Connects to `addr` and exchanges greetings. A node logs this as a broken handshake. The caller must apply a
/// timeout.
pub(crate) async fn greet(addr: &str) -> Greeting {
    if let Some(path) = addr.strip_prefix("ipc://") {
        let Ok(stream) = UnixStream::connect(path).await else { return Greeting::Refused };
        return exchange(stream).await;
    }
    let Ok(stream) = TcpStream::connect(addr.trim_start_matches("tcp://")).await else {
        return Greeting::Refused;
    };
    exchange(stream).await
}

async fn exchange(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> Greeting {
    let mut ours = [0; LENGTH];
    (ours[0], ours[9], ours[10]) = (0xff, 0x7f, 3);
    ours[12..17].copy_from_slice(b"CURVE");
    // The peer may have closed the connection already: what can still be read shows whether it was a node.
    let _ = stream.write_all(&ours[..SIGNATURE]).await;
    let (mut theirs, mut length) = ([0; LENGTH], 0);
    while length < LENGTH {
        match stream.read(&mut theirs[length..]).await {
            Ok(0) | Err(_) if length == 0 => return Greeting::Closed,
            Ok(0) | Err(_) => return Greeting::Foreign,
            Ok(more) => {
                // Only now the rest: a socket without CURVE that read it first would close without a byte.
                if length == 0 {
                    let _ = stream.write_all(&ours[SIGNATURE..]).await;
                }
                length += more;
            }
        }
        // Another protocol's banner or error reply: the rest of a greeting will not follow.
        if theirs[0] != 0xff || (length > 9 && theirs[9] & 1 == 0) {
            return Greeting::Foreign;
        }
    }
    if theirs[12..].starts_with(b"CURVE\0") { Greeting::Node } else { Greeting::Foreign }
}
