//! How a full mesh scales: time to connect, number of frames, and the cost of flapping links.

use std::time::{Duration, Instant};

use cluster::Settings;
use testkit::Rng;

use super::check::Check;
use super::world::{PathState, World};

const STEP: Duration = Duration::from_millis(20);

fn whole(world: &World) -> bool {
    world.nodes.iter().all(|node| node.core.members().count() == world.nodes.len() - 1)
}

/// Runs until the mesh is fully connected. Returns the time and the number of frames that this took.
fn until_whole(world: &mut World, check: &mut Check) -> (Duration, u64) {
    let (start, frames) = (world.now, world.frames);
    while !whole(world) {
        assert!(world.now - start < Duration::from_secs(60), "the mesh does not become whole");
        let until = world.now + STEP;
        world.run_until(until);
        check.check_step(world);
    }
    (world.now - start, world.frames - frames)
}

fn pass(world: &mut World, check: &mut Check, time: Duration) {
    let until = world.now + time;
    while world.now < until {
        let until = world.now + STEP;
        world.run_until(until);
        check.check_step(world);
    }
}

/// A line of the table.
fn measure(count: usize, seed: u64) -> String {
    let start = Instant::now();
    let (least, most) = (Duration::from_micros(200), Duration::from_millis(2));
    let mut world = World::new(count, Settings::default(), (least, most), Rng::new(seed));
    let mut check = Check::default();
    let storm = until_whole(&mut world, &mut check);
    let before = world.frames;
    pass(&mut world, &mut check, Duration::from_secs(2));
    let idle = (world.frames - before) / 2;

    // A third is cut off from the others, then healed.
    let third = count / 3;
    let both = || (0..third).flat_map(move |one| (third..count).map(move |other| (one, other)));
    both().for_each(|(one, other)| world.set_path(one, other, PathState::Cut));
    pass(&mut world, &mut check, Duration::from_secs(1));
    assert!(world.nodes[0].core.members().count() < count - 1, "the cut is noticed");
    assert!(
        !world.nodes[0].core.quorum() && world.nodes[count - 1].core.quorum(),
        "the larger part has the quorum"
    );
    world.heal();
    let healed = until_whole(&mut world, &mut check);

    // Links of one node flap: each of them is reset once a second, for three seconds.
    let joins = check.joins;
    for round in 0..30 {
        (1..count).filter(|at| at % 10 == round % 10).for_each(|at| world.reset(0, at));
        pass(&mut world, &mut check, Duration::from_millis(100));
    }
    let flaps = check.joins - joins;
    let calm = until_whole(&mut world, &mut check);
    format!(
        "| {count} | {} | {:.2} s, {} | {idle} | {:.2} s, {} | {flaps}, {:.2} s | {:.0?} |",
        count * (count - 1) / 2,
        storm.0.as_secs_f64(),
        storm.1,
        healed.0.as_secs_f64(),
        healed.1,
        calm.0.as_secs_f64(),
        start.elapsed(),
    )
}

const HEAD: &str = "| nodes | links | join storm: time, frames | idle frames a second | a third cut off for 1 s, healed: time, frames | joins while one node's links flap, whole after | computed in |";

/// `SIM_NODES` lists the sizes, separated by commas. 1,000 nodes take minutes of CPU time and 2 GiB.
#[test]
fn mesh_connects_fully_and_recovers() {
    let sizes = std::env::var("SIM_NODES").unwrap_or_else(|_| "30,100".to_owned());
    let seed = testkit::seed();
    println!("{HEAD}");
    for size in sizes.split(',') {
        let count = size.trim().parse().expect("SIM_NODES has numbers of nodes, with commas between");
        println!("{}", measure(count, seed));
    }
}
