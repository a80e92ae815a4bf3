//! What a service gets from a client, and what it answers.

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
    /// Where interim answers go.
    pub early: Early,
}

/// An answer.
pub struct Answer<B> {
    /// Its head. How the body is framed is stated anew, whatever its fields say.
    pub head: AnswerHead,
    /// Its body.
    pub body: B,
    /// Takes the connection over behind the head, if the status is 101.
    pub upgrade: Option<Upgrade>,
}

/// What takes a connection over.
pub type Upgrade = Box<dyn FnOnce(Box<dyn Duplex>)>;

/// A connection as bytes.
pub trait Duplex: AsyncRead + AsyncWrite + Unpin {}

impl<S: AsyncRead + AsyncWrite + Unpin> Duplex for S {}

/// Why a request does not reach the service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadRequest {
    /// Its head cannot be read.
    #[error(transparent)]
    Head(#[from] BadHead),
    /// It is not known where its body ends.
    #[error(transparent)]
    Body(#[from] Unclear),
    /// HTTP/1.1 names the host.
    #[error("missing or repeated Host header: HTTP/1.1 requires exactly one")]
    Host,
    /// The target is invalid, or too long.
    #[error("the target is not a URI, or has more than 65534 bytes: send long arguments in a body")]
    Target,
}

impl BadRequest {
    /// The status that says so.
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
    /// The bodies of its answers.
    type Body: Body<Data = Bytes, Error: Into<BoxError>>;

    /// Answers a request.
    fn answer(&self, request: Request) -> impl Future<Output = Answer<Self::Body>>;

    /// Says why a request was not taken; `None` for the status alone. The connection ends with it.
    fn refuse(&self, _why: BadRequest) -> Option<Answer<Self::Body>> {
        None
    }
}

/// Watches over a connection, which has no timers of its own for what a client does.
pub trait Watch {
    /// The next request is waited for.
    fn waits(&self);
    /// Some of it has come.
    fn begins(&self);
    /// It is being answered.
    fn answers(&self);
    /// Whether no more requests are to be taken.
    fn is_ending(&self) -> bool;
}

/// What requests need of their connection.
pub(crate) trait Link: Interim {
    fn poll_frame(&self, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BadBody>>>;
    fn left(&self) -> Option<u64>;
}

/// A receiver of interim answers.
pub(crate) trait Interim {
    fn send(&self, head: &AnswerHead);
}

impl<F: Fn(&AnswerHead)> Interim for F {
    fn send(&self, head: &AnswerHead) {
        self(head);
    }
}

/// The body of a request, as it comes.
pub enum Incoming {
    /// There is none.
    None,
    /// It comes on the client's connection.
    #[doc(hidden)]
    Linked(Linked),
    /// That of a request which was taken over from HTTP/2.
    Other(Pin<Box<dyn Body<Data = Bytes, Error = BoxError>>>),
}

/// A body's way to its connection.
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

/// Where interim answers to a request go.
#[derive(Clone)]
pub struct Early(pub(crate) Option<Rc<dyn Interim>>);

impl Early {
    /// For a client that gets none.
    pub const NONE: Self = Self(None);

    /// For a client that is reached by this function.
    pub fn to(send: impl Fn(&AnswerHead) + 'static) -> Self {
        Self(Some(Rc::new(send)))
    }

    /// Sends one before the answer.
    pub fn send(&self, head: &AnswerHead) {
        if let Some(receiver) = &self.0 {
            receiver.send(head);
        }
    }
}
