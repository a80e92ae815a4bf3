//! Streams batch responses in pieces, because a small request can produce a very large response.

use std::collections::HashSet;
use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use common::ring::{Algorithm, Ranking, Router};
use daemon::http::{BodyFault, Reserved};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::services::Service;
use crate::services::json::escape_into;

/// A piece is finished when it is at least this long.
const PIECE: usize = 32 * 1024;
/// Nodes ranked per time slice; a slice takes a few tenths of a millisecond.
const NODES_PER_SLICE: usize = 6_000;
/// Retry delay when there is no buffer memory for the next piece.
const MEMORY_RETRY: Duration = Duration::from_millis(20);

/// Lets one batch per thread run at a time, and lets the thread serve its sockets between time slices.
/// However many batches are running, other requests wait for at most one slice.
#[derive(Debug, Clone)]
pub(super) struct BatchSlot(Arc<Semaphore>);

impl Default for BatchSlot {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(1)))
    }
}

impl BatchSlot {
    /// Releases the slot after the thread has polled its sockets. Uses a separate task, because the permit's
    /// holder may never be polled again if its client stops reading.
    fn release(permit: OwnedSemaphorePermit) {
        tokio::task::spawn_local(async move {
            tokio::task::yield_now().await;
            drop(permit);
        });
    }
}

type Pending = Pin<Box<dyn Future<Output = Option<OwnedSemaphorePermit>>>>;

/// A streamed JSON object that maps each key to its nodes.
pub struct BatchBody {
    pieces: Pieces,
    slot: BatchSlot,
    permit: Option<OwnedSemaphorePermit>,
    /// Memory reserved for the next piece; an estimate.
    memory: Option<Reserved>,
    /// Memory reserved for the keys, held as long as they are.
    keys: Reserved,
    max_buffer: u64,
    pending: Option<Pending>,
}

impl fmt::Debug for BatchBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BatchBody").field("pieces", &self.pieces).finish_non_exhaustive()
    }
}

impl BatchBody {
    /// Starts a response with the first `count` nodes for each of `keys`, deduplicated and in request order.
    /// `reserved` is the memory reserved for the keys.
    ///
    /// # Errors
    /// [`BodyFault::BufferFull`] if even the first piece does not fit.
    pub(super) async fn new(
        service: Arc<Service>,
        keys: Vec<Vec<u8>>,
        count: usize,
        reserved: Reserved,
        max_buffer: u64,
        slot: BatchSlot,
    ) -> Result<Self, BodyFault> {
        let pieces = Pieces::new(service, keys, count);
        let mut memory = reserved.another();
        memory.grow(pieces.expected(), max_buffer)?;
        let (memory, keys, permit, pending) = (Some(memory), reserved, None, None);
        let mut body = Self { pieces, slot, permit, memory, keys, max_buffer, pending };
        body.pieces.first = poll_fn(|cx| body.poll_chunk(cx)).await;
        Ok(body)
    }

    /// Takes the whole response, if it fits in one piece.
    pub(super) fn take_whole(&mut self) -> Option<Bytes> {
        self.pieces.first.take_if(|_| self.pieces.done)
    }

    /// Produces the next piece. A slow client has only a few pieces buffered, and all clients together are
    /// limited by `max-buffer`.
    pub(super) fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        if let Some(first) = self.pieces.first.take() {
            return Poll::Ready(Some(first));
        }
        loop {
            if let Some(pending) = &mut self.pending {
                self.permit = ready!(pending.as_mut().poll(cx));
                self.pending = None;
            }
            if self.pieces.done {
                return Poll::Ready(None);
            }
            let Some(memory) = self.memory.take().or_else(|| self.reserve_piece()) else {
                self.pending = Some(Box::pin(async {
                    tokio::time::sleep(MEMORY_RETRY).await;
                    None
                }));
                continue;
            };
            let Some(permit) = self.permit.take() else {
                self.memory = Some(memory);
                let semaphore = self.slot.0.clone();
                // The semaphore is never closed.
                self.pending = Some(Box::pin(async { semaphore.acquire_owned().await.ok() }));
                continue;
            };
            let finished = self.pieces.work();
            BatchSlot::release(permit);
            if finished {
                return Poll::Ready(Some(memory.hold(std::mem::take(&mut self.pieces.piece))));
            }
            self.memory = Some(memory);
        }
    }

    fn reserve_piece(&self) -> Option<Reserved> {
        let mut memory = self.keys.another();
        memory.grow(self.pieces.expected(), self.max_buffer).ok().map(|()| memory)
    }

    /// Whether all pieces have been yielded.
    pub(super) fn is_done(&self) -> bool {
        self.pieces.done && self.pieces.first.is_none()
    }
}

#[derive(Debug)]
struct Pieces {
    service: Arc<Service>,
    keys: std::vec::IntoIter<Vec<u8>>,
    count: usize,
    ranking: Ranking,
    /// The first piece, built early to find out whether the response needs streaming.
    first: Option<Bytes>,
    /// The piece being built.
    piece: Vec<u8>,
    begun: bool,
    done: bool,
}

impl Pieces {
    fn new(service: Arc<Service>, mut keys: Vec<Vec<u8>>, count: usize) -> Self {
        let mut unique = HashSet::with_capacity(keys.len());
        let fresh: Vec<bool> = keys.iter().map(|key| unique.insert(key.as_slice())).collect();
        let mut fresh = fresh.into_iter();
        keys.retain(|_| fresh.next().unwrap_or(true));
        let (keys, ranking, piece) = (keys.into_iter(), Ranking::new(), Vec::new());
        Self { service, keys, count, ranking, first: None, piece, begun: false, done: false }
    }

    /// Estimated size of a piece: a full one plus the result for one more key.
    fn expected(&self) -> u64 {
        let all = self.service.addresses_length() / self.service.rings.len().max(1);
        (PIECE + self.count * all) as u64
    }

    /// Extends the piece for one time slice. Returns whether it is finished.
    fn work(&mut self) -> bool {
        let overhead = match self.service.algorithm {
            // Rendezvous scores every node, but scoring one is cheaper than ranking one.
            Algorithm::Rendezvous => self.service.rings.len() / 16 + 20,
            // With uneven weights, the walk to a further node passes many points of the heavy ones.
            Algorithm::Ketama(_) if self.count > 1 => self.service.rings.len() + 20,
            Algorithm::Ring | Algorithm::Keyrouter02 | Algorithm::Ketama(_) => 20,
        };
        let mut spent = 0;
        while spent <= NODES_PER_SLICE {
            let Some(key) = self.keys.next() else {
                self.piece.extend_from_slice(if self.begun { b"}\n" } else { b"{}\n" });
                self.done = true;
                return true;
            };
            spent += self.add(&key) + overhead;
            if self.piece.len() >= PIECE {
                return true;
            }
        }
        false
    }

    /// Appends a key and its nodes. Returns how many nodes were ranked.
    fn add(&mut self, key: &[u8]) -> usize {
        self.piece.push(if self.begun { b',' } else { b'{' });
        self.begun = true;
        // Batch keys come from JSON, so they are valid UTF-8.
        escape_into(&String::from_utf8_lossy(key), &mut self.piece);
        self.piece.push(b':');
        let ranked = self.service.route(key, self.count, &mut self.ranking);
        self.service.write_nodes(self.ranking.nodes(), &mut self.piece);
        ranked
    }
}
