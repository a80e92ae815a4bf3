//! standby-runner with Redis as units and as a compose project. It keeps its port, and its data survives.

use testkit::beats::now;

use crate::faults::ALL;
use crate::machines::{CLIENT_V4, CLIENT_V6, Lab, Machine, STORE};
use crate::{INSTALL_PROJECT, INSTALL_UNITS};

const UNIT: &str = "standby-runner@notes";
const RUNNER: &str = "STANDBY_RUNNER_CONFIG=/etc/standby-runner/notes.toml standby-runner";
const VOLUME: &str = "/var/lib/docker/volumes/notes_data/_data";

fn configure(lab: &Lab, service: &str) {
    lab.on_each(&format!(
        "mkdir -p /etc/standby-runner && cd /etc/standby-runner
        (umask 077 && echo 'a secret of more than sixteen bytes' >secret)
        cat >notes.toml <<END
id = 'notes'
lock = '{STORE}'
secret-file = '/etc/standby-runner/secret'
advertise = '$HERE:7160'
state-dir = '/var/lib/standby-runner/notes'
ports = ['6379']
expiry = '6s'
stop-grace = '5s'
{service}
END"
    ));
}

pub(crate) fn redis_line(address: &str, command: &str) -> String {
    format!("REDISCLI_AUTH=secret timeout 20 redis-cli -e -h {address} {command}")
}

pub(crate) fn redis(lab: &Lab, machine: &Machine, command: &str) -> String {
    lab.client.sh(&redis_line(&machine.ipv4(), command))
}

/// Returns what `status` prints.
async fn until_whole(lab: &Lab) -> String {
    lab.machines[0].until(&format!("{RUNNER} status")).await
}

async fn switch_over(lab: &Lab) {
    lab.machines[0].sh(&format!("{RUNNER} switchover"));
    until_whole(lab).await;
}

fn assert_sees_clients(lab: &Lab) {
    for machine in &lab.machines {
        for (address, client) in
            [(machine.ipv4(), CLIENT_V4.to_owned()), (machine.ipv6(), format!("[{CLIENT_V6}]"))]
        {
            let info = lab.client.sh(&redis_line(&address, "client info"));
            assert!(info.contains(&format!(" addr={client}:")) && info.contains(":6379 fd="), "{info}");
        }
    }
}

async fn survive_all_faults(lab: &Lab) {
    for (count, fault) in (1..).zip(ALL) {
        let door = lab.others(lab.holder().await)[0];
        assert_eq!(redis(lab, door, "incr faults"), count.to_string());
        lab.survive(fault, UNIT).await;
        until_whole(lab).await;
    }

    for machine in &lab.machines {
        assert_eq!(redis(lab, machine, "mget old faults"), format!("data\n{}", ALL.len()));
    }
    assert_sees_clients(lab);
    lab.beats.assert_one_at_a_time();
}

async fn group_of_units() -> Lab {
    let lab = Lab::with_store().await;
    lab.on_each(&format!("{INSTALL_UNITS}\nsystemctl start redis-server"));
    let first = &lab.machines[0];
    redis(&lab, first, "set old data");

    configure(
        &lab,
        "unit = ['beat.service', 'redis.service']\ndirectories = ['/var/lib/redis', '/etc/redis']\nignore-unprotected = ['/beats']",
    );
    lab.until_store_is_whole().await;
    first.refuses(&format!("{RUNNER} init"), 1, "the service still runs: stop redis-server.service");
    first.sh(&format!("systemctl stop redis-server && {RUNNER} init"));
    first.sh("systemctl start redis-server; ! pgrep redis-server");

    lab.start_runners(UNIT);
    assert!(until_whole(&lab).await.contains("there is nothing to do"));
    lab
}

#[tokio::test]
async fn units_keep_their_data_through_all_faults() {
    let lab = group_of_units().await;
    assert_sees_clients(&lab);

    // Redis writes this into its second directory.
    redis(&lab, &lab.machines[1], "config set slowlog-max-len 321");
    redis(&lab, &lab.machines[1], "config rewrite");
    survive_all_faults(&lab).await;
    assert!(redis(&lab, &lab.machines[1], "config get slowlog-max-len").ends_with("321"));
}

#[tokio::test]
async fn units_are_operated_as_on_one_server() {
    let lab = group_of_units().await;
    let primary = lab.holder().await;
    let standby = lab.others(primary)[0];

    // The private port is closed to the network, although Redis has bound the wildcard.
    primary.sh("ss -Hltn | grep -F '0.0.0.0%lo:61379' && test $(ps -o user= -C redis-server) = redis");
    assert!(!lab.client.run(&redis_line(&primary.ipv4(), "-p 61379 ping")).status.success());

    standby.sh(&format!("{RUNNER} reload"));
    primary.until("test -e /run/reloaded").await;

    // A firewall's script has flushed the rules.
    primary.sh("ip rule delete priority 71");
    assert_sees_clients(&lab);

    let reinstall = "DEBIAN_FRONTEND=noninteractive dpkg --install /root/redis-server_*.deb";
    standby.sh(&format!("{reinstall} && systemctl start beat redis-server && ! pgrep redis-server"));
    primary.sh(&format!("{reinstall} && systemctl restart redis-server"));
    assert_eq!(redis(&lab, standby, "get old"), "data");
    until_whole(&lab).await;
    assert_eq!(lab.holder().await.ipv4(), primary.ipv4());

    // The second unit counts in Redis as it stops, so it stops first, and reaches Redis without the runner.
    redis(&lab, standby, "set orderly-stops 0");
    switch_over(&lab).await;
    assert_eq!(redis(&lab, standby, "get orderly-stops"), "1");
    primary.sh("! grep standby-runner: /proc/mounts && ! systemctl is-failed beat redis-server");

    let since = now();
    lab.holder().await.sh("pkill -KILL redis-server");
    lab.next_run(since).await;
    until_whole(&lab).await;

    primary.sh("mv /usr/bin/redis-check-rdb /root");
    primary
        .until(&format!("{RUNNER} status | grep 'could not start.*/usr/bin/redis-server is missing'"))
        .await;
    primary.sh("mv /root/redis-check-rdb /usr/bin && usermod -u 4321 redis");
    primary.until(&format!("{RUNNER} status | grep 'the user redis has the id 4321 there'")).await;
    lab.beats.assert_one_at_a_time();

    // A user that no unit names shows only as an owner.
    let holder = lab.holder().await;
    primary.sh(&format!("usermod -u {} redis", holder.sh("id -u redis")));
    holder.sh("useradd --uid 4000 dumper && install -o dumper /dev/null /var/lib/redis/dump");
    holder.until(&format!("{RUNNER} status | grep 'usermod -u 4000 dumper'")).await;
}

#[tokio::test]
async fn a_project_keeps_its_data_through_all_faults() {
    let lab = Lab::with_store().await;
    let first = &lab.machines[0];
    lab.on_each(INSTALL_PROJECT);
    // As after a pull, the image is the same everywhere.
    first.sh("docker save programs >/beats/image");
    lab.on_each("docker load </beats/image && cd /srv/notes && docker-compose up --detach db");
    first.sh("rm /beats/image");
    lab.client.until(&redis_line(&first.ipv4(), "set old data")).await;

    configure(&lab, &format!("compose = '/srv/notes/compose.yml'\ndirectories = ['{VOLUME}', '/srv/notes']"));
    lab.until_store_is_whole().await;

    // Compose 1 joins the parts of a name with underscores, and Compose 2 with hyphens.
    let db = first.sh("docker ps --format '{{.Names}}'");
    let beat = db.replace("db", "beat");
    first.refuses(&format!("{RUNNER} init"), 1, &format!("the service still runs: stop {db}"));
    lab.on_each(&format!("docker stop {db}"));
    first.sh(&format!("{RUNNER} init"));
    lab.start_runners(UNIT);

    first.until(&format!("{RUNNER} status | grep 'may write to the volume /beats,'")).await;
    first.refuses(&format!("{RUNNER} status"), 1, "");
    first.sh(&format!("{RUNNER} ignore /beats"));
    assert!(until_whole(&lab).await.contains("there is nothing to do"));
    assert_sees_clients(&lab);
    let primary = lab.holder().await;
    let local = primary.sh(&redis_line("127.0.0.1", "client info"));
    assert!(local.contains(" addr=172."), "a container must not take its host for itself: {local}");

    let standby = lab.others(primary)[0];
    standby.sh("systemctl restart docker && test -z \"$(docker ps --quiet)\"");
    survive_all_faults(&lab).await;

    // Nothing can refuse a person's `compose up`, but the runner undoes it.
    let standby = lab.others(lab.holder().await)[0];
    standby
        .sh(&format!("! docker start {beat} && cd /srv/notes && docker-compose up --detach --no-deps beat"));
    standby.until(&format!("{RUNNER} status | grep 'has stopped {beat}'")).await;
    standby.sh("rm /beats/0-*");
    standby.sh("systemctl restart docker && test -z \"$(docker ps --quiet)\"");

    standby.sh("docker tag programs other && docker rmi programs");
    standby.until(&format!("{RUNNER} status | grep 'could not start.*the image programs is missing'")).await;
    lab.beats.assert_one_at_a_time();
}
