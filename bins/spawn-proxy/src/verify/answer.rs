//! Summarizes answers, so that they can be compared. Bodies are hashed while they stream.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::HeaderName;
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt, Either};
use http1::{AnswerHead, ClientError};
use sha2::{Digest, Sha256};
use tokio::sync::oneshot;

use crate::state::comparisons::Summary;
use crate::upstream::pool::{NodeAnswer, NodeBody};
use crate::upstream::translation::{TranslatedBody, Translator};

/// An answer that is being read.
struct Summarizer {
    head: Summary,
    hash: Sha256,
}

impl Summarizer {
    fn begin(answer: &AnswerHead, names: &[HeaderName]) -> Self {
        let values = |name: &HeaderName| {
            let lines: Vec<_> = answer.fields.all(name.as_str()).map(String::from_utf8_lossy).collect();
            (!lines.is_empty()).then(|| (name.to_string(), lines.join(", ")))
        };
        let headers = names.iter().filter_map(values).collect();
        let head = Summary { status: answer.status.as_u16(), bytes: 0, sha256: String::new(), headers };
        Self { head, hash: Sha256::new() }
    }

    fn take(&mut self, frame: &Frame<Bytes>) {
        if let Some(data) = frame.data_ref() {
            self.head.bytes += data.len() as u64;
            self.hash.update(data);
        }
    }

    fn end(self) -> Summary {
        let sha256 = self.hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect();
        Summary { sha256, ..self.head }
    }
}

/// Reads an answer to its end, through the translator if there is one.
///
/// # Errors
/// If the body ends early.
pub async fn summarize(
    answer: NodeAnswer,
    translator: Option<Translator>,
    names: &[HeaderName],
) -> Result<Summary, ClientError> {
    let mut reading = Summarizer::begin(&answer.head, names);
    let mut body = match translator {
        Some(translator) => Either::Left(*TranslatedBody::new(answer.body, translator)),
        None => Either::Right(answer.body),
    };
    while let Some(frame) = match &mut body {
        Either::Left(body) => body.frame().await,
        Either::Right(body) => body.frame().await,
    } {
        reading.take(&frame?);
    }
    Ok(reading.end())
}

/// The body of an answer to a client, which is summarized while it streams.
pub struct SummarizedBody {
    body: NodeBody,
    open: Option<(Summarizer, oneshot::Sender<Summary>)>,
}

impl SummarizedBody {
    /// Sends the summary at the end of the body; never if the client disconnects first.
    pub fn new(
        head: &AnswerHead,
        body: NodeBody,
        names: &[HeaderName],
        whole: oneshot::Sender<Summary>,
    ) -> Self {
        let mut watched = Self { body, open: Some((Summarizer::begin(head, names), whole)) };
        if watched.body.is_end_stream() {
            watched.end();
        }
        watched
    }

    fn end(&mut self) {
        if let Some((reading, whole)) = self.open.take() {
            // There is no receiver if the comparison timed out.
            let _ = whole.send(reading.end());
        }
    }
}

impl Body for SummarizedBody {
    type Data = Bytes;
    type Error = ClientError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ClientError>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        match &polled {
            Poll::Ready(Some(Ok(frame))) => {
                if let Some((reading, _)) = &mut self.open {
                    reading.take(frame);
                }
                if self.body.is_end_stream() {
                    self.end();
                }
            }
            Poll::Ready(None) => self.end(),
            Poll::Ready(Some(Err(_))) => self.open = None,
            Poll::Pending => {}
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
