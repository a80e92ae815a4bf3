//! A raw TCP client, for requests that no HTTP library would send.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use crate::wait::scaled;

/// The default timeout for a response.
pub(crate) const LIMIT: Duration = Duration::from_secs(10);

/// A fully read response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Response {
    /// The status.
    pub status: u16,
    /// The headers as sent, in order.
    pub headers: Vec<(String, String)>,
    /// The body, chunks joined.
    pub body: Vec<u8>,
}

impl Response {
    /// The first value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
    }

    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The body as JSON. Panics, showing the body, if it is not valid JSON.
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body)
            .unwrap_or_else(|error| panic!("no JSON in this {}: {error}: {:?}", self.status, self.text()))
    }
}

/// A TCP connection that sends bytes verbatim.
#[derive(Debug)]
pub struct Raw {
    stream: TcpStream,
    /// Bytes received but not yet consumed.
    rest: Vec<u8>,
    limit: Duration,
}

/// Sends `request` on a new connection, half-closes it, and reads to EOF.
pub async fn exchange(addr: SocketAddr, request: impl AsRef<[u8]>) -> Vec<u8> {
    let mut raw = Raw::connect(addr).await;
    raw.send(request).await;
    let _ = raw.stream.shutdown().await;
    raw.read_to_end().await
}

impl Raw {
    /// Connects. Panics on failure.
    pub async fn connect(addr: SocketAddr) -> Self {
        Self::try_connect(addr).await.unwrap_or_else(|error| panic!("connecting to {addr}: {error}"))
    }

    /// Connects, or returns the error.
    pub async fn try_connect(addr: SocketAddr) -> io::Result<Self> {
        let connecting = tokio::time::timeout(scaled(LIMIT), TcpStream::connect(addr)).await;
        let stream = connecting.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        stream.set_nodelay(true)?;
        Ok(Self { stream, rest: Vec::new(), limit: LIMIT })
    }

    /// Connects with small buffers, like a client on a slow link, so that the peer can send little unread
    /// data.
    pub async fn connect_narrow(addr: SocketAddr) -> Self {
        let connect = async {
            let socket = TcpSocket::new_v4()?;
            socket.set_recv_buffer_size(4096)?;
            // The kernel sizes buffers by the segment size, which is large on loopback.
            socket2::SockRef::from(&socket).set_tcp_mss(1460)?;
            socket.connect(addr).await
        };
        let stream = connect.await.unwrap_or_else(|error| panic!("connecting to {addr}: {error}"));
        Self { stream, rest: Vec::new(), limit: LIMIT }
    }

    /// Sets the timeout for each response; the default is 10 s.
    pub fn within(self, limit: Duration) -> Self {
        Self { limit, ..self }
    }

    /// Sends these bytes verbatim. A closed connection shows up on the next read.
    pub async fn send(&mut self, bytes: impl AsRef<[u8]>) {
        let _ = self.stream.write_all(bytes.as_ref()).await;
    }

    /// Half-closes the connection (FIN); responses can still be read.
    pub async fn finish(&mut self) {
        let _ = self.stream.shutdown().await;
    }

    /// Aborts the connection (RST).
    pub fn reset(self) {
        let _ = socket2::SockRef::from(&self.stream).set_linger(Some(Duration::ZERO));
    }

    /// Reads one response. A body with no declared length runs to EOF. An interim response (1xx) is returned
    /// like any other.
    pub async fn answer(&mut self) -> io::Result<Response> {
        self.answer_to("GET").await
    }

    /// Reads one response to a `method` request; a response to HEAD has no body.
    pub async fn answer_to(&mut self, method: &str) -> io::Result<Response> {
        let end = loop {
            if let Some(at) = find(&self.rest, b"\r\n\r\n") {
                break at + 4;
            }
            self.more().await?;
        };
        let head: Vec<u8> = self.rest.drain(..end).collect();
        let mut response = parse_head(&head)?;
        let bodyless = method == "HEAD" || response.status < 200 || matches!(response.status, 204 | 304);
        if bodyless {
            return Ok(response);
        }
        response.body = if response.header("transfer-encoding").is_some_and(|value| value.contains("chunked"))
        {
            self.chunks().await?
        } else if let Some(length) = response.header("content-length").and_then(|value| value.parse().ok()) {
            self.exactly(length).await?
        } else {
            self.read_to_end().await
        };
        Ok(response)
    }

    /// Reads until the peer closes or resets the connection.
    pub async fn read_to_end(&mut self) -> Vec<u8> {
        while self.more().await.is_ok() {}
        std::mem::take(&mut self.rest)
    }

    /// Reads up to and including `end`.
    pub async fn read_until(&mut self, end: &[u8]) -> io::Result<Vec<u8>> {
        loop {
            if let Some(at) = find(&self.rest, end) {
                return Ok(self.rest.drain(..at + end.len()).collect());
            }
            self.more().await?;
        }
    }

    /// Discards input until the peer closes the connection. Returns true for a clean close, false for a
    /// reset.
    pub async fn closed(&mut self) -> bool {
        loop {
            match self.more().await {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::TimedOut => panic!("the connection stays open"),
                Err(error) => return error.kind() == io::ErrorKind::UnexpectedEof,
            }
        }
    }

    async fn exactly(&mut self, length: usize) -> io::Result<Vec<u8>> {
        while self.rest.len() < length {
            self.more().await?;
        }
        Ok(self.rest.drain(..length).collect())
    }

    async fn chunks(&mut self) -> io::Result<Vec<u8>> {
        let mut body = Vec::new();
        loop {
            let line = self.read_until(b"\r\n").await?;
            let line = String::from_utf8_lossy(&line);
            let size = line.trim_end().split(';').next().unwrap_or_default();
            let size = usize::from_str_radix(size, 16).map_err(io::Error::other)?;
            if size == 0 {
                // Trailers, if any, up to the empty line.
                while self.read_until(b"\r\n").await?.len() > 2 {}
                return Ok(body);
            }
            body.extend(self.exactly(size).await?);
            self.exactly(2).await?;
        }
    }

    async fn more(&mut self) -> io::Result<()> {
        let mut buffer = [0; 16 * 1024];
        let read = tokio::time::timeout(scaled(self.limit), self.stream.read(&mut buffer)).await;
        match read.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            length => {
                self.rest.extend_from_slice(&buffer[..length]);
                Ok(())
            }
        }
    }
}

fn find(among: &[u8], part: &[u8]) -> Option<usize> {
    among.windows(part.len()).position(|window| window == part)
}

fn parse_head(head: &[u8]) -> io::Result<Response> {
    let text = String::from_utf8_lossy(head);
    let mut lines = text.trim_end().split("\r\n");
    let first = lines.next().unwrap_or_default();
    let status = first.split(' ').nth(1).and_then(|status| status.parse().ok());
    let status = status.ok_or_else(|| io::Error::other(format!("no status line: {first:?}")))?;
    let header =
        |line: &str| line.split_once(':').map(|(name, value)| (name.to_owned(), value.trim().to_owned()));
    Ok(Response { status, headers: lines.filter_map(header).collect(), body: Vec::new() })
}
