//! The server API: requests, responses and the `Service` trait.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::StatusCode;
use http_body::{Body, Frame, SizeHint};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::BoxError;
use crate::body::BadBody;
use crate::framing::Unclear;
use crate::head::{AnswerHead, BadHead, RequestHead};

/// A request.
pub struct Request {
    /// Its head.
    pub head: RequestHead,
    /// Its body.
    pub body: Incoming,
    /// Sends interim (1xx) responses.
    pub early: Early,
}

/// A response.
pub struct Answer<B> {
    /// Its head. The server replaces any framing headers in it.
    pub head: AnswerHead,
    /// Its body.
    pub body: B,
    /// Takes over the connection after the head, if the status is 101.
    pub upgrade: Option<Upgrade>,
}

/// A callback that takes over an upgraded connection.
pub type Upgrade = Box<dyn FnOnce(Box<dyn Duplex>)>;

/// A bidirectional byte stream.
pub trait Duplex: AsyncRead + AsyncWrite + Unpin {}

impl<S: AsyncRead + AsyncWrite + Unpin> Duplex for S {}

/// Why a request does not reach the service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadRequest {
    /// Its head cannot be read.
    #[error(transparent)]
    Head(#[from] BadHead),
    /// Its framing is ambiguous or invalid.
    #[error(transparent)]
    Body(#[from] Unclear),
    /// An HTTP/1.1 request does not have exactly one `Host` header.
    #[error("missing or repeated Host header: HTTP/1.1 requires exactly one")]
    Host,
    /// The target is invalid, or too long.
    #[error("the target is not a URI, or has more than 65534 bytes: send long arguments in a body")]
    Target,
}

impl BadRequest {
    /// The status of the error response.
    pub fn status(&self) -> StatusCode {
        match self {
            Self::Head(BadHead::TooLarge(_) | BadHead::TooManyFields(_)) => {
                StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE
            }
            Self::Body(Unclear::Coding) => StatusCode::NOT_IMPLEMENTED,
            Self::Head(BadHead::Malformed(_)) | Self::Body(_) | Self::Host | Self::Target => {
                StatusCode::BAD_REQUEST
            }
        }
    }
}

/// Answers requests.
pub trait Service {
    /// The body type of its responses.
    type Body: Body<Data = Bytes, Error: Into<BoxError>>;

    /// Answers a request.
    fn answer(&self, request: Request) -> impl Future<Output = Answer<Self::Body>>;

    /// Builds the response to an invalid request; `None` sends only the status. The connection is closed
    /// afterwards.
    fn refuse(&self, _why: BadRequest) -> Option<Answer<Self::Body>> {
        None
    }
}

/// Observes the stages of a connection to enforce timeouts. The connection has no such timers itself.
pub trait Watch {
    /// Called when the connection starts waiting for the next request.
    fn waits(&self);
    /// Called when a part of the request head has arrived.
    fn begins(&self);
    /// Called when the wait for the head is over.
    fn answers(&self);
    /// Called before a response whose body only the end of the connection delimits. If the stream is then
    /// dropped without a shutdown, the body is incomplete, and only a reset can tell the client.
    fn ends_with_connection(&self) {}
    /// Whether to close the connection after the current response.
    fn is_ending(&self) -> bool;
}

/// A request's access to its connection.
pub(crate) trait Link: Interim {
    fn poll_frame(&self, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BadBody>>>;
    fn left(&self) -> Option<u64>;
}

/// A receiver of interim responses.
pub(crate) trait Interim {
    fn send(&self, head: &AnswerHead);
}

impl<F: Fn(&AnswerHead)> Interim for F {
    fn send(&self, head: &AnswerHead) {
        self(head);
    }
}

/// A streaming request body.
pub enum Incoming {
    /// No body.
    None,
    /// Read from the client's HTTP/1 connection.
    #[doc(hidden)]
    Linked(Linked),
    /// The body of a request that was converted from HTTP/2.
    Other(Pin<Box<dyn Body<Data = Bytes, Error = BoxError>>>),
}

/// A body's handle to its connection.
pub struct Linked(pub(crate) Rc<dyn Link>);

impl Body for Incoming {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        match &mut *self {
            Self::None => Poll::Ready(None),
            Self::Linked(Linked(link)) => link.poll_frame(context).map_err(Into::into),
            Self::Other(body) => body.as_mut().poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::None => true,
            Self::Linked(Linked(link)) => link.left() == Some(0),
            Self::Other(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::None => SizeHint::with_exact(0),
            Self::Linked(Linked(link)) => link.left().map_or_else(SizeHint::default, SizeHint::with_exact),
            Self::Other(body) => body.size_hint(),
        }
    }
}

/// Sends interim (1xx) responses to a request.
#[derive(Clone)]
pub struct Early(pub(crate) Option<Rc<dyn Interim>>);

impl Early {
    /// Discards interim responses.
    pub const NONE: Self = Self(None);

    /// Passes interim responses to `send`.
    pub fn to(send: impl Fn(&AnswerHead) + 'static) -> Self {
        Self(Some(Rc::new(send)))
    }

    /// Sends an interim response before the final one.
    pub fn send(&self, head: &AnswerHead) {
        if let Some(receiver) = &self.0 {
            receiver.send(head);
        }
    }
}
