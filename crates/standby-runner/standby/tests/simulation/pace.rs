//! A model of a refill under a writer, with the real rules for its brake.

use std::time::Duration;

use standby::{Allowance, Pace, Urgency};

use crate::rules::{attach, primary, step};

const TICK: Duration = Duration::from_millis(10);
/// The service's writes in a tick, if nothing delays them. Each dirties one block, up to `HOT_BLOCKS`.
const WRITES: f64 = 10.0;
const HOT_BLOCKS: f64 = 1000.0;
const LAST_ROUND_BLOCKS: f64 = 100.0;

#[derive(Debug, PartialEq)]
enum End {
    Refilled,
    GaveUp,
    StillBehind,
}

/// Refills for up to five minutes over a link that carries so many blocks in a tick. Also returns the share of
/// the ticks in which the service was delayed.
fn refill(urgency: Urgency, link: f64) -> (End, f64) {
    let mut pace = Pace::default();
    let mut allowance = Allowance::default();
    let mut now = Duration::ZERO;
    let mut delayed = Duration::ZERO;
    let mut dirty = HOT_BLOCKS;
    let end = loop {
        if dirty <= LAST_ROUND_BLOCKS {
            break End::Refilled;
        } else if urgency == Urgency::Backup && pace.is_losing(now) {
            break End::GaveUp;
        } else if now > Duration::from_secs(300) {
            break End::StillBehind;
        }

        let ticks = (std::mem::take(&mut dirty) / link).ceil() as u32;
        let brake = pace.brake(urgency);
        for _ in 0..ticks {
            let allowed = if brake.rationed.is_zero() { Duration::ZERO } else { allowance.take(now) };
            let delay = brake.steady + brake.rationed.min(allowed);
            dirty = (dirty + WRITES / (1.0 + WRITES * delay.div_duration_f64(TICK))).min(HOT_BLOCKS);
            delayed += if delay.is_zero() { Duration::ZERO } else { TICK };
            now += TICK;
        }
        pace.attempt_failed(now, TICK * ticks, TICK);
    };
    (end, delayed.div_duration_f64(now))
}

#[test]
fn a_backup_never_delays_the_service() {
    assert_eq!(refill(Urgency::Backup, 15.0), (End::Refilled, 0.0));
    assert_eq!(refill(Urgency::Backup, 9.0), (End::GaveUp, 0.0));
}

#[test]
fn behind_a_slow_link_only_a_copy_that_is_needed_delays_the_service() {
    assert_eq!(refill(Urgency::Spare, 1.0), (End::StillBehind, 0.0));
    assert_eq!(refill(Urgency::Needed, 1.0).0, End::Refilled);
}

#[test]
fn a_spare_copy_that_is_nearly_there_is_helped_to_the_end() {
    let (end, delayed) = refill(Urgency::Spare, 9.0);
    assert_eq!(end, End::Refilled);
    assert!(delayed < 0.2, "{delayed}");
}

#[test]
fn spare_copies_get_a_tenth_of_the_time_at_most() {
    let mut allowance = Allowance::default();
    let allowed = (0..30_000).filter(|tick| !allowance.take(TICK * *tick).is_zero());
    assert_eq!(allowed.count(), 3000);

    let mut pace = Pace::default();
    pace.attempt_failed(TICK, TICK, TICK);
    assert_eq!(pace.until_attempt(TICK, Urgency::Backup), TICK * 9);
    assert_eq!(pace.until_attempt(TICK, Urgency::Needed), Duration::ZERO);
}

#[test]
fn a_spare_copy_that_had_to_begin_again_twice_delays_the_service() {
    let mut pace = Pace::default();
    pace.restarted();
    assert!(pace.brake(Urgency::Spare).steady.is_zero());
    pace.restarted();
    assert!(!pace.brake(Urgency::Spare).steady.is_zero());
    assert!(pace.is_losing(Duration::ZERO));
}

#[test]
fn a_copy_outside_the_set_is_needed_only_while_the_set_is_too_small() {
    let machine = &mut primary(&[0, 1]);
    let [member, other] = [(1, Some(0)), (2, None)].map(|(copy, number)| attach(machine, copy, number));
    step(machine, 0);
    assert_eq!([member, other].map(|link| machine.needs(link)), [true, false]);

    machine.detach(member);
    assert!(machine.needs(other));
}
