//! Registers, released leases and token floors, on real servers and real files.

use std::time::Duration;

use gone::keeper::create_released;
use gone::lease::Timing;
use gone::lease::rules::{Reply, Request};
use gone::lock::{Id, Register, Versioned, dial};
use gone::{Keeper, Options};
use testkit::{EtcdServer, FaultLink, KubernetesServer, PostgresServer, TempDir, eventually, scaled};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::locks::TestContender;
use crate::support::contenders::{contend_for, held, stopping, until, waits};
use crate::support::servers::Server;
use crate::support::{LIMIT, REQUEST_TIMEOUT};

const ID: &str = "a/b.c";

fn open(url: &str, timeout: Duration) -> Box<dyn Register> {
    dial(url).unwrap().register(&Id::new(ID).unwrap(), timeout).unwrap()
}

async fn conformance(url: &str, restart: impl Future<Output = ()>) {
    let mut register = open(url, scaled(REQUEST_TIMEOUT));
    assert_eq!(eventually("the store to answer", LIMIT, async || register.read().await.ok()).await, None);
    assert_eq!(register.write(7, "1").await.unwrap(), None);
    let text = format!("{:?}", "é'".repeat(2000));
    let first = register.write(0, &text).await.unwrap().unwrap();
    assert_eq!(register.write(0, "1").await.unwrap(), None);
    assert_eq!(register.read().await.unwrap(), Some(Versioned { text, version: first }));
    let second = register.write(first, "0").await.unwrap().unwrap();
    assert_eq!(register.write(first, "1").await.unwrap(), None);
    let rewritten = register.write(second, "0").await.unwrap().unwrap();
    assert_eq!(register.read().await.unwrap().unwrap().version, rewritten);

    (0..4).map(|_| increment(open(url, LIMIT), 10)).collect::<JoinSet<_>>().join_all().await;
    let counted = register.read().await.unwrap().unwrap();
    assert_eq!(counted.text, "40");

    lease_of_the_same_id(url).await;
    restart.await;
    let read = eventually("the register to reconnect", LIMIT, async || register.read().await.ok()).await;
    assert_eq!(read.as_ref(), Some(&counted));
    assert!(register.write(counted.version, "41").await.unwrap().is_some());
}

async fn increment(mut register: Box<dyn Register>, mut times: u32) {
    while times > 0 {
        let Versioned { text, version } = register.read().await.unwrap().unwrap();
        let next = (text.parse::<u32>().unwrap() + 1).to_string();
        times -= u32::from(register.write(version, &next).await.unwrap().is_some());
    }
}

async fn lease_of_the_same_id(url: &str) {
    let (lock, id) = (dial(url).unwrap(), Id::new(ID).unwrap());
    create_released(&*lock, &id, LIMIT).await.unwrap();
    let expiry_ms = if url.starts_with("consul") { 10_000 } else { 5000 };
    let mut first = TestContender::new(url, ID, "a", expiry_ms).await;
    let reply = first.ask(Request::Acquire { observed: None, floor: 1, fresh: false }).await;
    let Reply::Acquired { token, .. } = reply else { panic!("{reply:?}") };
    let before = first.show().await.seen;
    create_released(&*lock, &id, LIMIT).await.unwrap();
    assert_eq!(first.show().await.seen, before);
    assert_eq!(first.ask(Request::Release { token }).await, Reply::Released);

    let options = Options { timing: Timing::of(Duration::from_millis(expiry_ms)), ..Options::default() };
    let mut handle = Keeper::new(lock, ID, options).unwrap().above(token * 2).start().unwrap();
    assert!(held(&mut handle).await > token * 2);
}

mod conformance {
    use super::*;

    #[tokio::test]
    async fn file() {
        let folder = TempDir::new();
        conformance(&format!("file:{}", folder.join("new").display()), async {}).await;
    }

    #[tokio::test]
    async fn etcd() {
        let mut server = Server::etcd().await;
        conformance(&server.url(), server.restart(false)).await;
    }

    #[tokio::test]
    async fn consul() {
        let mut server = Server::consul().await;
        conformance(&server.url(), server.restart(false)).await;
    }

    #[tokio::test]
    async fn postgres() {
        let mut server = PostgresServer::start().await;
        server.sql("ALTER DATABASE postgres SET synchronous_commit = off");
        conformance(&server.url(), server.restart()).await;
        // A deferred trigger sees the setting that the commit uses.
        server.sql(
            "CREATE FUNCTION durable() RETURNS trigger LANGUAGE plpgsql AS
             $$ BEGIN ASSERT current_setting('synchronous_commit') = 'on'; RETURN NULL; END $$;
             CREATE CONSTRAINT TRIGGER durable AFTER UPDATE ON gone_leases INITIALLY DEFERRED
             FOR EACH ROW EXECUTE FUNCTION durable()",
        );
        increment(open(&server.url(), LIMIT), 1).await;
    }

    #[tokio::test]
    async fn kubernetes() {
        let mut server = KubernetesServer::start().await;
        conformance(&server.url_at(server.addr()), server.restart()).await;
    }
}

#[tokio::test]
async fn a_frozen_writer_of_a_file_blocks_no_reader() {
    let folder = TempDir::new();
    let url = format!("file:{}", folder.join("").display());
    let version = open(&url, LIMIT).write(0, "0").await.unwrap().unwrap();
    let frozen = std::fs::File::open(folder.join("a%2Fb%2Ec.register.lock")).unwrap();
    frozen.lock().unwrap();
    open(&url, Duration::from_millis(100)).write(version, "1").await.unwrap_err();
    assert_eq!(open(&url, LIMIT).read().await.unwrap().unwrap().version, version);
}

mod etcd {
    use super::*;

    /// A URL with three endpoints, and the links to the first and the last.
    fn members(server: &EtcdServer) -> (String, [FaultLink; 2]) {
        let links = [(); 2].map(|()| FaultLink::to(server.addr()));
        (format!("etcd://{},{},{}", links[0].addr(), server.addr(), links[1].addr()), links)
    }

    #[tokio::test]
    async fn a_register_leaves_a_silent_member() {
        let server = EtcdServer::start().await;
        let (url, links) = members(&server);
        let [mut writer, mut reader] = [(); 2].map(|()| open(&url, scaled(Duration::from_secs(3))));
        let version = writer.write(0, "0").await.unwrap().unwrap();
        links[0].blackhole();
        writer.write(version, "1").await.unwrap_err();
        increment(writer, 10).await;
        assert_eq!(reader.read().await.unwrap().unwrap().text, "10");
    }

    #[tokio::test]
    async fn a_holder_leaves_a_silent_member_in_time() {
        for expiry in
            [5, 2].map(|seconds| Duration::from_secs(scaled(Duration::from_secs(seconds)).as_secs()))
        {
            let server = EtcdServer::start().await;
            let (url, links) = members(&server);
            let mut holder = contend_for(&url, Timing::of(expiry));
            held(&mut holder).await;
            links[0].blackhole();
            timeout(expiry * 2, until(&holder, "the lease ends", stopping)).await.unwrap_err();
        }
    }

    #[tokio::test]
    async fn a_watch_leaves_a_silent_member() {
        let server = EtcdServer::start().await;
        let (url, links) = members(&server);
        // Long enough that the waiter does not poll in between.
        let (lock, timing) = (dial(&url).unwrap(), Timing::of(Duration::from_secs(6000)));
        let mut holder = TestContender::new(&server.url(), ID, "a", 6_000_000).await;
        let (token, _) = holder.try_acquire(0).await.unwrap();
        let options = Options { timing, ..Options::default() };
        let mut waiter = Keeper::new(lock.clone(), ID, options).unwrap().start().unwrap();
        until(&waiter, "it waits", waits).await;
        links[0].blackhole();
        lock.register(&Id::new(ID).unwrap(), REQUEST_TIMEOUT).unwrap().read().await.unwrap();
        holder.ask(Request::Release { token }).await;
        held(&mut waiter).await;
    }
}
