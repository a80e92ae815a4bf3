//! `setup`, `join` and `leave`, from one server to three and back. For a unit, each is killed again and again.

use crate::machines::{CLIENT_V4, Lab, Machine, STORE};
use crate::standby::{redis, redis_line};
use crate::{INSTALL_PROJECT, INSTALL_UNITS};

/// Kills a command after a time that grows by half, and repeats it, until it gets to its end. A repetition passes
/// quickly over what is done, so the kills fall on all its steps. Returns the last line of the whole run.
fn with_kills(machine: &Machine, command: &str) -> String {
    let mut milliseconds = 100;
    loop {
        let output = machine.run(&format!("timeout --signal KILL {milliseconds}e-3 {command}; exit $?"));
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        match output.status.code() {
            Some(137) => milliseconds += milliseconds / 2,
            // The other end is being killed too.
            Some(1) if said.contains("cannot reach") && milliseconds < 100_000 => milliseconds += 1000,
            // The last kill came after the last step.
            Some(1) if said.contains("no group is set up") => return said,
            code => {
                assert_eq!(code, Some(0), "`{command}`: {said}");
                return said.lines().last().unwrap_or_default().to_owned();
            }
        }
    }
}

pub(crate) fn without_kills(machine: &Machine, command: &str) -> String {
    machine.sh(command).lines().last().unwrap_or_default().to_owned()
}

/// The switch happens in a unit on the first machine.
const KILL_THE_SWITCH: &str = r#"systemd-run sh -c 'for t in 0.1 0.4 1 2 3; do
    until test -e /etc/standby-runner/*/switching.json; do sleep 0.1; done
    sleep $$t; systemctl kill --signal KILL "standby-runner-invite-*"; sleep 1.2; done'"#;
/// Leaves a departure that is decided, and of which nothing is done.
const BEGIN_TO_LEAVE: &str = "standby-runner leave --yes >/run/output 2>&1 &
    until test -e /etc/standby-runner/*/departure.json; do sleep 0.01; done; kill -KILL $!
    systemctl start standby-runner@$(basename /etc/standby-runner/*.toml .toml)";

pub(crate) async fn until_whole(machine: &Machine) -> String {
    machine.until("standby-runner status").await
}

/// Writes one more value through this machine, and expects all earlier ones there.
pub(crate) async fn count(lab: &Lab, machine: &Machine, expected: &mut u32) {
    assert_eq!(
        lab.client.until(&redis_line(&machine.ipv4(), "get count")).await.trim(),
        expected.to_string()
    );
    *expected += 1;
    assert_eq!(redis(lab, machine, "incr count"), expected.to_string());
}

/// `service` has the flags of `setup`. Only the first machine has data.
pub(crate) async fn to_three_machines_and_back(lab: &Lab, service: &str, has_kills: bool) {
    let run = if has_kills { with_kills } else { without_kills };
    let [first, second, third] = &lab.machines[..] else { unreachable!() };
    lab.client.until(&redis_line(&first.ipv4(), "set count 0")).await;
    let mut expected = 0;

    let join = run(first, &format!("standby-runner setup {service} --address $HERE --yes"));
    run(second, &format!("{join} --yes"));
    count(lab, first, &mut expected).await;
    first.sh("! grep standby-runner: /proc/mounts");
    second.refuses("standby-runner status", 1, "until the group has three machines");

    if has_kills {
        first.sh(KILL_THE_SWITCH);
    }
    run(third, &format!("{join} --yes"));
    assert!(until_whole(second).await.contains("min-copies 2"));
    for machine in &lab.machines {
        count(lab, machine, &mut expected).await;
        assert!(redis(lab, machine, "client info").contains(&format!(" addr={CLIENT_V4}:")));
    }

    lab.cut_power(first);
    count(lab, second, &mut expected).await;
    lab.boot(first).await;
    until_whole(first).await;

    // The first machine's departure is decided while there are three, and goes on when there are two.
    if has_kills {
        first.sh(BEGIN_TO_LEAVE);
        until_whole(third).await;
    }
    for machine in [second, first] {
        run(machine, "standby-runner leave --yes");
        count(lab, third, &mut expected).await;
    }
    run(third, "standby-runner leave --yes");
    count(lab, third, &mut expected).await;

    for machine in [first, third] {
        lab.reboot(machine).await;
    }
    count(lab, third, &mut expected).await;
    first.sh("systemctl is-system-running --wait || true; ! pgrep redis-server");
    lab.on_each("! ls -d /etc/standby-runner/*.toml | grep -v /example.toml");
    lab.on_each("! find /etc/systemd /var/lib/private | grep -e muster -e standby-runner");
}

#[tokio::test]
async fn a_unit_goes_to_three_machines_and_back() {
    let lab = Lab::new(3).await;
    lab.on_each(&format!("{INSTALL_UNITS}\nsystemctl disable beat && systemctl start redis-server"));
    to_three_machines_and_back(&lab, "--unit redis-server", true).await;
}

#[tokio::test]
async fn a_project_goes_to_three_machines_and_back() {
    let lab = Lab::new(3).await;
    lab.on_each(&format!("{INSTALL_PROJECT}\ncd /srv/notes && sed -i '/^  beat:/,/beats:/d' compose.yml"));

    // As after a pull, the image is the same everywhere. On the last machine the project has never run.
    lab.machines[0].sh("docker save programs >/beats/image");
    lab.on_each("docker load </beats/image");
    for machine in &lab.machines[..2] {
        machine.sh("cd /srv/notes && docker-compose up --detach");
    }
    to_three_machines_and_back(&lab, "--compose /srv/notes/compose.yml", false).await;
}

#[tokio::test]
async fn mistakes_are_explained_and_a_witness_makes_two_machines_enough() {
    let lab = Lab::new(4).await;
    let [first, second, witness, late] = &lab.machines[..] else { unreachable!() };
    lab.on_each(&format!("{INSTALL_UNITS}\nsystemctl disable beat"));
    let setup = "standby-runner setup --unit redis-server --address $HERE";

    first.refuses(&format!("{setup} --yes"), 1, "the service does not run");
    first.sh("systemctl start redis-server");
    redis(&lab, first, "set count 0");
    first.refuses(setup, 1, "nothing was changed: add --yes");
    first.sh(&format!("{setup} | grep '/var/lib/redis .*a unit may write there'"));
    let replaced = first.sh(&format!("{setup} --yes | tail -n 1"));
    let join = first.sh("standby-runner token | tail -n 1") + " --yes";

    second.refuses(&format!("{replaced} --yes"), 1, "has another token now");
    second.refuses(&replaced[..replaced.len() - 4], 1, "only a part of one");
    second.refuses(
        &format!("busybox nc -ll -p 7163 -e true & sleep 0.3; {join} || (kill $!; exit 1)"),
        1,
        "cannot listen on 10.0.0.2:7163",
    );
    let on_small_disk = format!("unshare --mount sh -ec 'mount -t tmpfs -o size=1m none /var/lib; {join}'");
    second.refuses(&on_small_disk, 1, "make room");
    let without_ip = format!("unshare --mount sh -ec 'mount --bind /dev/null /bin/ip; {join}'");
    second.refuses(&without_ip, 1, "could not pass clients to port 6379");
    lab.set_connected(first, false);
    second.refuses(&join, 1, "cannot reach 10.0.0.1:7164");
    lab.set_connected(first, true);

    // Another package has got Redis's id here. `join` corrects that.
    second.sh("id=$(id -u redis); usermod --uid 777 redis; chown -R redis /var/lib/redis /var/log/redis /etc/redis; useradd --uid $id other");
    second.until(&join).await;
    assert_eq!(second.sh("id -u redis"), first.sh("id -u redis"));
    assert_eq!(second.sh("stat -c %U /var/lib/redis"), "redis");

    witness.sh(&format!("rm /lib/systemd/system/redis-server.service && {join} --witness"));
    late.refuses(&join, 1, "was used by 10.0.0.2 and 10.0.0.3");
    assert!(until_whole(witness).await.contains("min-copies 1"));

    let mut expected = 0;
    count(&lab, second, &mut expected).await;
    let join = second.sh("standby-runner token | tail -n 1") + " --yes --replace 10.0.0.1";
    late.refuses(&join, 1, "still responds");

    lab.cut_power(first);
    count(&lab, second, &mut expected).await;
    late.sh(&join);
    assert!(until_whole(late).await.contains("store: 3 of 3"));
    lab.cut_power(second);
    count(&lab, late, &mut expected).await;
}

/// Three instances of Redis, each a unit with a user, a directory and a port of its own.
const INSTALL_INSTANCES: &str = r#"
for port in 7001 7002 7003; do
    cat >/etc/systemd/system/redis-$port.service <<END
[Service]
DynamicUser=yes
StateDirectory=redis-$port
ExecStart=/usr/bin/redis-server --port $port --requirepass secret --dir /var/lib/redis-$port --appendonly yes --appendfsync always
END
    systemctl start redis-$port
done"#;

/// Nine runners and nine members of etcd share the processors of one host, so each may stall for seconds.
const LONGER_LEASES: &str = "
mkdir /etc/systemd/system/standby-runner@.service.d
printf '[Service]\\nEnvironment=STANDBY_RUNNER_EXPIRY=15s\\n' >/etc/systemd/system/standby-runner@.service.d/expiry.conf";

#[tokio::test]
async fn groups_share_their_machines_and_one_uses_an_existing_store() {
    let lab = Lab::with_store().await;
    let [first, second, third] = &lab.machines[..] else { unreachable!() };
    lab.on_each(INSTALL_INSTANCES);
    lab.on_each(LONGER_LEASES);
    let groups = [(7001, String::new()), (7002, String::new()), (7003, format!("--lock {STORE}"))];
    let increment = async |machine: &Machine, port: u16, expected: &str| {
        let line = |command| redis_line(&machine.ipv4(), &format!("-p {port} {command}"));
        lab.client.until(&line("ping")).await;
        assert_eq!(lab.client.sh(&line("incr count")), expected);
    };

    for (port, store) in &groups {
        increment(first, *port, "1").await;
        let join = without_kills(
            first,
            &format!("standby-runner setup --unit redis-{port} --address $HERE --yes {store}"),
        );
        for machine in [second, third] {
            machine.sh(&format!("{join} --yes"));
        }
        third.until(&format!("standby-runner status --id redis-{port}")).await;
    }
    first.sh("systemctl start redis-server");
    first.refuses(
        "standby-runner setup --unit redis-server --address $HERE --dir /var/lib/redis-7001 --yes",
        1,
        "the group redis-7001 mirrors files in",
    );
    second.refuses("standby-runner status", 2, "name one with --id");
    second.sh("! systemctl cat standby-runner-store-redis-7003");

    lab.cut_power(first);
    for (port, _) in &groups {
        increment(second, *port, "2").await;
    }
    lab.boot(first).await;

    // The groups that are left must not notice.
    for (port, _) in &groups {
        first.until(&format!("standby-runner status --id redis-{port}")).await;
        for machine in [first, second, third] {
            machine.sh(&format!("standby-runner leave --id redis-{port} --yes"));
        }
        increment(third, *port, "3").await;
    }
}
