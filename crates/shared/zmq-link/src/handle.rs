//! Socket handle logic shared by ROUTER and DEALER.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{broadcast, oneshot};

use crate::counters::{Snapshot, many, one};
use crate::error::{LinkError, SendError};
use crate::event::Event;
use crate::key::KeyPair;
use crate::message::{Incoming, Multipart, PeerId};
use crate::outbox::Outgoing;
use crate::owner::{CloseReport, Command, CommandQueue, Opened};
use crate::shared::Shared;

/// A rejected message, returned to the caller.
#[derive(Debug)]
pub struct Refused {
    /// Why it was rejected.
    pub error: SendError,
    /// The unsent message.
    pub message: Multipart,
}

/// A handle to one socket of a link. Dropping it closes the socket.
#[derive(Debug)]
pub(crate) struct Handle {
    commands: Arc<CommandQueue>,
    id: u64,
    shared: Arc<Shared>,
}

impl Handle {
    pub(crate) fn new(commands: Arc<CommandQueue>, opened: &Opened) -> Self {
        Self { commands, id: opened.id, shared: Arc::clone(&opened.shared) }
    }

    pub(crate) async fn send(&self, to: &PeerId, message: Multipart) -> Result<(), SendError> {
        self.send_all(to, [message]).await
    }

    pub(crate) async fn send_all(
        &self,
        to: &PeerId,
        messages: impl IntoIterator<Item = Multipart>,
    ) -> Result<(), SendError> {
        let item = Outgoing::new(to, messages);
        item.messages.iter().try_for_each(|message| self.shared.outbox.check(message))?;
        self.shared.outbox.put(item).await
    }

    pub(crate) async fn deliver(&self, to: &PeerId, message: Multipart) -> Result<(), SendError> {
        self.shared.outbox.check(&message)?;
        let (reply, outcome) = oneshot::channel();
        self.shared.outbox.put(Outgoing { reply: Some(reply), ..Outgoing::new(to, [message]) }).await?;
        outcome.await.unwrap_or(Err(SendError::Closed))
    }

    pub(crate) fn try_send(&self, to: &PeerId, message: Multipart) -> Result<(), Refused> {
        if let Err(error) = self.shared.outbox.check(&message) {
            return Err(Refused { error, message });
        }
        let mut item = Outgoing::new(to, [message]);
        let error = match self.shared.outbox.offer(&mut item) {
            Ok(true) => return Ok(()),
            Ok(false) => SendError::Full,
            Err(error) => error,
        };
        if error == SendError::Full {
            one(&self.shared.counters().refused_full);
        }
        Err(Refused { error, message: item.messages.pop_front().unwrap_or_default() })
    }

    pub(crate) fn events(&self) -> broadcast::Receiver<Event> {
        self.shared.events.subscribe()
    }

    pub(crate) fn counters(&self) -> Snapshot {
        self.shared.counters().snapshot()
    }

    pub(crate) async fn rebind(&self, key: KeyPair) -> Result<(), LinkError> {
        let (reply, answer) = oneshot::channel();
        self.commands.push(Command::Rebind(self.id, key, reply));
        answer.await.unwrap_or(Err(LinkError::Closed))
    }

    /// Returns `None` if the socket is already closed.
    pub(crate) async fn close(&self, linger: Duration) -> Option<CloseReport> {
        let (reply, answer) = oneshot::channel();
        self.commands.push(Command::Close(self.id, linger, Some(reply)));
        answer.await.ok()
    }

    pub(crate) fn inbound(&self) -> Inbound {
        Inbound { shared: Arc::clone(&self.shared), taken: Vec::new().into_iter() }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.commands.push(Command::Close(self.id, Duration::ZERO, None));
    }
}

/// The reading end of a socket.
#[derive(Debug)]
pub(crate) struct Inbound {
    shared: Arc<Shared>,
    taken: std::vec::IntoIter<Incoming>,
}

impl Inbound {
    pub(crate) async fn recv(&mut self) -> Option<Incoming> {
        if self.taken.len() == 0 {
            self.taken = self.shared.inbox.wait().await.into_iter();
        }
        self.taken.next()
    }

    pub(crate) async fn recv_many(&mut self, into: &mut Vec<Incoming>) -> usize {
        let before = into.len();
        if self.taken.len() > 0 {
            into.extend(&mut self.taken);
        } else {
            let taken = self.shared.inbox.wait().await;
            if into.is_empty() { *into = taken } else { into.extend(taken) }
        }
        into.len() - before
    }

    pub(crate) fn try_recv(&mut self) -> Option<Incoming> {
        if self.taken.len() == 0 {
            self.taken = self.shared.inbox.take().into_iter();
        }
        self.taken.next()
    }
}

impl Drop for Inbound {
    fn drop(&mut self) {
        many(&self.shared.counters().unread_at_close, self.taken.len());
    }
}
