//! Bodies of any size in a pipe, in bounded pieces.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use http1::BoxError;

use super::message::{Extent, Message, Part};
use super::pipes::Pipe;

/// The most bytes of a body in one message.
pub const PIECE: usize = 64 * 1024;

impl Pipe {
    /// Sends more of a body; `None` if the pipe is closed.
    pub async fn send_data(&self, mut data: Bytes) -> Option<()> {
        while !data.is_empty() {
            self.send(&Message::new(Part::Data, data.split_to(data.len().min(PIECE))).encode()).await?;
        }
        Some(())
    }

    /// Ends a body.
    pub async fn send_end(&self, trailers: Option<&HeaderMap>) -> Option<()> {
        let mut end = Message::new(Part::End, "");
        trailers.into_iter().flatten().for_each(|(name, value)| end.fields.push(name.as_str(), value));
        self.send(&end.encode()).await
    }

    /// Sends a whole answer.
    pub async fn answer(&self, status: u16, note: Option<String>, mut data: Bytes) -> Option<()> {
        let body = Extent { length: None, has_more: data.len() > PIECE };
        let first = data.split_to(data.len().min(PIECE));
        self.send(&Message::new(Part::Head { status, note, body }, first).encode()).await?;
        if body.has_more {
            self.send_data(data).await?;
            self.send_end(None).await?;
        }
        Some(())
    }

    /// Sends an answer while it is made.
    pub async fn answer_with(
        &self,
        status: u16,
        note: Option<String>,
        mut body: impl Body<Data = Bytes> + Unpin,
    ) -> Option<()> {
        let head = Part::Head { status, note, body: Extent { length: None, has_more: true } };
        self.send(&Message::new(head, "").encode()).await?;
        while let Some(frame) = body.frame().await.map(Result::ok) {
            self.send_data(frame?.into_data().ok()?).await?;
        }
        self.send_end(None).await
    }

    /// Receives the beginning of an answer; `None` if the pipe is closed before.
    pub async fn begun_answer(self) -> Option<(u16, Option<String>, PipeBody)> {
        let Message { what: Part::Head { status, note, body }, data, .. } =
            Message::decode(self.receive().await?)?
        else {
            return None;
        };
        Some((status, note, PipeBody::new(Arc::new(self), data, body)))
    }

    /// Receives all of an answer; `None` if the pipe is closed before its end.
    pub async fn whole_answer(self) -> Option<(u16, Option<String>, Bytes)> {
        let (status, note, body) = self.begun_answer().await?;
        Some((status, note, body.collect().await.ok()?.to_bytes()))
    }
}

/// A body that comes through a pipe.
pub struct PipeBody {
    pipe: Arc<Pipe>,
    first: Bytes,
    extent: Extent,
}

impl PipeBody {
    /// The body that begins with `first`.
    pub fn new(pipe: Arc<Pipe>, first: Bytes, extent: Extent) -> Self {
        Self { pipe, first, extent }
    }

    fn data(&mut self, data: Bytes) -> Frame<Bytes> {
        self.extent.length = self.extent.length.map(|left| left.saturating_sub(data.len() as u64));
        Frame::data(data)
    }
}

impl Body for PipeBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if !self.first.is_empty() {
            let first = std::mem::take(&mut self.first);
            return Poll::Ready(Some(Ok(self.data(first))));
        }
        if !self.extent.has_more {
            return Poll::Ready(None);
        }
        Poll::Ready(match ready!(self.pipe.poll_receive(context)).and_then(Message::decode) {
            Some(Message { what: Part::Data, data, .. }) => Some(Ok(self.data(data))),
            Some(Message { what: Part::End, fields, .. }) => {
                self.extent.has_more = false;
                (!fields.is_empty()).then(|| Ok(Frame::trailers(fields.to_map())))
            }
            _ => Some(Err("the other proxy broke the body off".into())),
        })
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_empty() && !self.extent.has_more
    }

    fn size_hint(&self) -> SizeHint {
        self.extent.length.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}
