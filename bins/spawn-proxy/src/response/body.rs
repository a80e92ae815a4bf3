//! Bodies of answers to clients.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http1::BoxError;
use http1::chunks::Piece;
use replication::Role;
use tokio::sync::mpsc;

use crate::leader_client::pipe_body::PipeBody;
use crate::upstream::pool::NodeBody;
use crate::upstream::trailers::WithTrailers;
use crate::upstream::translation::TranslatedBody;
use crate::verify::answer::SummarizedBody;

/// The body of an answer to a client.
pub enum ClientBody {
    /// A complete body, or none.
    Whole(Option<Bytes>),
    /// Streamed from a node.
    Node(NodeBody),
    /// Streamed from a node, and summarized for a comparison with another node's answer.
    Summarized(Box<SummarizedBody>),
    /// Streamed from a node, with public values for its own.
    Translated(Box<TranslatedBody<NodeBody>>),
    /// Streamed without a known end, and broken off if its node goes out of sync.
    Open(Box<Self>, Arc<Role>),
    /// The answer to a write, streamed by the deliverer that receives it.
    Relayed {
        /// The remaining parts. A complete answer ends with trailers, which may be empty.
        chunks: mpsc::Receiver<io::Result<Piece>>,
        /// The length, if the node declared one.
        length: Option<u64>,
    },
    /// The answer to a write, streamed by the leader.
    Forwarded(Box<PipeBody>),
    /// A stored answer to a write that had trailers.
    WithTrailers(Box<WithTrailers<Self>>),
}

impl Body for ClientBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        match &mut *self {
            Self::Whole(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes)))),
            Self::Node(body) => Pin::new(body).poll_frame(cx).map_err(Into::into),
            Self::Summarized(body) => Pin::new(body).poll_frame(cx).map_err(Into::into),
            Self::Translated(body) => Pin::new(body).poll_frame(cx).map_err(Into::into),
            Self::Relayed { chunks, .. } => Poll::Ready(match ready!(chunks.poll_recv(cx)).transpose()? {
                Some(Piece::Data(data)) => Some(Ok(Frame::data(data))),
                Some(Piece::Trailers(trailers)) => {
                    *self = Self::Whole(None);
                    (!trailers.is_empty()).then(|| Ok(Frame::trailers(trailers)))
                }
                None => Some(Err("the delivery was abandoned".into())),
            }),
            Self::Open(_, role) if role.is_out_of_sync() => {
                Poll::Ready(Some(Err("the node is out of sync".into())))
            }
            Self::Open(body, _) => Pin::new(body).poll_frame(cx),
            Self::Forwarded(body) => Pin::new(body).poll_frame(cx),
            Self::WithTrailers(body) => Pin::new(body).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Whole(bytes) => bytes.is_none(),
            Self::Node(body) => body.is_end_stream(),
            Self::Summarized(body) => body.is_end_stream(),
            Self::Open(body, _) => body.is_end_stream(),
            Self::Translated(_) | Self::Forwarded(_) | Self::Relayed { .. } | Self::WithTrailers(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Whole(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, |b| b.len() as u64)),
            Self::Node(body) => body.size_hint(),
            Self::Summarized(body) => body.size_hint(),
            Self::Relayed { length, .. } => length.map_or_else(SizeHint::default, SizeHint::with_exact),
            Self::Translated(body) => body.size_hint(),
            Self::Open(body, _) => body.size_hint(),
            Self::Forwarded(body) => body.size_hint(),
            Self::WithTrailers(body) => body.size_hint(),
        }
    }
}
