//! Connections to the service.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use daemon::drain::Guard;
use http::StatusCode;
use http_body::{Body, Frame, SizeHint};
use http1::joined::Joined;
use http1::{AnswerHead, BoxError, Client, ClientError, Early, Fields};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::AnyBody;
use crate::protocol::REFUSAL;

const MAX_IDLE: usize = 64;
/// A new connection that has had no response for this long may be waiting for an earlier one to be closed.
const STALL: Duration = Duration::from_millis(20);

pub(super) type Connection = Client<TcpStream, AnyBody>;

/// The way to the service, with the connections that reads have left open.
pub(super) struct Upstream {
    address: String,
    idle: RefCell<Vec<Connection>>,
    /// Some servers serve one connection at a time. This one has shown that it is not among them.
    is_concurrent: Cell<bool>,
    /// Held by each new connection that has stalled.
    stalled: Rc<()>,
}

impl Upstream {
    pub(super) fn new(address: String) -> Rc<Self> {
        Rc::new(Self {
            address,
            idle: RefCell::default(),
            is_concurrent: Cell::new(false),
            stalled: Rc::new(()),
        })
    }

    pub(super) async fn connect(&self) -> io::Result<Connection> {
        let stream = TcpStream::connect(&self.address).await?;
        stream.set_nodelay(true)?;
        Ok(Client::new(stream))
    }

    pub(super) fn take_idle(&self) -> Option<Connection> {
        let mut idle = self.idle.borrow_mut();
        std::iter::from_fn(|| idle.pop())
            .find_map(|mut connection| connection.is_free().then_some(connection))
    }

    pub(super) fn close_idle(&self) {
        self.idle.borrow_mut().clear();
    }

    fn give_back(&self, mut connection: Connection) {
        let mut idle = self.idle.borrow_mut();
        let may_block_another = !self.is_concurrent.get() && Rc::strong_count(&self.stalled) > 1;

        if connection.is_whole() && idle.len() < MAX_IDLE && !may_block_another {
            connection.release_buffers();
            idle.push(connection);
        }
    }

    /// Like [`head`], for the first request of a connection.
    pub(super) async fn first_head(
        &self,
        connection: &mut Connection,
        early: &Early,
    ) -> Result<AnswerHead, ClientError> {
        let mut head = pin!(head(connection, early));
        if self.is_concurrent.get() {
            return head.await;
        }

        let Ok(head) = timeout(STALL, &mut head).await else {
            let _stalled = self.stalled.clone();
            if !self.is_concurrent.get() {
                self.close_idle();
            }
            return head.await;
        };

        if self.idle.borrow_mut().iter_mut().any(Connection::is_free) {
            self.is_concurrent.set(true);
        }
        head
    }
}

/// The final head of a response, ready to be passed on. Interim ones go to `early`.
pub(super) async fn head(connection: &mut Connection, early: &Early) -> Result<AnswerHead, ClientError> {
    loop {
        let mut head = poll_fn(|context| connection.poll_head(context)).await?;
        head.fields.remove(REFUSAL);

        match head.status {
            StatusCode::SWITCHING_PROTOCOLS => return Ok(head),
            status if status.is_informational() => early.send(&head),
            _ => {
                remove_connection_options(&mut head.fields);
                return Ok(head);
            }
        }
    }
}

/// That the service closes its connection is no reason for the proxy to close its own.
fn remove_connection_options(fields: &mut Fields) {
    let named: Vec<String> = fields.list("connection").map(str::to_ascii_lowercase).collect();
    named.iter().for_each(|name| fields.remove(name));
    fields.remove("connection");
}

/// The connection itself, after the service has switched protocols.
pub(super) fn into_stream(connection: Connection) -> Joined<TcpStream> {
    let (stream, first) = connection.into_parts();
    Joined::new(first, stream)
}

/// The body of a response to a read. Its connection is kept once it has been read to the end.
pub(super) struct ReadBody {
    connection: Option<Connection>,
    /// `None` if the connection must not be used again.
    home: Option<Rc<Upstream>>,
    /// Counts the read as in flight.
    _guard: Guard,
}

impl ReadBody {
    pub(super) fn new(connection: Connection, home: Option<Rc<Upstream>>, guard: Guard) -> Self {
        let mut body = Self { connection: Some(connection), home, _guard: guard };
        body.release();
        body
    }

    fn release(&mut self) {
        if let Some(connection) = self.connection.take_if(|connection| connection.is_done())
            && let Some(home) = &self.home
        {
            home.give_back(connection);
        }
    }
}

impl Body for ReadBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let Some(connection) = &mut self.connection else { return Poll::Ready(None) };
        let frame = connection.poll_frame(context);

        self.release();
        frame.map_err(Into::into)
    }

    fn is_end_stream(&self) -> bool {
        self.connection.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        let left = self.connection.as_ref().map_or(Some(0), Connection::left);
        left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}
