use super::*;

const BOUNDS: Bounds = Bounds { messages: 4, bytes: 1 << 20, stall_timeout: Duration::from_millis(250) };

/// One application, with a frozen clock.
struct Bench(Backlog, Instant, Ring);

impl Bench {
    fn new(credit: impl Into<Option<u64>>) -> Self {
        Self::with(&Subscription { credit: credit.into(), ..Subscription::default() }, &Ring::new(7))
    }

    fn in_batches(credit: u64) -> Self {
        let credit = Some(credit);
        Self::with(&Subscription { credit, in_batches: true, ..Subscription::default() }, &Ring::new(7))
    }

    /// An application that resumes from a cursor.
    fn at(cursor: &str, ring: &Ring) -> Self {
        let cursor = Some(cursor.to_owned());
        Self::with(&Subscription { credit: Some(100), cursor, ..Subscription::default() }, ring)
    }

    fn with(subscription: &Subscription, ring: &Ring) -> Self {
        let resumed = ring.resume(subscription.cursor.as_deref().unwrap_or_default()).unwrap();
        Self(
            Backlog::new(
                subscription,
                ring,
                resumed,
                0,
                subscription.credit.map(|_| ring.custody().claim().0),
            ),
            Instant::now(),
            ring.clone(),
        )
    }

    /// Returns how many were dropped.
    fn offer(&mut self, events: impl IntoIterator<Item = Event>) -> u64 {
        self.0.offer(&self.2.add(events, None, SystemTime::UNIX_EPOCH), &BOUNDS)
    }

    fn offer_one(&mut self) -> bool {
        self.offer([Event::Quorum(true)]) == 0
    }

    fn is_held_until(&mut self, now: Instant) -> Option<Instant> {
        self.0.holds_until(&BOUNDS, now)
    }

    fn leave_behind(&mut self) {
        self.is_held_until(self.1);
        self.is_held_until(self.1 + BOUNDS.stall_timeout);
        assert!(self.0.stalled);
    }

    /// Takes the sendable messages, each as its kind and relevant fields.
    fn take(&mut self) -> Vec<String> {
        let mut messages = Vec::new();
        self.0.take(SystemTime::UNIX_EPOCH, &mut messages);
        let text = |frame: &[u8]| String::from_utf8_lossy(frame).into_owned();
        let shown = |message: &Multipart| match text(&message[0]).as_str() {
            "gap" => {
                let data: serde_json::Value = serde_json::from_slice(&message[3]).unwrap();
                format!("gap {}", data["count"])
            }
            "quorum" if text(&message[3]).contains("members") => {
                let data: serde_json::Value = serde_json::from_slice(&message[3]).unwrap();
                format!("quorum {} of {}", data["quorum"], data["members"])
            }
            "cursor" => format!("at {}", text(&message[1]).rsplit('-').next().unwrap()),
            "messages" => message[1..].iter().map(|frame| text(frame)).collect::<Vec<_>>().join(" "),
            kind => kind.to_owned(),
        };
        messages.iter().map(shown).collect()
    }
}

fn message(node: &str, sequence: u64, missed: u64) -> Event {
    Event::Message(cluster::Message {
        node: node.into(),
        sequence,
        missed,
        direct: false,
        content_type: None,
        payload: "x".into(),
    })
}

#[test]
fn events_flow_within_the_credit() {
    let mut bench = Bench::new(2);
    for _ in 0..3 {
        assert!(bench.offer_one());
    }
    assert_eq!(bench.take(), ["quorum", "quorum"]);
    assert!(bench.take().is_empty());
    bench.0.add_credit(5);
    assert_eq!(bench.take(), ["quorum"]);
}

#[test]
fn a_full_buffer_holds_events_up_for_a_while_and_then_costs_a_gap() {
    let mut bench = Bench::new(0);
    let now = bench.1;
    for _ in 0..4 {
        assert_eq!(bench.is_held_until(now), None);
        bench.offer_one();
    }
    let until = bench.is_held_until(now).unwrap();
    assert_eq!(until, now + BOUNDS.stall_timeout);
    assert_eq!(bench.is_held_until(now + Duration::from_millis(100)), Some(until));
    assert_eq!(bench.is_held_until(until), None);
    assert!(!bench.offer_one() && !bench.offer_one());
    // The gap is delivered in order, even if no further event comes.
    bench.0.add_credit(100);
    assert_eq!(bench.take(), ["quorum", "quorum", "quorum", "quorum"]);
    assert_eq!(bench.take(), ["gap 2", "quorum true of []"]);
    assert!(bench.offer_one());
    assert_eq!(bench.take(), ["quorum"]);
}

#[test]
fn a_gap_stands_before_what_comes_after_it() {
    let mut bench = Bench::new(0);
    (0..4).for_each(|_| assert!(bench.offer_one()));
    bench.leave_behind();
    assert!(!bench.offer_one());
    bench.0.add_credit(3);
    assert_eq!(bench.take().len(), 3);
    assert!(bench.offer_one());
    bench.0.add_credit(100);
    assert_eq!(bench.take(), ["quorum", "gap 1", "quorum true of []", "quorum"]);
}

#[test]
fn members_and_quorum_follow_a_gap() {
    let mut bench = Bench::new(0);
    bench.offer([
        Event::Join("n2".into()),
        Event::Join("n3".into()),
        Event::Quorum(true),
        message("n2", 1, 0),
    ]);
    bench.leave_behind();
    assert_eq!(bench.offer([Event::Leave("n2".into()), Event::Quorum(false)]), 2);
    bench.0.add_credit(100);
    assert_eq!(bench.take().len(), 4);
    assert_eq!(bench.take(), ["gap 2", r#"quorum false of ["n3"]"#]);
}

#[test]
fn stalled_application_gets_as_much_of_a_batch_as_fits() {
    let mut bench = Bench::new(0);
    assert_eq!(bench.offer(vec![Event::Quorum(true); 6]), 0, "who is not left behind gets all");
    bench.leave_behind();
    assert_eq!(bench.offer(vec![Event::Quorum(true); 6]), 6);
    bench.0.add_credit(4);
    assert_eq!(bench.take().len(), 4);
    bench.0.stalled = true;
    assert_eq!(bench.offer(vec![Event::Quorum(true); 6]), 4, "two wait, and two more fit");
    bench.0.add_credit(100);
    assert_eq!(bench.take(), ["quorum", "quorum", "gap 6", "quorum true of []", "quorum", "quorum"]);
    assert_eq!(bench.take(), ["gap 4", "quorum true of []"]);
    assert_eq!((bench.0.count, bench.0.bytes), (0, 0));
}

#[test]
fn application_that_reads_again_causes_back_pressure_again() {
    let mut bench = Bench::new(0);
    (0..4).for_each(|_| assert!(bench.offer_one()));
    let first = bench.is_held_until(bench.1).unwrap();
    bench.0.add_credit(1);
    assert_eq!(bench.take().len(), 1);
    assert_eq!(bench.is_held_until(first), None);
    bench.offer_one();
    assert_eq!(bench.is_held_until(first), Some(first + BOUNDS.stall_timeout));
}

#[test]
fn application_with_credit_left_causes_back_pressure_again_after_a_pause() {
    let mut bench = Bench::new(100);
    (0..4).for_each(|_| assert!(bench.offer_one()));
    // It reads nothing, so nothing can be sent to it.
    bench.leave_behind();
    assert!(!bench.offer_one());
    assert_eq!(bench.take().len(), 4);
    assert_eq!(bench.offer(vec![Event::Quorum(true); 6]), 0);
    assert!(bench.is_held_until(bench.1).is_some());
}

#[test]
fn application_that_is_behind_gets_small_portions_if_it_gives_little_credit() {
    let mut bench = Bench::new(1);
    assert!(bench.offer_one());
    assert_eq!(bench.0.portion(), usize::MAX, "it can take what waits");
    bench.offer(vec![Event::Quorum(true); 20]);
    assert_eq!(bench.0.portion(), 0, "it has not shown yet how fast it is");
    bench.0.add_credit(6);
    assert_eq!(bench.0.portion(), 3);
    bench.leave_behind();
    assert_eq!(bench.0.portion(), usize::MAX);
}

#[test]
fn application_that_only_sends_has_no_backlog() {
    let mut bench = Bench::new(None);
    (0..100).for_each(|_| assert!(bench.offer_one()));
    assert_eq!((bench.is_held_until(bench.1), bench.0.waiting()), (None, 0));
    bench.0.add_credit(1);
    assert!(bench.offer_one());
    assert_eq!(bench.take(), ["quorum"]);
}

#[test]
fn what_was_lost_before_a_message_takes_credit_of_its_own() {
    let mut bench = Bench::new(1);
    bench.offer([message("n2", 9, 8), message("n2", 12, 2)]);
    assert_eq!(bench.take(), ["gap 8"]);
    bench.0.add_credit(1);
    assert_eq!(bench.take(), ["message"]);
    bench.0.add_credit(2);
    assert_eq!(bench.take(), ["gap 2", "message"]);
}

#[test]
fn consecutive_messages_are_batched_on_request() {
    let mut bench = Bench::in_batches(6);
    let typed = |sequence| match message("n2", sequence, 0) {
        Event::Message(message) => {
            Event::Message(cluster::Message { content_type: Some("a/b".into()), ..message })
        }
        other => other,
    };
    bench.offer((1..4).map(|sequence| message("n2", sequence, 0)).chain([message("n3", 4, 0)]));
    assert_eq!(bench.take(), ["n2 1 x x x", "n3 4 x"]);
    bench.offer((5..9).map(|sequence| message("n2", sequence, 0)));
    assert_eq!(bench.take(), ["n2 5 x x"], "within the credit");
    bench.0.add_credit(100);
    bench.offer([message("n2", 9, 0), message("n2", 11, 0), typed(12), message("n2", 13, 3)]);
    bench.offer([Event::Quorum(true), message("n2", 14, 0)]);
    let expected = ["n2 7 x x", "n2 9 x", "n2 11 x", "message", "gap 3", "n2 13 x", "quorum", "n2 14 x"];
    assert_eq!(bench.take(), expected);
    let events = 2 * frames::MAX_COMBINED as u64;
    bench.0.add_credit(events);
    bench.offer((1..=events).map(|sequence| message("n2", sequence, 0)));
    assert_eq!([bench.take().len(), bench.take().len(), bench.take().len()], [1, 1, 0]);
}

#[test]
fn an_event_that_is_too_long_for_the_link_is_a_gap() {
    let mut bench = Bench::new(2);
    // Six characters of JSON each.
    let data = vec![0; LARGEST / 6].into();
    let call = cluster::ApiCall { from: "n2".into(), action: "act".into(), data };
    bench.offer([Event::Api(call)]);
    assert_eq!(bench.take(), ["gap 1"]);
    assert!(bench.offer_one());
    assert_eq!(bench.take(), ["quorum"], "and nothing else is lost with it");
}

#[test]
fn what_is_lost_with_a_subscription_counts_what_its_gaps_stand_for() {
    let mut bench = Bench::new(0);
    (0..4).for_each(|_| assert!(bench.offer_one()));
    bench.leave_behind();
    (0..7).for_each(|_| assert!(!bench.offer_one()));
    bench.0.add_credit(3);
    assert_eq!(bench.take().len(), 3);
    assert!(bench.offer_one());
    assert_eq!(bench.0.waiting(), 1 + 7 + 1);
}

#[test]
fn resumed_application_gets_each_event_once() {
    let ring = Ring::new(7);
    let mut before = Bench::at("", &ring);
    before.offer([message("n2", 1, 0), message("n2", 2, 0)]);
    assert_eq!(before.take(), ["message", "message"], "it can count them: nothing has to be said");
    let pending = ring.add([message("n2", 3, 0)], None, SystemTime::UNIX_EPOCH);
    let mut again = Bench::at("00000007-0+2", &ring);
    assert_eq!(again.0.offer(&pending, &BOUNDS), 0);
    assert_eq!(again.take(), ["message"], "what is offered once more is not for it");
    assert_eq!(Bench::at("00000006-900", &ring).take().len(), 3, "of another run it gets all there is");
}

#[test]
fn events_from_before_a_reconnect_delay_nobody() {
    let ring = Ring::new(7);
    ring.add(vec![Event::Quorum(true); 9], None, SystemTime::UNIX_EPOCH);
    let mut bench = Bench::at("00000007-0", &ring);
    assert_eq!(bench.is_held_until(bench.1), None);
    (0..4).for_each(|_| assert!(bench.offer_one()));
    assert!(bench.is_held_until(bench.1).is_some(), "it is as slow as any other now");
    assert_eq!(bench.take().len(), 13);
    assert_eq!((bench.0.count, bench.0.bytes), (0, 0));
}

#[test]
fn cursor_is_sent_when_the_count_would_differ() {
    let mut bench = Bench::at("", &Ring::new(7));
    bench.offer([message("n2", 1, 0)]);
    bench.offer([message("n2", 5, 3)]);
    assert_eq!(bench.take(), ["message", "at 0", "gap 3", "message"], "with the gap it is at 1, and 2 comes");
    bench.0.credit = 0;
    (0..4).for_each(|_| assert!(bench.offer_one()));
    bench.leave_behind();
    (0..3).for_each(|_| assert!(!bench.offer_one()));
    bench.0.add_credit(100);
    assert_eq!(bench.take().len(), 4);
    assert_eq!(
        bench.take(),
        ["at 5", "gap 3", "quorum true of []"],
        "from the gap on, 7 to 9 can still be read"
    );
    assert!(bench.offer_one());
    assert_eq!(bench.take(), ["at 9", "quorum"]);
}
