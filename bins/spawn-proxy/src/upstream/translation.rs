//! Applies a node's [dictionary](super::dictionary) to one request and its answer.

use std::borrow::Cow;
use std::io::{self, Read, Seek, Write};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use http::Method;
use http_body::{Body, Frame};
use http1::Fields;
use translate::{Content, Direction, Rewriter};

use super::body::OutBody;
use super::pool::NodeRequest;
use super::state::NodeState;
use crate::config::TranslateConfig;
use crate::config::rules::Class;
use crate::upstream::scratch;

/// Parts of the names of headers which say that a body is encoded, partial, or covered by a checksum.
const SEALS: [&str; 6] = ["content-encoding", "content-range", "digest", "md5", "sha256", "signature"];

/// The translation of one exchange with a node.
#[derive(Clone)]
pub struct Translation {
    node_state: Arc<NodeState>,
    /// The direction in which the body is a file, if it is one.
    stored: Option<Direction>,
}

impl Translation {
    /// The translation for this request.
    pub fn new(node_state: &Arc<NodeState>, config: &TranslateConfig, method: &Method, target: &str) -> Self {
        let is_stored = config.stored.iter().any(|rule| rule.matches(method, target, Class::Write));
        let direction = if method == Method::GET { Direction::ToClient } else { Direction::ToNode };
        Self { node_state: node_state.clone(), stored: is_stored.then_some(direction) }
    }

    /// Translates a request whose body, if it has one, is in memory, and asks for an answer that can be read.
    pub fn request(&self, request: &mut NodeRequest) {
        if self.stored != Some(Direction::ToClient) && request.fields.has("accept-encoding") {
            request.fields.set("accept-encoding", "identity");
        }
        if !self.node_state.dictionary.is_in_use() {
            return;
        }
        if let OutBody::Whole(Some(body)) = &mut request.body {
            *body = self.body(Direction::ToNode, &request.fields, body);
        }
        let target = self.node_state.dictionary.table().url(Direction::ToNode, request.target.as_bytes());
        if let Cow::Owned(target) = target {
            request.target = String::from_utf8_lossy(&target).into();
        }
        request.fields = self.fields(Direction::ToNode, &request.fields);
    }

    /// Translates header fields.
    pub fn fields(&self, direction: Direction, fields: &Fields) -> Fields {
        if !self.node_state.dictionary.is_in_use() {
            return fields.copy(|_| true);
        }
        let (table, mut translated) = (self.node_state.dictionary.table(), Fields::default());
        for (name, value) in fields.iter() {
            translated.take(name, &table.header(direction, name, value));
        }
        translated
    }

    /// Translates a complete body that comes with these fields.
    pub fn body(&self, direction: Direction, fields: &Fields, body: &Bytes) -> Bytes {
        if let content @ Some(_) = self.content(direction, fields)
            && let Cow::Owned(translated) =
                self.node_state.dictionary.table().escaped(direction, content, body)
        {
            return translated.into();
        }
        body.clone()
    }

    /// The translator for a body that comes with these fields; `None` if the body stays as it is.
    pub fn translator(&self, direction: Direction, fields: &Fields) -> Option<Translator> {
        let rewriter = Rewriter::new(direction, Some(self.content(direction, fields)?));
        Some(Translator { node_state: self.node_state.clone(), rewriter })
    }

    /// The kind of a body that is to be translated.
    fn content(&self, direction: Direction, fields: &Fields) -> Option<Content> {
        if self.stored == Some(direction) || !self.node_state.dictionary.is_in_use() {
            return None;
        }
        let is_seal = |(name, _): (&[u8], &[u8])| {
            let name = String::from_utf8_lossy(name).to_ascii_lowercase();
            SEALS.iter().any(|seal| name.contains(seal))
        };
        let content = Content::of(fields.get("content-type")?)?;
        let is_translated = content != Content::Html || direction == Direction::ToClient;
        (is_translated && !fields.iter().any(is_seal)).then_some(content)
    }
}

/// Translates a body part by part.
pub struct Translator {
    node_state: Arc<NodeState>,
    rewriter: Rewriter,
}

impl Translator {
    /// Translates the next part, but for a value at its end; for `None`, returns that value.
    pub fn next(&mut self, part: Option<&[u8]>) -> Bytes {
        let mut out = Vec::new();
        self.rewriter.feed(
            &self.node_state.dictionary.table(),
            part.unwrap_or_default(),
            part.is_none(),
            &mut out,
        );
        out.into()
    }

    /// Translates a file into a new one in `dir`, because many services need to be told the length.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn file(mut self, from: PathBuf, dir: PathBuf) -> io::Result<OutBody> {
        let copy = move || {
            let (mut from, mut to, mut part) =
                (std::fs::File::open(from)?, scratch::file(&dir)?, vec![0; 64 * 1024]);
            while let read @ 1.. = from.read(&mut part)? {
                to.write_all(&self.next(Some(&part[..read])))?;
            }
            to.write_all(&self.next(None))?;
            let length = to.stream_position()?;
            to.rewind().map(|()| (to, length))
        };
        let (file, left) = threads::blocking(copy).await?;
        Ok(OutBody::File { file: file.into(), left, buffer: BytesMut::new() })
    }
}

/// A body that is translated while it streams. It declares no length.
pub struct TranslatedBody<B> {
    body: B,
    /// `None` once the data has ended.
    translator: Option<Translator>,
    trailers: Option<Frame<Bytes>>,
}

impl<B> TranslatedBody<B> {
    /// Translates `body`.
    pub fn new(body: B, translator: Translator) -> Box<Self> {
        Box::new(Self { body, translator: Some(translator), trailers: None })
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for TranslatedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let this = self.get_mut();
        while let Some(translator) = &mut this.translator {
            let frame = ready!(Pin::new(&mut this.body).poll_frame(cx)).transpose()?;
            let data = frame.as_ref().and_then(Frame::data_ref);
            let part = translator.next(data.map(|data| &data[..]));
            if data.is_none() {
                (this.translator, this.trailers) = (None, frame);
            }
            if !part.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(part))));
            }
        }
        Poll::Ready(this.trailers.take().map(Ok))
    }
}
