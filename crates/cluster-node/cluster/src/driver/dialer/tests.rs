use zmq_link::{KeyPair, RouterOptions, Security};

use super::*;

#[tokio::test]
async fn libzmq_is_given_no_name_to_ask_for() {
    for as_it_is in ["tcp://10.0.0.1:9654", "tcp://[::1]:9654", "tcp://[fe80::1%eth0]:9654", "ipc:///run/n2"]
    {
        assert_eq!(resolve(as_it_is).await.unwrap(), [as_it_is]);
    }
    let found = resolve("tcp://localhost:9654").await.unwrap();
    let is_address = |endpoint: &String| endpoint["tcp://".len()..].parse::<std::net::SocketAddr>().is_ok();
    assert!(found.iter().all(is_address) && !found.is_empty(), "{found:?}");
    assert!(resolve("tcp://no.such.name.invalid:9654").await.unwrap_err().contains("name"));
}

#[tokio::test]
async fn silent_peer_is_not_blamed_for_its_key() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let own = KeyPair::generate().unwrap();
    let attempt = Attempt { server: own.public(), own };
    let within = Duration::from_millis(20);
    let settings = Settings { connect_timeout: within, ..Settings::default() };
    let options = options(&format!("tcp://{}", silent.local_addr().unwrap()), &attempt, "n2", &settings);
    let (driver, mut received) = mpsc::channel(8);
    let (_stop, stopped) = oneshot::channel();
    let dial = Dial { options, within, checks_greeting: true };
    tokio::spawn(run(Arc::new(Link::start("test").unwrap()), dial, Conn(1), driver, stopped));
    assert!(matches!(received.recv().await, Some((_, DialerEvent::Opened(_)))));
    let event = tokio::time::timeout(within * 20, received.recv()).await;
    assert!(event.is_err(), "{event:?}");
}

#[tokio::test]
async fn each_address_of_a_name_is_tried() {
    // A closed port, a silent listener, and the right address.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let link = Link::start("test").unwrap();
    let router = RouterOptions::new("test", "tcp://127.0.0.1:0", Security::PlainText);
    let router = link.router(router).await.unwrap();
    let silent = format!("tcp://{}", silent.local_addr().unwrap());
    let endpoints = ["tcp://127.0.0.1:1".to_owned(), silent, router.endpoint().to_owned()];
    let options = DealerOptions::new("test", "tcp://name:1", ServerSecurity::PlainText);
    let (driver, mut received) = mpsc::channel(8);
    let (_stop, mut stopped) = oneshot::channel();
    let dial = Dial { options, within: Duration::from_secs(1), checks_greeting: true };
    let reaching = reach(&link, &dial, &endpoints, (Conn(1), &driver), &mut stopped);
    let connected = async {
        while let Some((_, event)) = received.recv().await {
            match event {
                DialerEvent::Opened(_) => {}
                DialerEvent::Connected => return,
                other => panic!("{other:?}"),
            }
        }
    };
    tokio::select! { () = reaching => panic!("it ended"), () = connected => {} }
}
