//! Asks the holder of a lease whether its job runs. `docs/reference/gone-wire.md` specifies the bytes.
//!
//! An inquiry names the lease and its owner as a request to step down does. A holder that knows no inquiries ignores
//! it, so a probe follows it. Every holder responds to that, and so shows at least whether it has a child.

use std::time::{Duration, Instant};

use bytes::{BufMut, BytesMut};
use zmq_link::{Dealer, DealerOptions, Link, Multipart};

use crate::message::Encryption;
use crate::message::error::LinkUpError;
use crate::message::frame::{About, Body, Frame, Refusal, SenderId};
use crate::message::step_down::StepDown;

/// The kinds of frame, after those of stepping down.
const INQUIRY: u8 = 7;
const REPORT: u8 = 8;

/// How far the holder's job is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobState {
    /// It could not start, has ended, or is being stopped.
    NotRunning,
    /// It is starting, or has yet to pass its health check.
    NotReady,
    /// It is ready, and was started this long ago.
    Running(Duration),
}

/// What a holder says about its job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobReport {
    /// How far the job is.
    pub state: JobState,
    /// The name of the holder's host; empty if it does not say.
    pub host: String,
}

impl JobReport {
    pub(super) fn encode(&self, lease: &StepDown) -> Multipart {
        let (state, age) = match self.state {
            JobState::NotRunning => (0, Duration::ZERO),
            JobState::NotReady => (1, Duration::ZERO),
            JobState::Running(age) => (2, age),
        };

        let mut body = BytesMut::new();
        body.put_u8(state);
        body.put_u64_le(u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
        body.put_slice(self.host.as_bytes());
        [lease.head(REPORT), body.freeze()].into_iter().collect()
    }

    /// `None` for any other message, and for a report on another lease.
    fn decode(message: &Multipart, lease: &StepDown) -> Option<Self> {
        let [head, body] = &message[..] else { return None };
        if *head != lease.head(REPORT) {
            return None;
        }

        let (state, rest) = body.split_first()?;
        let (age_ms, host) = rest.split_first_chunk()?;
        let state = match state {
            0 => JobState::NotRunning,
            1 => JobState::NotReady,
            2 => JobState::Running(Duration::from_millis(u64::from_le_bytes(*age_ms))),
            _ => return None,
        };
        Some(Self { state, host: String::from_utf8_lossy(host).into_owned() })
    }
}

/// The lease that an inquiry names; `None` for any other message.
pub(super) fn decode(message: &Multipart) -> Option<StepDown> {
    StepDown::decode_as(INQUIRY, message)
}

/// A connection for inquiries about one lease.
#[derive(Debug)]
pub struct InquiryClient {
    lease: StepDown,
    /// Whether the holder has sent a report. Its responses to probes then add nothing.
    knows_inquiries: bool,
    /// Since when all probes have found a child.
    has_child_since: Option<Instant>,
    dealer: Dealer,
    _link: Link,
}

impl InquiryClient {
    /// Connects in the background to the holder's address from the record.
    ///
    /// # Errors
    /// [`LinkUpError`] when the address is invalid.
    pub async fn connect(
        address: &str,
        encryption: &Encryption,
        lease: StepDown,
    ) -> Result<Self, LinkUpError> {
        let link = Link::start("inquiry")?;
        let dealer =
            link.dealer(DealerOptions::new("to the holder", address, encryption.towards_holder())).await?;
        Ok(Self { lease, knows_inquiries: false, has_child_since: None, dealer, _link: link })
    }

    /// Asks the holder; `None` if it does not respond within this time. It can be repeated.
    ///
    /// The job of a holder that knows no inquiries counts as running since this client first found its child.
    pub async fn ask(&mut self, within: Duration) -> Option<JobReport> {
        // A full queue has enough copies already.
        let _ = self.dealer.sender().try_send(self.lease.encode_as(INQUIRY));
        if !self.knows_inquiries {
            let _ = self.dealer.sender().try_send(self.probe().encode());
        }

        tokio::time::timeout(within, self.next_report()).await.ok()?
    }

    fn probe(&self) -> Frame {
        let id = self.lease.id.as_str().into();
        let about = About { id, sender: SenderId::default(), token: self.lease.token, attempt: 0 };
        Frame { about, body: Body::Probe { sent: 0 } }
    }

    /// A holder responds in order, so its first report comes before any response to a probe.
    async fn next_report(&mut self) -> Option<JobReport> {
        loop {
            let message = self.dealer.recv().await?.message;
            if let Some(report) = JobReport::decode(&message, &self.lease) {
                self.knows_inquiries = true;
                return Some(report);
            }

            if !self.knows_inquiries
                && let Ok(response) = Frame::decode(&message)
            {
                return Some(JobReport { state: self.state_by_probe(&response.body), host: String::new() });
            }
        }
    }

    fn state_by_probe(&mut self, response: &Body) -> JobState {
        if !shows_child(response) {
            self.has_child_since = None;
            return JobState::NotRunning;
        }
        JobState::Running(self.has_child_since.get_or_insert_with(Instant::now).elapsed())
    }
}

/// Whether this response to a probe comes from a holder with a child, even one that takes no messages.
fn shows_child(response: &Body) -> bool {
    matches!(
        response,
        Body::Ack { .. } | Body::Refused { why: Refusal::StdinClosed | Refusal::AcksClosed, .. }
    )
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::message::stdin::Form;
    use crate::message::{HolderLimits, Inbox, InboxOptions};

    const SOON: Duration = Duration::from_secs(30);

    fn lease() -> StepDown {
        StepDown { id: "job".into(), token: 9, owner: "abc".into() }
    }

    #[test]
    fn the_bytes_are_those_of_the_reference_and_no_request_to_step_down() {
        let head = |kind: u8| [&[1, kind, 3, 0, 0, 0, 0, 0, 9][..], &[0; 23], b"job"].concat();

        let inquiry = lease().encode_as(INQUIRY);
        assert_eq!((&inquiry[0][..], &inquiry[1][..]), (&head(7)[..], &b"abc"[..]));
        assert_eq!(decode(&inquiry), Some(lease()));
        assert_eq!(StepDown::decode(&inquiry), None);

        let report = JobReport { state: JobState::Running(Duration::from_millis(5)), host: "h".into() };
        let encoded = report.encode(&lease());
        assert_eq!(
            (&encoded[0][..], &encoded[1][..]),
            (&head(8)[..], &[2, 5, 0, 0, 0, 0, 0, 0, 0, b'h'][..])
        );
        assert_eq!(JobReport::decode(&encoded, &lease()), Some(report));
        assert_eq!(JobReport::decode(&encoded, &StepDown { token: 10, ..lease() }), None);
    }

    #[tokio::test]
    async fn a_holder_that_ignores_inquiries_shows_whether_it_has_a_child() {
        let options = InboxOptions {
            listen: "tcp://127.0.0.1:0".into(),
            encryption: Encryption::PlainText,
            limits: HolderLimits::default(),
            compat: false,
        };
        let inbox = Inbox::listen(options).await.unwrap();
        let mut client =
            InquiryClient::connect(inbox.endpoint(), &Encryption::PlainText, lease()).await.unwrap();
        let mut state = async || client.ask(SOON).await.unwrap().state;
        assert_eq!(state().await, JobState::NotRunning);

        let child = inbox.begin("job", 9, Form::default(), Arc::new(|| true));
        assert!(matches!(state().await, JobState::Running(_)));
        child.refuse_all(Refusal::StdinClosed);
        assert!(matches!(state().await, JobState::Running(_)));

        drop(child);
        assert_eq!(state().await, JobState::NotRunning);
    }
}
