//! Tests of how the driver handles frames and events from the listening socket.

use zmq_link::{KeyPair, Multipart, Peer, PublicKey};

use super::*;
use crate::identity::{Identity, Keyring};
use crate::node::Node;
use crate::settings::Settings;
use crate::status::Status;
use crate::wire::Handshake;

fn driver(peers: &[&str]) -> Driver {
    let mut core = Core::new("n1", 1, Settings::default());
    peers.iter().for_each(|name| core.add_node(&Arc::from(*name), "tcp://127.0.0.1:1", Time::ZERO));
    let identity = Identity::shared(Keyring::new(["a secret of the tests, long enough"]).unwrap());
    let keys = Keys::new("n1".into(), identity).unwrap();
    Driver {
        shared: Arc::new(Shared::new("n1".into(), core, keys)),
        links: Vec::new(),
        connections: HashMap::new(),
        accepted: HashMap::new(),
        listening: None,
        dialer_events: mpsc::channel(1).0,
        listener_events: mpsc::channel(1).0,
        probes: Vec::new(),
        keys_version: 0,
        refused: HashMap::new(),
        ends_by: None,
        closing: HashMap::new(),
    }
}

/// Receives a hello from `name`, always under the same routing id.
fn hello(driver: &mut Driver, name: &str, incarnation: u64, key: Option<PublicKey>) {
    let handshake = Handshake {
        incarnation,
        epoch: 1,
        stream: 1,
        window_bytes: 1 << 20,
        window_messages: 100,
        progress: None,
    };
    let from = Arc::new(Peer {
        id: PeerId::new(b"the same"),
        name: Some(name.into()),
        key,
        address: None,
        tcp: None,
    });
    let message = Multipart::single(Frame::Hello(handshake).encode());
    driver.on_frames(vec![Incoming { from, message }], Time::ZERO);
}

/// The peers that have a link.
fn linked(driver: &Driver) -> Vec<String> {
    let status = driver.shared.core().status(Time::ZERO);
    let linked = status.iter().filter(|node| node.status == Status::Authenticating);
    linked.map(|node| node.name.to_string()).collect()
}

/// A peer that reuses an earlier peer's routing id is not mistaken for that peer.
#[test]
fn name_of_a_sender_is_that_of_its_key() {
    let mut driver = driver(&["n2", "n3"]);
    for (name, incarnation) in [("n2", 2), ("n3", 3)] {
        hello(&mut driver, name, incarnation, None);
        assert_eq!(linked(&driver), [name]);
    }
}

#[test]
fn accepted_link_ends_when_its_key_is_withdrawn() {
    let mut driver = driver(&["n2"]);
    let shared = Arc::clone(&driver.shared);
    let [old, new] = [(); 2].map(|()| KeyPair::generate().unwrap().public());
    hello(&mut driver, "n2", 2, Some(old));
    for (key, links) in [(old, 1), (new, 0)] {
        let node = Node::new("n2", "tcp://127.0.0.1:1").with_key(key);
        shared.keys().change(None, &[], vec![node]).unwrap();
        driver.cut_old_keys(&mut shared.core(), Time::ZERO);
        assert_eq!(linked(&driver).len(), links);
    }
}

#[test]
fn connections_without_a_wrong_key_are_not_counted_as_denied() {
    use zmq_link::HandshakeFailure::{Auth, MechanismMismatch, NoDetail, Protocol, WrongServerKey};
    let mut driver = driver(&[]);
    let closed = NoDetail { error: "the other end closed it".into() };
    for (failure, denied) in
        [(closed, 0), (Protocol(1), 0), (Auth { key: None }, 1), (WrongServerKey, 2), (MechanismMismatch, 3)]
    {
        let kind = zmq_link::EventKind::HandshakeFailed(failure);
        driver.on_refused(&zmq_link::Event { socket: "n1".into(), peer: None, kind });
        assert_eq!(driver.shared.denied.load(SeqCst), denied);
    }
}
