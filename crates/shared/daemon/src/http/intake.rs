//! Reads the body of a request, within limits for its size and speed.
use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use http::HeaderMap;
use http_body::{Body, Frame};
use hyper::body::Incoming;
use tokio::time::Sleep;

use super::body_fault::{BYTES_PER_SECOND, BodyFault};
use super::buffer::Reserved;

/// Limits on the body of a request.
#[derive(Debug, Clone, Copy)]
pub struct BodyLimits {
    /// Maximum size in bytes (`max-body`).
    pub max_bytes: u64,
    /// Maximum pause (`body-timeout`). The body must also average 500 bytes a second.
    pub timeout: Duration,
}

/// The body of a request, read part by part.
pub struct Intake<B = Incoming> {
    body: B,
    limits: BodyLimits,
    taken: u64,
    waited: Duration,
    pause: Option<(Instant, Pin<Box<Sleep>>)>,
    trailers: Option<Box<HeaderMap>>,
}

impl<B> fmt::Debug for Intake<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Intake").field("limits", &self.limits).field("taken", &self.taken).finish()
    }
}

impl<B> Intake<B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: fmt::Display,
{
    /// Starts reading a body. Rejects one whose declared length is too large, before any `100 Continue` is
    /// sent.
    ///
    /// # Errors
    /// [`BodyFault::TooLarge`].
    pub fn new(body: B, limits: BodyLimits) -> Result<Self, BodyFault> {
        if body.size_hint().lower() > limits.max_bytes {
            return Err(BodyFault::TooLarge { limit: limits.max_bytes });
        }
        Ok(Self { body, limits, taken: 0, waited: Duration::ZERO, pause: None, trailers: None })
    }

    /// The number of remaining bytes, if the client declared the length.
    pub fn left(&self) -> Option<u64> {
        self.body.size_hint().exact()
    }

    /// The length of the whole body, if the client declared it.
    pub fn declared(&self) -> Option<u64> {
        self.left().map(|left| left + self.taken)
    }

    /// Whether the whole body has been read.
    pub fn is_at_end(&self) -> bool {
        self.body.is_end_stream()
    }

    /// Whether trailers followed the last part and have not been taken yet.
    pub fn has_trailers(&self) -> bool {
        self.trailers.is_some()
    }

    /// Takes the trailers. They are not filtered, and may contain fields that clients must not send.
    pub fn take_trailers(&mut self) -> Option<HeaderMap> {
        self.trailers.take().map(|trailers| *trailers)
    }

    /// The next part; `None` at the end.
    ///
    /// # Errors
    /// Why the rest cannot be read.
    pub async fn next(&mut self) -> Result<Option<Bytes>, BodyFault> {
        if self.is_at_end() {
            return Ok(None);
        }
        poll_fn(|cx| self.poll_next(cx)).await.transpose()
    }

    /// The poll form of `next`.
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, BodyFault>>> {
        let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) else {
            let timeout = self.time_left();
            let begin = || (Instant::now(), Box::pin(tokio::time::sleep(timeout)));
            ready!(self.pause.get_or_insert_with(begin).1.as_mut().poll(cx));
            return Poll::Ready(Some(Err(BodyFault::TooSlow { timeout: self.limits.timeout })));
        };
        if let Some((since, _)) = self.pause.take() {
            self.waited += since.elapsed();
        }
        let frame = frame.transpose().map_err(|error| BodyFault::EndedEarly(error.to_string()))?;
        Poll::Ready(match frame.map(Frame::into_data) {
            Some(Ok(part)) => {
                self.taken += part.len() as u64;
                let limit = self.limits.max_bytes;
                Some(if self.taken > limit { Err(BodyFault::TooLarge { limit }) } else { Ok(part) })
            }
            Some(Err(last)) => {
                self.trailers = last.into_trailers().ok().map(Box::new);
                None
            }
            None => None,
        })
    }

    /// Timeout for the next part. A body that was faster than the minimum rate may pause longer later, up to the
    /// longest pause.
    fn time_left(&self) -> Duration {
        let timeout = self.limits.timeout;
        let earned = timeout + Duration::from_secs(self.taken / BYTES_PER_SECOND);
        earned.saturating_sub(self.waited).min(timeout)
    }
}

/// Reads a whole body into memory, as long as all bodies together stay within `max_buffer` bytes.
///
/// # Errors
/// Why it cannot be read.
pub async fn read_body<B>(
    body: B,
    limits: BodyLimits,
    reserved: &mut Reserved,
    max_buffer: u64,
) -> Result<Bytes, BodyFault>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: fmt::Display,
{
    let mut intake = Intake::new(body, limits)?;
    let mut parts = Parts::default();
    while let Some(part) = intake.next().await? {
        reserved.grow(part.len() as u64, max_buffer)?;
        parts.push(part);
    }
    Ok(parts.join())
}

/// Joins the parts of a body. Most bodies arrive in one part, which is not copied.
#[derive(Debug, Default)]
pub struct Parts {
    first: Bytes,
    joined: BytesMut,
}

impl Parts {
    /// Adds a part.
    pub fn push(&mut self, part: Bytes) {
        if self.first.is_empty() && self.joined.is_empty() {
            self.first = part;
            return;
        }
        self.joined.extend_from_slice(&std::mem::take(&mut self.first));
        self.joined.extend_from_slice(&part);
    }

    /// Takes everything that was added since the last call.
    pub fn join(&mut self) -> Bytes {
        if self.joined.is_empty() { std::mem::take(&mut self.first) } else { self.joined.split().freeze() }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use http_body::Frame;

    use super::super::Buffer;
    use super::*;

    /// Yields its frames, then either ends or stays pending forever.
    struct Script(VecDeque<Result<Bytes, &'static str>>, bool);

    impl Body for Script {
        type Data = Bytes;
        type Error = &'static str;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, &'static str>>> {
            match self.0.pop_front() {
                None if self.1 => Poll::Pending,
                next => Poll::Ready(next.map(|part| part.map(Frame::data))),
            }
        }
    }

    fn parts(sizes: &[usize]) -> Script {
        Script(sizes.iter().map(|&size| Ok(Bytes::from(vec![b'a'; size]))).collect(), false)
    }

    async fn read(body: impl Body<Data = Bytes, Error: fmt::Display> + Unpin) -> Result<usize, BodyFault> {
        let limits = BodyLimits { max_bytes: 10, timeout: Duration::from_millis(20) };
        let buffer = Buffer::default();
        let whole = read_body(body, limits, &mut buffer.reserve(), 8).await.map(|whole| whole.len());
        assert_eq!(buffer.used(), 0, "what was reserved is given back");
        whole
    }

    #[tokio::test]
    async fn bodies_are_bounded_in_size_time_and_memory() {
        assert_eq!(read(parts(&[])).await, Ok(0));
        assert_eq!(read(parts(&[5, 0, 3])).await, Ok(8));
        assert_eq!(read(parts(&[5, 4])).await, Err(BodyFault::BufferFull { limit: 8 }));
        assert_eq!(read(parts(&[11])).await, Err(BodyFault::TooLarge { limit: 10 }));
        let declared = http_body_util::Full::new(Bytes::from_static(b"0123456789a"));
        assert_eq!(read(declared).await, Err(BodyFault::TooLarge { limit: 10 }));
        let broken = Script([Ok(Bytes::from_static(b"a")), Err("gone")].into(), false);
        assert_eq!(read(broken).await, Err(BodyFault::EndedEarly("gone".into())));
        let silent = Script(parts(&[3]).0, true);
        let too_slow = BodyFault::TooSlow { timeout: Duration::from_millis(20) };
        assert_eq!((read(silent).await, too_slow.status().as_u16()), (Err(too_slow), 408));
    }
}
