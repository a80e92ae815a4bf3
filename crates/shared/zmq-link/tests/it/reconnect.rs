//! Disconnects, hangs and reconnects.

use std::net::SocketAddr;
use std::time::Duration;

use testkit::{FaultLink, eventually};
use zmq_link::EventKind;

use crate::harness::*;

fn tcp(addr: SocketAddr) -> String {
    format!("tcp://{addr}")
}

fn addr(endpoint: &str) -> SocketAddr {
    endpoint.strip_prefix("tcp://").unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn dealer_reconnects_to_restarted_server() {
    let (here, there) = (link(), link());
    let mut options = plain_router();
    options.endpoint = tcp(SocketAddr::from(([127, 0, 0, 1], testkit::free_port())));
    let dealer = here.dealer(plain_dealer(&options.endpoint)).await.unwrap();
    let mut events = dealer.events();
    for round in 0..3 {
        let mut router = there.router(options.clone()).await.unwrap();
        event("the connection", &mut events, |kind| *kind == EventKind::Connected).await;
        dealer.sender().send(numbered(round, 8)).await.unwrap();
        assert_eq!(number(&next(&mut router).await.message), round);
        router.close(LIMIT).await.unwrap();
        event("its end", &mut events, |kind| *kind == EventKind::Disconnected).await;
    }
    eventually("tries to connect", LIMIT, async || (dealer.counters().retried >= 3).then_some(())).await;
    assert_eq!((dealer.counters().connected, dealer.counters().disconnected), (3, 3));
    // While disconnected, messages wait in the queue and are not lost.
    dealer.sender().send(numbered(9, 8)).await.unwrap();
    assert_eq!(dealer.counters().sent, 3);
    let mut router = there.router(options).await.unwrap();
    assert_eq!(number(&next(&mut router).await.message), 9);
}

#[tokio::test(flavor = "multi_thread")]
async fn cut_connection_is_noticed_by_both_ends_and_reconnected() {
    let (here, there) = (link(), link());
    let mut router = there.router(plain_router()).await.unwrap();
    let faulty = FaultLink::to(addr(router.endpoint()));
    let dealer = here.dealer(plain_dealer(&tcp(faulty.addr()))).await.unwrap();
    dealer.sender().send(text("before")).await.unwrap();
    next(&mut router).await;
    let (mut events_here, mut events_there) = (dealer.events(), router.events());
    faulty.cut();
    event("the client's end", &mut events_here, |kind| *kind == EventKind::Disconnected).await;
    event("the server's end", &mut events_there, |kind| *kind == EventKind::Disconnected).await;
    dealer.sender().send(text("after")).await.unwrap();
    faulty.heal();
    assert_eq!(&next(&mut router).await.message[0][..], b"after");
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_connection_is_closed_by_both_ends() {
    let (here, there) = (link(), link());
    let silence = Duration::from_millis(2500);
    let mut options = plain_router();
    options.socket.heartbeat_timeout = silence;
    let mut router = there.router(options).await.unwrap();
    let faulty = FaultLink::to(addr(router.endpoint()));
    let mut options = plain_dealer(&tcp(faulty.addr()));
    options.socket.heartbeat_timeout = silence;
    let dealer = here.dealer(options).await.unwrap();
    dealer.sender().send(text("before")).await.unwrap();
    let to = next(&mut router).await.from.id.clone();
    let (mut events_here, mut events_there) = (dealer.events(), router.events());
    faulty.blackhole();
    event("the client's end", &mut events_here, |kind| *kind == EventKind::Disconnected).await;
    event("the server's end", &mut events_there, |kind| *kind == EventKind::Disconnected).await;
    // libzmq reports the disconnect before it forgets the peer.
    eventually("the peer to be unknown", LIMIT, async || {
        router.sender().deliver(&to, text("x")).await.is_err().then_some(())
    })
    .await;
    dealer.sender().send(text("after")).await.unwrap();
    faulty.heal();
    assert_eq!(&next(&mut router).await.message[0][..], b"after");
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_without_handshake_is_closed() {
    use tokio::io::AsyncReadExt;
    let link = link();
    let mut options = plain_router();
    options.socket.handshake = std::time::Duration::from_secs(3);
    let router = link.router(options).await.unwrap();
    let mut events = router.events();
    let mut silent = tokio::net::TcpStream::connect(addr(router.endpoint())).await.unwrap();
    let mut all = Vec::new();
    within("the end", silent.read_to_end(&mut all)).await.unwrap();
    let failure = event("the event", &mut events, |kind| matches!(kind, EventKind::HandshakeFailed(_))).await;
    assert_eq!(failure.peer, Some(silent.local_addr().unwrap().to_string()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_connections_leave_no_descriptor_behind() {
    let (here, there) = (link(), link());
    let mut router = there.router(plain_router()).await.unwrap();
    let before = descriptors();
    for n in 0..1000 {
        let dealer = here.dealer(plain_dealer(router.endpoint())).await.unwrap();
        dealer.sender().send(numbered(n, 8)).await.unwrap();
        assert_eq!(number(&next(&mut router).await.message), n);
        if n % 2 == 0 {
            assert_eq!(dealer.close(LIMIT).await.unwrap().unsent, 0);
        }
    }
    eventually("the descriptors to be closed", LIMIT, async || (descriptors() <= before + 2).then_some(()))
        .await;
    let counted = eventually("the ends to be counted", LIMIT, async || {
        let counted = router.counters();
        (counted.disconnected >= 1000).then_some(counted)
    });
    assert_eq!(counted.await.connected, 1000);
}

fn descriptors() -> usize {
    std::fs::read_dir("/proc/self/fd").unwrap().count()
}
