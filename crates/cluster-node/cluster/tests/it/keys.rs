//! Authentication: secrets, keys, rotation and refusals.

use std::time::{Duration, Instant};

use cluster::{Event, Identity, KeyPair, Keyring, Manager, Node, NodeError, Settings, Verdict, probe};
use testkit::eventually;

use crate::harness::{
    LIMIT, SECRET, acquaint, builder, full, listening, members, mesh, next, quick, wait_for,
};

const OTHER: &str = "another secret, just as long as it";

fn with_secrets(name: &str, secrets: &[&str]) -> cluster::Builder {
    Manager::builder(name).keyring(Keyring::new(secrets).unwrap()).settings(quick())
}

#[tokio::test]
async fn wrong_secret_is_refused_and_logged_on_both_sides_with_back_off() {
    let nodes = [listening(builder("n1")).await, listening(with_secrets("n2", &[OTHER])).await];
    let (mut one, mut two) = (nodes[0].0.events(), nodes[1].0.events());
    acquaint(&nodes);
    let line = |event: &Event| match event {
        Event::Log(line) if line.message.contains("our key is") => Some(line.message.clone()),
        _ => None,
    };
    let dialer =
        wait_for(&mut one, "the dialing end says so", |event| line(event).filter(|line| line.contains("n2")))
            .await;
    assert!(dialer.contains(&nodes[1].1), "the peer's address: {dialer}");
    // Wait for a line with the address. A connection that fails fast may close before its address is looked
    // up; a later attempt then has it.
    wait_for(&mut two, "the listening end says so", |event| {
        line(event).filter(|line| line.starts_with("refused") && line.contains("127.0.0.1"))
    })
    .await;
    assert!(nodes[0].0.status()[0].error.contains("different secret"), "{:?}", nodes[0].0.status());
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert_eq!((members(&nodes[0].0), members(&nodes[1].0)), (0, 0));
    // 0.4 s, 0.8, 1.6, ...: four or five attempts, not twenty.
    let lines = std::iter::from_fn(|| one.try_next())
        .filter(|event| line(event).is_some_and(|line| line.starts_with("cannot connect to")))
        .count();
    assert!((1..8).contains(&lines), "{lines} lines in 4 s");
    assert!(nodes[1].0.counters().denied > 0);
}

#[tokio::test]
async fn unconfigured_node_neither_joins_nor_sends() {
    let (n1, one) = listening(builder("n1")).await;
    let (n3, three) = listening(builder("n3")).await;
    n3.add_node(Node::new("n1", one)).unwrap();
    let mut events = n3.events();
    wait_for(&mut events, "n3 is refused", |event| match event {
        Event::Log(line) if line.message.contains("not configured there") => Some(()),
        _ => None,
    })
    .await;
    assert!(n1.quorum() && n1.nodes().is_empty());
    n1.add_node(Node::new("n3", three)).unwrap();
    full(&[&n1, &n3]).await;
}

#[tokio::test]
async fn a_key_per_node_binds_a_name_against_members_too() {
    let (k1, k2, k3) =
        (KeyPair::generate().unwrap(), KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
    let own = |name: &str, key: &KeyPair| Manager::builder(name).key(key.clone()).settings(quick());
    let (n1, one) = listening(own("n1", &k1)).await;
    let (n2, two) = listening(own("n2", &k2)).await;
    n1.add_node(Node::new("n2", two.clone()).with_key(k2.public())).unwrap();
    n2.add_node(Node::new("n1", one.clone()).with_key(k1.public())).unwrap();
    full(&[&n1, &n2]).await;
    // An impostor that calls itself n1, with a different key.
    let liar = own("n1", &k3).start().unwrap();
    liar.add_node(Node::new("n2", two).with_key(k2.public())).unwrap();
    let mut events = liar.events();
    wait_for(&mut events, "the liar is refused", |event| match event {
        Event::Log(line) if line.message.contains("rejected our key") => Some(()),
        _ => None,
    })
    .await;
    assert_eq!((members(&n2), members(&liar)), (1, 0));
}

#[tokio::test]
async fn secrets_rotate_under_traffic_and_nothing_is_lost() {
    let nodes = [
        listening(with_secrets("n1", &[SECRET])).await,
        listening(with_secrets("n2", &[SECRET])).await,
        listening(with_secrets("n3", &[SECRET])).await,
    ];
    acquaint(&nodes);
    let managers: Vec<&Manager> = nodes.iter().map(|(manager, _)| manager).collect();
    full(&managers).await;
    let mut readers: Vec<_> = managers[1..].iter().map(|manager| manager.from_cluster()).collect();
    let rotate = async {
        for ring in [&[SECRET, OTHER][..], &[OTHER, SECRET], &[OTHER]] {
            for manager in &managers {
                manager.set_keyring(Keyring::new(ring).unwrap()).await.unwrap();
                tokio::time::sleep(Duration::from_millis(300)).await;
            }
            full(&managers).await;
        }
    };
    let mut sent = 0_u64;
    let traffic = async {
        loop {
            let receipt = managers[0].to_cluster("x").await.unwrap();
            assert!(receipt.undelivered.is_empty());
            sent = receipt.sequence;
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! { () = rotate => {}, () = traffic => {} }
    for reader in &mut readers {
        for sequence in 1..=sent {
            let message = next(reader).await;
            assert_eq!((message.sequence, message.missed), (sequence, 0));
        }
    }
    // The old secret no longer grants access.
    let old = Identity::shared(Keyring::new([SECRET]).unwrap());
    let findings = probe("n1", &old, &Node::new("n2", nodes[1].1.clone()), LIMIT).await.unwrap();
    assert_eq!(findings[0].verdict, Verdict::OtherKeyThere);
}

#[tokio::test]
async fn the_doctor_says_which_side_is_wrong_and_disturbs_nobody() {
    let nodes = [listening(builder("n1")).await, listening(builder("n2")).await];
    acquaint(&nodes);
    full(&[&nodes[0].0, &nodes[1].0]).await;
    let n2 = Node::new("n2", nodes[1].1.clone());
    let ask = async |own: &str, secrets: &[&str], node: &Node| {
        let identity = Identity::shared(Keyring::new(secrets).unwrap());
        let findings = probe(own, &identity, node, LIMIT).await.unwrap();
        findings.into_iter().map(|finding| finding.verdict).collect::<Vec<_>>()
    };
    let mut leaves = nodes[1].0.node_leave();
    assert_eq!(ask("n1", &[SECRET], &n2).await, [Verdict::Ok]);
    assert_eq!(ask("n1", &[OTHER, SECRET], &n2).await, [Verdict::OtherKeyThere, Verdict::Ok]);
    assert_eq!(ask("n7", &[SECRET], &n2).await, [Verdict::NotConfiguredThere]);
    let misnamed = Node::new("n5", nodes[1].1.clone());
    assert_eq!(ask("n1", &[SECRET], &misnamed).await, [Verdict::OtherKeyThere]);
    let nobody = Node::new("n2", format!("tcp://127.0.0.1:{}", testkit::free_port()));
    assert!(matches!(&ask("n1", &[SECRET], &nobody).await[..], [Verdict::Unreachable(_)]));
    assert_eq!(leaves.try_next(), None, "the link was not touched");
}

#[tokio::test]
async fn duplicate_name_is_logged_everywhere_and_the_first_process_rejoins() {
    let nodes = [listening(builder("n1")).await, listening(builder("n2")).await];
    acquaint(&nodes);
    full(&[&nodes[0].0, &nodes[1].0]).await;
    let (second, _) = listening(builder("n1")).await;
    second.add_node(Node::new("n2", nodes[1].1.clone())).unwrap();
    let mut logs = [&nodes[1].0, &second].map(Manager::log);
    eventually("the first one notices", LIMIT, async || {
        nodes[0].0.status()[0].error.contains("used twice").then_some(())
    })
    .await;
    for (log, text) in logs.iter_mut().zip(["two processes use the name n1", "another process uses the name"])
    {
        let logged = async { while !log.next().await.unwrap().message.contains(text) {} };
        tokio::time::timeout(LIMIT, logged).await.expect(text);
    }
    second.shutdown(LIMIT).await;
    full(&[&nodes[0].0, &nodes[1].0]).await;
}

#[tokio::test]
async fn silent_and_foreign_connections_delay_no_peer() {
    let (n1, one) =
        listening(builder("n1").settings(Settings { connect_timeout: Duration::from_secs(1), ..quick() }))
            .await;
    let addr = one.strip_prefix("tcp://").unwrap().to_owned();
    let silent: Vec<_> = (0..20).map(|_| std::net::TcpStream::connect(&addr).unwrap()).collect();
    for stream in &silent[10..] {
        std::io::Write::write_all(&mut &*stream, b"GET / HTTP/1.1\r\n\r\n{\"name\":\"n2\"}\n").unwrap();
    }
    let start = Instant::now();
    let (n2, two) = listening(builder("n2")).await;
    n1.add_node(Node::new("n2", two)).unwrap();
    n2.add_node(Node::new("n1", one)).unwrap();
    full(&[&n1, &n2]).await;
    println!("joined after {:?} with 20 strangers", start.elapsed());
}

#[tokio::test]
async fn a_link_ends_with_the_keys_that_it_was_made_with() {
    // First the dialing end replaces its secret, then the listening end.
    for at in [0, 1] {
        let nodes = mesh(2).await;
        full(&[&nodes[0], &nodes[1]]).await;
        nodes[at].set_keyring(Keyring::new([OTHER]).unwrap()).await.unwrap();
        eventually("they are apart", LIMIT, async || {
            (members(&nodes[0]) + members(&nodes[1]) == 0).then_some(())
        })
        .await;
        nodes[1 - at].set_keyring(Keyring::new([OTHER]).unwrap()).await.unwrap();
        full(&[&nodes[0], &nodes[1]]).await;
    }
    // The peer's configured key changes, first at the dialing end, then at the listening end.
    for at in [0, 1] {
        let nodes = mesh(2).await;
        full(&[&nodes[0], &nodes[1]]).await;
        let (name, addr) = (nodes[1 - at].name().to_owned(), nodes[at].status()[0].addr.clone());
        let other = KeyPair::generate().unwrap();
        nodes[at].add_node(Node::new(&*name, addr.clone()).with_key(other.public())).unwrap();
        eventually("they are apart", LIMIT, async || {
            (members(&nodes[0]) + members(&nodes[1]) == 0).then_some(())
        })
        .await;
        nodes[at].add_node(Node::new(&*name, addr)).unwrap();
        full(&[&nodes[0], &nodes[1]]).await;
    }
}

#[tokio::test]
async fn a_secret_that_is_no_longer_the_first_cuts_nothing() {
    let (n1, _) = listening(builder("n1")).await;
    let (n2, two) = listening(builder("n2")).await;
    n1.add_node(Node::new("n2", two)).unwrap();
    // Only n1 can dial, so the link is incoming at n2 and closes with n2's old key.
    n2.add_node(Node::new("n1", "tcp://127.0.0.1:1")).unwrap();
    full(&[&n1, &n2]).await;
    let mut leaves = n1.node_leave();
    n1.set_keyring(Keyring::new([SECRET, OTHER]).unwrap()).await.unwrap();
    n2.set_keyring(Keyring::new([SECRET, OTHER]).unwrap()).await.unwrap();
    let before = n1.status()[0].clone();
    n1.set_keyring(Keyring::new([OTHER, SECRET]).unwrap()).await.unwrap();
    n1.to_cluster("x").await.unwrap();
    full(&[&n1, &n2]).await;
    assert_eq!((leaves.try_next(), n1.status()[0].jointime), (None, before.jointime));
}

#[tokio::test]
async fn failed_rebind_after_a_key_change_is_retried() {
    let folder = testkit::TempDir::new();
    let (inner, moved) = (folder.join("inner"), folder.join("moved"));
    std::fs::create_dir(&inner).unwrap();
    let n2 = with_secrets("n2", &[SECRET]).start().unwrap();
    let addr = n2.listen(format!("ipc://{}", inner.join("n2.sock").display())).await.unwrap();
    std::fs::rename(&inner, &moved).unwrap();
    let both = || Keyring::new([OTHER, SECRET]).unwrap();
    assert!(n2.set_keyring(both()).await.is_err(), "the folder of its socket is gone");
    assert!(n2.set_keyring(both()).await.is_err(), "and it is not taken for repaired");
    std::fs::rename(&moved, &inner).unwrap();
    let n1 = with_secrets("n1", &[OTHER]).start().unwrap();
    n1.add_node(Node::new("n2", addr)).unwrap();
    n2.add_node(Node::new("n1", "tcp://127.0.0.1:1")).unwrap();
    full(&[&n1, &n2]).await;
}

#[tokio::test]
async fn keys_can_be_exchanged_in_one_change_and_a_bad_change_changes_nothing() {
    let keys: Vec<_> = (0..3).map(|_| KeyPair::generate().unwrap()).collect();
    let node = Manager::builder("n1").key(keys[0].clone()).start().unwrap();
    let with = |name: &str, key: usize| Node::new(name, "tcp://127.0.0.1:1").with_key(keys[key].public());
    node.change_nodes(&[], vec![with("n2", 1), with("n3", 2)]).unwrap();
    node.change_nodes(&[], vec![with("n2", 2), with("n3", 1)]).unwrap();
    let bad = node.change_nodes(&["n2".into()], vec![with("n4", 2), Node::new("n5", "tcp://127.0.0.1:1")]);
    assert_eq!(bad, Err(NodeError::NoKey("n5".into())));
    assert_eq!(node.nodes().len(), 2);
    node.change_nodes(&["n2".into(), "n9".into()], vec![with("n4", 2)]).unwrap();
    let names: Vec<_> = node.status().iter().map(|node| node.name.to_string()).collect();
    assert_eq!(names, ["n3", "n4"]);
}

#[tokio::test]
async fn doctor_recognizes_what_is_no_node() {
    let identity = Identity::shared(Keyring::new([SECRET]).unwrap());
    let closed = "connections are accepted and closed at once, as a port mapping does while the node behind it is down";
    for (answer, expected) in [
        (Some(&b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n"[..]), Verdict::NoNode),
        (Some(b"SSH-2.0-OpenSSH_9.2\r\n"), Verdict::NoNode),
        (Some(b""), Verdict::Unreachable(closed.to_owned())),
        (None, Verdict::Silent),
    ] {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let node = Node::new("n2", format!("tcp://{}", listener.local_addr().unwrap()));
        std::thread::spawn(move || {
            let mut silent = Vec::new();
            for mut stream in listener.incoming().flatten() {
                match answer {
                    Some(text) => drop(std::io::Write::write_all(&mut stream, text)),
                    None => silent.push(stream),
                }
            }
        });
        // Keep it short: a case that only the greeting check decides uses up the whole timeout.
        let within = Duration::from_secs(if answer.is_some() { 3 } else { 1 });
        let findings = probe("n1", &identity, &node, within).await.unwrap();
        assert_eq!(findings[0].verdict, expected, "{answer:?}");
    }
    // A ZeroMQ socket without encryption.
    let link = zmq_link::Link::start("plain").unwrap();
    let options = zmq_link::RouterOptions::new("plain", "tcp://127.0.0.1:0", zmq_link::Security::PlainText);
    let router = link.router(options).await.unwrap();
    let node = Node::new("n2", router.endpoint());
    let findings = probe("n1", &identity, &node, LIMIT).await.unwrap();
    assert_eq!(findings[0].verdict, Verdict::NoNode);
}

#[tokio::test]
async fn one_key_is_not_given_to_two_names() {
    let (own, other) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
    let node = Manager::builder("n1").key(own.clone()).start().unwrap();
    let with = |name: &str, key: &KeyPair| Node::new(name, "tcp://127.0.0.1:1").with_key(key.public());
    let twice = |name: &str, other: &str| Err(NodeError::KeyTwice { name: name.into(), other: other.into() });
    assert_eq!(node.add_node(with("n2", &own)), twice("n2", "n1"));
    node.add_node(with("n2", &other)).unwrap();
    assert_eq!(node.add_node(with("n3", &other)), twice("n3", "n2"));
    assert_eq!(node.nodes().len(), 1, "nothing came of it");
    node.add_node(with("n2", &other)).unwrap();
    node.remove_node("n2").unwrap();
    node.add_node(with("n3", &other)).unwrap();
}

#[tokio::test]
async fn secrets_and_peers_change_together_or_not_at_all() {
    let (n1, one) = listening(builder("n1")).await;
    let (n2, two) = listening(with_secrets("n2", &[OTHER])).await;
    n2.add_node(Node::new("n1", one.clone())).unwrap();
    let other = || Keyring::new([OTHER]).unwrap();
    let itself = vec![Node::new("n2", two.clone()), Node::new("n1", one.clone())];
    assert!(n1.reconfigure(other(), &[], itself).await.is_err(), "a node is not a peer of its own");
    assert!(n1.nodes().is_empty());
    let (n3, three) = listening(builder("n3")).await;
    n3.add_node(Node::new("n1", one)).unwrap();
    n1.add_node(Node::new("n3", three)).unwrap();
    // The old secret still applies.
    full(&[&n1, &n3]).await;
    n1.reconfigure(other(), &["n3".into()], vec![Node::new("n2", two)]).await.unwrap();
    full(&[&n1, &n2]).await;
}
