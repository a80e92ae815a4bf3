//! Deterministic simulation of senders and holders. The network loses, delays, duplicates and reorders
//! frames; holders die, pause and come back. Time is simulated, and a seed replays a run.

mod faults;
mod senders;
mod world;

use world::{Broken, Report, run};

const RUNS: u64 = 150;

#[test]
fn order_and_acknowledgements_hold_through_faults() {
    let seed = testkit::seed();
    let mut sum = Report::default();
    for run_seed in seed..seed + RUNS {
        let report =
            run(run_seed, Broken::Nothing).unwrap_or_else(|broken| panic!("SEED={run_seed}: {broken}"));
        sum.add(&report);
    }
    eprintln!("{sum:?}");
    assert!(sum.faults > 10 * RUNS && sum.acknowledged > 100 * RUNS, "{sum:?}");
    assert!(
        sum.again > RUNS && sum.given_up > 0 && sum.full > RUNS,
        "all that matters has happened: {sum:?}"
    );
}

/// The simulation detects the removal of each rule, which shows that the test above can fail.
#[test]
fn each_rule_is_needed() {
    for broken in [Broken::HeldCheck, Broken::TokenCheck, Broken::GapCheck, Broken::Duplicates] {
        let noticed = (0..300).find_map(|seed| run(seed, broken).err());
        let noticed = noticed.unwrap_or_else(|| panic!("nobody noticed: {broken:?}"));
        eprintln!("{broken:?}: {noticed}");
    }
}
