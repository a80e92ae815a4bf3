//! Bodies of requests to nodes.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use http_body::{Body, Frame, SizeHint};
use http1::BoxError;
use tokio::io::AsyncRead;
use update_log::WriteBody;

use super::body_relay::RelayedBody;
use super::trailers::WithTrailers;

const FILE_CHUNK: usize = 128 * 1024;

/// The body of a request to a node.
pub enum OutBody {
    /// Complete, or none.
    Whole(Option<Bytes>),
    /// Streamed from the client, within the limits for bodies.
    Limited(Box<RelayedBody>),
    /// Streamed from a file.
    File {
        /// The file, read from its position.
        file: tokio::fs::File,
        /// Bytes still to send.
        left: u64,
        /// Reused between chunks.
        buffer: BytesMut,
    },
    /// A stored body that had trailers.
    WithTrailers(Box<WithTrailers<Self>>),
}

impl OutBody {
    /// No body.
    pub fn empty() -> Self {
        Self::Whole(None)
    }

    /// A copy of the body, if it is complete.
    pub fn copy(&self) -> Option<Self> {
        match self {
            Self::Whole(bytes) => Some(Self::Whole(bytes.clone())),
            Self::Limited(_) | Self::File { .. } | Self::WithTrailers(_) => None,
        }
    }

    /// The body of a stored write. Opens the file if it is in one.
    ///
    /// # Errors
    /// If the file cannot be opened.
    pub async fn of_write(body: &WriteBody) -> io::Result<Self> {
        match body {
            WriteBody::Memory(bytes) if bytes.is_empty() => Ok(Self::empty()),
            WriteBody::Memory(bytes) => Ok(Self::Whole(Some(bytes.clone()))),
            WriteBody::Spooled(spooled) => {
                let file = tokio::fs::File::open(&spooled.path).await?;
                Ok(Self::File { file, left: spooled.len, buffer: BytesMut::new() })
            }
        }
    }
}

impl Body for OutBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        match &mut *self {
            Self::Whole(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes)))),
            Self::Limited(body) => Pin::new(body).poll_frame(cx),
            Self::WithTrailers(body) => Pin::new(body).poll_frame(cx),
            Self::File { file, left, buffer } => {
                if *left == 0 {
                    return Poll::Ready(None);
                }
                let want = usize::try_from(*left).unwrap_or(FILE_CHUNK).min(FILE_CHUNK);
                buffer.resize(want, 0);
                let mut space = tokio::io::ReadBuf::new(buffer);
                ready!(Pin::new(file).poll_read(cx, &mut space))?;
                let got = space.filled().len();
                if got == 0 {
                    return Poll::Ready(Some(Err("the spooled body is truncated".into())));
                }
                *left -= got as u64;
                buffer.truncate(got);
                Poll::Ready(Some(Ok(Frame::data(buffer.split().freeze()))))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Whole(bytes) => bytes.is_none(),
            Self::Limited(body) => body.is_end_stream(),
            Self::File { left, .. } => *left == 0,
            Self::WithTrailers(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Whole(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, |b| b.len() as u64)),
            Self::Limited(body) => body.size_hint(),
            Self::File { left, .. } => SizeHint::with_exact(*left),
            Self::WithTrailers(body) => body.size_hint(),
        }
    }
}
