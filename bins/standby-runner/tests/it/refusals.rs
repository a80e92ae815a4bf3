//! What no runner can protect: a new group is refused, and an existing one fails `status`.

use std::net::Ipv4Addr;

use testkit::eventually;

use crate::harness::{Group, SOON, refuses};

const REDIS: &str = "exec redis-server --bind 127.0.0.1 --port $1 --dir $0";

/// It fails like the real one without CAP_NET_ADMIN, so no test changes the routes of this host.
fn without_routing(group: &mut Group) {
    group.prelude = Some("mkdir -p bin; ln -sf /bin/false bin/ip; PATH=$PWD/bin:$PATH exec");
}

async fn is_refused_when_new(mut group: Group, text: &str) {
    group.done("init --state-dir state0 --from seed").await;
    for machine in [0, 1] {
        refuses(group.start(machine), text).await;
    }
    assert!(!group.mount(0).exists() && !group.dir.join("state1").exists());
}

fn accept(group: &mut Group, setting: &str) {
    group.dir.write("settings.toml", format!("secret-file = 'secret'\n{setting} = true\n"));
    (0..3).for_each(|machine| group.runner(machine).hup());
}

#[tokio::test]
async fn a_new_group_is_refused_for_each_kind() {
    testkit::needs::root();
    let mut group = Group::new();
    group.dir.write("start.sh", "docker run --rm web");
    group.service = "sh start.sh".into();
    is_refused_when_new(group, "--ignore-fencing").await;

    let mut group = Group::new();
    group.service = "exec redis-server --port 0".into();
    is_refused_when_new(group, "--ignore-memory").await;

    let mut group = Group::new();
    without_routing(&mut group);
    group.flags = vec!["--port", "0.0.0.0:1=127.0.0.1:2"];
    is_refused_when_new(group, "--client-address loopback").await;
}

#[tokio::test]
async fn redis_fails_status_while_it_has_no_journal() {
    testkit::needs::root();
    let mut group = Group::new();
    group.service = format!("{REDIS} --appendonly yes");
    let mut group = group.up().await;

    assert_eq!(group.ask(0, "config set appendonly no").await, "+OK");
    assert!(group.failing("writes_in_files").await.contains("appendonly"));

    accept(&mut group, "ignore-memory");
    group.whole().await;
}

#[tokio::test]
async fn redis_fails_status_until_its_next_start_would_have_the_journal_too() {
    testkit::needs::root();
    let mut group = Group::new();
    let settings = "bind 127.0.0.1\ninclude of-machine.conf\n";
    group.dir.write("redis.conf", settings);
    group.dir.write(
        "start.sh",
        r#"printf 'dir %s\nport %s\n' "$@" >of-machine.conf; exec redis-server redis.conf"#,
    );
    group.service = "exec sh start.sh $0 $1".into();
    group.done("init --state-dir state0 --from seed").await;
    (0..3).for_each(|machine| _ = group.start(machine));
    assert!(group.failing("writes_in_files").await.contains("only in memory"));

    assert_eq!(group.ask(0, "config set appendonly yes").await, "+OK");
    eventually("status to name the next start", SOON, async || {
        group.failing("writes_in_files").await.contains("the next start would be of Redis").then_some(())
    })
    .await;

    group.dir.write("redis.conf", format!("{settings}appendonly yes\n"));
    group.whole().await;
}

#[tokio::test]
async fn a_container_that_no_script_shows_fails_status() {
    testkit::needs::root();
    let mut group = Group::new();
    group.dir.write("run", "sleep 600");
    group.dir.write("start.py", "import os; os.execv('/bin/sh', ['docker', 'run'])");
    group.service = format!("python3 -S start.py & {}", group.service);
    group.done("init --state-dir state0 --from seed").await;
    (0..3).for_each(|machine| _ = group.start(machine));

    assert!(group.failing("service_fenced").await.contains("starts a container"));
    accept(&mut group, "ignore-fencing");
    group.whole().await;
}

#[tokio::test]
async fn an_existing_group_keeps_running_and_fails_status() {
    testkit::needs::root();
    let mut group = Group::new();
    without_routing(&mut group);
    // Its ports are only on loopback so far.
    let mut group = group.up().await;

    group.lose(2);
    let open = format!("--port={}:{}=127.0.0.1:2", Ipv4Addr::UNSPECIFIED, testkit::free_port());
    group.flags = vec![open.leak()];
    group.service = format!("true || docker run web; {}", group.service);
    group.start(2);

    assert!(group.failing("clients_seen").await.contains("--client-address loopback"));
    group.failing("service_fenced").await;
    assert_eq!(group.ask(0, "put a b").await, "ok");
}
