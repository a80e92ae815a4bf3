//! Single faults and their effects.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster::core::{Action, Conn, Core};
use cluster::{Event, Payload, Settings, Target};
use testkit::Rng;

use super::world::{Observation, World};

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn world(count: usize) -> World {
    let mut world = World::new(count, Settings::default(), (ms(0), ms(2)), Rng::new(3));
    world.run_until(ms(1000));
    world
}

fn members(world: &World, at: usize) -> usize {
    world.nodes[at].core.members().count()
}

/// This node's events since the observations were last cleared.
fn events(world: &World, at: usize) -> Vec<&Event> {
    world
        .observed
        .iter()
        .filter_map(|(node, _, observation)| if *node == at { event(observation) } else { None })
        .collect()
}

fn event(observation: &Observation) -> Option<&Event> {
    match observation {
        Observation::Event(event) => Some(event),
        Observation::Sent { .. } => None,
    }
}

fn messages(world: &World, at: usize) -> Vec<(u64, u64)> {
    let of = |event: &&Event| match event {
        Event::Message(message) => Some((message.sequence, message.missed)),
        _ => None,
    };
    events(world, at).iter().filter_map(of).collect()
}

fn undelivered(world: &World, at: usize) -> u64 {
    let of = |event: &&Event| match event {
        Event::Undelivered(lost) => Some(lost.count),
        _ => None,
    };
    events(world, at).iter().filter_map(of).sum()
}

#[test]
fn a_node_that_was_removed_and_added_again_on_one_side_is_back() {
    for one in [0, 1] {
        let mut world = world(2);
        for _ in 0..100 {
            (0..2).for_each(|at| world.send(at, Target::Cluster));
        }
        world.run_until(ms(2000));
        let name = world.name(1 - one);
        world.act(one, |core, now| core.remove_node(&name, now));
        world.run_until(ms(2500));
        world.act(one, |core, now| core.add_node(&name, "tcp://sim:1", now));
        world.run_until(ms(8000));
        assert_eq!((members(&world, 0), members(&world, 1)), (1, 1));
        world.observed.clear();
        for _ in 0..50 {
            (0..2).for_each(|at| world.send(at, Target::Cluster));
        }
        world.run_until(ms(9000));
        for at in 0..2 {
            let came = messages(&world, at);
            assert_eq!(came.len(), 50, "{came:?}");
            assert!(came.iter().all(|(_, missed)| *missed == 0), "{came:?}");
            assert_eq!((undelivered(&world, at), world.nodes[at].core.unacknowledged()), (0, 0));
        }
    }
}

#[test]
fn what_is_sent_right_after_a_node_was_added_again_comes() {
    let mut world = world(2);
    (0..50).for_each(|_| world.send(0, Target::Cluster));
    world.run_until(ms(1500));
    let name = world.name(1);
    world.act(0, |core, now| core.remove_node(&name, now));
    world.act(0, |core, now| core.add_node(&name, "tcp://sim:1", now));
    world.observed.clear();
    (0..50).for_each(|_| world.send(0, Target::Cluster));
    world.run_until(ms(10_000));
    assert_eq!((messages(&world, 1).len(), undelivered(&world, 0)), (50, 0));
}

#[test]
fn a_node_that_starts_again_is_back_while_what_it_sent_before_is_unread() {
    let mut world = world(3);
    (1..3).for_each(|at| world.nodes[at].appetite = 0);
    world.send(0, Target::Cluster);
    for start in [2000, 4000, 6000] {
        world.run_until(ms(start));
        world.kill(0);
        world.run_until(ms(start + 500));
        world.start(0);
        world.run_until(ms(start + 1500));
        assert_eq!((members(&world, 0), members(&world, 1)), (2, 2));
        world.send(0, Target::Cluster);
    }
    world.run_until(ms(9000));
    // The last run's messages wait at the sender until the first run's message is read. The messages of the
    // runs in between are lost with those runs.
    assert_eq!(world.nodes[0].core.unacknowledged(), 2);
    world.observed.clear();
    world.nodes[1].appetite = usize::MAX;
    world.act(1, |_, _| ());
    world.run_until(ms(10_000));
    assert_eq!(messages(&world, 1), [(1, 0), (1, 0)], "of the first run and of the last");
    assert_eq!(world.nodes[0].core.unacknowledged(), 1);
}

#[test]
fn a_frame_that_is_lost_within_a_link_is_sent_again() {
    for more in [true, false] {
        let mut world = world(2);
        world.send(0, Target::Cluster);
        world.run_until(ms(1500));
        world.loses.insert((0, 1));
        world.send(0, Target::Cluster);
        assert!(world.loses.is_empty());
        world.run_until(ms(1510));
        if more {
            world.send(0, Target::Cluster);
        }
        world.run_until(ms(5000));
        let came: Vec<_> = (1..=2 + u64::from(more)).map(|sequence| (sequence, 0)).collect();
        assert_eq!(messages(&world, 1), came);
        assert_eq!((undelivered(&world, 0), world.nodes[0].core.unacknowledged()), (0, 0));
    }
}

#[test]
fn removing_a_node_does_not_flap_the_quorum() {
    let mut world = world(3);
    world.kill(2);
    world.run_until(ms(3000));
    let dead = world.name(2);
    world.observed.clear();
    world.act(0, |core, now| core.remove_node(&dead, now));
    let name = world.name(1);
    world.act(0, |core, now| core.remove_node(&name, now));
    assert_eq!(events(&world, 0), [&Event::Leave(name)], "it is the only node left: the quorum stays");
}

#[test]
fn quorum_change_is_reported_when_more_nodes_are_expected() {
    let mut world = world(2);
    world.observed.clear();
    for (expect, quorum) in [(Some(4), false), (None, true)] {
        let settings = Settings { expect, ..Settings::default() };
        world.act(0, |core, now| core.set_settings(settings, now));
        assert_eq!(events(&world, 0), [&Event::Quorum(quorum)]);
        world.observed.clear();
    }
}

#[test]
fn blocked_sender_is_released_when_a_peer_stalls() {
    let settings = Settings {
        window_messages: 8,
        ping_interval: ms(10_000),
        read_timeout: ms(30_000),
        ..Settings::default()
    };
    let mut world = World::new(2, settings, (ms(0), ms(2)), Rng::new(3));
    world.run_until(ms(1000));
    world.freeze(1);
    (0..8).for_each(|_| world.send(0, Target::Cluster));
    assert!(world.nodes[0].core.is_blocked());
    world.nodes[0].core.take_room_made();
    world.run_until(ms(1150));
    assert!(world.nodes[0].core.take_room_made());
}

#[test]
fn messages_to_a_stopping_node_wait_for_its_next_run() {
    let mut world = world(2);
    (0..10).for_each(|_| world.send(0, Target::Cluster));
    world.act(1, |core, now| core.close_intake(now));
    world.run_until(ms(1100));
    assert!(world.nodes[1].core.is_quiet(ms(1100)));
    (0..10).for_each(|_| world.send(0, Target::Cluster));
    world.run_until(ms(1500));
    assert_eq!(messages(&world, 1).len(), 10);
    assert_eq!(world.nodes[0].core.unacknowledged(), 0, "these are not waited for");
    world.act(1, |core, now| core.stop(now));
    world.run_until(ms(1600));
    world.kill(1);
    world.start(1);
    world.run_until(ms(5000));
    assert_eq!((messages(&world, 1).len(), undelivered(&world, 0)), (20, 0));
}

#[test]
fn link_is_replaced_before_it_ends_without_a_leave() {
    let mut world = world(2);
    world.observed.clear();
    (0..10).for_each(|_| world.send(0, Target::Cluster));
    world.act(1, |core, now| core.renew_accepted(now));
    assert!(world.nodes[1].core.is_renewing(), "the lower name had dialed");
    for at in 1000..1020 {
        world.run_until(ms(at));
        (0..2).for_each(|at| world.send(at, Target::Cluster));
    }
    world.run_until(ms(3000));
    assert!(!world.nodes[1].core.is_renewing());
    for (at, count) in [(0, 20), (1, 30)] {
        assert!(!events(&world, at).iter().any(|event| matches!(event, Event::Leave(_) | Event::Join(_))));
        let came = messages(&world, at);
        assert!(came.len() == count && came.iter().all(|(_, missed)| *missed == 0), "{came:?}");
        assert_eq!(undelivered(&world, at), 0);
    }
    world.act(1, |core, now| core.renew_accepted(now));
    assert!(!world.nodes[1].core.is_renewing(), "its own connection stands now");
}

#[test]
fn a_link_is_replaced_also_while_messages_are_unread() {
    let mut world = world(2);
    world.nodes[1].appetite = 0;
    for at in 1000..1050 {
        world.run_until(ms(at));
        world.send(0, Target::Cluster);
        if at == 1010 {
            world.act(1, |core, now| core.renew_accepted(now));
        }
    }
    world.observed.clear();
    world.nodes[1].appetite = usize::MAX;
    world.act(1, |_, _| ());
    world.run_until(ms(3000));
    let came = messages(&world, 1);
    assert!(came.len() == 50 && came.iter().all(|(_, missed)| *missed == 0), "{came:?}");
    assert!(!events(&world, 0).iter().any(|event| matches!(event, Event::Leave(_))));
}

#[test]
fn link_of_a_node_that_may_not_send_yet_is_not_replaced() {
    let mut world = world(2);
    world.nodes[1].appetite = 0;
    world.send(0, Target::Cluster);
    world.run_until(ms(1500));
    // The message from its previous run is still unread.
    world.kill(0);
    world.start(0);
    world.run_until(ms(3000));
    world.send(0, Target::Cluster);
    world.observed.clear();
    world.act(1, |core, now| core.renew_accepted(now));
    world.run_until(ms(4000));
    assert_eq!(events(&world, 1), [] as [&Event; 0], "no leave, and no complaint");
}

// --- a member that lies

fn hello(incarnation: u64, epoch: u64, progress: (u64, u64, u64)) -> Bytes {
    let mut bytes = vec![1_u8, 1];
    for number in [incarnation, epoch, 77, 1 << 22, 65_536, progress.0, progress.1, progress.2] {
        bytes.extend(number.to_be_bytes());
    }
    bytes.into()
}

fn liar() -> (Core, impl Fn(&mut Core) -> Vec<Action>) {
    let drain = |core: &mut Core| std::iter::from_fn(|| core.next_action()).collect::<Vec<_>>();
    let mut core = Core::new("b", 9, Settings::default());
    core.start();
    core.add_node(&Arc::from("a"), "tcp://x:1", ms(0));
    drain(&mut core);
    (core, drain)
}

fn lines(actions: &[Action]) -> Vec<&str> {
    let of = |action| match action {
        &Action::Tell(Event::Log(ref line)) => Some(&*line.message),
        _ => None,
    };
    actions.iter().filter_map(of).collect()
}

#[test]
fn on_simultaneous_dial_the_lower_names_connection_wins() {
    for (own, peer, stands) in [("a", "b", true), ("b", "a", false)] {
        let mut core = Core::new(own, 9, Settings::default());
        core.add_node(&Arc::from(peer), "tcp://x:1", ms(0));
        core.tick(ms(5000));
        let mut actions = std::iter::from_fn(|| core.next_action());
        let dialed = actions.find_map(|action| match action {
            Action::Dial { conn, .. } => Some(conn),
            _ => None,
        });
        let dialed = dialed.expect("it dials");
        core.connected(dialed);
        let theirs = core.accepted(peer).unwrap();
        core.received(theirs, hello(5, 1, (0, 0, 0)), ms(5001));
        let actions: Vec<_> = std::iter::from_fn(|| core.next_action()).collect();
        let duplicate = Action::Send { conn: theirs, frame: Bytes::from_static(&[1, 3, 3]) };
        assert_eq!(actions.contains(&duplicate), stands, "{own}: {actions:?}");
        assert_eq!(actions.contains(&Action::HangUp(dialed)), !stands, "{own}: {actions:?}");
    }
}

#[test]
fn handshake_that_acknowledges_unsent_messages_is_refused() {
    let (mut core, drain) = liar();
    let conn: Conn = core.accepted("a").unwrap();
    core.received(conn, hello(5, 1, (0, 0, 0)), ms(1));
    let welcome = drain(&mut core).into_iter().find_map(|action| match action {
        Action::Send { frame, .. } if frame[1] == 2 => Some(frame),
        _ => None,
    });
    let stream = u64::from_be_bytes(welcome.unwrap()[18..26].try_into().unwrap());
    for _ in 0..10 {
        core.offer(&Target::Cluster, &Payload::from("x"), ms(2)).unwrap();
    }
    let conn = core.accepted("a").unwrap();
    core.received(conn, hello(5, 2, (stream, 1000, 1000)), ms(3));
    assert_eq!(core.status(ms(4))[0].queue, 10, "nothing was released");
    let actions = drain(&mut core);
    assert!(lines(&actions)[0].contains("never sent"), "{actions:?}");
    assert!(actions.contains(&Action::HangUp(conn)));
}

#[test]
fn protocol_violations_are_logged_once_a_second() {
    let (mut core, drain) = liar();
    let mut logged = Vec::new();
    for at in 0..3000 {
        let conn = core.accepted("a").unwrap();
        core.received(conn, Bytes::from_static(b"zz"), ms(at));
        let actions = drain(&mut core);
        logged.extend(lines(&actions).into_iter().map(str::to_owned));
    }
    assert_eq!(logged.len(), 3, "{logged:?}");
    assert!(logged[1].contains("999 times"), "{logged:?}");
}

#[test]
fn the_first_of_two_processes_of_one_name_is_back_when_the_second_has_gone() {
    let (mut core, drain) = liar();
    let mut handshake = |incarnation, epoch, at| {
        let conn = core.accepted("a").unwrap();
        core.received(conn, hello(incarnation, epoch, (0, 0, 0)), ms(at));
        (conn, drain(&mut core))
    };
    let answers = |actions: &[Action], to: Conn| -> Vec<[u8; 2]> {
        let frames = actions.iter().filter_map(|action| match action {
            Action::Send { conn, frame } if *conn == to => Some([frame[1], frame[2]]),
            _ => None,
        });
        frames.collect()
    };
    handshake(5, 1, 1);
    let (second, actions) = handshake(6, 1, 200);
    assert_eq!(answers(&actions, second)[0][0], 2, "the newer one has the place");
    let (first, actions) = handshake(5, 2, 2000);
    assert_eq!((answers(&actions, first), answers(&actions, second)), (vec![[3, 4]], vec![[3, 7]]));
    assert!(lines(&actions)[0].contains("two processes use the name a"), "{actions:?}");

    core.disconnected(second, ms(3000));
    core.tick(ms(3100));
    drain(&mut core);
    let conn = core.accepted("a").unwrap();
    core.received(conn, hello(5, 3, (0, 0, 0)), ms(3200));
    assert_eq!(answers(&drain(&mut core), conn)[0][0], 2, "it is back");
    let conn = core.accepted("a").unwrap();
    core.received(conn, hello(6, 2, (0, 0, 0)), ms(3300));
    assert_eq!(answers(&drain(&mut core), conn), [[3, 4]], "and they do not take turns");
}
