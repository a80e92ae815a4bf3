//! Finds out why a server refuses a connection: client libraries often see only that it was closed.

use std::time::Duration;

use redis::{ErrorKind, RedisError};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A server that refuses a connection sends the reason at once, before any request.
const FIRST_MESSAGE_TIMEOUT: Duration = Duration::from_millis(100);
const LONGEST: usize = 300;
/// A port for TLS answers plain text with an alert, or just hangs up.
pub(crate) const TLS_ADVICE: &str = "if the server expects TLS, write rediss:// in place of redis://";
pub(crate) const PLAIN_ADVICE: &str =
    "the server does not use TLS on this port; write redis:// in place of rediss://, or use its TLS port";
/// A handshake that takes longer may be with a server that waits for the end of a line.
const SLOW_HANDSHAKE: Duration = Duration::from_secs(1);

/// Waits for a while, and then tells whether the server answers a PING without TLS.
pub(crate) async fn lacks_tls(host: &str, port: u16, within: Duration) -> bool {
    tokio::time::sleep(SLOW_HANDSHAKE.min(within / 2)).await;
    let asking = async {
        let mut stream = TcpStream::connect((host, port)).await.ok()?;
        stream.write_all(b"PING\r\n").await.ok()?;
        stream.read_u8().await.ok()
    };
    matches!(asking.await, Some(b'+' | b'-'))
}

/// The server's own message in this error, without the text of the client library around it.
pub fn server_message(error: &RedisError) -> String {
    match (error.code(), error.detail()) {
        (Some(code), Some(detail)) => format!("Redis says: {code} {detail}"),
        _ => error.to_string(),
    }
}

/// Whether the error leaves the cause open: it shows neither what the peer is nor why it refused.
pub(crate) fn has_unknown_cause(error: &RedisError) -> bool {
    let spoke = !error.is_io_error() && error.kind() != ErrorKind::Parse;
    !spoke && !error.is_connection_refusal() && !error.is_timeout()
}

/// Reconnects to read what the peer sends unprompted, or else its reply to a PING. `None` if that reveals no
/// reason.
pub(crate) async fn probe(host: &str, port: u16, within: Duration) -> Option<String> {
    let asking = async {
        let mut stream = TcpStream::connect((host, port)).await.ok()?;
        let mut text = vec![0; LONGEST];
        let length = match timeout(FIRST_MESSAGE_TIMEOUT, stream.read(&mut text)).await {
            Ok(length) => length.ok()?,
            Err(_) => {
                stream.write_all(b"PING\r\n").await.ok()?;
                stream.read(&mut text).await.ok()?
            }
        };
        parse_reason(&text[..length])
    };
    timeout(within, asking).await.ok()?
}

/// Describes the first line if it is a Redis error, or not a Redis reply at all.
fn parse_reason(text: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(text);
    let line = text.lines().next()?.trim();
    match line.chars().next()? {
        '-' => Some(format!("Redis says: {}", &line[1..])),
        '+' => None,
        '\x15' => Some(format!("the server sent a TLS alert; {TLS_ADVICE}")),
        _ => {
            let line: String = line.chars().filter(|c| !c.is_control()).take(60).collect();
            Some(format!("the server is not Redis: it sent {line:?}; check the address"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::parse_reason;

    #[test]
    fn errors_and_foreign_replies_are_quoted_but_pong_is_not() {
        let reason = |text: &str| parse_reason(text.as_bytes()).unwrap_or_default();
        assert_eq!(
            reason("-ERR max number of clients reached\r\n"),
            "Redis says: ERR max number of clients reached"
        );
        assert!(reason("HTTP/1.1 400 Bad Request\r\n\r\n").contains("not Redis: it sent \"HTTP/1.1 400 Bad"));
        assert!(reason("\x15\x03\x01\0\x02\x02F").contains("rediss://"));
        assert_eq!(reason("+PONG\r\n"), "");
        assert_eq!(reason(""), "");
    }
}
