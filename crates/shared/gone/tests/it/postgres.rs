//! Leases in a real PostgreSQL: directly, through PgBouncer, and after a failover.

use std::time::Duration;

use gone::lease::rules::{Reply, Request, Standing};
use testkit::{PostgresServer, eventually};

use crate::locks::{TestContender, suite};
use crate::support::LIMIT;
use crate::support::contenders::look;

const ACQUIRE: Request = Request::Acquire { observed: None, floor: 0, fresh: true };

#[tokio::test]
async fn directly() {
    let server = PostgresServer::start().await;
    assert_eq!(look(&server.url()).await.unwrap().standing, Standing::Unknown);
    assert_eq!(server.sql("SELECT to_regclass('gone_leases')"), "", "a reader creates nothing");
    suite(&server.url()).await;
}

#[tokio::test]
async fn through_pgbouncer_with_tls_and_scram_in_a_table_made_beforehand() {
    let server = PostgresServer::start().await;
    server
        .sql("CREATE ROLE job LOGIN PASSWORD 's/cret'; CREATE SCHEMA ops; GRANT USAGE ON SCHEMA ops TO job");
    let (_pooler, addr) = server.pooler("job", "s/cret").await;
    let url = format!("postgres://job:s%2Fcret@{addr}/postgres?table=ops.locks&sslmode=verify-full");
    let untrusted = look(&url).await.unwrap_err().to_string();
    assert!(untrusted.contains("certificate"), "{untrusted}");
    let url = format!("{url}&ca={}", server.authority().display());
    let refusal = TestContender::new(&url, "it", "a", 1000).await.session.ask(&ACQUIRE).await.unwrap_err();
    // The error holds the statement for the administrator.
    server.sql(refusal.to_string().split('`').nth(1).unwrap());
    assert!(look(&url).await.unwrap_err().to_string().contains("grant SELECT, INSERT and UPDATE"));
    server.sql("GRANT SELECT, INSERT, UPDATE ON ops.locks TO job");
    suite(&url).await;
    let direct = url.replace(&addr.to_string(), &server.addr().to_string());
    look(&direct).await.unwrap();
    let wrong = look(&direct.replace("s%2Fcret", "other-secret")).await.unwrap_err().to_string();
    assert!(wrong.contains("check the user and the password") && !wrong.contains("secret"), "{wrong}");
}

#[tokio::test]
async fn logins_with_schemas_of_their_own_share_one_table() {
    let server = PostgresServer::start().await;
    let [ann, bob] = ["ann", "bob"].map(|user| {
        server.sql(&format!("CREATE USER {user} PASSWORD 'p'; CREATE SCHEMA AUTHORIZATION {user}"));
        format!("postgres://{user}:p@{}/postgres", server.addr())
    });
    TestContender::new(&ann, "it", "a", 60_000).await.try_acquire(0).await.unwrap();
    assert!(look(&bob).await.unwrap_err().to_string().contains("permission denied"));
    server.sql("GRANT ann TO bob");
    let second = TestContender::new(&bob, "it", "b", 60_000).await.try_acquire(0).await;
    assert!(matches!(second, Err(Reply::Busy(_))), "{second:?}");
    assert_eq!(server.sql("SELECT count(*) FROM pg_tables WHERE tablename = 'gone_leases'"), "1");

    server.sql("CREATE TABLE bob.gone_leases (LIKE ann.gone_leases INCLUDING ALL)");
    for login in [&ann, &bob] {
        let refusal = look(login).await.unwrap_err().to_string();
        assert!(refusal.contains("the schemas ann, bob each have a table"), "{refusal}");
    }
    assert_eq!(look(&format!("{bob}?table=ann.gone_leases")).await.unwrap().standing, Standing::Unknown);
}

#[tokio::test]
async fn a_promoted_replica_frees_nothing_that_it_may_have_missed() {
    let primary = PostgresServer::start().await;
    let contender = async |url: &str, id, owner| TestContender::new(url, id, owner, 60_000).await;
    let (mut free, mut held) =
        (contender(&primary.url(), "free", "a").await, contender(&primary.url(), "held", "a").await);
    let (token, _) = free.try_acquire(0).await.unwrap();
    free.ask(Request::Release { token }).await;
    let (token, end_us) = held.try_acquire(0).await.unwrap();
    let seen = held.show().await.seen;
    let replica = primary.lagging_replica().await;
    let (missed, _) = free.try_acquire(0).await.unwrap();
    assert!(look(&replica.url()).await.unwrap_err().to_string().contains("is a standby"));
    let both = format!("{},{}", replica.url(), primary.addr());
    assert_eq!(contender(&both, "free", "b").await.show().await.token, missed, "the primary is found");
    drop(primary);
    replica.sql("SELECT pg_promote()");

    let mut b = contender(&both, "free", "b").await;
    let Err(Reply::Busy(view)) = b.try_acquire(0).await else { panic!("a second holder") };
    assert_eq!(view.standing, Standing::Quarantine);
    assert!(b.take_over().await.0 > missed);
    let watched = Request::Acquire { observed: Some(seen), floor: token, fresh: false };
    let reply = contender(&both, "held", "b").await.ask(watched).await;
    assert!(matches!(reply, Reply::Busy(_)), "the wait begins anew: {reply:?}");
    let reply = contender(&both, "held", "a").await.ask(Request::Renew { token, end_us }).await;
    assert!(matches!(reply, Reply::Renewed { .. }), "{reply:?}");
}

#[tokio::test]
async fn the_time_of_a_row_shows_a_dead_holder_and_decides_nothing() {
    let server = PostgresServer::start().await;
    let mut a = TestContender::new(&server.url(), "it", "a", 60_000).await;
    let (token, end_us) = a.try_acquire(0).await.unwrap();
    server.sql("UPDATE gone_leases SET written = written - interval '1 day'");
    let mut other = TestContender::new(&server.url(), "it", "b", 30_000).await;
    let Err(Reply::Busy(view)) = other.try_acquire(0).await else { panic!("taken, or its expiry refused") };
    assert_eq!(view.standing, Standing::Quarantine);
    let mut again = TestContender::new(&server.url(), "it", "a", 60_000).await;
    assert!(matches!(again.ask(Request::Renew { token, end_us }).await, Reply::Renewed { .. }));
    server.sql("DELETE FROM gone_leases");
    assert!(matches!(again.ask(Request::Renew { token, end_us }).await, Reply::Lost(_)));
}

#[tokio::test]
async fn a_renewal_does_not_go_on_waiting_for_a_locked_row() {
    let server = PostgresServer::start().await;
    let mut a = TestContender::new(&server.url(), "it", "a", 60_000).await;
    let (token, end_us) = a.try_acquire(0).await.unwrap();
    let (other, io) = tokio_postgres::connect(&server.url(), tokio_postgres::NoTls).await.unwrap();
    tokio::spawn(io);
    other.batch_execute("BEGIN; SELECT FROM gone_leases FOR SHARE").await.unwrap();
    a.session.ask(&Request::Renew { token, end_us }).await.unwrap_err();
    eventually("the server to give up too", LIMIT + Duration::from_secs(5), async || {
        (server.sql("SELECT count(*) FROM pg_locks WHERE NOT granted") == "0").then_some(())
    })
    .await;
}
