//! Runs the state machine through random histories of requests and overlapping faults, on a simulated clock.
//!
//! Each test runs `MUSTER_HISTORIES` consecutive seeds, starting at `SEED`. With `MUSTER_HISTORIES=1`, it prints every
//! event and effect, and so do the [scripted] histories.

#![expect(clippy::print_stdout, reason = "the counts and the trace are its output")]
#![expect(clippy::unwrap_used, reason = "a panic fails the history")]

mod chance;
mod checks;
mod clients;
mod delivery;
mod faults;
mod list;
mod log;
mod script;
mod scripted;
mod service;
mod world;

use std::panic::catch_unwind;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use replication::Policy;

use chance::Chance;
use checks::Counts;
use faults::Weather;
use world::World;

/// The time with requests and faults, in milliseconds.
const BUSY: u64 = 30_000;
/// Slow writes can use up the time to recover. A repair may then still wait for an audit and for a clone, a minute each.
const LAST_REPAIR_SECONDS: u64 = 120;

fn history(seed: u64, weather: Weather) -> Counts {
    let mut rng = SmallRng::seed_from_u64(seed);
    let nodes = if weather == Weather::Machines { 3 } else { [2, 3, 3, 3, 4][rng.random_range(0..5)] };
    let policy = random_policy(&mut rng, weather);
    let mut world = World::new(nodes, policy, weather, Chance::Random(rng), is_traced());
    world.forbids_late = world.chance.rng().random();
    world.needs_quorum = world.chance.rng().random_bool(0.2);

    if weather == Weather::Machines {
        world.needs_login = world.chance.rng().random();
        for _ in 0..3 {
            run_busy_time(&mut world);
            world.run_for(LAST_REPAIR_SECONDS);
            world.check_all_serve();
        }
    } else {
        run_busy_time(&mut world);
    }

    world.check_recovery();
    world.facts.counts
}

fn random_policy(rng: &mut SmallRng, weather: Weather) -> Policy {
    let always_heals = matches!(weather, Weather::OneLoss | Weather::NewNodes | Weather::Machines);

    // Nodes take turns only in primary mode and in one order.
    Policy {
        is_only_proxy: !weather.has_log_in_redis(),
        translates: rng.random_bool(0.7) || weather.has_log_in_redis(),
        is_one_order: rng.random_bool(0.75) || weather.has_log_in_redis(),
        heals: rng.random::<bool>() || always_heals,
        state_page: rng.random_bool(0.25).then(script::state_page),
        ..script::primary_mode()
    }
}

/// Requests and faults, and then the time to recover from them.
fn run_busy_time(world: &mut World) {
    // In bursts, so that requests meet each other and the faults.
    for burst in 0..10 {
        let at = world.chance.rng().random_range(0..BUSY);
        (0..8).for_each(|_| world.after(at..at + 200, World::random_request));
        plan_faults_of_burst(world, at, burst == 0);
    }

    world.after(0..BUSY / 2, |world| world.machines.iter_mut().for_each(|own| own.backup = own.data.clone()));
    if world.weather == Weather::OneLoss {
        world.after(0..BUSY, World::lose_one_nodes_data);
    }
    if world.weather == Weather::NewNodes && world.chance.rng().random_bool(0.3) {
        world.after(0..BUSY, |world| world.start_proxy(world.log.clone()));
    }
    world.run_for(BUSY / 1000 + 10);

    world.proxy.records_left = None;
    world.machines.iter_mut().for_each(|own| own.loses_next_answer = false);
    world.run_for(120);
}

fn plan_faults_of_burst(world: &mut World, at: u64, is_first: bool) {
    let during = at..at + 400;
    match world.weather {
        Weather::Takeover if is_first => world.after(during, World::lose_machine),
        Weather::Machines if is_first => world.after(during, World::lose_machine_for_a_while),
        Weather::Takeover | Weather::Machines => {}
        _ if world.chance.rng().random_bool(0.7) => world.after(during, World::random_fault),
        _ => {}
    }

    if matches!(world.weather, Weather::Returns | Weather::NewNodes) && world.chance.rng().random_bool(0.5) {
        world.after(at.saturating_sub(400)..at + 400, World::random_edit);
    }
}

fn history_count() -> u64 {
    std::env::var("MUSTER_HISTORIES").map_or(2000, |text| text.parse().expect("MUSTER_HISTORIES is a number"))
}

fn is_traced() -> bool {
    history_count() == 1
}

fn simulate(weather: Weather) {
    let mut all = Vec::new();
    let mut failed = Vec::new();

    for seed in testkit::seeds(history_count()) {
        match catch_unwind(|| history(seed, weather)) {
            Ok(counts) => all.push(counts),
            Err(_) => {
                println!("that was SEED={seed}");
                failed.push(seed);
            }
        }
        if failed.len() == 16 {
            break;
        }
    }

    let sum = |count: fn(&Counts) -> u64| all.iter().map(count).sum::<u64>();
    println!(
        "{weather:?}: {} histories, {} reads; {} nodes taken out, {} of them good; {} healed, {} left to a person; no node served at the end of {}; an unseen loss was served in {}",
        all.len(),
        sum(|own| own.reads),
        sum(|own| own.taken_out),
        sum(|own| own.good_taken_out),
        sum(|own| own.healed),
        sum(|own| own.left_to_person),
        sum(|own| own.outages),
        sum(|own| own.misled),
    );

    if let Some(seed) = failed.first() {
        panic!("the seeds {failed:?} failed; replay the first with SEED={seed} MUSTER_HISTORIES=1");
    }

    let expects_healing = !weather.costs_no_node() && history_count() > 1;
    assert!(!expects_healing || sum(|own| own.healed) > 0, "no history got as far as healing");
}

#[test]
fn maintenance_upgrades_and_odd_requests_cost_no_node() {
    simulate(Weather::Calm);
}

#[test]
fn the_loss_of_the_leaders_machine_leaves_a_node_that_serves_and_has_nothing_twice() {
    simulate(Weather::Takeover);
}

#[test]
fn with_three_nodes_and_healing_a_machine_that_is_lost_and_returns_needs_no_person() {
    simulate(Weather::Machines);
}

#[test]
fn crashes_and_refusals_take_back_no_answer() {
    simulate(Weather::Rough);
}

#[test]
fn a_node_that_returns_without_its_data_is_found() {
    simulate(Weather::Losses);
}

#[test]
fn healing_never_destroys_the_last_copy_after_a_single_loss() {
    simulate(Weather::OneLoss);
}

#[test]
fn healing_destroys_nothing_after_a_loss_that_nobody_saw() {
    simulate(Weather::UnseenLosses);
}

#[test]
fn nodes_that_leave_the_list_and_return_catch_up_and_stay_in_sync() {
    simulate(Weather::Returns);
}

#[test]
fn no_edit_of_the_list_lets_healing_destroy_a_last_copy_or_doubles_a_write() {
    simulate(Weather::NewNodes);
}
