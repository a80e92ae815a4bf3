//! Membership and quorum.

use std::time::Duration;

use cluster::{Event, KeyPair, Node, NodeError, SendError, Settings, Status};
use testkit::eventually;

use crate::harness::{LIMIT, builder, full, in_time, listening, members, mesh, next, quick, wait_for};

#[tokio::test]
async fn three_nodes_join_have_a_quorum_and_leave_at_once() {
    let nodes = mesh(3).await;
    let [n1, n2, n3] = &nodes[..] else { unreachable!() };
    let mut quorum = n1.quorum_state();
    full(&[n1, n2, n3]).await;
    assert!(n1.quorum());
    let n2_status = eventually("the first answer to a ping", LIMIT, async || {
        n1.status().into_iter().find(|node| &*node.name == "n2" && node.lag.is_some())
    })
    .await;
    assert_eq!((n2_status.status, n2_status.error.as_str()), (Status::Online, ""));
    assert!(n2_status.jointime.is_some());

    let mut leaves = n1.node_leave();
    n3.shutdown(Duration::from_secs(1)).await;
    assert_eq!(&*next(&mut leaves).await, "n3");
    assert!(n1.quorum(), "two of three");
    n2.shutdown(Duration::from_secs(1)).await;
    assert_eq!(&*next(&mut leaves).await, "n2");
    assert!(!n1.quorum());
    drop(nodes);
    let mut states = Vec::new();
    while let Some(state) = in_time(quorum.next()).await {
        states.push(state);
    }
    assert!(states.windows(2).all(|pair| pair[0] != pair[1]), "reported at changes only: {states:?}");
    assert_eq!(states.last(), Some(&false));
}

#[tokio::test]
async fn joins_and_leaves_alternate_and_late_reader_begins_with_current_state() {
    let nodes = mesh(2).await;
    // The status shows the join slightly before the event is published.
    assert_eq!(&*next(&mut nodes[0].node_join()).await, "n2");
    let mut events = nodes[0].events();
    assert_eq!(in_time(events.next()).await, Some(Event::Join("n2".into())));
    assert_eq!(in_time(events.next()).await, Some(Event::Quorum(true)));
    for _ in 0..5 {
        nodes[0].admin("n2", "admindown", "").unwrap();
        wait_for(&mut events, "leave", |event| (*event == Event::Leave("n2".into())).then_some(())).await;
        assert_eq!(members(&nodes[0]), 0);
        assert!(nodes[0].status()[0].admin_down);
        nodes[0].admin("n2", "adminup", "").unwrap();
        wait_for(&mut events, "join", |event| (*event == Event::Join("n2".into())).then_some(())).await;
    }
    assert_eq!(nodes[0].admin("n9", "reconnect", ""), Err(SendError::Unknown("n9".into())));
}

#[tokio::test]
async fn a_link_taken_down_stays_down_on_both_sides() {
    let nodes = mesh(2).await;
    full(&[&nodes[0], &nodes[1]]).await;
    nodes[1].admin("n1", "admindown", "").unwrap();
    eventually("n1 knows why", LIMIT, async || {
        let status = nodes[0].status().remove(0);
        (status.status == Status::Offline && status.error.contains("admindown")).then_some(())
    })
    .await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert_eq!((members(&nodes[0]), members(&nodes[1])), (0, 0));
    nodes[1].admin("n1", "adminup", "").unwrap();
    full(&[&nodes[0], &nodes[1]]).await;
}

#[tokio::test]
async fn manual_reconnect_loses_no_member_and_no_message() {
    let nodes = mesh(2).await;
    full(&[&nodes[0], &nodes[1]]).await;
    let mut messages = nodes[1].from_cluster();
    let mut leaves = nodes[0].node_leave();
    for round in 0..10_u64 {
        nodes[(round % 2) as usize].admin(if round % 2 == 0 { "n2" } else { "n1" }, "reconnect", "").unwrap();
        for _ in 0..100 {
            nodes[0].to_cluster("x").await.unwrap();
        }
        tokio::time::sleep(Duration::from_millis(150)).await;
    }
    for sequence in 1..=1000 {
        let message = next(&mut messages).await;
        assert_eq!((message.sequence, message.missed), (sequence, 0));
    }
    full(&[&nodes[0], &nodes[1]]).await;
    // Under load a reconnect may exceed the grace period; the peer then leaves and rejoins, which is also
    // correct.
    println!("leaves in ten reconnects: {}", std::iter::from_fn(|| leaves.try_next()).count());
}

#[tokio::test]
async fn nodes_are_added_and_removed_at_run_time() {
    let (n1, one) = listening(builder("n1")).await;
    let (n2, two) = listening(builder("n2")).await;
    n1.add_node(Node::new("n2", two)).unwrap();
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(members(&n1), 0, "n2 does not know n1");
    n2.add_node(Node::new("n1", one)).unwrap();
    full(&[&n1, &n2]).await;
    n1.remove_node("n2").unwrap();
    assert_eq!(n1.remove_node("n2"), Err(NodeError::Unknown("n2".into())));
    eventually("n1 left n2", LIMIT, async || (members(&n2) == 0).then_some(())).await;
    assert!(n1.nodes().is_empty());
    assert!(matches!(n1.add_node(Node::new("n1", "tcp://h:1")), Err(NodeError::Own(_))));
}

#[tokio::test]
async fn changed_address_or_key_ends_current_dial_attempt() {
    // Accepts connections and never answers.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let nowhere = format!("tcp://{}", silent.local_addr().unwrap());
    let (interval, timeout) = (Duration::from_secs(30), Duration::from_secs(600));
    let slow = Settings { connect_interval: interval, connect_timeout: timeout, ..quick() };
    let (n1, _) = listening(builder("n1").settings(slow)).await;
    let (n2, two) = listening(builder("n2")).await;
    // n2 cannot reach n1.
    n2.add_node(Node::new("n1", nowhere.as_str())).unwrap();
    n1.add_node(Node::new("n2", nowhere)).unwrap();
    let _taken = silent.accept().unwrap();
    n1.add_node(Node::new("n2", two.as_str())).unwrap();
    full(&[&n1, &n2]).await;
    // With a wrong key n1 is refused, and would redial only after a minute.
    let other = KeyPair::generate().unwrap();
    let mut events = n1.events();
    n1.add_node(Node::new("n2", two.as_str()).with_key(other.public())).unwrap();
    wait_for(&mut events, "the refusal", |event| match event {
        Event::Log(line) if line.message.contains("retrying in 60s") => Some(()),
        _ => None,
    })
    .await;
    n1.add_node(Node::new("n2", two)).unwrap();
    full(&[&n1, &n2]).await;
}

#[tokio::test]
async fn goodbye_does_not_wait_for_hanging_peer() {
    let nodes = mesh(3).await;
    full(&nodes.iter().collect::<Vec<_>>()).await;
    // n3 has no reader, so its messages stay unacknowledged.
    let _reader = nodes[1].from_cluster();
    nodes[0].to_cluster("x").await.unwrap();
    let mut leaves = [nodes[1].node_leave(), nodes[2].node_leave()];
    let n1 = nodes[0].name().to_owned();
    let ended = async {
        nodes[0].shutdown(Duration::from_secs(600)).await;
        panic!("n3 has not acknowledged");
    };
    let left = async {
        assert_eq!(&*next(&mut leaves[0]).await, &*n1);
        assert_eq!(nodes[0].try_to_cluster("more"), Err(SendError::Closed));
        assert_eq!((leaves[1].try_next(), members(&nodes[2])), (None, 2), "n3 is waited for");
    };
    tokio::select! { () = ended => {}, done = tokio::time::timeout(testkit::scaled(LIMIT), left) => done.unwrap() }
}

#[tokio::test]
async fn hundreds_of_peers_are_configured_at_once_and_all_are_dialed() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: limit, maximum: limit }).unwrap();
    // More peers than one libzmq context has sockets for.
    const PEERS: usize = 400;
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = format!("tcp://{}", silent.local_addr().unwrap());
    let accepted =
        std::thread::spawn(move || (0..PEERS).map(|_| silent.accept().unwrap().0).collect::<Vec<_>>());
    let patient = Settings { connect_timeout: Duration::from_secs(60), ..quick() };
    let n0 = builder("n0").settings(patient).start().unwrap();
    let peers = (0..PEERS).map(|at| Node::new(format!("p{at}"), addr.as_str())).collect();
    n0.change_nodes(&[], peers).unwrap();
    eventually("all are dialed", LIMIT, async || accepted.is_finished().then_some(())).await;
    let _taken = accepted.join().unwrap();
    let errors: Vec<_> =
        n0.status().into_iter().map(|node| node.error).filter(|error| !error.is_empty()).collect();
    assert_eq!(errors, [""; 0]);
}

#[tokio::test]
async fn one_reachable_side_is_enough() {
    // Normally n1, the lower name, dials n2; here only n2 can reach n1.
    let (n1, one) = listening(builder("n1")).await;
    let (n2, _) = listening(builder("n2")).await;
    n1.add_node(Node::new("n2", "tcp://127.0.0.1:1")).unwrap();
    n2.add_node(Node::new("n1", one)).unwrap();
    full(&[&n1, &n2]).await;
}

#[tokio::test]
async fn requested_actions_come_in_order_with_messages() {
    let nodes = mesh(2).await;
    full(&[&nodes[0], &nodes[1]]).await;
    let mut events = nodes[1].events();
    let mut calls = nodes[1].from_api();
    nodes[0].to_node("n2", "before").await.unwrap();
    nodes[0].admin("n2", "reload", "now").unwrap();
    nodes[0].to_node("n2", "after").await.unwrap();
    let mut received = Vec::new();
    while received.len() < 3 {
        match in_time(events.next()).await.unwrap() {
            Event::Message(message) => received.push(String::from_utf8(message.payload.to_vec()).unwrap()),
            Event::Api(call) => received.push(format!("{} {}", call.from, call.action)),
            _ => {}
        }
    }
    assert_eq!(received, ["before", "n1 reload", "after"]);
    assert_eq!(&next(&mut calls).await.data[..], b"now");
}

#[tokio::test]
async fn new_node_does_not_wait_for_the_back_off_of_its_peers() {
    let slow = Settings { connect_interval: Duration::from_secs(30), ..quick() };
    let (n1, one) = listening(builder("n1").settings(slow.clone())).await;
    let two = format!("tcp://127.0.0.1:{}", testkit::free_port());
    n1.add_node(Node::new("n2", two.as_str())).unwrap();
    eventually("n1 has tried", LIMIT, async || (!n1.status()[0].error.is_empty()).then_some(())).await;
    let n2 = builder("n2").settings(slow).node(Node::new("n1", one)).start().unwrap();
    n2.listen(two).await.unwrap();
    full(&[&n1, &n2]).await;
}

#[tokio::test]
async fn longest_timeouts_are_accepted() {
    let day = Duration::from_secs(86_400);
    let patient = Settings { read_timeout: day, ping_interval: day / 2, connect_timeout: day, ..quick() };
    let (n1, one) = listening(builder("n1").settings(patient.clone())).await;
    let (n2, two) = listening(builder("n2").settings(patient)).await;
    n1.add_node(Node::new("n2", two)).unwrap();
    n2.add_node(Node::new("n1", one)).unwrap();
    full(&[&n1, &n2]).await;
}
