//! Redis-specific behaviour: notifications, lost data, restarts, the legacy key, passwords, TLS, Sentinels,
//! dead connections.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gone::lease::rules::{Contender, Reply, Request, Standing};
use gone::lock::{Id, Session, dial};
use testkit::{FaultLink, Program, RecorderNode, RedisServer, Store, TempDir, eventually, free_port};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use crate::support::{LIMIT, REQUEST_TIMEOUT, Raw, listener};

fn acquire() -> Request {
    Request::Acquire { observed: None, floor: 0, fresh: false }
}

fn contender(owner: &str, compat: bool) -> Contender {
    Contender { owner: owner.into(), address: format!("tcp://{owner}:1"), expiry_ms: 60_000, compat }
}

async fn session(url: &str, owner: &str, compat: bool) -> Box<dyn Session> {
    let id = Id::new("it").unwrap();
    dial(url).unwrap().open(&id, &contender(owner, compat), REQUEST_TIMEOUT, listener().0).await.unwrap()
}

#[tokio::test]
async fn every_change_is_notified_to_waiters() {
    let server = RedisServer::start().await;
    let mut raw = Raw::connect(&server.url()).await;
    let mut holder = session(&server.url(), "a", false).await;
    let (notify, changes, breaks) = listener();
    let id = Id::new("it").unwrap();
    let lock = dial(&server.url()).unwrap();
    let _waiter = lock.open(&id, &contender("b", false), REQUEST_TIMEOUT, notify).await.unwrap();
    let mut observed = 0;
    let fresh = Request::Acquire { observed: None, floor: 0, fresh: true };
    let Reply::Acquired { token, end_us } = holder.ask(&fresh).await.unwrap() else { panic!() };
    for what in ["acquired", "renewed", "flushed", "released"] {
        match what {
            "renewed" => drop(holder.ask(&Request::Renew { token, end_us }).await.unwrap()),
            "flushed" => {
                let _: String = raw.ask(&["FLUSHALL"]).await;
                eventually("the flush to be notified", LIMIT, async || {
                    (changes.load(Ordering::SeqCst) > observed).then_some(())
                })
                .await;
                observed = changes.load(Ordering::SeqCst);
                // The renewal succeeds: the record is gone, but the lease has not expired.
                assert!(matches!(
                    holder.ask(&Request::Renew { token, end_us }).await,
                    Ok(Reply::Renewed { .. })
                ));
            }
            "released" => assert_eq!(holder.ask(&Request::Release { token }).await.unwrap(), Reply::Released),
            _ => {}
        }
        eventually(format!("{what} to be notified"), LIMIT, async || {
            (changes.load(Ordering::SeqCst) > observed).then_some(())
        })
        .await;
        observed = changes.load(Ordering::SeqCst);
    }
    let _: i64 = raw.ask(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]).await;
    let _: i64 = raw.ask(&["CLIENT", "KILL", "TYPE", "pubsub"]).await;
    eventually("the end to be notified", LIMIT, async || (breaks.load(Ordering::SeqCst) > 0).then_some(()))
        .await;
}

#[tokio::test]
async fn a_store_that_lost_its_memory_is_waited_out_by_all_but_the_holder() {
    let mut server = RedisServer::start().await;
    let (mut a, mut b) = (session(&server.url(), "a", false).await, session(&server.url(), "b", false).await);
    let Reply::Busy(view) = b.ask(&acquire()).await.unwrap() else {
        panic!("a store without a mark is trusted")
    };
    assert_eq!((view.standing, view.expiry), (Standing::Quarantine, Duration::from_secs(60)));
    let mut raw = Raw::connect(&server.url()).await;
    let _: i64 = raw.ask(&["HSET", "gone:{it}", "released", "1"]).await;
    let Reply::Acquired { token, end_us } = a.ask(&acquire()).await.unwrap() else { panic!() };
    // Restarted with its data: the run id has changed, so the recorded end is not trusted.
    server.restart().await;
    let (mut a, mut b) = (session(&server.url(), "a", false).await, session(&server.url(), "b", false).await);
    let Reply::Busy(view) = b.ask(&acquire()).await.unwrap() else { panic!() };
    assert_eq!((view.standing, view.token), (Standing::Quarantine, token));
    assert!(matches!(a.ask(&Request::Renew { token, end_us }).await, Ok(Reply::Renewed { .. })));
    let Reply::Busy(view) = b.ask(&acquire()).await.unwrap() else { panic!() };
    assert_eq!((view.standing, view.owner.as_str()), (Standing::Held, "a"));
    // A release recorded by an earlier run is not trusted either.
    assert_eq!(a.ask(&Request::Release { token }).await.unwrap(), Reply::Released);
    server.restart().await;
    let mut b = session(&server.url(), "b", false).await;
    assert!(matches!(b.ask(&acquire()).await, Ok(Reply::Busy(_))));
}

#[tokio::test]
async fn legacy_nodes_and_ours_exclude_each_other() {
    let server = Store::Redis.share().await;
    let mut raw = Raw::connect(&server.url()).await;
    let mut ours = session(&server.url(), "a", true).await;
    let fresh = Request::Acquire { observed: None, floor: 0, fresh: true };
    // As a legacy node takes it.
    let _: String = raw.ask(&["SET", "it", "tcp://legacy:1", "NX", "PX", "60000"]).await;
    let Reply::Busy(view) = ours.ask(&fresh).await.unwrap() else {
        panic!("the lock of a legacy node is ignored")
    };
    assert_eq!((view.standing, view.address.as_str()), (Standing::Foreign, "tcp://legacy:1"));
    assert!(view.remaining > Duration::from_secs(50));
    let _: i64 = raw.ask(&["DEL", "it"]).await;
    let Reply::Acquired { token, end_us } = ours.ask(&fresh).await.unwrap() else { panic!() };
    assert_eq!(raw.ask::<String>(&["GET", "it"]).await, "tcp://a:1", "where legacy nodes send to");
    assert!(raw.ask::<i64>(&["PTTL", "it"]).await > 50_000);
    assert_eq!(raw.ask::<Option<String>>(&["SET", "it", "tcp://legacy:1", "NX", "PX", "60000"]).await, None);
    assert!(matches!(ours.ask(&Request::Renew { token, end_us }).await, Ok(Reply::Renewed { .. })));
    assert_eq!(ours.ask(&Request::Release { token }).await.unwrap(), Reply::Released);
    assert_eq!(raw.ask::<Option<String>>(&["GET", "it"]).await, None);
    // Runners without compat are still kept out by the record.
    let Reply::Acquired { .. } = ours.ask(&fresh).await.unwrap() else { panic!() };
    let mut plain = session(&server.url(), "b", false).await;
    assert!(matches!(plain.ask(&fresh).await, Ok(Reply::Busy(_))));
}

#[tokio::test]
async fn a_link_that_died_in_silence_is_given_up_within_the_timeout() {
    let server = Store::Redis.share().await;
    let link = FaultLink::to(server.addr());
    let url = server.url_at(link.addr());
    let (lock, id) = (dial(&url).unwrap(), Id::new("it").unwrap());
    let timeout = Duration::from_secs(2);
    let mut session = lock.open(&id, &contender("a", false), timeout, listener().0).await.unwrap();
    link.blackhole();
    let start = std::time::Instant::now();
    let error = session.ask(&acquire()).await.unwrap_err();
    assert!(error.to_string().starts_with(&url), "{error}");
    let error = lock.open(&id, &contender("a", false), timeout / 10, listener().0).await.err().unwrap();
    assert!(error.to_string().starts_with(&url), "{error}");
    assert!(start.elapsed() < timeout * 5, "{:?}", start.elapsed());
    link.heal();
    assert!(lock.open(&id, &contender("a", false), REQUEST_TIMEOUT, listener().0).await.is_ok());
}

#[tokio::test]
async fn a_password_opens_and_is_never_shown() {
    let server = RedisServer::start().await;
    let mut raw = Raw::connect(&server.url()).await;
    let _: String = raw.ask(&["CONFIG", "SET", "requirepass", "s3cret"]).await;
    let folder = TempDir::new();
    let path = folder.write("password", "s3cret\n");
    let (addr, id) = (server.addr(), Id::new("it").unwrap());
    for url in [format!("redis://:s3cret@{addr}"), format!("redis://{addr}?password-file={}", path.display())]
    {
        let lock = dial(&url).unwrap();
        assert!(lock.open(&id, &contender("a", false), REQUEST_TIMEOUT, listener().0).await.is_ok(), "{url}");
        assert!(!format!("{lock:?} {}", lock.address()).contains("s3cret"));
    }
    let lock = dial(&format!("redis://:wr0ng@{addr}")).unwrap();
    let error = lock
        .open(&id, &contender("a", false), REQUEST_TIMEOUT, listener().0)
        .await
        .err()
        .unwrap()
        .to_string();
    assert!(!error.contains("wr0ng") && error.contains(&addr.to_string()), "{error}");
}

#[tokio::test]
async fn a_password_file_is_read_at_each_connection() {
    let server = RedisServer::start().await;
    let mut raw = Raw::connect(&server.url()).await;
    let folder = TempDir::new();
    let path = folder.write("password", "old\n");
    let lock = dial(&format!("redis://{}?password-file={}", server.addr(), path.display())).unwrap();
    let id = Id::new("it").unwrap();
    for password in ["old", "new"] {
        let _: String = raw.ask(&["CONFIG", "SET", "requirepass", password]).await;
        folder.write("password", password);
        let opened = lock.open(&id, &contender("a", false), REQUEST_TIMEOUT, listener().0).await;
        assert!(opened.is_ok(), "{password}: {:?}", opened.err());
    }
}

#[tokio::test]
async fn why_a_server_refuses_is_repeated() {
    let server = RedisServer::start().await;
    let mut raw = Raw::connect(&server.url()).await;
    let id = Id::new("it").unwrap();
    let why = async |url: String| {
        let opened =
            dial(&url).unwrap().open(&id, &contender("a", false), REQUEST_TIMEOUT, listener().0).await;
        opened.err().unwrap().to_string()
    };
    let _: String = raw.ask(&["CONFIG", "SET", "maxclients", "1"]).await;
    let error = why(server.url()).await;
    assert!(error.contains("max number of clients reached"), "{error}");
    let _: String = raw.ask(&["CONFIG", "SET", "maxclients", "100"]).await;
    let _: String = raw.ask(&["CONFIG", "SET", "requirepass", "pw"]).await;
    let error = why(server.url()).await;
    assert!(error.contains("NOAUTH"), "{error}");
    let stranger = RecorderNode::start("stranger");
    let error = why(format!("redis://{}", stranger.addr())).await;
    assert!(error.contains("not Redis: it sent \"HTTP/1.1 400"), "{error}");
}

/// Uses the access rights listed in docs/reference/lease-stores.md.
#[tokio::test]
async fn a_user_with_the_rights_of_the_docs_can_do_all() {
    let server = RedisServer::start().await;
    let mut raw = Raw::connect(&server.url()).await;
    let rights =
        "~gone:{it} &gone:{it}:* +evalsha +script|load +hmget +hset +hdel +time +info +publish +subscribe";
    let info: String = raw.ask(&["INFO", "server"]).await;
    // Redis 6.0 has no ACLs for channels.
    let is_known = |right: &&str| !right.starts_with('&') || !info.contains("redis_version:6.0");
    let rights = rights.split(' ').filter(is_known).collect::<Vec<_>>();
    let words = [&["ACL", "SETUSER", "runner", "on", ">pw"][..], &rights].concat();
    let _: String = raw.ask(&words).await;
    let mut session = session(&format!("redis://runner:pw@{}", server.addr()), "a", false).await;
    let fresh = Request::Acquire { observed: None, floor: 0, fresh: true };
    let Reply::Acquired { token, end_us } = session.ask(&fresh).await.unwrap() else { panic!() };
    assert!(matches!(session.ask(&Request::Renew { token, end_us }).await, Ok(Reply::Renewed { .. })));
    assert!(matches!(session.ask(&Request::Read).await, Ok(Reply::Shown(_))));
    assert_eq!(session.ask(&Request::Release { token }).await.unwrap(), Reply::Released);
}

#[tokio::test]
async fn sentinels_name_the_master_also_after_a_failover() {
    let (master, replica) = (RedisServer::start().await, RedisServer::start().await);
    let mut raw = Raw::connect(&replica.url()).await;
    let port = master.addr().port().to_string();
    let _: String = raw.ask(&["REPLICAOF", "127.0.0.1", &port]).await;
    let folder = TempDir::new();
    let [sentinel_port, other_port] = [free_port(), free_port()];
    let _sentinels = [sentinel_port, other_port].map(|own_port| {
        let config = format!(
            "port {own_port}\nbind 127.0.0.1\ndir {}\nrequirepass watch\nsentinel monitor jobs 127.0.0.1 {port} 1\n\
             sentinel down-after-milliseconds jobs 500\nsentinel failover-timeout jobs 3000\n",
            folder.display()
        );
        let path = folder.write(format!("{own_port}.conf"), config);
        Program::new("redis-server").arg(path.as_os_str()).arg("--sentinel").start()
    });
    // The first Sentinel is down; the others know the master, and require their own password.
    let secret = folder.write("secret", "watch\n");
    let url = format!(
        "redis://127.0.0.1:{},127.0.0.1:{sentinel_port},127.0.0.1:{other_port}?sentinel=jobs&sentinel-password-file={}",
        free_port(),
        secret.display()
    );
    let (lock, id) = (dial(&url).unwrap(), Id::new("it").unwrap());
    let open = async |owner: &str| {
        lock.open(&id, &contender(owner, false), Duration::from_secs(2), listener().0).await.ok()
    };
    let mut session = eventually("most Sentinels to name the master", LIMIT, async || {
        let mut session = open("a").await?;
        session.ask(&Request::Read).await.ok().map(|_| session)
    })
    .await;
    let fresh = Request::Acquire { observed: None, floor: 0, fresh: true };
    let Reply::Acquired { token, .. } = session.ask(&fresh).await.unwrap() else { panic!() };
    let mut sentinel = Raw::connect(&format!("redis://:watch@127.0.0.1:{sentinel_port}")).await;
    eventually("the Sentinel to know the replica", LIMIT, async || {
        let replicas: redis::Value = sentinel.ask(&["SENTINEL", "replicas", "jobs"]).await;
        matches!(replicas, redis::Value::Array(ref all) if !all.is_empty()).then_some(())
    })
    .await;
    eventually("the replica to have the lease", LIMIT, async || {
        raw.ask::<Option<String>>(&["HGET", "gone:{it}", "token"]).await
    })
    .await;
    drop(master);
    // The replica has the record, but with another run id: a new contender waits for one expiry.
    let view = eventually("the new master to answer", LIMIT * 2, async || {
        match open("b").await?.ask(&acquire()).await {
            Ok(Reply::Busy(view)) => Some(view),
            _ => None,
        }
    })
    .await;
    assert_eq!((view.standing, view.token), (Standing::Quarantine, token));
}

#[tokio::test]
async fn a_silent_master_is_given_up_as_soon_as_the_sentinels_name_another() {
    let (silent, successor) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), RedisServer::start().await);
    let (folder, port) = (TempDir::new(), free_port());
    let config = format!("port {port}\nbind 127.0.0.1\ndir {}\n", folder.display());
    let path = folder.write("sentinel.conf", config);
    let _sentinel = Program::new("redis-server").arg(path.as_os_str()).arg("--sentinel").start();
    eventually("the Sentinel", LIMIT, async || TcpStream::connect(("127.0.0.1", port)).await.ok()).await;
    let mut sentinel = Raw::connect(&format!("redis://127.0.0.1:{port}")).await;
    let silent_port = silent.local_addr().unwrap().port().to_string();
    let _: String = sentinel.ask(&["SENTINEL", "MONITOR", "jobs", "127.0.0.1", &silent_port, "1"]).await;

    let lock = dial(&format!("redis://127.0.0.1:{port}?sentinel=jobs")).unwrap();
    let (id, contender) = (Id::new("it").unwrap(), contender("a", false));
    let mut opening = pin!(lock.open(&id, &contender, LIMIT * 10, listener().0));
    assert!(timeout(Duration::from_millis(500), &mut opening).await.is_err());
    let new_port = successor.addr().port().to_string();
    let _: String = sentinel.ask(&["SENTINEL", "REMOVE", "jobs"]).await;
    let _: String = sentinel.ask(&["SENTINEL", "MONITOR", "jobs", "127.0.0.1", &new_port, "1"]).await;
    timeout(LIMIT, opening).await.expect("still waits for the silent master").unwrap();
}

/// Creates a CA, and a server certificate for 127.0.0.1 signed by it.
fn certificates(folder: &TempDir) -> bool {
    let openssl = |args: &[&str]| {
        let run = std::process::Command::new("openssl").args(args).current_dir(&**folder).output();
        run.is_ok_and(|output| output.status.success())
    };
    folder.write("ext", "subjectAltName=IP:127.0.0.1\n");
    openssl(&[
        "req",
        "-x509",
        "-newkey",
        "rsa:2048",
        "-nodes",
        "-keyout",
        "ca.key",
        "-out",
        "ca.pem",
        "-days",
        "2",
        "-subj",
        "/CN=test ca",
    ]) && openssl(&[
        "req",
        "-newkey",
        "rsa:2048",
        "-nodes",
        "-keyout",
        "server.key",
        "-out",
        "server.csr",
        "-subj",
        "/CN=server",
    ]) && openssl(&[
        "x509",
        "-req",
        "-in",
        "server.csr",
        "-CA",
        "ca.pem",
        "-CAkey",
        "ca.key",
        "-CAcreateserial",
        "-out",
        "server.pem",
        "-days",
        "2",
        "-extfile",
        "ext",
    ])
}

#[tokio::test]
async fn tls_is_checked_against_the_given_authority() {
    let folder = TempDir::new();
    assert!(certificates(&folder), "openssl makes certificates");
    let port = free_port();
    let _server = Program::new("redis-server")
        .args(["--port", "0", "--tls-port", &port.to_string(), "--bind", "127.0.0.1", "--save", ""])
        .args([
            "--tls-cert-file",
            "server.pem",
            "--tls-key-file",
            "server.key",
            "--tls-ca-cert-file",
            "ca.pem",
        ])
        .args(["--tls-auth-clients", "no"])
        .folder(folder.to_path_buf())
        .start();
    let (id, from) = (Id::new("it").unwrap(), contender("a", false));
    let lock = dial(&format!("rediss://127.0.0.1:{port}?ca={}", folder.join("ca.pem").display())).unwrap();
    let lock: Arc<_> = lock;
    let mut session = eventually("Redis over TLS", LIMIT, async || {
        lock.open(&id, &from, REQUEST_TIMEOUT, listener().0).await.ok()
    })
    .await;
    assert!(matches!(session.ask(&acquire()).await, Ok(Reply::Busy(_))));
    let stranger = dial(&format!("rediss://127.0.0.1:{port}")).unwrap();
    assert!(
        stranger.open(&id, &from, REQUEST_TIMEOUT, listener().0).await.is_err(),
        "an unknown authority is trusted"
    );
}

#[tokio::test]
async fn leases_go_on_in_a_redis_without_memory() {
    let server = RedisServer::start().await;
    let mut a = session(&server.url(), "a", false).await;
    let fresh = Request::Acquire { observed: None, floor: 0, fresh: true };
    let _: String = Raw::connect(&server.url()).await.ask(&["CONFIG", "SET", "maxmemory", "1"]).await;
    let Reply::Acquired { token, end_us } = a.ask(&fresh).await.unwrap() else { panic!() };
    assert!(matches!(a.ask(&Request::Renew { token, end_us }).await, Ok(Reply::Renewed { .. })));
    assert_eq!(a.ask(&Request::Release { token }).await.unwrap(), Reply::Released);
}
