//! The two directions of one call.

use std::future::poll_fn;
use std::io;

use bytes::Bytes;
use h2::{RecvStream, SendStream};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::protocol::{self, Answer, Frames};

pub(crate) struct Stream {
    pub(crate) sender: Sender,
    pub(crate) receiver: Receiver,
}

/// Sends as fast as the other side reads. After a cancelled send, the stream is of no more use.
pub(crate) struct Sender(pub(super) SendStream<Bytes>);

impl Sender {
    pub(crate) async fn bytes(&mut self, mut bytes: Bytes) -> io::Result<()> {
        while !bytes.is_empty() {
            self.0.reserve_capacity(bytes.len());
            while self.0.capacity() == 0 {
                poll_fn(|context| self.0.poll_capacity(context)).await.ok_or_else(ended)?.map_err(broken)?;
            }
            let part = bytes.split_to(self.0.capacity().min(bytes.len()));
            self.0.send_data(part, false).map_err(broken)?;
        }
        Ok(())
    }

    pub(crate) async fn message(&mut self, message: &impl Serialize) -> io::Result<()> {
        let mut frame = Vec::new();
        protocol::put(&mut frame, message);
        self.bytes(frame.into()).await
    }

    pub(crate) async fn json(&mut self, value: &impl Serialize) -> io::Result<()> {
        let json = serde_json::to_vec(value)?;
        self.bytes([&(json.len() as u32).to_be_bytes(), &json[..]].concat().into()).await
    }

    /// Accepts a call whose stream goes on.
    pub(crate) async fn accept(&mut self) -> io::Result<()> {
        self.json(&Answer::Ok(())).await
    }

    /// Answers a call, and ends it.
    pub(crate) async fn answer(&mut self, answer: Answer<impl Serialize>) -> io::Result<()> {
        self.json(&answer).await?;
        self.finish()
    }

    pub(crate) async fn refuse(&mut self, why: impl ToString) -> io::Result<()> {
        self.answer(Answer::<()>::Err(why.to_string())).await
    }

    pub(crate) fn finish(&mut self) -> io::Result<()> {
        self.0.send_data(Bytes::new(), true).map_err(broken)
    }

    /// Resolves when the other side has given up.
    pub(crate) async fn abandoned(&mut self) {
        let _ = poll_fn(|context| self.0.poll_reset(context)).await;
    }
}

/// All its methods are cancel-safe.
pub(crate) struct Receiver {
    body: RecvStream,
    received: Bytes,
    frames: Frames,
}

impl Receiver {
    pub(super) fn new(body: RecvStream) -> Self {
        Self { body, received: Bytes::new(), frames: Frames::default() }
    }

    async fn more(&mut self) -> io::Result<Option<Bytes>> {
        if self.body.is_end_stream() {
            return Ok(None);
        }
        let bytes = self.body.data().await.transpose().map_err(broken)?;
        self.body.flow_control().release_capacity(bytes.as_ref().map_or(0, Bytes::len)).map_err(broken)?;
        Ok(bytes)
    }

    /// The next bytes; `None` once the other side has finished.
    pub(crate) async fn bytes(&mut self) -> io::Result<Option<Bytes>> {
        if self.received.is_empty() {
            self.more().await
        } else {
            Ok(Some(std::mem::take(&mut self.received)))
        }
    }

    /// The next frame, if it came together with the last one.
    pub(crate) fn buffered_frame(&mut self) -> io::Result<Option<Bytes>> {
        self.frames.take(&mut self.received)
    }

    pub(crate) async fn frame(&mut self) -> io::Result<Bytes> {
        loop {
            if let Some(frame) = self.buffered_frame()? {
                return Ok(frame);
            }
            self.received = self.more().await?.ok_or_else(ended)?;
        }
    }

    pub(crate) async fn json<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        Ok(serde_json::from_slice(&self.frame().await?)?)
    }

    pub(crate) async fn answer<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        self.json::<Answer<T>>().await?.map_err(io::Error::other)
    }
}

fn ended() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the connection has ended")
}

pub(super) fn broken(error: h2::Error) -> io::Error {
    tracing::debug!(%error, "a stream to another machine has ended");
    ended()
}
