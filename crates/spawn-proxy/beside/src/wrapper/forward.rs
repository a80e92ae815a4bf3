//! Passes requests on to the service: a read as it comes, and a write once (rule 3).

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use http_body::{Body, Frame};
use http_body_util::BodyExt;
use http1::server::Upgrade;
use http1::{Early, Fields, Incoming, Request, RequestHead, framing};
use tokio::task::spawn_local;
use tokio::time::{Instant, timeout_at};

use super::Wrapper;
use super::answer::{Answer, whole};
use super::responses::Response;
use super::service::{Ending, Run};
use super::spool::{IN_MEMORY, Spool};
use super::upstream::{self, Connection, ReadBody};
use super::writes::{Attempt, Handling};
use crate::protocol::{Refusal, SEQUENCE, SETTLED, Service, TICKET, is_last_word};

/// A body that is complete within this time shares one sync with its head.
const GATHER: Duration = Duration::from_millis(50);
/// How often a response that has fallen silent is checked for whether anybody still needs it.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A response that never ends must not fill the disk.
const LONGEST_RESPONSE: u64 = 4 << 30;

pub(super) async fn pass_on(wrapper: &Rc<Wrapper>, mut request: Request) -> Result<Answer, Refusal> {
    let run = wrapper.run.borrow().clone().ok_or(Refusal::Closed)?;
    if request.head.fields.text(TICKET) != Some(&run.ticket) {
        return Err(Refusal::Closed);
    }
    check_is_open(wrapper, &run)?;

    let attempt = attempt_of(&request.head.fields);
    [TICKET, SETTLED, framing::LENGTH, framing::CODING]
        .iter()
        .for_each(|name| request.head.fields.remove(name));

    match attempt {
        Some(attempt) => write(wrapper, run, attempt, request).await,
        None => read(&run, request).await,
    }
}

/// Comes before each request, since the service would make new files in the place of those that were removed.
fn check_is_open(wrapper: &Wrapper, run: &Run) -> Result<(), Refusal> {
    let is_running = wrapper.state().service == Service::Running;

    // Under load some write is always in flight, and none has a reason to remove the record.
    let has_vanished = || match run.writes_in_flight.in_flight() {
        0 => wrapper.directory.has_vanished(),
        _ => !wrapper.directory.has_record(),
    };
    if is_running && has_vanished() {
        run.end(Ending::Vanished);
    }
    if is_running && run.ending().is_none() { Ok(()) } else { Err(Refusal::Closed) }
}

fn attempt_of(fields: &Fields) -> Option<Attempt> {
    let number = |name| fields.text(name)?.parse().ok();
    Some(Attempt {
        sequence: number(SEQUENCE)?,
        settled: number(SETTLED).unwrap_or(0),
        key: fields.text("idempotency-key").unwrap_or_default().to_owned(),
    })
}

async fn connect(run: &Run) -> Result<Connection, Refusal> {
    run.upstream.connect().await.map_err(|error| {
        if error.kind() == ErrorKind::ConnectionRefused {
            run.end(Ending::PortClosed);
        }
        tracing::debug!(%error, "cannot connect to the service");
        Refusal::Closed
    })
}

async fn read(run: &Run, Request { head: request, body, early }: Request) -> Result<Answer, Refusal> {
    let guard = run.reads_in_flight.guard();
    let begin = |connection: &mut Connection, body| {
        connection.begin(&request.method, &request.target, &request.fields, body)
    };

    // The service may be closing an idle connection just now, so only a read that can be sent again takes one.
    let mut responded = None;
    if let Some(mut connection) = body.is_end_stream().then(|| run.upstream.take_idle()).flatten() {
        begin(&mut connection, whole(Bytes::new()));
        match upstream::head(&mut connection, &early).await {
            Err(_) if !connection.has_response_data() => {}
            head => responded = Some((head, connection)),
        }
    }

    let (head, connection) = match responded {
        Some(responded) => responded,
        None => {
            let mut connection = connect(run).await?;
            begin(&mut connection, Box::pin(body));
            (run.upstream.first_head(&mut connection, &early).await, connection)
        }
    };
    let head = head.map_err(|_| Refusal::Broke)?;

    if head.status == StatusCode::SWITCHING_PROTOCOLS {
        return Ok(Answer { head, body: whole(Bytes::new()), upgrade: Some(tunnel(connection)) });
    }
    let home = (!logs_in_connection(&request.fields)).then(|| run.upstream.clone());
    Ok(Answer { head, body: Box::pin(ReadBody::new(connection, home, guard)), upgrade: None })
}

/// With these schemes, the service would take the next request on the connection for one of the same user.
fn logs_in_connection(fields: &Fields) -> bool {
    let is_of_connection = |credentials: &[u8]| {
        let credentials = credentials.to_ascii_lowercase();
        ["nego", "ntlm", "kerberos"].iter().any(|scheme| credentials.starts_with(scheme.as_bytes()))
    };
    fields.all("authorization").any(is_of_connection)
}

fn tunnel(connection: Connection) -> Upgrade {
    Box::new(move |mut proxy| {
        spawn_local(async move {
            // An error only means that one side has closed its connection.
            let _ = tokio::io::copy_bidirectional(&mut proxy, &mut upstream::into_stream(connection)).await;
        });
    })
}

async fn write(
    wrapper: &Rc<Wrapper>,
    run: Rc<Run>,
    attempt: Attempt,
    request: Request,
) -> Result<Answer, Refusal> {
    // Half a request could have half an effect, so the service gets nothing before all of it is here.
    let body = Spool::new(wrapper.directory.own(""));
    receive(request.body, &body).await.map_err(|error| {
        tracing::warn!(sequence = attempt.sequence, %error, "cannot receive a write");
        Refusal::Closed
    })?;
    check_is_open(wrapper, &run)?;

    let sequence = attempt.sequence;
    let response = Response::new(&wrapper.directory);
    let handling = run.writes.borrow_mut().begin(attempt, response.clone());

    match handling {
        Handling::Stale => Err(Refusal::Stale),
        Handling::Repeat(first) => first.answer().await,
        Handling::First => {
            let guard = run.writes_in_flight.guard();
            let delivery = Delivery { wrapper: wrapper.clone(), run, sequence, response: response.clone() };

            // It goes on even if the proxy hangs up.
            spawn_local(async move {
                delivery.run(request.head, &body, &request.early).await;
                drop(guard);
            });
            response.answer().await
        }
    }
}

async fn receive(mut body: Incoming, spool: &Spool) -> io::Result<()> {
    let mut trailers = None;
    while let Some(frame) = body.frame().await {
        store(frame.map_err(io::Error::other)?, spool, &mut trailers)?;
    }

    spool.finish(trailers);
    Ok(())
}

fn store(frame: Frame<Bytes>, spool: &Spool, trailers: &mut Option<HeaderMap>) -> io::Result<()> {
    match frame.into_data() {
        Ok(data) => return spool.append(&data),
        Err(frame) => *trailers = frame.into_trailers().ok(),
    }
    Ok(())
}

/// The one time that a write reaches the service.
struct Delivery {
    wrapper: Rc<Wrapper>,
    run: Rc<Run>,
    sequence: u64,
    response: Rc<Response>,
}

impl Delivery {
    async fn run(self, mut request: RequestHead, body: &Rc<Spool>, early: &Early) {
        // On an idle connection that the service closes just then, nobody could tell whether it has got the write.
        let mut connection = match connect(&self.run).await {
            Ok(connection) => connection,
            Err(refusal) => {
                self.run.writes.borrow_mut().forget(self.sequence);
                self.response.head.send_replace(Some(Err(refusal)));
                return;
            }
        };
        request.fields.append("connection", b"close");
        connection.begin(&request.method, &request.target, &request.fields, Box::pin(body.body(None)));

        if let Err(error) = self.relay(&mut connection, early).await {
            tracing::error!(
                sequence = self.sequence,
                error = format!("{error:#}"),
                "nothing says what a write has done"
            );
            self.run.end(Ending::Broke);
            self.response.body.break_off();
            self.response.head.send_replace(Some(Err(Refusal::Broke)));
        }
    }

    /// Neither the head nor the end of the body is passed on before a sync (rule 4). Some services, such as Git, store
    /// their data in between.
    async fn relay(&self, connection: &mut Connection, early: &Early) -> anyhow::Result<()> {
        let head =
            self.run.upstream.first_head(connection, early).await.context("the service has not responded")?;
        let is_last_word = is_last_word(head.status.as_u16());
        let length = connection.left();
        let body = &self.response.body;
        let mut trailers = None;

        let gathered_at = Instant::now() + GATHER;
        while !connection.is_done() && body.len() < IN_MEMORY as u64 && Instant::now() < gathered_at {
            self.read_more(connection, gathered_at, &mut trailers).await?;
        }

        if !connection.is_done() {
            self.commit().await?;
            self.response.head.send_replace(Some(Ok((head.clone(), length))));
        }
        while !connection.is_done() && !self.is_abandoned() {
            body.release();
            self.read_more(connection, Instant::now() + LOOK_EVERY, &mut trailers).await?;
        }

        self.commit().await?;
        if !is_last_word {
            self.run.writes.borrow_mut().forget(self.sequence);
        }
        if connection.is_done() {
            body.finish(trailers)
        } else {
            body.break_off()
        }
        self.response.head.send_replace(Some(Ok((head, length))));
        Ok(())
    }

    async fn read_more(
        &self,
        connection: &mut Connection,
        until: Instant,
        trailers: &mut Option<HeaderMap>,
    ) -> anyhow::Result<()> {
        let Ok(Some(frame)) = timeout_at(until, poll_fn(|context| connection.poll_frame(context))).await
        else {
            return Ok(());
        };
        let frame = frame.context("the service's response broke off")?;
        store(frame, &self.response.body, trailers).context("cannot keep the service's response")
    }

    /// The proxy takes a write for finished if its response does not end, and hangs up.
    fn is_abandoned(&self) -> bool {
        let is_settled = self.run.writes.borrow().progress().settled > self.sequence;
        is_settled && !self.response.body.has_readers() || self.response.body.len() > LONGEST_RESPONSE
    }

    async fn commit(&self) -> anyhow::Result<()> {
        self.run.writes.borrow_mut().responded(self.sequence);
        let progress = self.run.writes.borrow().progress();
        let syncs_all = !self.wrapper.config.service_syncs;

        self.wrapper.on_disk(move |directory| directory.commit(progress, syncs_all)).await
    }
}
