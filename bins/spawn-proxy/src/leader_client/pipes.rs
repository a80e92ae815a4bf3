//! Calls between proxies: pipes of messages in both directions, many to one message in Redis. No I/O.
//!
//! Redis keeps the order of messages, and loses some only together with a connection. Each connection has a new
//! address, so a pipe is either whole or closed.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use tokio::sync::{Notify, Semaphore, mpsc};

use super::outbox::Outbox;

/// Messages that may be unread in one direction of a pipe.
const WINDOW: usize = 8;
/// Calls that a leader has open at most. Callers repeat further ones.
const MAX_CALLS: usize = 16 * 1024;
/// A peer that reads nothing for this long may have died.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);

const OPEN: u8 = 0;
const DATA: u8 = 1;
const CREDIT: u8 = 2;
const CLOSE: u8 = 3;
/// The number of no pipe. Opening it asks for a receipt, and closing it gives one, as every version does with a
/// call that it cannot read.
const RECEIPT: u64 = 0;

/// The peer's address and the pipe's number. The number is even at the caller, and the next odd one at the leader.
type Key = (u64, u64);
/// Takes a new call with its first message. It must not block.
pub type Acceptor = Arc<dyn Fn(Pipe, Bytes) + Send + Sync>;

/// The open pipes of this proxy.
#[derive(Default)]
pub struct Pipes {
    state: Mutex<State>,
    has_output: Notify,
}

#[derive(Default)]
struct State {
    address: u64,
    opened: u64,
    ends: HashMap<Key, End>,
    output: HashMap<u64, Outbox>,
    acceptor: Option<Acceptor>,
}

impl State {
    fn outbox(&mut self, peer: u64) -> &mut Outbox {
        self.output.entry(peer).or_insert_with(|| Outbox::new(Instant::now()))
    }
}

struct End {
    inbox: mpsc::UnboundedSender<Bytes>,
    credit: Arc<Semaphore>,
}

impl Drop for End {
    fn drop(&mut self) {
        self.credit.close();
    }
}

impl Pipes {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// This proxy's address; 0 without a connection.
    pub fn address(&self) -> u64 {
        self.lock().address
    }

    /// Closes all pipes, because the connection has changed.
    pub fn reset(&self, address: u64) {
        let mut state = self.lock();
        state.address = address;
        state.ends.clear();
        state.output.clear();
    }

    /// Closes this proxy's calls to anybody else.
    pub fn keep_calls_to(&self, leader: u64) {
        self.lock().ends.retain(|(peer, number), _| *peer == leader || number % 2 == 1);
    }

    /// Sets what takes calls; without one they are closed.
    pub fn accept(&self, acceptor: Option<Acceptor>) {
        let before = std::mem::replace(&mut self.lock().acceptor, acceptor);
        drop(before);
    }

    /// Begins a call.
    pub fn open(self: &Arc<Self>, to: u64, first: &[u8]) -> Pipe {
        let mut state = self.lock();
        state.opened += 2;
        let key = (to, state.opened);
        self.put(&mut state, key, OPEN, first);
        self.add(&mut state, key)
    }

    fn add(self: &Arc<Self>, state: &mut State, key: Key) -> Pipe {
        let ((inbox, messages), credit) = (mpsc::unbounded_channel(), Arc::new(Semaphore::new(WINDOW)));
        state.ends.insert(key, End { inbox, credit: credit.clone() });
        Pipe { pipes: self.clone(), key, credit, inbox: Mutex::new((messages, 0)) }
    }

    fn put(&self, state: &mut State, (peer, number): Key, kind: u8, data: &[u8]) {
        state.outbox(peer).push(frame(number, kind, data).into());
        self.has_output.notify_one();
    }

    /// Waits until there may be something to send, and returns a message for each address that gets one.
    pub async fn output(&self) -> Vec<(u64, Vec<u8>)> {
        self.has_output.notified().await;
        let (State { address, ends, output, .. }, now) = (&mut *self.lock(), Instant::now());
        let mut messages = Vec::new();
        output.retain(|peer, outbox| {
            let mut message = address.to_be_bytes().to_vec();
            if outbox.take(&mut message, now) {
                message.extend(frame(RECEIPT, OPEN, &[]));
            }
            // Outside the window, or two proxies could wait for each other's.
            if std::mem::take(&mut outbox.owes_receipt) {
                message.extend(frame(RECEIPT ^ 1, CLOSE, &[]));
            }
            messages.extend((message.len() > size_of::<u64>()).then_some((*peer, message)));
            let is_idle = now >= outbox.used + STALL_TIMEOUT;
            if is_idle && outbox.is_waiting() {
                ends.retain(|(other, _), _| other != peer);
            }
            !is_idle
        });
        messages
    }

    /// Takes a message of another proxy's [`output`](Self::output).
    pub fn receive(self: &Arc<Self>, mut message: Bytes) {
        let Ok(peer) = message.try_get_u64() else { return };
        while let Some((number, kind, data)) = next_frame(&mut message) {
            let (key, mut state) = ((peer, number), self.lock());
            if number & !1 == RECEIPT {
                match kind {
                    OPEN => state.outbox(peer).owes_receipt = true,
                    _ => state.outbox(peer).receipt(),
                }
                self.has_output.notify_one();
                continue;
            }
            match (kind, state.ends.get(&key)) {
                (OPEN, None) => match state.acceptor.clone().filter(|_| state.ends.len() < MAX_CALLS) {
                    Some(acceptor) => {
                        let pipe = self.add(&mut state, key);
                        drop(state);
                        acceptor(pipe, data);
                    }
                    None => self.put(&mut state, key, CLOSE, &[]),
                },
                (DATA, Some(end)) => drop(end.inbox.send(data)),
                (CREDIT, Some(end)) => end.credit.add_permits(WINDOW / 2),
                (CLOSE, Some(_)) => drop(state.ends.remove(&key)),
                _ => {}
            }
        }
    }
}

fn frame(number: u64, kind: u8, data: &[u8]) -> Vec<u8> {
    [&(number ^ 1).to_be_bytes()[..], &[kind], &(data.len() as u64).to_be_bytes(), data].concat()
}

fn next_frame(message: &mut Bytes) -> Option<(u64, u8, Bytes)> {
    let (number, kind) = (message.try_get_u64().ok()?, message.try_get_u8().ok()?);
    let length =
        usize::try_from(message.try_get_u64().ok()?).ok().filter(|length| *length <= message.len())?;
    Some((number, kind, message.split_to(length)))
}

/// One end of a call. Dropping it closes the other end, after the messages that were sent.
pub struct Pipe {
    pipes: Arc<Pipes>,
    key: Key,
    credit: Arc<Semaphore>,
    /// With the number of messages read.
    inbox: Mutex<(mpsc::UnboundedReceiver<Bytes>, usize)>,
}

impl Pipe {
    /// The address of the other proxy.
    pub fn peer(&self) -> u64 {
        self.key.0
    }

    /// Sends a message when the other end has room for it; `None` if the pipe is closed.
    pub async fn send(&self, message: &[u8]) -> Option<()> {
        tokio::time::timeout(STALL_TIMEOUT, self.credit.acquire()).await.ok()?.ok()?.forget();
        self.put(DATA, message)
    }

    /// Sends a message if there is room for it now.
    pub fn offer(&self, message: &[u8]) {
        if let Ok(permit) = self.credit.try_acquire() {
            permit.forget();
            self.put(DATA, message);
        }
    }

    fn put(&self, kind: u8, data: &[u8]) -> Option<()> {
        let mut state = self.pipes.lock();
        state.ends.contains_key(&self.key).then(|| self.pipes.put(&mut state, self.key, kind, data))
    }

    /// The next message; `None` if the pipe is closed.
    pub fn poll_receive(&self, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let (messages, read) = &mut *self.inbox.lock().unwrap_or_else(PoisonError::into_inner);
        let message = ready!(messages.poll_recv(context));
        *read += 1;
        if *read % (WINDOW / 2) == 0 {
            self.put(CREDIT, &[]);
        }
        Poll::Ready(message)
    }

    /// Waits for the next message; `None` if the pipe is closed.
    pub async fn receive(&self) -> Option<Bytes> {
        std::future::poll_fn(|context| self.poll_receive(context)).await
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        self.put(CLOSE, &[]);
        self.pipes.lock().ends.remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn carry(from: &Pipes, to: &Arc<Pipes>) {
        let messages = from.output().now_or_never().into_iter().flatten();
        messages.for_each(|(_, message)| to.receive(message.into()));
    }

    #[tokio::test]
    async fn a_sender_waits_for_its_reader_and_a_close_comes_after_the_messages() {
        let (caller, leader) = (Arc::<Pipes>::default(), Arc::<Pipes>::default());
        caller.reset(2);
        leader.reset(4);
        let (calls, mut accepted) = mpsc::unbounded_channel();
        leader.accept(Some(Arc::new(move |pipe, first| drop(calls.send((pipe, first))))));
        let call = caller.open(4, b"first");
        carry(&caller, &leader);
        let (answer, first) = accepted.try_recv().unwrap();
        assert_eq!((answer.peer(), &first[..]), (2, &b"first"[..]));

        let sent = (0..100).take_while(|_| answer.send(b"part").now_or_never().is_some()).count();
        assert_eq!(sent, WINDOW);
        carry(&leader, &caller);
        for _ in 0..WINDOW {
            assert_eq!(call.receive().await.unwrap(), "part");
        }
        carry(&caller, &leader);
        answer.send(b"last").await.unwrap();
        drop(answer);
        carry(&leader, &caller);
        assert_eq!(call.receive().await.unwrap(), "last");
        assert_eq!(call.receive().await, None);
    }

    #[tokio::test]
    async fn many_calls_together_stay_within_a_window_in_both_directions() {
        let proxies = [2, 4].map(|address| {
            let (pipes, (calls, accepted)) = (Arc::<Pipes>::default(), mpsc::unbounded_channel());
            pipes.reset(address);
            pipes.accept(Some(Arc::new(move |pipe, _| drop(calls.send(pipe)))));
            let open: Vec<_> = (0..200).map(|_| pipes.open(6 - address, &[0; 60_000])).collect();
            (pipes, accepted, open)
        });
        for _ in 0..30 {
            let sent =
                proxies.each_ref().map(|(pipes, ..)| pipes.output().now_or_never().unwrap_or_default());
            for (messages, (to, ..)) in sent.into_iter().zip(proxies.iter().rev()) {
                assert!(messages.iter().map(|(_, message)| message.len()).sum::<usize>() < 1_200_000);
                messages.into_iter().for_each(|(_, message)| to.receive(message.into()));
            }
        }
        assert_eq!(proxies.each_ref().map(|(_, accepted, _)| accepted.len()), [200, 200]);
    }

    #[tokio::test]
    async fn a_call_is_closed_if_nobody_takes_it_or_the_leader_changes() {
        let (caller, follower) = (Arc::<Pipes>::default(), Arc::<Pipes>::default());
        follower.reset(4);
        let (refused, orphaned) = (caller.open(4, b""), caller.open(6, b""));
        caller.keep_calls_to(4);
        assert_eq!(orphaned.receive().await, None);
        carry(&caller, &follower);
        carry(&follower, &caller);
        assert_eq!(refused.receive().await, None);
        assert_eq!(refused.send(b"more").await, None);
    }
}
