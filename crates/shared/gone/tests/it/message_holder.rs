//! Edge cases of sender and holder that random runs rarely reach.

use std::time::Duration;

use bytes::Bytes;
use gone::message::frame::{About, Body, Frame, Refusal, SenderId};
use gone::message::holder::{Answer, Holder};
use gone::message::sender::{Action, Sender};
use gone::message::stdin::Form;
use gone::message::{Delivery, HolderLimits, SendError, SendOptions, Whereabouts};

const LIMITS: HolderLimits =
    HolderLimits { in_flight: 4, in_flight_bytes: 1000, max_message: 100, senders: 8 };

fn holder() -> Holder<u8> {
    let mut holder = Holder::new("job".into(), LIMITS);
    holder.begin(7, Form::Frames);
    holder
}

fn about(sender: u8, token: u64) -> About {
    About { id: "job".into(), sender: SenderId([sender; 16]), token, attempt: 1 }
}

fn data(sender: u8, token: u64, previous: u64, first: u64) -> Frame {
    Frame { about: about(sender, token), body: Body::Data { previous, first, messages: vec!["x".into()] } }
}

fn take(holder: &mut Holder<u8>, frame: Frame) -> Vec<Delivery> {
    let mut given = Vec::new();
    holder.take(0, frame, |delivery| given.push(delivery));
    given
}

fn refusals(holder: &mut Holder<u8>) -> Vec<(Refusal, u64, u64)> {
    let refused = |answer| match answer {
        (_, Answer::Frame(Frame { about, body: Body::Refused { why, sequence } })) => {
            Some((why, sequence, about.token))
        }
        _ => None,
    };
    holder.answers().filter_map(refused).collect()
}

#[test]
fn senders_are_forgotten_beyond_the_bound_but_none_whose_messages_are_with_the_child() {
    let mut holder = Holder::new("job".into(), HolderLimits { in_flight: 100, ..LIMITS });
    holder.begin(7, Form::Frames);
    for sender in 1..=60 {
        assert_eq!(take(&mut holder, data(sender, 7, 0, 1)).len(), 1);
        assert_eq!(take(&mut holder, data(1, 7, 0, 1)), [], "still with the child, so not again");
    }

    let mut holder = self::holder();
    for (n, sender) in (1..).zip(1..=60) {
        assert_eq!(take(&mut holder, data(sender, 7, 0, 1)).len(), 1);
        holder.acknowledge(n, true).unwrap();
    }
    assert_eq!(take(&mut holder, data(60, 7, 0, 1)), [], "the last one is remembered");
    assert_eq!(take(&mut holder, data(1, 7, 0, 1)).len(), 1, "the first one is forgotten, and believed");
}

#[test]
fn a_frame_is_only_taken_under_the_token_that_it_names() {
    let mut holder = holder();
    assert_eq!(take(&mut holder, data(1, 6, 0, 1)), []);
    assert_eq!(refusals(&mut holder), [(Refusal::Turn, 0, 7)], "with the present token");
    assert_eq!(take(&mut holder, data(1, 8, 0, 1)), []);
    assert_eq!(refusals(&mut holder), [(Refusal::NotHolder, 0, 7)], "somebody newer holds");
    assert_eq!(take(&mut holder, data(1, 7, 3, 4)), []);
    assert_eq!(refusals(&mut holder), [(Refusal::Gap, 1, 7)]);
    assert_eq!(
        take(&mut holder, data(1, 7, 0, 4)).len(),
        1,
        "the first one that is unacknowledged begins anywhere"
    );
    holder.refuse_all(Refusal::Stopping);
    assert_eq!(refusals(&mut holder), [(Refusal::Stopping, 0, 7)], "for the message that the child has");
    holder.acknowledge(1, true).unwrap();
    assert_eq!(holder.answers().count(), 0, "nothing is acknowledged once the child has to stop");
    holder.end();
    assert_eq!(take(&mut holder, data(1, 7, 0, 4)), []);
    assert_eq!(refusals(&mut holder), [(Refusal::NotHolder, 0, 7)]);
}

#[test]
fn limits_that_cannot_work_are_refused() {
    let good = HolderLimits::default();
    good.check().unwrap();
    for bad in [
        HolderLimits { in_flight: 0, ..good },
        HolderLimits { in_flight_bytes: 0, ..good },
        HolderLimits { senders: good.in_flight, ..good },
        HolderLimits { max_message: 2 << 30, ..good },
    ] {
        assert!(bad.check().is_err(), "{bad:?}");
    }
}

fn outcomes(sender: &mut Sender<u32>) -> Vec<(u32, bool)> {
    let mut all = Vec::new();
    while let Some(action) = sender.next_action() {
        if let Action::Settle(ticket, outcome) = action {
            all.push((ticket, outcome.is_ok()));
        }
    }
    all
}

#[test]
fn a_refusal_during_a_look_up_is_checked_by_another_one() {
    let at = Duration::from_millis;
    let mut sender: Sender<u32> = Sender::new("job".into(), SenderId([1; 16]));
    let at_once = SendOptions { timeout: None, only_absence: false, wait: false };
    sender.offer(at(0), Bytes::new(), 1, at_once);
    sender.tick(at(0));
    let here = || Ok(Some(Whereabouts { address: "tcp://a".into(), token: 7, key: None }));
    sender.looked_up(at(1), here());
    // A long silence triggers a lookup; the refusal then arrives before the lookup's result.
    sender.tick(at(300));
    let refused = Body::Refused { why: Refusal::NotHolder, sequence: 0 };
    sender.received(at(301), Frame { about: about(1, 7), body: refused.clone() });
    sender.looked_up(at(302), here());
    assert_eq!(outcomes(&mut sender), [], "that answer may be older than the refusal");
    sender.tick(at(400));
    sender.looked_up(at(401), here());
    assert_eq!(outcomes(&mut sender), [], "who has only just got the lease may not know yet");
    sender.received(at(402), Frame { about: About { attempt: 2, ..about(1, 7) }, body: refused.clone() });
    sender.tick(at(1400));
    sender.looked_up(at(1401), here());
    let mut failed = Vec::new();
    while let Some(action) = sender.next_action() {
        if let Action::Settle(ticket, Err(error)) = action {
            failed.push((ticket, matches!(error, SendError::Refused { maybe_taken: true, .. })));
        }
    }
    assert_eq!(failed, [(1, true)]);
    assert_eq!(sender.unsettled(), 0);
    // That refusal concerned earlier messages: for the next one, it is the first.
    sender.offer(at(5000), Bytes::new(), 2, at_once);
    sender.tick(at(5000));
    sender.looked_up(at(5001), here());
    sender.received(at(5002), Frame { about: About { attempt: 3, ..about(1, 7) }, body: refused.clone() });
    sender.tick(at(5100));
    sender.looked_up(at(5101), here());
    assert_eq!((outcomes(&mut sender), sender.unsettled()), (vec![], 1));
}

#[test]
fn a_timeout_while_a_refusing_holder_is_looked_up_again_reports_the_refusal() {
    let at = Duration::from_secs;
    let mut sender: Sender<u32> = Sender::new("job".into(), SenderId([1; 16]));
    sender.offer(
        at(0),
        Bytes::new(),
        1,
        SendOptions { timeout: Some(at(10)), only_absence: false, wait: true },
    );
    sender.tick(at(0));
    let here = || Ok(Some(Whereabouts { address: "tcp://a".into(), token: 7, key: None }));
    sender.looked_up(at(0), here());
    let body = Body::Refused { why: Refusal::StdinClosed, sequence: 0 };
    sender.received(at(1), Frame { about: about(1, 7), body });
    sender.looked_up(at(2), here());
    sender.tick(at(11));
    let error = std::iter::from_fn(|| sender.next_action()).find_map(|action| match action {
        Action::Settle(1, Err(error)) => Some(error.to_string()),
        _ => None,
    });
    assert!(error.as_ref().is_some_and(|error| error.contains("closed its stdin")), "{error:?}");
}

#[test]
fn a_large_message_fails_when_the_connection_ends_at_it_each_time_and_not_by_silence() {
    let at = Duration::from_secs;
    for (lasts, left) in [(0, 0), (3, 1)] {
        let mut sender: Sender<u32> = Sender::new("job".into(), SenderId([1; 16]));
        let waiting = SendOptions { timeout: None, only_absence: true, wait: true };
        sender.offer(at(0), vec![0; 2 << 20].into(), 1, waiting);
        for round in 0..20 {
            let now = round * 10;
            sender.tick(at(now));
            sender
                .looked_up(at(now), Ok(Some(Whereabouts { address: "tcp://a".into(), token: 7, key: None })));
            sender.line_up(at(now));
            sender.line_down(at(now + lasts), "closed");
        }
        assert_eq!(sender.unsettled(), left, "after connections of {lasts} s");
    }
}

/// The tickets of the messages that timed out.
fn timed_out(sender: &mut Sender<u32>) -> Vec<u32> {
    let mut all = Vec::new();
    while let Some(action) = sender.next_action() {
        if let Action::Settle(ticket, Err(SendError::TimedOut { .. })) = action {
            all.push(ticket);
        }
    }
    all
}

#[test]
fn only_absence_timeout_pauses_while_a_holder_is_available() {
    let at = Duration::from_secs;
    let options = |only_absence| SendOptions { timeout: Some(at(10)), only_absence, wait: true };
    let here = |token| -> Result<_, String> {
        Ok(Some(Whereabouts { address: "tcp://a".into(), token, key: None }))
    };
    let fresh = || {
        let mut sender: Sender<u32> = Sender::new("job".into(), SenderId([1; 16]));
        sender.offer(at(0), Bytes::new(), 1, options(true));
        sender.offer(at(0), Bytes::new(), 2, options(false));
        sender.tick(at(0));
        sender.looked_up(at(0), here(7));
        sender
    };
    // No connection is established, so the timeout runs for both.
    let mut shut = fresh();
    shut.tick(at(11));
    assert_eq!(timed_out(&mut shut), [1, 2]);
    for absence in ["connection lost", "not let in", "nobody holds", "refused"] {
        let mut sender = fresh();
        sender.line_up(at(0));
        sender.tick(at(11));
        assert_eq!(timed_out(&mut sender), [2], "a slow child");
        sender.tick(at(100));
        assert_eq!((timed_out(&mut sender), sender.unsettled()), (vec![], 1));
        match absence {
            "connection lost" => sender.line_down(at(105), "gone"),
            "not let in" => sender.line_refused(at(105), "another key"),
            "nobody holds" => sender.looked_up(at(105), Ok(None)),
            _ => {
                let about = About { id: "job".into(), sender: SenderId([1; 16]), token: 7, attempt: 1 };
                let body = Body::Refused { why: Refusal::StdinClosed, sequence: 0 };
                sender.received(at(105), Frame { about, body });
                // A lookup that returns the same holder does not make that holder available.
                sender.looked_up(at(106), here(7));
                sender.looked_up(at(107), here(7));
            }
        }
        sender.tick(at(114));
        assert!(timed_out(&mut sender).is_empty(), "{absence}: not yet");
        sender.tick(at(116));
        assert_eq!(timed_out(&mut sender), [1], "{absence}");
    }
    // A newer lease at the same address is another holder.
    let mut sender = fresh();
    sender.line_up(at(0));
    let body = Body::Refused { why: Refusal::Stopping, sequence: 0 };
    let about = About { id: "job".into(), sender: SenderId([1; 16]), token: 7, attempt: 1 };
    sender.received(at(1), Frame { about, body });
    sender.looked_up(at(2), here(8));
    sender.tick(at(50));
    assert_eq!(timed_out(&mut sender), [2]);
}
