//! `setup` and `join` with services whose data is not where one would expect it.

use crate::machines::Lab;
use crate::setup::{count, until_whole, without_kills};
use crate::standby::redis_line;
use crate::{INSTALL_PROJECT, INSTALL_UNITS};

/// Writes a file in the database's container, outside its volume.
fn write_in_container(directory: &str) -> String {
    format!(
        "root=/proc/$(pgrep --oldest redis-server)/root; mkdir -p $root{directory}; date >$root{directory}/file"
    )
}

#[tokio::test]
async fn data_in_no_volume_stops_setup_and_fails_status_until_it_is_accepted() {
    let lab = Lab::new(3).await;
    let [first, second, third] = &lab.machines[..] else { unreachable!() };
    lab.on_each(&format!("{INSTALL_PROJECT}\ncd /srv/notes && sed -i '/^  beat:/,/beats:/d' compose.yml"));
    first.sh("docker save programs >/beats/image; cd /srv/notes && docker-compose up --detach");
    lab.on_each("docker load </beats/image");

    // The first seconds of a container do not count.
    first.sh(&format!("sleep 11; {}", write_in_container("/app/cache")));
    let setup = "standby-runner setup --compose /srv/notes --address $HERE --yes";
    first.refuses(setup, 1, "add `--ignore /app/cache`");

    // The host has the project's volume below the same path.
    first.sh("mkdir -p /proc/$(pgrep --oldest redis-server)/root/var/lib");
    let only_plan = setup.replace("--yes", "--ignore /app --ignore /var/lib");
    first.sh(&format!("{only_plan} | grep 'notes_data/_data .*a container has it'"));

    let join = without_kills(first, &format!("{setup} --ignore /app/cache"));
    for machine in [second, third] {
        machine.sh(&format!("{join} --yes"));
    }
    until_whole(first).await;

    let writes = ["/app/cache", "/app/uploads"].map(write_in_container).join("; ");
    first
        .until(&format!("{writes}; standby-runner status | grep 'standby-runner ignore /app/uploads'"))
        .await;

    // The finding outlasts the container.
    second.until("standby-runner switchover").await;
    second.refuses("standby-runner status", 1, "lost at each start");

    second.sh("standby-runner ignore /app/uploads");
    until_whole(third).await;
}

#[tokio::test]
async fn data_behind_a_link_reaches_machines_that_have_a_directory_there() {
    let lab = Lab::new(3).await;
    let [first, second, third] = &lab.machines[..] else { unreachable!() };
    lab.on_each(&format!("{INSTALL_UNITS}\nsystemctl disable beat"));
    first.sh("mv /var/lib/redis /srv/redis && ln -s /srv/redis /var/lib/redis");
    lab.on_each("systemctl start redis-server");
    lab.client.until(&redis_line(&first.ipv4(), "set count 0")).await;

    let join = without_kills(first, "standby-runner setup --unit redis-server --address $HERE --yes");
    for machine in [second, third] {
        machine.sh(&format!("{join} --yes; test -d /var/lib/redis.replaced.1/appendonlydir"));
    }
    until_whole(second).await;

    let mut expected = 0;
    count(&lab, first, &mut expected).await;
    lab.cut_power(first);
    count(&lab, second, &mut expected).await;
}

/// An application that keeps a connection to the machine's Redis, which is not named to `setup`.
const START_APPLICATION: &str = "
printf '[Service]\\nExecStart=sh -c \"while :; do redis-cli -a secret subscribe news; sleep 1; done\"\\n' \\
    >/etc/systemd/system/app.service
systemctl start app";

const START_UNIT_THAT_FAILS_UNDER_A_RUNNER: &str = "
printf '[Service]\\nExecStartPre=test ! -e /etc/systemd/system/picky.service.d\\nExecStart=sleep infinity\\n' \\
    >/etc/systemd/system/picky.service
systemctl start picky";

#[tokio::test]
async fn a_local_database_fails_status_until_it_follows_with_its_data() {
    let lab = Lab::new(3).await;
    let [first, second, third] = &lab.machines[..] else { unreachable!() };
    lab.on_each(&format!("{INSTALL_UNITS}\nsystemctl disable beat && systemctl start redis-server"));
    first.sh(START_APPLICATION);
    first.until("redis-cli -a secret publish news hello | grep -x 1").await;
    first.sh("redis-cli -a secret set note kept");

    let join = without_kills(first, "standby-runner setup --unit app --address $HERE --yes");
    for machine in [second, third] {
        machine.sh(&format!("{join} --yes"));
    }
    third.refuses("standby-runner status", 1, "protect --unit redis-server.service");

    let protect = "standby-runner protect --unit redis-server --yes";
    second.refuses(protect, 1, "protect --dir /etc/redis --dir /var/lib/redis`");
    let directories = "standby-runner protect --dir /etc/redis --dir /var/lib/redis --yes";
    first.refuses(
        &format!("systemctl stop redis-server; {directories}"),
        1,
        "(redis-server) uses /var/lib/redis",
    );
    lab.on_each("systemctl stop redis-server");
    first.sh(directories);
    second.sh(protect);

    second.until("standby-runner ignore 6379 && standby-runner status").await;
    second
        .until("standby-runner switchover --to $HERE:7160; redis-cli -a secret get note | grep -x kept")
        .await;

    lab.on_each(START_UNIT_THAT_FAILS_UNDER_A_RUNNER);
    first.refuses("standby-runner protect --unit picky --yes", 1, "the group is as it was");
    lab.on_each("systemctl is-active picky && test ! -e /etc/systemd/system/picky.service.d");
    until_whole(first).await;

    first.until("standby-runner switchover --to $HERE:7160").await;
    first.sh("standby-runner protect --undo --dir /etc/redis --yes");
    first.sh("! mountpoint -q /etc/redis && test -s /etc/redis/redis.conf");
}

/// An application that calls a daemon without data, once it has been told to.
const START_CALLER: &str = "
printf '[Service]\\nExecStart=busybox nc -ll -p 11211 -e cat\\n' >/etc/systemd/system/echo.service
printf '[Service]\\nStateDirectory=app\\nExecStart=sh -c \"while sleep 1; do test ! -e /run/call || sleep 8 | busybox nc 127.0.0.1 11211; done\"\\n' \\
    >/etc/systemd/system/app.service
systemctl start app";

#[tokio::test]
async fn a_daemon_that_the_service_begins_to_call_later_must_run_on_each_machine() {
    let lab = Lab::new(3).await;
    let [first, second, third] = &lab.machines[..] else { unreachable!() };
    lab.on_each(START_CALLER);

    let join = without_kills(first, "standby-runner setup --unit app --address $HERE --yes");
    for machine in [second, third] {
        machine.sh(&format!("{join} --yes"));
    }
    until_whole(first).await;

    first.sh("systemctl start echo; touch /run/call");
    second.until("standby-runner status | grep 'calls echo.service .* nothing listens on 10.0.0.3'").await;
    second.refuses("standby-runner status", 1, "install and enable that daemon there");

    lab.on_each("systemctl start echo");
    until_whole(second).await;
}
