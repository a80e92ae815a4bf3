//! Plain HTTP requests, one connection each.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

pub use crate::raw::Response;
use crate::raw::{LIMIT, Raw};

/// A request that is sent on its own connection.
#[derive(Clone, Debug)]
pub struct Ask {
    pub(crate) method: String,
    pub(crate) target: String,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: Vec<u8>,
    limit: Duration,
}

/// Starts building a request.
pub fn ask(method: &str, target: &str) -> Ask {
    let (method, target) = (method.to_owned(), target.to_owned());
    Ask { method, target, headers: Vec::new(), body: Vec::new(), limit: LIMIT }
}

/// Sends a GET request. Panics if there is no response.
pub async fn get(addr: SocketAddr, target: &str) -> Response {
    ask("GET", target).of(addr).await
}

impl Ask {
    /// Adds a header. `Host` gets a default unless it is set here.
    pub fn header(mut self, name: &str, value: impl ToString) -> Self {
        self.headers.push((name.to_owned(), value.to_string()));
        self
    }

    /// Sets the body and `Content-Length`.
    pub fn body(self, body: impl Into<Vec<u8>>) -> Self {
        let body = body.into();
        self.header("Content-Length", body.len()).body_as_is(body)
    }

    /// Sets the raw body without adding `Content-Length`: for chunked encoding, or a deliberately wrong
    /// length.
    pub fn body_as_is(mut self, body: impl Into<Vec<u8>>) -> Self {
        self.body = body.into();
        self
    }

    /// Sets the timeout for the response; the default is 10 s.
    pub fn within(self, limit: Duration) -> Self {
        Self { limit, ..self }
    }

    /// Sends the request and returns the response. Panics if there is none.
    pub async fn of(self, addr: SocketAddr) -> Response {
        let what = format!("{} http://{addr}{}", self.method, self.target);
        self.try_of(addr).await.unwrap_or_else(|error| panic!("{what}: {error}"))
    }

    /// Sends the request and returns the final response, skipping interim (1xx) ones.
    pub async fn try_of(self, addr: SocketAddr) -> io::Result<Response> {
        let mut raw = Raw::try_connect(addr).await?.within(self.limit);
        raw.send(self.to_bytes(addr)).await;
        loop {
            let response = raw.answer_to(&self.method).await?;
            if response.status >= 200 {
                return Ok(response);
            }
        }
    }

    fn to_bytes(&self, addr: SocketAddr) -> Vec<u8> {
        let mut head = format!("{} {} HTTP/1.1\r\n", self.method, self.target);
        if !self.headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("host")) {
            head.push_str(&format!("Host: {addr}\r\n"));
        }
        for (name, value) in &self.headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        head.push_str("Connection: close\r\n\r\n");
        let mut bytes = head.into_bytes();
        bytes.extend_from_slice(&self.body);
        bytes
    }
}
