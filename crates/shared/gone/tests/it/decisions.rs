//! Edge cases of the store's rules and the lease state machine that random runs rarely reach.

use std::time::Duration;

use gone::lease::rules::{Contender, Kept, Record, Reply, Request, Scene, Standing, View, decide};
use gone::lease::{Command, Input, Lease, RequestId, State, Terms, Timing};

const SECOND: u64 = 1_000_000;

fn who(owner: &str) -> Contender {
    Contender { owner: owner.into(), address: format!("tcp://{owner}"), expiry_ms: 10_000, compat: false }
}

fn ask(kept: &mut Kept, now_s: u64, run: &str, owner: &str, request: &Request) -> Reply {
    decide(kept, &Scene { now_us: now_s * SECOND, run }, &who(owner), request).0
}

fn acquire() -> Request {
    Request::Acquire { observed: None, floor: 0, fresh: false }
}

/// Takes the lease, after the record was observed unchanged for an expiry.
fn take(kept: &Kept) -> Request {
    Request::Acquire { observed: kept.record.as_ref().map(Record::seen), floor: 0, fresh: false }
}

fn acquired(reply: Reply) -> (u64, u64) {
    match reply {
        Reply::Acquired { token, end_us } => (token, end_us),
        other => panic!("{other:?}"),
    }
}

/// A store with the run id "one" in which `a` holds the lease from second 1000.
fn held_by_a() -> (Kept, u64, u64) {
    let mut kept = Kept::default();
    assert!(matches!(ask(&mut kept, 990, "one", "a", &acquire()), Reply::Busy(_)));
    let request = take(&kept);
    let (token, end_us) = acquired(ask(&mut kept, 1000, "one", "a", &request));
    (kept, token, end_us)
}

#[test]
fn a_clock_that_is_set_forward_frees_nothing() {
    let (mut kept, token, end_us) = held_by_a();
    for now in [1011, 100_000] {
        let Reply::Busy(view) = ask(&mut kept, now, "one", "b", &acquire()) else { panic!("at {now}") };
        // A runner that asks learns that the lease is not renewed, and how long it has to watch it.
        assert_eq!((view.standing, view.remaining), (Standing::Quarantine, Duration::from_secs(10)));
    }
    let before = kept.record.clone().unwrap();
    assert!(matches!(
        ask(&mut kept, 100_000, "one", "a", &Request::Renew { token, end_us }),
        Reply::Renewed { .. }
    ));
    // The clock goes back; a renewal must still be visible.
    assert!(matches!(
        ask(&mut kept, 1012, "one", "a", &Request::Renew { token, end_us }),
        Reply::Renewed { .. }
    ));
    assert!(kept.record.unwrap().written_us > before.written_us + 1);
}

#[test]
fn another_expiry_is_refused_only_while_the_holder_is_likely_to_live() {
    let (kept, ..) = held_by_a();
    let other = Contender { expiry_ms: 20_000, ..who("b") };
    let at = |now_s: u64| {
        let scene = Scene { now_us: now_s * SECOND, run: "one" };
        decide(&mut kept.clone(), &scene, &other, &acquire()).0
    };
    assert_eq!(at(1009), Reply::OtherExpiry { recorded_ms: 10_000 });
    assert!(matches!(at(1010), Reply::Busy(_)));
}

#[test]
fn a_changed_expiry_is_taken_after_a_restart_of_the_store() {
    let (mut kept, token, _) = held_by_a();
    assert_eq!(ask(&mut kept, 1005, "one", "a", &Request::Release { token }), Reply::Released);
    let (scene, other) =
        (Scene { now_us: 1006 * SECOND, run: "two" }, Contender { expiry_ms: 20_000, ..who("b") });
    let Reply::Busy(view) = decide(&mut kept, &scene, &other, &acquire()).0 else { panic!("it is refused") };
    assert_eq!((view.standing, view.expiry), (Standing::Quarantine, Duration::from_secs(10)));
    let request = take(&kept);
    acquired(decide(&mut kept, &scene, &other, &request).0);
}

#[test]
fn delayed_renewal_does_not_restore_an_ended_lease() {
    let (kept, token, end_us) = held_by_a();
    let renew = Request::Renew { token, end_us };
    let quarantined = {
        let mut kept = kept.clone();
        assert!(matches!(ask(&mut kept, 1001, "two", "b", &acquire()), Reply::Busy(_)));
        kept
    };
    for (lost, run) in [(Kept::default(), "one"), (kept, "two"), (quarantined, "two")] {
        assert!(
            matches!(ask(&mut lost.clone(), 1009, run, "a", &renew), Reply::Renewed { .. }),
            "in time: {lost:?}"
        );
        assert!(
            matches!(ask(&mut lost.clone(), 1010, run, "a", &renew), Reply::Lost(_)),
            "too late: {lost:?}"
        );
    }
}

#[test]
fn a_release_frees_nothing_in_another_run() {
    let (mut kept, token, _) = held_by_a();
    let release = Request::Release { token };
    assert!(matches!(ask(&mut kept, 1005, "two", "a", &release), Reply::Lost(_)));
    assert!(matches!(ask(&mut kept, 1005, "two", "b", &acquire()), Reply::Busy(_)));
    // A release recorded by an earlier run of the store is not trusted.
    let (mut kept, token, _) = held_by_a();
    assert_eq!(ask(&mut kept, 1005, "one", "a", &Request::Release { token }), Reply::Released);
    let Reply::Busy(view) = ask(&mut kept, 1006, "two", "b", &acquire()) else { panic!() };
    assert_eq!((view.standing, view.remaining), (Standing::Quarantine, Duration::from_secs(10)));
    assert!(matches!(ask(&mut kept, 1016, "two", "b", &acquire()), Reply::Busy(_)), "by the clock alone");
    let request = take(&kept);
    acquired(ask(&mut kept, 1016, "two", "b", &request));
}

#[test]
fn takeover_with_a_stale_observation_is_refused() {
    let (mut kept, token, end_us) = held_by_a();
    let observed = kept.record.as_ref().map(Record::seen);
    let take = Request::Acquire { observed, floor: 0, fresh: false };
    assert!(matches!(
        ask(&mut kept, 1003, "one", "a", &Request::Renew { token, end_us }),
        Reply::Renewed { .. }
    ));
    assert!(matches!(ask(&mut kept, 1004, "one", "b", &take), Reply::Busy(_)));
    let observed = kept.record.as_ref().map(Record::seen);
    acquired(ask(&mut kept, 1004, "one", "b", &Request::Acquire { observed, floor: 0, fresh: false }));
    assert!(matches!(ask(&mut kept, 1005, "one", "a", &Request::Renew { token, end_us }), Reply::Lost(_)));
}

#[test]
fn a_token_is_above_every_known_one_even_if_the_clock_went_back() {
    let observing = |kept: &Kept, floor| Request::Acquire {
        observed: kept.record.as_ref().map(Record::seen),
        floor,
        fresh: false,
    };
    let (mut kept, mut last, _) = held_by_a();
    for (now_s, owner) in [(500, "b"), (1, "c")] {
        let request = observing(&kept, 0);
        let (token, _) = acquired(ask(&mut kept, now_s, "one", owner, &request));
        assert!(token > last, "{token} after {last}");
        last = token;
    }
    // The store lost its record, and the contender knows a later token.
    let mut kept = Kept::default();
    let request = observing(&kept, last);
    assert!(matches!(ask(&mut kept, 1, "two", "d", &request), Reply::Busy(_)));
    let request = observing(&kept, last);
    assert!(acquired(ask(&mut kept, 1, "two", "d", &request)).0 > last);
    // A contender with a lower floor got there first: it must learn the higher token before it acquires the
    // lease.
    let mut kept = Kept::default();
    for (owner, floor) in [("e", last - 1), ("d", last)] {
        let request = observing(&kept, floor);
        assert!(matches!(ask(&mut kept, 1, "three", owner, &request), Reply::Busy(_)), "{owner}");
    }
    let request = observing(&kept, last - 1);
    assert!(acquired(ask(&mut kept, 1, "three", "e", &request)).0 > last);
}

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// A lease state machine with an expiry of 30 s, driven by hand.
struct Driven(Lease);

impl Driven {
    fn connected() -> (Self, RequestId) {
        let terms =
            Terms { timing: Timing::of(ms(30_000)), owner: "me".into(), fresh: false, look_every: None };
        let mut driven = Self(Lease::new(terms, ms(0)));
        assert_eq!(driven.input(0, Input::Tick), [Command::Dial]);
        let sent = driven.input(0, Input::Connected);
        let [Command::Send { id, .. }] = sent[..] else { panic!("{sent:?}") };
        (driven, id)
    }

    fn input(&mut self, at_ms: u64, input: Input) -> Vec<Command> {
        self.0.handle(ms(at_ms), input, 0.5)
    }

    fn reply(&mut self, at_ms: u64, id: RequestId, reply: Reply) -> Vec<Command> {
        self.input(at_ms, Input::Answered { id, reply })
    }
}

#[test]
fn the_deadline_counts_from_the_sending_and_late_answers_count_nothing() {
    let (mut driven, id) = Driven::connected();
    let commands = driven.reply(1500, id, Reply::Acquired { token: 7, end_us: 1 });
    let arm = |sent: u64| Command::Arm { stop_at: ms(sent + 24_650), kill_at: ms(sent + 29_650) };
    assert_eq!(commands, [arm(0), Command::Start { token: 7 }]);
    assert_eq!(driven.0.wake_at(), Some(ms(10_000)));
    let sent = driven.input(10_000, Input::Tick);
    let [Command::Send { id: renewal, .. }] = sent[..] else { panic!("{sent:?}") };
    assert_eq!(driven.reply(10_100, id, Reply::Renewed { end_us: 9 }), [], "an answer of the request before");
    assert_eq!(driven.reply(11_000, renewal, Reply::Renewed { end_us: 2 }), [arm(10_000)]);
    assert_eq!(driven.reply(11_001, renewal, Reply::Renewed { end_us: 2 }), [], "the same once more");

    // The store goes silent: the request times out, the runner reconnects, and the clock alone stops the
    // child.
    driven.input(20_000, Input::Tick);
    assert_eq!(driven.input(23_538, Input::Tick), [Command::Hangup]);
    assert_eq!(driven.reply(23_539, renewal + 1, Reply::Renewed { end_us: 3 }), []);
    assert!(matches!(driven.0.state(ms(34_649)), State::Held { token: 7, .. }));
    assert!(matches!(driven.0.state(ms(34_650)), State::Stopping { token: 7, .. }), "before any tick");
    assert!(driven.input(34_650, Input::Tick).contains(&arm(10_000)));
}

#[test]
fn late_grant_starts_no_child() {
    let (mut driven, id) = Driven::connected();
    // The runner was suspended meanwhile, but the clock kept running.
    let commands = driven.reply(24_650, id, Reply::Acquired { token: 7, end_us: 1 });
    let [Command::Send { request: Request::Release { token: 7 }, .. }] = commands[..] else {
        panic!("{commands:?}")
    };
}

#[test]
fn a_lease_that_somebody_else_has_ends_the_child_at_once() {
    let (mut driven, id) = Driven::connected();
    driven.reply(1, id, Reply::Acquired { token: 7, end_us: 1 });
    let sent = driven.input(10_000, Input::Tick);
    let [Command::Send { id, .. }] = sent[..] else { panic!("{sent:?}") };
    let (mut kept, ..) = held_by_a();
    let Reply::Lost(view) = ask(&mut kept, 1001, "one", "b", &Request::Renew { token: 1, end_us: 0 }) else {
        panic!("somebody else's lease is renewed")
    };
    let at_once = Command::Arm { stop_at: ms(10_001), kill_at: ms(10_001) };
    assert_eq!(driven.reply(10_001, id, Reply::Lost(view)), [at_once]);
    // Nothing to release: it contends again when the child is dead.
    let commands = driven.input(10_050, Input::ChildDead);
    assert!(matches!(commands[..], [Command::Send { request: Request::Acquire { .. }, .. }]), "{commands:?}");
    assert!(driven.0.floor() >= 1_000_000, "the token of the other one is remembered");
}

/// A store can come back without a newer lease, and a renewal that was delayed then restores the old one.
#[test]
fn an_own_lease_that_is_over_is_not_taken_again_at_once() {
    let (mut kept, ..) = held_by_a();
    let Reply::Busy(other) = ask(&mut kept, 1001, "one", "b", &acquire()) else { panic!("it is held") };
    // A lease acquired by a request whose answer was lost is taken again immediately.
    for (token, at_once) in [(7, false), (other.token + 1, true)] {
        let (mut driven, id) = Driven::connected();
        driven.reply(1, id, Reply::Acquired { token: 7, end_us: 1 });
        let sent = driven.input(10_000, Input::Tick);
        let [Command::Send { id, .. }] = sent[..] else { panic!("{sent:?}") };
        driven.reply(10_001, id, Reply::Lost(other.clone()));
        let sent = driven.input(10_050, Input::ChildDead);
        let [Command::Send { id, .. }] = sent[..] else { panic!("{sent:?}") };
        let own = View { owner: "me".into(), token, ..other.clone() };
        assert_eq!(!driven.reply(10_060, id, Reply::Busy(own)).is_empty(), at_once, "token {token}");
    }
}

/// A store that has lost a newer lease restores this one at a renewal, and a release would then free the other's.
#[test]
fn a_lease_that_is_over_is_not_renewed_and_not_released_if_a_renewal_came_too_late() {
    for answered_late in [false, true] {
        let (mut driven, id) = Driven::connected();
        driven.reply(1, id, Reply::Acquired { token: 7, end_us: 1 });
        if answered_late {
            let sent = driven.input(10_000, Input::Tick);
            let [Command::Send { id, .. }] = sent[..] else { panic!("{sent:?}") };
            driven.reply(30_000, id, Reply::Renewed { end_us: 2 });
        }
        let stop = driven.input(30_000, Input::Tick);
        assert!(!stop.iter().any(|command| matches!(command, Command::Send { .. })), "{stop:?}");
        let commands = driven.input(30_010, Input::ChildDead);
        let [Command::Send { request, .. }] = &commands[..] else { panic!("{commands:?}") };
        assert_eq!(matches!(request, Request::Release { .. }), !answered_late, "{request:?}");
    }
}

#[test]
fn an_orderly_stop_keeps_the_lease_until_the_child_is_dead() {
    let (mut driven, id) = Driven::connected();
    driven.reply(1, id, Reply::Acquired { token: 7, end_us: 1 });
    let stop = driven.input(9_000, Input::Stop);
    assert_eq!(
        stop,
        [Command::Arm { stop_at: ms(9_000), kill_at: ms(14_000) }],
        "the grace, not the deadline"
    );
    let renewal = driven.input(10_000, Input::Tick);
    let [Command::Send { id, request: Request::Renew { .. } }] = renewal[..] else { panic!("{renewal:?}") };
    driven.reply(10_010, id, Reply::Renewed { end_us: 2 });
    let release = driven.input(12_000, Input::ChildDead);
    let [Command::Send { id, request: Request::Release { token: 7 } }] = release[..] else {
        panic!("{release:?}")
    };
    assert_eq!(driven.reply(12_010, id, Reply::Released), [Command::Hangup]);
    assert_eq!(driven.0.wake_at(), None);
}

#[test]
fn waiter_takes_a_lease_unchanged_for_one_expiry_on_its_own_clock() {
    let (mut driven, id) = Driven::connected();
    let (mut kept, token, end_us) = held_by_a();
    let busy = |kept: &mut Kept, now| match ask(kept, now, "one", "b", &acquire()) {
        Reply::Busy(view) => view,
        other => panic!("{other:?}"),
    };
    driven.reply(10, id, Reply::Busy(busy(&mut kept, 1009)));
    // It polls periodically, whenever the lease ends by the store's clock.
    assert_eq!(driven.0.wake_at(), Some(ms(5010)));
    let looks = |driven: &mut Driven, at| match &driven.input(at, Input::Tick)[..] {
        [Command::Send { id, request: Request::Acquire { observed, .. } }] => (*id, observed.clone()),
        other => panic!("{other:?}"),
    };
    let (id, observed) = looks(&mut driven, 5010);
    assert_eq!(observed, None);
    // A renewal restarts the wait.
    ask(&mut kept, 1009, "one", "a", &Request::Renew { token, end_us });
    let view = busy(&mut kept, 1010);
    driven.reply(5020, id, Reply::Busy(view.clone()));
    for at in [10_020, 15_020, 20_020, 25_020, 30_020] {
        let (id, observed) = looks(&mut driven, at);
        assert_eq!(observed, None, "at {at}");
        driven.reply(at, id, Reply::Busy(view.clone()));
    }
    assert_eq!(driven.0.wake_at(), Some(ms(35_020)));
    assert_eq!(looks(&mut driven, 35_020).1, Some(view.seen));
}

#[test]
fn changes_are_read_at_once_and_a_legacy_key_shortly_before_its_end() {
    let (mut driven, id) = Driven::connected();
    let (mut kept, ..) = held_by_a();
    let Reply::Busy(mut view) = ask(&mut kept, 1009, "one", "b", &acquire()) else { panic!() };
    (view.standing, view.remaining) = (Standing::Foreign, ms(1000));
    driven.reply(10, id, Reply::Busy(view.clone()));
    assert_eq!(driven.0.wake_at(), Some(ms(980)));
    // A notified change is read at once, or after the pending answer.
    let sent = driven.input(900, Input::Changed);
    let id = sent.iter().find_map(|command| match command {
        Command::Send { id, .. } => Some(*id),
        _ => None,
    });
    assert_eq!(driven.input(901, Input::Changed), []);
    assert_eq!(driven.reply(902, id.unwrap(), Reply::Busy(view)).len(), 1, "asks again at once");
}

#[test]
fn a_stop_while_an_old_release_is_still_under_way_ends_with_its_answer() {
    let (mut driven, id) = Driven::connected();
    driven.reply(1, id, Reply::Acquired { token: 7, end_us: 1 });
    driven.input(2, Input::GiveUp { pause: Duration::ZERO });
    // The child took so long to die that the lease is over before the release is answered.
    let sent = driven.input(29_999, Input::ChildDead);
    let id = sent.iter().find_map(|command| match command {
        Command::Send { id, request: Request::Renew { .. } | Request::Release { .. } } => Some(*id),
        _ => None,
    });
    driven.input(30_000, Input::Tick);
    driven.input(30_001, Input::Stop);
    assert_eq!(driven.reply(30_002, id.unwrap(), Reply::Released), [Command::Hangup]);
    assert_eq!(driven.0.wake_at(), None);
}
