//! The conversion of format 1 in Redis. `tests/data/redis-format-1/README.md` says what the samples hold.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use common::queue::Sequence;
use testkit::{RedisServer, TempDir, eventually};
use update_log::DeliveryState::{Dead, Delivered, Discarded, Pending, Rejected};
use update_log::{
    Appended, ClientKey, LogOptions, NewWrite, RedisOptions, ResponseBody, Term, UpdateLog, Write, WriteBody,
};

use crate::support::redis::{Relay, ask, connect, connection, lead, look, options, read_command};
use crate::support::{LIMIT, append, new_write, node, open_at, sequences};

const DEFEC78: &[u8] = include_bytes!("../data/redis-format-1/defec78.aof");
const A8DB99F: &[u8] = include_bytes!("../data/redis-format-1/a8db99f.aof");
const PREFIX: &str = "{muster:sample}:";

fn key(rest: &str) -> String {
    format!("{PREFIX}{rest}")
}

fn sample_options(url: &str, dir: &TempDir) -> RedisOptions {
    options(&format!("{url}?stream=sample"), dir)
}

/// Replaces the server's data by a sample whose proxies have long been silent.
async fn restore(server: &RedisServer, mut sample: &[u8]) {
    let mut commands = redis::pipe();
    commands.cmd("FLUSHALL");
    while let Some(words) = read_command(&mut sample) {
        // Short-lived keys stay, so that the conversion has to delete them. Redis 6.2 knows no such XSETID.
        if ![&b"PEXPIREAT"[..], b"XSETID"].contains(&&words[0][..]) {
            commands.add_command(redis::Cmd::new().arg(words).clone());
        }
    }
    commands.cmd("ZUNIONSTORE").arg(key("sessions")).arg(1).arg(key("sessions")).arg("WEIGHTS").arg(0);
    commands.exec_async(&mut connection(server).await).await.unwrap();
}

async fn meta(server: &RedisServer) -> BTreeMap<String, String> {
    ask(server, &["HGETALL", &key("meta")]).await
}

async fn now_ms(server: &RedisServer) -> u64 {
    let (seconds, micros): (u64, u64) = ask(server, &["TIME"]).await;
    seconds * 1000 + micros / 1000
}

/// Opens the log so that the samples' keys have not expired.
fn open(term: &Term) -> std::sync::Arc<UpdateLog> {
    let remember = Duration::from_secs(40 * 365 * 24 * 3600);
    term.open_log(LogOptions { remember, ..LogOptions::new("") }, Sequence::FIRST).unwrap().0
}

fn body(write: &Write) -> Vec<u8> {
    match &write.body {
        WriteBody::Memory(bytes) => bytes.to_vec(),
        WriteBody::Spooled(spooled) => std::fs::read(&spooled.path).unwrap(),
    }
}

async fn attempts(log: &UpdateLog, port: u16) -> Vec<(u64, u32)> {
    open_at(log, &node(port)).await.iter().map(|one| (one.write.sequence.0, one.progress.attempts)).collect()
}

async fn repeat(log: &UpdateLog, key: u8) -> Appended {
    let key = Some(ClientKey { scope: [key; 16], body: [7; 16], legacy_body: None });
    log.append(NewWrite { key, ..new_write("/again", b"") }).await.unwrap()
}

/// Checks that Redis has format 2, and nothing else.
async fn check_keys(server: &RedisServer, old: &BTreeMap<String, String>) {
    let mut new = meta(server).await;
    assert!(new.remove("term").unwrap().parse::<u64>().unwrap() >= 41);
    let expected = [
        ("epoch", &*old["epoch"]),
        ("format", "2"),
        ("id", &old["id"]),
        ("lease", "0"),
        ("position", "1"),
        ("run", ""),
    ];
    assert_eq!(new, expected.map(|(field, value)| (field.to_owned(), value.to_owned())).into());
    let files: Vec<String> = ask(server, &["HVALS", &key("files")]).await;
    let expected = files.iter().map(String::as_str).chain(["meta", "files"]).map(key);
    assert_eq!(ask::<BTreeSet<String>>(server, &["KEYS", "*"]).await, expected.collect());
    assert_eq!(files.iter().filter(|file| file.starts_with("b:")).count(), 3, "large bodies stay in place");
    assert!(ask::<String>(server, &["INFO", "keyspace"]).await.contains("expires=0"));
}

/// Checks everything that a sample holds.
async fn check_log(options: &RedisOptions, has_clone: bool) {
    let term = lead(options).await;
    let log = open(&term);
    assert_eq!(term.nodes().unwrap().unwrap(), b"the list of nodes");
    assert_eq!(log.nodes(), [1, 2, 3, 4].map(node));
    assert_eq!(*log.tail().borrow(), Sequence(1027));
    check_queues(&log).await;
    check_dead_letters(&log).await;
    let clones: Vec<_> =
        log.clones().into_iter().map(|one| (one.from, one.to, one.sequence, one.ready)).collect();
    if has_clone {
        assert_eq!(clones, [(Some(node(1)), node(6), Sequence(1025), true)]);
        assert_eq!(log.held_from(&node(1)), Some(Sequence(1026)));
        assert_eq!(attempts(&log, 6).await, [(1026, 0)]);
        assert!(log.finish_clone(&node(6)).await.unwrap());
    } else {
        assert!(clones.is_empty());
    }

    let [differs] = &log.divergences().await.unwrap()[..] else { panic!("not one divergence") };
    assert_eq!((differs.sequence.0, &*differs.target), (1023, "/differs"));
    assert_eq!(
        differs.answers.iter().cloned().collect::<BTreeMap<_, _>>(),
        [(node(1), 200), (node(2), 404)].into()
    );

    for (key, first) in [(1, 2), (2, 1021)] {
        let Appended::Known { sequence, answer: Some(answer), .. } = repeat(&log, key).await else {
            panic!("key {key} has no answer")
        };
        assert_eq!((sequence.0, answer.status.as_u16()), (first, 201));
        assert!(matches!(&answer.body, ResponseBody::Whole(body) if body == "first answer"));
    }
    assert!(matches!(
        repeat(&log, 4).await,
        Appended::Known { sequence: Sequence(1026), tracker: Some(_), .. }
    ));
    assert!(
        matches!(repeat(&log, 3).await, Appended::New { sequence: Sequence(1027), .. }),
        "it was rejected"
    );

    // Retained writes can be sent again, except the rejected one.
    log.rewind(&node(4), None).await.unwrap();
    assert_eq!(sequences(&open_at(&log, &node(4)).await), [1021, 1023, 1024, 1025, 1026, 1027]);
}

async fn check_queues(log: &UpdateLog) {
    // Node 3 was released in order. The others may have had an attempt in flight.
    assert_eq!(attempts(log, 2).await, [(1025, 4), (1026, 1)]);
    assert_eq!(attempts(log, 3).await, [(1023, 2), (1024, 0), (1025, 0), (1026, 0)]);
    assert_eq!((log.unjudged(&node(1)), log.unjudged(&node(3))), (vec![Sequence(1026)], vec![]));
    assert!(log.is_parked(&node(4)) && attempts(log, 4).await.is_empty());
    let queue = log.queue(&node(1)).unwrap();
    assert_eq!((queue.pending, queue.deletes, queue.cursor.low().0), (1, 1, 1026));

    let pending = open_at(log, &node(3)).await;
    let (failed, large) = (&pending[0], &pending[1].write);
    assert_eq!(
        (failed.progress.failures, failed.progress.first_status, failed.progress.status),
        (2, 503, 503)
    );
    assert_eq!((&*failed.write.id, body(&failed.write)), ("id of /differs", b"body of /differs".to_vec()));
    assert!(failed.write.headers.iter().eq([(&b"x-one"[..], &b"a"[..])]));
    assert!(body(large) == [b'l'; 70_000]);

    let states = async |sequence| {
        let nodes = log.status(Sequence(sequence)).await.unwrap().unwrap().nodes;
        nodes.into_iter().map(|(_, progress, _)| progress.state).collect::<Vec<_>>()
    };
    assert!(log.status(Sequence(1020)).await.unwrap().is_none());
    assert_eq!((states(1021).await, states(1022).await), (vec![Delivered; 5], vec![Rejected; 5]));
    assert_eq!(states(1023).await, [Delivered, Delivered, Pending, Discarded, Dead]);
    assert_eq!(log.status(Sequence(1023)).await.unwrap().unwrap().nodes[2].2.as_deref(), Some("busy"));
}

async fn check_dead_letters(log: &UpdateLog) {
    let letters = log.dead_letters(None).await.unwrap();
    assert!(letters.iter().all(|one| (one.attempts, one.status, &*one.error) == (3, 500, "poison")));
    let found: Vec<_> = letters.into_iter().map(|one| (one.node, one.sequence.0, one.overtaken)).collect();
    assert_eq!(found, [(node(2), 1, Some(Sequence(2))), (node(2), 1024, None), (node(5), 1023, None)]);
    for (sequence, byte) in [(1, b'p'), (1024, b'l')] {
        assert!(
            body(&log.dead_letter(&node(2), Sequence(sequence)).await.unwrap().unwrap()) == [byte; 70_000]
        );
    }
}

/// A server with a sample, and the options of a proxy for it.
async fn with_sample(sample: &[u8]) -> (RedisServer, RedisOptions, TempDir) {
    let (server, dir) = (RedisServer::start().await, TempDir::new());
    restore(&server, sample).await;
    let options = sample_options(&server.url(), &dir);
    (server, options, dir)
}

#[tokio::test]
async fn the_samples_open_whole_with_the_permissions_of_format_1() {
    for sample in [DEFEC78, A8DB99F] {
        let (server, _, dir) = with_sample(sample).await;
        let rights = "ACL SETUSER log on >secret ~{muster:sample}:* &{muster:sample}:news +@read +@write +@scripting \
                      +@transaction +@pubsub +time +info +wait +config|get +hello +auth +select +ping -keys";
        let _: () = ask(&server, &rights.split_whitespace().collect::<Vec<_>>()).await;
        let _: () = ask(&server, &["CONFIG", "SET", "maxmemory", "100mb"]).await;
        let (old, options) =
            (meta(&server).await, sample_options(&format!("redis://log:secret@{}", server.addr()), &dir));
        let before = now_ms(&server).await;
        assert!(look(&options).await.unwrap().term >= before, "fencing tokens were times");
        check_keys(&server, &old).await;
        check_log(&options, sample == A8DB99F).await;
    }
}

/// Cuts the conversion after its first command, then after its second, and so on. Another proxy has to finish it.
async fn survives_every_kill(sample: &[u8]) {
    let (server, options, _dir) = with_sample(sample).await;
    let (relay, dir, old) = (Relay::to(&server), TempDir::new(), meta(&server).await);
    let mut formats = BTreeSet::new();
    for commands in 1.. {
        restore(&server, sample).await;
        let killed = connect(&sample_options(&relay.url(), &dir)).await.unwrap();
        let mut seen = 0;
        relay.cut_after(move |_| {
            seen += 1;
            seen == commands
        });
        if killed.look(None).await.is_ok() {
            break;
        }
        assert!(relay.has_cut());
        let now = meta(&server).await;
        formats.insert((now["format"].clone(), now.contains_key("term")));
        // Old scripts refuse another format or another run id, and begin an empty log if there is no epoch.
        assert!(now == old || now["format"] != "1" && now["run"].is_empty(), "{now:?}");
        assert_eq!((&now["epoch"], &now["id"]), (&old["epoch"], &old["id"]));
        if now["format"] == "converting" {
            let error = look(&options).await.unwrap_err().to_string();
            assert!(error.contains("another proxy is converting"), "{error}");
            let _: () = ask(&server, &["HSET", &key("meta"), "locked_at", "0"]).await;
        }
        look(&options).await.unwrap();
        check_keys(&server, &old).await;
        check_log(&options, sample == A8DB99F).await;
    }
    assert_eq!(
        formats.len(),
        4,
        "before the lock, while copying, while deleting, and at the end: {formats:?}"
    );
}

#[tokio::test]
async fn kills_at_every_step_lose_nothing_of_defec78() {
    survives_every_kill(DEFEC78).await;
}

#[tokio::test]
async fn kills_at_every_step_lose_nothing_of_a8db99f() {
    survives_every_kill(A8DB99F).await;
}

#[tokio::test]
async fn it_waits_until_old_proxies_are_silent_and_there_is_memory() {
    let (server, options, _dir) = with_sample(A8DB99F).await;
    let (options, old) = (RedisOptions { takeover: Duration::from_secs(60), ..options }, meta(&server).await);
    let heard = async |ago: u64| {
        let at = (now_ms(&server).await - ago).to_string();
        ask::<()>(&server, &["ZADD", &key("sessions"), &at, "old"]).await;
    };
    heard(11_000).await;
    let error = look(&options).await.unwrap_err().to_string();
    assert!(error.contains("stop all of those") && error.contains("60 s"), "{error}");

    heard(60_001).await;
    let _: () = ask(&server, &["CONFIG", "SET", "maxmemory", "1"]).await;
    let error = look(&options).await.unwrap_err().to_string();
    assert!(error.contains("raise maxmemory"), "{error}");
    assert_eq!(meta(&server).await, old, "old proxies can still use it");

    // Memory may also run out after they were locked out.
    let _: () = ask(&server, &["CONFIG", "SET", "maxmemory", "0"]).await;
    let _: () = ask(&server, &["HSET", &key("meta"), "format", "converting"]).await;
    let _: () = ask(&server, &["CONFIG", "SET", "maxmemory", "1"]).await;
    let error = look(&options).await.unwrap_err().to_string();
    assert!(error.contains("raise maxmemory"), "{error}");

    let _: () = ask(&server, &["CONFIG", "SET", "maxmemory", "0"]).await;
    check_log(&options, true).await;
}

#[tokio::test]
async fn several_proxies_at_once_convert_it_once() {
    let (server, options, _dir) = with_sample(A8DB99F).await;
    let old = meta(&server).await;
    let proxy = async || {
        let dir = TempDir::new();
        let options = sample_options(&server.url(), &dir);
        eventually("format 2", LIMIT, async || look(&options).await.ok()).await
    };
    let (first, second, third) = tokio::join!(proxy(), proxy(), proxy());
    assert!(first == second && second == third);
    check_keys(&server, &old).await;
    check_log(&options, true).await;
}

#[tokio::test]
async fn a_missing_body_stops_it_and_nothing_is_deleted() {
    let (server, options, _dir) = with_sample(A8DB99F).await;
    let bodies: Vec<String> = ask(&server, &["KEYS", &key("b:*")]).await;
    let _: () = ask(&server, &["RENAME", &bodies[0], "elsewhere"]).await;
    let error = look(&options).await.unwrap_err().to_string();
    assert!(error.contains("has 0 of 70000 bytes"), "{error}");
    let _: () = ask(&server, &["RENAME", "elsewhere", &bodies[0]]).await;
    check_log(&options, true).await;
}

#[tokio::test]
async fn an_unfinished_sync_is_completed() {
    let (server, options, _dir) = with_sample(A8DB99F).await;
    let begun = "redis.call('HSET', KEYS[1], 'id', cmsgpack.pack({ 'rewind', '1021', '', '1023', '1021' }))";
    let _: () = ask(&server, &["EVAL", begun, "1", &key("q:2")]).await;
    let term = lead(&options).await;
    assert_eq!(attempts(&open(&term), 3).await, [(1021, 1), (1023, 2), (1024, 0), (1025, 0), (1026, 0)]);
}

#[tokio::test]
async fn a_long_backlog_with_lost_writes_keeps_its_sequences() {
    let (server, options, _dir) = with_sample(A8DB99F).await;
    // Copies of write 1025, as far as the conversion reads them. A failover has lost 1027 and 1028.
    let grow = "local p = string.sub(KEYS[1], 1, -5)
        local record = redis.call('XRANGE', p .. 'updates', '1025-0', '1025-0')[1][2][2]
        for seq = 1029, 35000 do redis.call('XADD', p .. 'updates', seq .. '-0', 'r', record, 'u', seq % 2) end
        for _, slot in ipairs(redis.call('HVALS', p .. 'names')) do
          for at = 3, 4 do redis.call('SETRANGE', p .. 'c:' .. slot .. ':1', at * 21, '\\3' .. string.rep('\\0', 20)) end
        end
        redis.call('HSET', KEYS[1], 'next', 35001)";
    let _: () = ask(&server, &["EVAL", grow, "1", &key("meta")]).await;
    let term = lead(&options).await;
    let log = open(&term);
    assert!(log.usage().segments > 2);
    assert_eq!(log.queue(&node(3)).unwrap().pending, 4 + 33_972);
    let pending = log.read(&node(3), Sequence(1026), 3).await.unwrap();
    assert_eq!(sequences(&pending), [1026, 1029, 1030]);
    assert!(pending[1].write.unanswered.contains(Sequence(1028)));
    assert!(!pending[2].write.unanswered.contains(Sequence(1029)));
    assert_eq!(body(&log.read(&node(3), Sequence(35_000), 1).await.unwrap()[0].write), b"body of /retried");
    assert!(log.unjudged(&node(2)).len() < 20_000, "the whole backlog cannot have been in flight");
    assert_eq!(append(&log, new_write("/new", b"")).await.0, Sequence(35_001));
}
