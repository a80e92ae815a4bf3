//! A standby that shuts down while the primary may need it.

use std::time::Duration;

use standby::{Id, Integrity, Machine, Record, Report};

use crate::rules::{local, machine};

/// Copy 0 follows copy 1, and has got its signal at the time zero.
fn leaving_standby() -> Machine {
    let mut machine = machine(1, &[0, 1, 2]);
    let copies = (0..3).map(|copy| (Id(copy), copy.to_string())).collect();
    machine.read(Record { copies, ..machine.record().expect("it was read").clone() });
    machine.following(true);
    machine.leave();
    machine
}

fn stays_after(seconds: u64, primary_hands_over: bool, third_remains: bool) -> bool {
    let mut machine = leaving_standby();
    machine.step(Duration::from_secs(seconds), local(Integrity::Intact, 0), &|_| false);

    machine.heard(Report { copy: Id(1), leads: true, hands_over: primary_hands_over, ..machine.report() });
    machine.heard(Report { copy: Id(2), contends: third_remains, ..machine.report() });
    machine.stays_for_primary()
}

#[test]
fn a_standby_stays_for_as_long_as_the_primary_stops_its_service() {
    assert!(stays_after(600, true, true));
}

#[test]
fn only_the_last_standby_waits_for_the_primary_to_begin() {
    assert!(!stays_after(1, false, true));
    assert!(stays_after(1, false, false));
    assert!(!stays_after(6, false, false));
}

#[test]
fn reports_from_before_the_signal_do_not_count() {
    assert!(stays_after(0, false, true));
}
