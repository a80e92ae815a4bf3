//! Rate limits on password guessing.

use testkit::http::get;
use testkit::{Raw, RecorderNode, TempDir};

use super::{ALICE, BOB, get_with, login, try_login, with_users};

#[tokio::test]
async fn too_many_wrong_passwords_are_429_also_for_the_right_one() {
    let dir = TempDir::new();
    let proxy = with_users(&dir, "auth.attempts = 3").start_in(dir).await;
    let token = login(&proxy, BOB).await;
    for _ in 0..10 {
        login(&proxy, ALICE).await;
    }
    for _ in 0..3 {
        assert_eq!(try_login(&proxy, ("alice", "guess")).await.status, 401);
    }
    for password in ["guess", ALICE.1] {
        let limited = try_login(&proxy, ("alice", password)).await;
        assert_eq!(limited.status, 429, "{}", limited.text());
        let wait: u64 = limited.header("retry-after").expect("Retry-After").parse().unwrap();
        assert!((1..=60).contains(&wait), "{wait}");
        let body = limited.json();
        assert_eq!((&body["error"], &body["success"]), (&429.into(), &false.into()), "without the envelope");
    }
    assert_eq!(get_with(&proxy, "/nodes", &token).await.status, 200, "who is in stays in");
    let metrics = get(proxy.api, "/metrics").await.text();
    assert!(metrics.contains("spawn_proxy_logins_total{result=\"wrong\"} 3"), "{metrics}");
    assert!(metrics.contains("spawn_proxy_logins_total{result=\"limited\"} 2"), "{metrics}");
    assert!(metrics.contains("spawn_proxy_logins_total{result=\"ok\"} 11"), "{metrics}");
}

#[tokio::test]
async fn thousands_of_guesses_are_refused_while_clients_are_served() {
    const GUESSERS: usize = 8;
    let node = RecorderNode::start("n1");
    let dir = TempDir::new();
    let proxy = with_users(&dir, "auth.attempts = 20").node(node.addr()).spawn_in(dir).await;
    let before = proxy.process.rss();
    let guessers = (0..GUESSERS).map(|number| {
        let addr = proxy.api;
        tokio::spawn(async move {
            let mut connection = Raw::connect(addr).await;
            let mut counts = [0; 2];
            for guess in 0..2_000 / GUESSERS {
                let body = format!("username=alice&password=guess+{number}+{guess}");
                let head =
                    format!("POST /login HTTP/1.1\r\nHost: h\r\nContent-Length: {}\r\n\r\n", body.len());
                connection.send(head + &body).await;
                match connection.answer().await.unwrap().status {
                    401 => counts[0] += 1,
                    429 => counts[1] += 1,
                    other => panic!("a guess was answered with {other}"),
                }
            }
            counts
        })
    });
    let guessers: Vec<_> = guessers.collect();
    let mut served = 0;
    while guessers.iter().any(|guesser| !guesser.is_finished()) {
        assert_eq!(proxy.get("/a").await.status, 200);
        served += 1;
    }
    let (mut judged, mut limited) = (0, 0);
    for guesser in guessers {
        let [wrong, refused] = guesser.await.unwrap();
        judged += wrong;
        limited += refused;
    }
    // The limit allows twenty more guesses for each minute that the test takes.
    assert!((20..=200).contains(&judged), "{judged} were judged");
    assert_eq!(judged + limited, 2_000);
    assert!(served > 10, "{served}");
    let grown = proxy.process.rss().saturating_sub(before);
    assert!(grown < 64 << 20, "grown by {grown} bytes");
}
