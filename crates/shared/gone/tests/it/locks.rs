//! Tests that every lock driver must pass, on real servers and real files.

use std::sync::Arc;
use std::time::Duration;

use gone::lease::rules::{Contender, Reply, Request, Seen, Standing, View};
use gone::lease::{Timing, Unsafe};
use gone::lock::{Id, Lock, Session, dial};
use testkit::{NewerConsul, Store, TempDir, scaled};

use crate::support::{LIMIT, REQUEST_TIMEOUT, listener};

/// The expiry in milliseconds for the tests of the file driver.
const EXPIRY: u64 = 1500;

/// One contender with its session. Each calls `dial` itself, so that they share only the store.
pub(crate) struct TestContender {
    lock: Arc<dyn Lock>,
    pub(crate) session: Box<dyn Session>,
}

impl TestContender {
    pub(crate) async fn new(url: &str, id: &str, owner: &str, expiry_ms: u64) -> Self {
        let lock = dial(url).unwrap();
        let from = Contender {
            owner: owner.to_owned(),
            address: format!("tcp://{owner}:6381"),
            expiry_ms,
            compat: false,
        };
        let session = lock.open(&Id::new(id).unwrap(), &from, REQUEST_TIMEOUT, listener().0).await.unwrap();
        Self { lock, session }
    }

    pub(crate) async fn ask(&mut self, request: Request) -> Reply {
        self.session.ask(&request).await.unwrap()
    }

    #[expect(clippy::result_large_err, reason = "tests match on the reply")]
    pub(crate) async fn try_acquire(&mut self, floor: u64) -> Result<(u64, u64), Reply> {
        match self.ask(Request::Acquire { observed: None, floor, fresh: true }).await {
            Reply::Acquired { token, end_us } => Ok((token, end_us)),
            other => Err(other),
        }
    }

    /// Requests the lease as a waiter does that has seen the record unchanged for an expiry.
    pub(crate) async fn take_over(&mut self) -> (u64, u64) {
        match self.try_acquire(0).await {
            // A lock file is free at once.
            Ok(lease) => lease,
            Err(Reply::Busy(view)) => {
                match self.ask(Request::Acquire { observed: Some(view.seen), floor: 0, fresh: true }).await {
                    Reply::Acquired { token, end_us } => (token, end_us),
                    other => panic!("{other:?}"),
                }
            }
            Err(other) => panic!("{other:?}"),
        }
    }

    pub(crate) async fn show(&mut self) -> View {
        match self.ask(Request::Read).await {
            Reply::Shown(view) => view,
            other => panic!("{other:?}"),
        }
    }
}

pub(crate) async fn suite(url: &str) {
    // In milliseconds. No lease expires during the test.
    let expiry = 60_000;
    one_holds_and_the_token_grows(url, expiry).await;
    a_renewal_goes_on_and_one_of_another_does_not(url, expiry).await;
    another_expiry_is_refused_while_the_lease_is_held(url, expiry).await;
    of_many_at_once_one_gets_it(url, expiry).await;
    two_never_get_the_same_token(url, expiry).await;
    ids_do_not_meet(url, expiry).await;
    a_holder_that_goes_is_replaced(url, expiry).await;
    looking_shows_the_holder_and_changes_nothing(url, expiry).await;
    a_lease_outlives_the_session_it_was_taken_on(url).await;
    leases_are_listed_once_and_registers_never(url, expiry).await;
}

async fn leases_are_listed_once_and_registers_never(url: &str, expiry: u64) {
    let names = ["listed", "listed-register", "listed/record", "listed %2F*.lease"];
    for name in names {
        TestContender::new(url, name, "a", expiry).await.try_acquire(0).await.unwrap();
    }
    let lock = dial(url).unwrap();
    for name in ["listed", "listed only as a register"] {
        if let Some(mut register) = lock.register(&Id::new(name).unwrap(), REQUEST_TIMEOUT) {
            // Only a read moves on from an endpoint that is down.
            register.read().await.unwrap();
            register.write(0, "text").await.unwrap();
        }
    }

    let ids = lock.ids(REQUEST_TIMEOUT).unwrap().await.unwrap();
    let listed: Vec<_> = ids.iter().map(Id::as_str).filter(|id| id.starts_with("listed")).collect();
    assert!(listed.len() == names.len() && names.iter().all(|name| listed.contains(name)), "{listed:?}");
}

async fn one_holds_and_the_token_grows(url: &str, expiry: u64) {
    let (mut a, mut b) = (
        TestContender::new(url, "one", "a", expiry).await,
        TestContender::new(url, "one", "b", expiry).await,
    );
    let (first, _) = a.try_acquire(0).await.unwrap();
    let Err(Reply::Busy(view)) = b.try_acquire(0).await else { panic!("two hold it") };
    assert_eq!((view.standing, view.token, view.owner.as_str()), (Standing::Held, first, "a"));
    assert_eq!(view.address, "tcp://a:6381");
    assert_eq!(a.ask(Request::Release { token: first }).await, Reply::Released);
    let (second, _) = b.try_acquire(0).await.unwrap();
    assert!(second > first, "{second} after {first}");
    // A runner that has seen a higher token gets one above it, whatever the store knows.
    assert_eq!(b.ask(Request::Release { token: second }).await, Reply::Released);
    let floor = second + 5_000_000_000;
    let (third, _) = a.try_acquire(floor).await.unwrap();
    assert!(third > floor, "{third} after {floor}");
    assert_eq!(a.ask(Request::Release { token: third }).await, Reply::Released);
}

async fn a_renewal_goes_on_and_one_of_another_does_not(url: &str, expiry: u64) {
    let (mut a, mut b) = (
        TestContender::new(url, "renew", "a", expiry).await,
        TestContender::new(url, "renew", "b", expiry).await,
    );
    let (token, end_us) = a.try_acquire(0).await.unwrap();
    let before = b.show().await.seen;
    let Reply::Renewed { end_us: later } = a.ask(Request::Renew { token, end_us }).await else { panic!() };
    if !url.starts_with("file:") {
        assert_ne!(b.show().await.seen, before, "a waiter counts from the last renewal");
    }
    assert!(later > end_us);
    assert!(matches!(b.ask(Request::Renew { token, end_us: later }).await, Reply::Lost(_)));
    assert!(matches!(b.ask(Request::Release { token }).await, Reply::Lost(_)));
    assert!(matches!(b.try_acquire(0).await, Err(Reply::Busy(_))), "neither took it away");
    assert_eq!(a.ask(Request::Release { token }).await, Reply::Released);
    assert!(
        matches!(a.ask(Request::Renew { token, end_us: later }).await, Reply::Lost(_)),
        "released is over"
    );
    let (next, _) = b.try_acquire(0).await.unwrap();
    assert!(
        matches!(a.ask(Request::Release { token }).await, Reply::Lost(_)),
        "an old release frees nothing"
    );
    assert!(matches!(a.try_acquire(0).await, Err(Reply::Busy(_))));
    assert_eq!(b.ask(Request::Release { token: next }).await, Reply::Released);
}

async fn another_expiry_is_refused_while_the_lease_is_held(url: &str, expiry: u64) {
    let mut a = TestContender::new(url, "expiry", "a", expiry).await;
    let mut b = TestContender::new(url, "expiry", "b", expiry + 1000).await;
    let (token, _) = a.try_acquire(0).await.unwrap();
    assert_eq!(b.try_acquire(0).await, Err(Reply::OtherExpiry { recorded_ms: expiry }));
    assert_eq!(a.ask(Request::Release { token }).await, Reply::Released);
    let (token, _) = b.try_acquire(0).await.unwrap();
    assert_eq!(a.try_acquire(0).await, Err(Reply::OtherExpiry { recorded_ms: expiry + 1000 }));
    assert_eq!(b.ask(Request::Release { token }).await, Reply::Released);
}

async fn of_many_at_once_one_gets_it(url: &str, expiry: u64) {
    let mut last = 0;
    let mut parties = Vec::new();
    for number in 0..6 {
        parties.push(TestContender::new(url, "race", &format!("p{number}"), expiry).await);
    }
    for _ in 0..10 {
        let mut asking = tokio::task::JoinSet::new();
        for mut party in parties.drain(..) {
            asking.spawn(async move { (party.try_acquire(0).await, party) });
        }
        let mut tokens = Vec::new();
        for (got, mut party) in asking.join_all().await {
            match got {
                Ok((token, _)) => {
                    tokens.push(token);
                    // Put it last, so that it still holds the lease while the others ask.
                    parties.push(party);
                }
                Err(Reply::Busy(_)) => parties.insert(0, party),
                Err(other) => panic!("{other:?}: {:?}", party.show().await),
            }
        }
        let [token] = tokens[..] else { panic!("one of six gets it, not {}: {tokens:?}", tokens.len()) };
        assert!(token > last, "{token} after {last}");
        last = token;
        assert_eq!(parties.last_mut().unwrap().ask(Request::Release { token }).await, Reply::Released);
    }
}

async fn two_never_get_the_same_token(url: &str, expiry: u64) {
    let mut asking = tokio::task::JoinSet::new();
    for number in 0..6 {
        let mut party = TestContender::new(url, "tokens", &format!("p{number}"), expiry).await;
        asking.spawn(async move {
            let mut tokens = Vec::new();
            while tokens.len() < 5 {
                // Release immediately, while others are between their read and their write.
                if let Ok((token, _)) = party.try_acquire(0).await {
                    tokens.push(token);
                    assert_eq!(party.ask(Request::Release { token }).await, Reply::Released);
                }
            }
            assert!(tokens.is_sorted(), "{tokens:?}");
            tokens
        });
    }
    let all = tokio::time::timeout(scaled(LIMIT), asking.join_all()).await;
    let mut all = all.expect("six of them get it five times each").concat();
    all.sort_unstable();
    assert!(all.windows(2).all(|pair| pair[0] < pair[1]), "{all:?}");
}

async fn ids_do_not_meet(url: &str, expiry: u64) {
    let mut tokens = Vec::new();
    for id in ["x", "x/../y", "x y", "{x}", "ü", "x:released", "%78"] {
        let mut party = TestContender::new(url, id, "a", expiry).await;
        tokens.push(party.try_acquire(0).await.unwrap_or_else(|reply| panic!("{id}: {reply:?}")));
    }
    assert_eq!(tokens.len(), 7);
}

async fn a_holder_that_goes_is_replaced(url: &str, expiry: u64) {
    let (mut a, mut b) = (
        TestContender::new(url, "gone", "a", expiry).await,
        TestContender::new(url, "gone", "b", expiry).await,
    );
    let (first, _) = a.try_acquire(0).await.unwrap();
    drop(a);
    let (second, _) = b.take_over().await;
    assert!(second > first);
}

async fn looking_shows_the_holder_and_changes_nothing(url: &str, expiry: u64) {
    let (mut a, mut b) = (
        TestContender::new(url, "look", "a", expiry).await,
        TestContender::new(url, "look", "b", expiry).await,
    );
    assert_eq!(b.show().await.standing, Standing::Unknown);
    let (token, _) = a.try_acquire(0).await.unwrap();
    let view = b.show().await;
    assert_eq!((view.standing, view.token, view.address.as_str()), (Standing::Held, token, "tcp://a:6381"));
    assert!(view.remaining > Duration::ZERO && view.remaining <= Duration::from_millis(expiry));
    assert_eq!(view.seen, b.show().await.seen);
    assert_eq!(a.ask(Request::Release { token }).await, Reply::Released);
    assert_eq!(b.show().await.standing, Standing::Free);
    assert!(b.try_acquire(0).await.is_ok(), "looking took nothing");
}

async fn a_lease_outlives_the_session_it_was_taken_on(url: &str) {
    let mut a = TestContender::new(url, "session", "a", 60_000).await;
    let (token, end_us) = a.try_acquire(0).await.unwrap();
    let from =
        Contender { owner: "a".into(), address: "tcp://a:6381".into(), expiry_ms: 60_000, compat: false };
    let id = Id::new("session").unwrap();
    a.session = a.lock.open(&id, &from, REQUEST_TIMEOUT, listener().0).await.unwrap();
    let mut b = TestContender::new(url, "session", "b", 60_000).await;
    assert!(matches!(b.try_acquire(0).await, Err(Reply::Busy(_))));
    assert!(matches!(a.ask(Request::Renew { token, end_us }).await, Reply::Renewed { .. }));
    // If the answer to an acquire was lost, the owner recognizes its name and acquires again, with a new
    // token.
    let Err(Reply::Busy(view)) = b.try_acquire(0).await else { panic!() };
    assert_eq!(view.owner, "a");
    let again = Request::Acquire { observed: Some(view.seen), floor: token, fresh: false };
    let Reply::Acquired { token: next, .. } = a.ask(again).await else { panic!("an own lease is not given") };
    assert!(next > token);
    let stale = Request::Acquire { observed: Some(Seen("run/1/1".into())), floor: 0, fresh: false };
    assert!(matches!(b.ask(stale).await, Reply::Busy(_)));
}

#[tokio::test]
async fn redis() {
    let server = Store::Redis.share().await;
    let lock = dial(&server.url()).unwrap();
    assert_eq!(lock.address(), server.url());
    assert!(lock.descriptor(&Id::new("one").unwrap()).is_none());
    suite(&server.url()).await;
}

#[tokio::test]
async fn file() {
    let folder = TempDir::new();
    suite(&format!("file:{}", folder.join("locks").display())).await;
}

#[tokio::test]
async fn etcd() {
    let server = Store::Etcd.share().await;
    assert_eq!(dial("etcd://h:2379").unwrap().address(), "etcd://h:2379/gone");
    suite(&server.url()).await;
    // An unreachable endpoint uses up its share of the timeout only once.
    suite(&format!("etcd://127.0.0.1:1,{}/{}/a/b", server.addr(), server.prefix())).await;
}

#[tokio::test]
async fn consul() {
    let server = Store::Consul.share().await;
    assert_eq!(dial("consul://h:8500").unwrap().address(), "consul://h:8500/gone");
    suite(&server.url()).await;
    // A Consul that rejects percent signs in keys, next to one that accepts them.
    let newer = NewerConsul::before(server.addr());
    let url = server.url_at(newer.addr());
    let mut old = TestContender::new(&server.url(), "nightly-report", "old", 10_000).await;
    let mut new = TestContender::new(&url, "nightly-report", "new", 10_000).await;
    let (token, _) = old.try_acquire(0).await.unwrap();
    assert!(matches!(new.try_acquire(0).await, Err(Reply::Busy(_))));
    assert_eq!(old.ask(Request::Release { token }).await, Reply::Released);
    let (token, end_us) = new.try_acquire(0).await.unwrap();
    assert!(matches!(new.ask(Request::Renew { token, end_us }).await, Reply::Renewed { .. }));
    assert!(matches!(old.try_acquire(0).await, Err(Reply::Busy(_))));
}

#[test]
fn each_lock_says_what_expiry_it_cannot_do_and_how_long_its_failover_takes() {
    let ms = Duration::from_millis;
    for (url, good, bad) in
        [("consul://h", [10_000, 10_500], [9_999, 1000]), ("etcd://h", [2000, 30_000], [1000, 2500])]
    {
        let lock = dial(url).unwrap();
        for expiry in good.map(|expiry| Timing::of(ms(expiry))) {
            assert_eq!(lock.problems(&expiry), [], "{url} {expiry:?}");
            let table = lock.failover(&expiry).table(&expiry);
            assert_eq!(lock.failover(&expiry).after_death, expiry.expiry + ms(100));
            assert!(table.contains("failover, holder killed") && table.contains("nobody waited"), "{table}");
        }
        for expiry in bad.map(|expiry| Timing::of(ms(expiry))) {
            let problem = lock.problems(&expiry);
            assert!(matches!(problem[..], [Unsafe::Store { .. }]), "{url} {expiry:?}: {problem:?}");
        }
    }
}

#[tokio::test]
async fn a_file_is_held_as_long_as_any_copy_of_its_descriptor() {
    let folder = TempDir::new();
    let url = format!("file:{}", folder.display());
    let (mut a, mut b) = (
        TestContender::new(&url, "it", "a", EXPIRY).await,
        TestContender::new(&url, "it", "b", EXPIRY).await,
    );
    a.try_acquire(0).await.unwrap();
    // The guard's copy keeps the lock after the runner is gone, while the guard is still stopping the child.
    let guard = a.lock.descriptor(&Id::new("it").unwrap()).unwrap();
    drop(a);
    assert!(matches!(b.try_acquire(0).await, Err(Reply::Busy(_))));
    drop(guard);
    let (token, _) = b.try_acquire(0).await.unwrap();
    // A graceful release unlocks the guard's copy too.
    let _guard = b.lock.descriptor(&Id::new("it").unwrap()).unwrap();
    let mut c = TestContender::new(&url, "it", "c", EXPIRY).await;
    assert!(matches!(c.try_acquire(0).await, Err(Reply::Busy(_))));
    assert_eq!(b.ask(Request::Release { token }).await, Reply::Released);
    assert!(c.try_acquire(0).await.is_ok());
}

#[tokio::test]
async fn two_in_one_process_do_not_share_a_file() {
    let folder = TempDir::new();
    let url = format!("file:{}", folder.display());
    let mut a = TestContender::new(&url, "it", "a", EXPIRY).await;
    let (token, end_us) = a.try_acquire(0).await.unwrap();
    let second = Contender { owner: "b".into(), address: String::new(), expiry_ms: EXPIRY, compat: false };
    let mut b = a.lock.open(&Id::new("it").unwrap(), &second, REQUEST_TIMEOUT, listener().0).await.unwrap();
    let reply = b.ask(&Request::Acquire { observed: None, floor: 0, fresh: false }).await.unwrap();
    assert!(matches!(reply, Reply::Busy(_)), "another contender on the same lock value: {reply:?}");
    assert!(matches!(a.ask(Request::Renew { token, end_us }).await, Reply::Renewed { .. }));
    assert_eq!(a.ask(Request::Release { token }).await, Reply::Released);
    // An unreadable record is reported, and no contender gets the lease.
    std::fs::write(folder.join("it.lease"), "{\"format\":9}").unwrap();
    let mut c = TestContender::new(&url, "it", "c", EXPIRY).await;
    let error = c.session.ask(&Request::Acquire { observed: None, floor: 0, fresh: true }).await.unwrap_err();
    assert!(error.to_string().contains("it.lease"), "{error}");
}

#[tokio::test]
async fn a_file_that_another_is_taking_has_no_expiry_yet() {
    let folder = TempDir::new();
    let url = format!("file:{}", folder.display());
    let mut a = TestContender::new(&url, "it", "a", EXPIRY).await;
    let (token, _) = a.try_acquire(0).await.unwrap();
    assert_eq!(a.ask(Request::Release { token }).await, Reply::Released);
    // A new holder has the kernel's lock, but has not written its record yet.
    let taking = std::fs::File::open(folder.join("it.lock")).unwrap();
    rustix::fs::flock(&taking, rustix::fs::FlockOperation::NonBlockingLockExclusive).unwrap();
    let mut b = TestContender::new(&url, "it", "b", EXPIRY * 2).await;
    assert!(matches!(b.try_acquire(0).await, Err(Reply::Busy(_))));
    drop(taking);
    b.try_acquire(0).await.unwrap();
    // The same after a holder that was killed.
    drop(b);
    let taking = std::fs::File::open(folder.join("it.lock")).unwrap();
    rustix::fs::flock(&taking, rustix::fs::FlockOperation::NonBlockingLockExclusive).unwrap();
    let writing = std::thread::spawn(move || {
        std::thread::sleep(Duration::from_millis(30));
        drop(taking);
    });
    let mut c = TestContender::new(&url, "it", "c", EXPIRY).await;
    assert!(!matches!(c.try_acquire(0).await, Err(Reply::OtherExpiry { .. })));
    writing.join().unwrap();
}

#[tokio::test]
async fn deleted_lock_files_free_nothing_and_are_restored() {
    let folder = TempDir::new();
    let locks = folder.join("locks");
    let url = format!("file:{}", locks.display());
    let mut a = TestContender::new(&url, "it", "a", EXPIRY).await;
    let (token, end_us) = a.try_acquire(0).await.unwrap();
    std::fs::remove_dir_all(&locks).unwrap();
    // One contender has never seen the lease, the other has.
    let ask = |floor| Request::Acquire { observed: None, floor, fresh: false };
    let mut b = TestContender::new(&url, "it", "b", EXPIRY).await;
    let Reply::Busy(view) = b.ask(ask(0)).await else { panic!("a second holder") };
    assert_eq!(view.standing, Standing::Quarantine);
    std::fs::remove_dir_all(&locks).unwrap();
    let mut c = TestContender::new(&url, "it", "c", EXPIRY).await;
    assert!(matches!(c.ask(ask(token)).await, Reply::Busy(_)));
    // The holder restores the files, and keeps its token.
    assert!(matches!(a.ask(Request::Renew { token, end_us }).await, Reply::Renewed { .. }));
    let Reply::Busy(view) = b.ask(ask(0)).await else { panic!("a second holder") };
    assert_eq!((view.standing, view.token, view.owner.as_str()), (Standing::Held, token, "a"));
    // The same if only the record is deleted.
    std::fs::remove_file(locks.join("it.lease")).unwrap();
    assert!(matches!(a.ask(Request::Renew { token, end_us }).await, Reply::Renewed { .. }));
    let view = b.show().await;
    assert_eq!((view.standing, view.token, view.owner.as_str()), (Standing::Held, token, "a"));
    assert_eq!(a.ask(Request::Release { token }).await, Reply::Released);
    let Reply::Acquired { token: next, .. } = b.ask(ask(0)).await else { panic!("it is free") };
    assert!(next > token);
    // If the holder does not come back, contenders wait one expiry.
    drop(b);
    std::fs::remove_dir_all(&locks).unwrap();
    let mut c = TestContender::new(&url, "it", "c", EXPIRY).await;
    let Reply::Busy(view) = c.ask(ask(next)).await else { panic!("it is doubted") };
    let observed = Request::Acquire { observed: Some(view.seen), floor: next, fresh: false };
    let Reply::Acquired { token: last, .. } = c.ask(observed).await else { panic!("it stood unchanged") };
    assert!(last > next);
}

#[tokio::test]
async fn deleting_only_the_lock_file_makes_no_second_holder() {
    let folder = TempDir::new();
    let url = format!("file:{}", folder.display());
    let delete_lock_file = || std::fs::remove_file(folder.join("it.lock")).unwrap();
    let ask = |observed| Request::Acquire { observed, floor: 0, fresh: true };
    let mut a = TestContender::new(&url, "it", "a", EXPIRY).await;
    let mut b = TestContender::new(&url, "it", "b", EXPIRY).await;
    let (token, end_us) = a.try_acquire(0).await.unwrap();

    // The second round deletes the file that the holder has restored.
    for _ in 0..2 {
        delete_lock_file();
        for _ in 0..2 {
            assert!(matches!(b.ask(ask(None)).await, Reply::Busy(_)), "a second holder");
        }

        assert!(matches!(a.ask(Request::Renew { token, end_us }).await, Reply::Renewed { .. }));
        let view = b.show().await;
        assert_eq!((view.standing, view.token, view.owner.as_str()), (Standing::Held, token, "a"));
    }

    // A holder that does not renew is waited out.
    delete_lock_file();
    let Reply::Busy(view) = b.ask(ask(None)).await else { panic!("a second holder") };
    let Reply::Acquired { token: next, .. } = b.ask(ask(Some(view.seen))).await else {
        panic!("it was waited out")
    };
    assert!(next > token);
    assert!(matches!(a.ask(Request::Renew { token, end_us }).await, Reply::Lost(_)));

    // After a release, the file is of no account.
    assert_eq!(b.ask(Request::Release { token: next }).await, Reply::Released);
    delete_lock_file();
    assert!(matches!(a.ask(ask(None)).await, Reply::Acquired { .. }));
}
