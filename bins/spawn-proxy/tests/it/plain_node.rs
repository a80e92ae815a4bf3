//! A mock node without an HTTP library: it records raw input, even malformed, and sends scripted responses.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// The default response.
pub(crate) const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

pub(crate) struct PlainNode {
    pub(crate) addr: SocketAddr,
    heads: Arc<Mutex<Vec<String>>>,
}

impl PlainNode {
    /// Starts a node that answers every request with `OK`.
    pub(crate) async fn start() -> Self {
        Self::answering(Duration::ZERO, |_, _| Some(OK.into())).await
    }

    /// Starts a node that calls `answer` with each head's index on its connection (from 0) and its text, and
    /// replies after `pause`. `None` closes the connection. Bodies are not parsed: they start the next head.
    pub(crate) async fn answering(
        pause: Duration,
        answer: impl Fn(usize, &str) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (addr, heads) = (listener.local_addr().unwrap(), Arc::<Mutex<Vec<String>>>::default());
        let (kept, answer) = (heads.clone(), Arc::new(answer));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (kept, answer) = (kept.clone(), answer.clone());
                tokio::spawn(async move { serve(stream, pause, &*answer, &kept).await });
            }
        });
        Self { addr, heads }
    }

    /// All received heads except health checks.
    pub(crate) fn requests(&self) -> Vec<String> {
        let heads = self.heads.lock().unwrap();
        heads.iter().filter(|head| !head.starts_with("GET / HTTP/1.1\r\n")).cloned().collect()
    }

    /// The received lines that contain `part`.
    pub(crate) fn lines(&self, part: &str) -> Vec<String> {
        let heads = self.heads.lock().unwrap();
        let lines = heads.iter().flat_map(|head| head.lines()).filter(|line| line.contains(part));
        lines.map(str::to_owned).collect()
    }
}

async fn serve(
    stream: TcpStream,
    pause: Duration,
    answer: &(impl Fn(usize, &str) -> Option<String> + Sync),
    heads: &Mutex<Vec<String>>,
) {
    let mut stream = BufReader::new(stream);
    for number in 0.. {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            let Ok(byte) = stream.read_u8().await else { break };
            head.push(byte);
        }
        if head.is_empty() {
            return;
        }
        let head = String::from_utf8_lossy(&head).into_owned();
        let Some(answer) = answer(number, &head) else { return };
        heads.lock().unwrap().push(head);
        tokio::time::sleep(pause).await;
        if stream.write_all(answer.as_bytes()).await.is_err() {
            return;
        }
    }
}
