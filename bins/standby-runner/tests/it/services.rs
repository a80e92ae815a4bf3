//! Real services, told never to sync, keep every acknowledged write when their machine is lost.

use testkit::{Program, eventually};

use crate::harness::{Group, SOON, ending};

/// A shell line of a client, which finds its port in `$0`. Repeated while the service recovers.
async fn client(group: &Group, line: &str) -> String {
    let program = Program::new("sh").args(["-ec", line, &group.machines[1].public.to_string()]);
    eventually(line, SOON, async || Some(ending(&mut program.start()).await).filter(|(code, _)| *code == 0))
        .await
        .1
}

async fn reads_the_same(mut group: Group, service: &str, write: &str, read: &str) {
    (group.service, group.flags) = (service.to_owned(), vec!["--user", "nobody"]);
    let mut group = group.up().await;
    client(&group, write).await;
    let before = client(&group, read).await;
    assert!(before.contains("kept"), "{before}");
    group.lose(0);
    assert_eq!(client(&group, read).await, before);
    group.start(0);
    group.whole().await;
    group.done("verify").await;
}

#[tokio::test]
async fn postgres() {
    testkit::needs::root();
    // On one host, the pid file would name the killed server's processes and shared memory.
    let service = "PATH=$(ls -d /usr/lib/postgresql/*/bin | tail -n 1):$PATH; rm -f $0/postmaster.pid
        [ -e $0/PG_VERSION ] || initdb --no-sync --auth=trust -U postgres $0
        exec postgres -D $0 -h 127.0.0.1 -p $1 -k '' --fsync=off --dynamic_shared_memory_type=mmap";
    let sql = |text| format!("psql -h 127.0.0.1 -p $0 -U postgres -c \"{text}\"");
    let write =
        sql("create table t as select 'kept' a, random(), clock_timestamp() from generate_series(1, 500)");
    reads_the_same(Group::new(), service, &write, &sql("table t")).await;
}

#[tokio::test]
async fn redis() {
    testkit::needs::root();
    let service = "exec redis-server --bind 127.0.0.1 --port $1 --dir $0 --appendonly yes --appendfsync no";
    let write = "redis-cli -e -p $0 bgrewriteaof; redis-cli -e -p $0 -r 200 xadd s '*' a kept";
    reads_the_same(Group::new(), service, write, "redis-cli -e -p $0 xrange s - +").await;
}

#[tokio::test]
async fn nginx_with_webdav() {
    testkit::needs::root();
    let service = r#"echo "daemon off; pid pid; events {} http { access_log off;
        $(printf '%s_temp_path tmp;' client_body proxy fastcgi uwsgi scgi)
        server { listen 127.0.0.1:$1; root .; dav_methods PUT; create_full_put_path on; } }" >$0/conf
        exec nginx -e stderr -p $0 -c conf"#;
    let write = "curl -fsS -X PUT -d kept http://127.0.0.1:$0/dir[1-20]/page";
    let read = "curl -fsS -w '%header{etag}' http://127.0.0.1:$0/dir[1-20]/page";
    reads_the_same(Group::new(), service, write, read).await;
}
