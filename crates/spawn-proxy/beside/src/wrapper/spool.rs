//! A body that can be read while it grows, and again later.

use std::cell::{Cell, RefCell};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::stream::{self, LocalBoxStream, StreamExt};
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use http1::BoxError;
use tokio::sync::watch;

/// The rest goes to a file.
pub(super) const IN_MEMORY: usize = 64 << 10;
const READ_SIZE: u64 = 256 << 10;

/// How much readers may have.
#[derive(Debug, Clone)]
enum Released {
    Part(u64),
    /// With the trailers.
    All(Option<HeaderMap>),
    BrokeOff,
}

pub(super) struct Spool {
    /// Where the file is made, which has no name.
    directory: PathBuf,
    beginning: RefCell<Vec<u8>>,
    rest: RefCell<Option<File>>,
    length: Cell<u64>,
    released: watch::Sender<Released>,
}

impl Spool {
    pub(super) fn new(directory: PathBuf) -> Rc<Self> {
        Rc::new(Self {
            directory,
            beginning: RefCell::default(),
            rest: RefCell::default(),
            length: Cell::new(0),
            released: watch::Sender::new(Released::Part(0)),
        })
    }

    pub(super) fn len(&self) -> u64 {
        self.length.get()
    }

    /// Readers get it only once it is released.
    pub(super) fn append(&self, data: &[u8]) -> io::Result<()> {
        let mut beginning = self.beginning.borrow_mut();
        let (for_memory, for_file) = data.split_at(data.len().min(IN_MEMORY - beginning.len()));
        beginning.extend_from_slice(for_memory);

        if !for_file.is_empty() {
            let mut rest = self.rest.borrow_mut();
            let file = match &mut *rest {
                Some(file) => file,
                None => rest.insert(tempfile::tempfile_in(&self.directory)?),
            };
            file.write_all_at(for_file, self.len() + for_memory.len() as u64)?;
        }

        self.length.set(self.len() + data.len() as u64);
        Ok(())
    }

    pub(super) fn release(&self) {
        self.released.send_replace(Released::Part(self.len()));
    }

    pub(super) fn finish(&self, trailers: Option<HeaderMap>) {
        self.released.send_replace(Released::All(trailers));
    }

    pub(super) fn break_off(&self) {
        self.released.send_replace(Released::BrokeOff);
    }

    pub(super) fn has_readers(&self) -> bool {
        self.released.receiver_count() > 0
    }

    /// The next piece from `offset`, which is before `end`.
    pub(super) fn read(&self, offset: u64, end: u64) -> io::Result<Bytes> {
        let beginning = self.beginning.borrow();
        if offset < beginning.len() as u64 {
            return Ok(Bytes::copy_from_slice(
                &beginning[offset as usize..beginning.len().min(end as usize)],
            ));
        }

        let mut piece = vec![0; READ_SIZE.min(end - offset) as usize];
        self.rest.borrow().as_ref().ok_or(io::ErrorKind::UnexpectedEof)?.read_exact_at(&mut piece, offset)?;
        Ok(piece.into())
    }

    /// A reader from the beginning. `declared` is the length that the sender has announced.
    pub(super) fn body(self: &Rc<Self>, declared: Option<u64>) -> SpooledBody {
        let is_whole = matches!(*self.released.borrow(), Released::All(None));
        let reader =
            Reader { spool: self.clone(), released: self.released.subscribe(), offset: 0, has_ended: false };

        let frames = stream::unfold(reader, async |mut reader| Some((reader.next().await?, reader)));
        SpooledBody { frames: frames.boxed_local(), left: is_whole.then(|| self.len()).or(declared) }
    }
}

struct Reader {
    spool: Rc<Spool>,
    released: watch::Receiver<Released>,
    offset: u64,
    has_ended: bool,
}

impl Reader {
    async fn next(&mut self) -> Option<Result<Frame<Bytes>, BoxError>> {
        let offset = self.offset;
        let has_news = |released: &Released| !matches!(released, Released::Part(end) if *end <= offset);
        let released = self.released.wait_for(has_news).await.ok()?.clone();

        let end = match released {
            _ if self.has_ended => return None,
            Released::Part(end) => end,
            Released::All(_) if offset < self.spool.len() => self.spool.len(),
            Released::All(trailers) => {
                self.has_ended = true;
                return trailers.map(|trailers| Ok(Frame::trailers(trailers)));
            }
            Released::BrokeOff => return Some(Err("the body broke off".into())),
        };

        let piece = self.spool.read(offset, end).inspect(|piece| self.offset += piece.len() as u64);
        Some(piece.map(Frame::data).map_err(Into::into))
    }
}

pub(super) struct SpooledBody {
    frames: LocalBoxStream<'static, Result<Frame<Bytes>, BoxError>>,
    left: Option<u64>,
}

impl Body for SpooledBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let frame = ready!(self.frames.poll_next_unpin(context));

        let length = frame.iter().flatten().filter_map(Frame::data_ref).map(Bytes::len).sum::<usize>();
        self.left = self.left.map(|left| left.saturating_sub(length as u64));
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.left == Some(0)
    }

    fn size_hint(&self) -> SizeHint {
        self.left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}
