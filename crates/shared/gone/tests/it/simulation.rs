//! A seeded simulation of runners, network and store. It checks that children never overlap in true time,
//! that tokens only grow, and that there is a holder again after the last fault.
//!
//! `SEED=N MUSTER_HISTORIES=1` replays one seed; `MUSTER_SIM_FAULTS=1000000` sets the total number of faults
//! across seeds.

use std::time::Duration;

use gone::lease::Timing;

use crate::sim::{Plan, Report, Violation, run};

/// The default number of faults.
const FAULTS: u64 = 10_000;
const FAULTS_A_SEED: u64 = 50;

fn check(plan: &Plan, report: &Report) {
    if report.violations.is_empty() {
        return;
    }
    let traced = run(Plan { trace: true, ..plan.clone() });
    let start = traced.trace.len().saturating_sub(60);
    for line in &traced.trace[start..] {
        eprintln!("{line}");
    }
    panic!("SEED={}: {:?} with {plan:?}", plan.seed, report.violations);
}

#[test]
fn a_fleet_of_this_and_the_first_release_has_one_holder() {
    for seed in testkit::seeds(100) {
        let plan = Plan::of(seed, FAULTS_A_SEED);
        // The first release trusts the store's clock.
        let plan = Plan { clock_steps: false, released: plan.runners / 2, ..plan };
        check(&plan, &run(plan.clone()));
    }
}

#[test]
fn one_holder_at_a_time_through_every_fault() {
    let requested = std::env::var("MUSTER_SIM_FAULTS").map_or(FAULTS, |count| count.parse().unwrap());
    let seeds = testkit::seeds(requested.div_ceil(FAULTS_A_SEED));
    let (mut faults, mut starts, mut fenced, mut events, mut gap) = (0, 0, 0, 0, 0);
    let mut early_releases = 0;
    for seed in seeds.clone() {
        let plan = Plan::of(seed, FAULTS_A_SEED);
        let report = run(plan.clone());
        check(&plan, &report);
        faults += report.faults;
        starts += report.starts;
        fenced += report.fenced;
        early_releases += report.early_releases;
        events += report.events;
        gap = gap.max(report.gap * 1000 / plan.timing.expiry.as_nanos() as u64);
    }
    eprintln!(
        "seeds {seeds:?}: {faults} faults, {starts} leases, {early_releases} released for a killed runner, {fenced} children that woke too late with their host, {events} events; the longest time without a \
         holder after the last fault was {gap}/1000 of the expiry"
    );
    assert!(starts > faults / 10, "too few leases for a test of them: {starts}");
}

/// Each response takes longer than a request gets at first.
#[test]
fn a_slow_store_still_has_a_steady_holder() {
    for seed in testkit::seeds(50) {
        let plan = Plan::of(seed, 1 + seed % 10);
        let plan = Plan { store_delay: plan.timing.request_timeout() * 3 / 2, ..plan };
        check(&plan, &run(plan.clone()));
    }
}

#[test]
fn the_leases_of_killed_runners_are_released() {
    let early_releases: u64 = (0..20).map(|seed| run(Plan::of(seed, FAULTS_A_SEED)).early_releases).sum();
    assert!(early_releases > 0);
}

/// In these seeds the store loses a lease and its clock jumps ahead, so the holder's next renewal is refused.
#[test]
fn a_quarantine_begins_again_when_a_former_holder_names_its_lease() {
    for seed in [500_019_140, 500_045_322] {
        let plan = Plan::of(seed, FAULTS_A_SEED);
        check(&plan, &run(plan.clone()));
    }
}

#[test]
fn a_seed_gives_the_same_trace() {
    for seed in 0..20 {
        let plan = Plan { trace: true, ..Plan::of(seed, 30) };
        let (first, second) = (run(plan.clone()), run(plan.clone()));
        assert_eq!(first, second, "seed {seed}");
        assert!(first.trace.len() > 100, "seed {seed} has a trace");
        assert_ne!(first.hash, run(Plan { trace: true, ..Plan::of(seed + 1000, 30) }).hash);
    }
}

/// Runs seeds with a broken rule until the expected violation appears, and panics if it never does.
fn shows(what: &str, broken: impl Fn(Plan) -> Plan, expected: impl Fn(&Violation) -> bool) {
    for seed in 0..4000 {
        let report = run(broken(Plan::of(seed, FAULTS_A_SEED)));
        if report.violations.iter().any(&expected) {
            eprintln!("{what}: seed {seed}: {:?}", report.violations);
            return;
        }
    }
    panic!("{what}: no seed shows it");
}

fn overlap(violation: &Violation) -> bool {
    matches!(violation, Violation::Overlap { .. })
}

#[test]
fn a_lease_counted_from_the_reply_overlaps() {
    // A request must be able to take longer than the margin, which rules out the shortest expiries.
    let timing = Timing::of(Duration::from_secs(10));
    shows("counted from the reply", |plan| Plan { count_from_reply: true, timing, ..plan }, overlap);
}

#[test]
fn a_store_that_is_trusted_after_a_loss_overlaps() {
    shows("no suspicion", |plan| Plan { trust_store: true, ..plan }, overlap);
}

#[test]
fn a_clock_of_the_store_that_is_trusted_overlaps() {
    shows("a trusted clock", |plan| Plan { released: plan.runners, ..plan }, overlap);
}

#[test]
fn a_lease_without_a_margin_overlaps_when_clocks_differ() {
    let broken = |plan: Plan| {
        let mut timing = plan.timing;
        timing.margin = Duration::ZERO;
        Plan { timing, ..plan }
    };
    shows("no margin", broken, overlap);
}

#[test]
fn a_guard_that_sleeps_with_its_runner_overlaps() {
    shows("no guard", |plan| Plan { guard_asleep: true, ..plan }, overlap);
}

#[test]
fn a_release_before_the_child_is_dead_overlaps() {
    shows("no proof", |plan| Plan { release_unproven: true, ..plan }, overlap);
}
