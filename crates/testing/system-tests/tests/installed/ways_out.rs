//! `recover`, `join --replace`, `remove` and `leave --force`, with the real systemd and etcd. The simulation of
//! `standby-setup` interrupts them.

use crate::INSTALL_UNITS;
use crate::machines::{Lab, Machine};
use crate::setup::{count, until_whole, without_kills};
use crate::standby::redis;

const KEPT_COPY: &str = "test -d /var/lib/standby-runner/notes.kept-1/data/var/lib/redis";
const DAMAGE_STORE: &str = "systemctl stop standby-runner-store-notes
    dd if=/dev/zero of=/var/lib/private/standby-runner-store-notes/member/snap/db bs=4k count=2 conv=notrunc
    systemctl start standby-runner-store-notes";
const CHANGE_ADDRESS: &str = "systemctl stop standby-runner@notes standby-runner-store-notes
    ip address delete $HERE/24 dev eth0 && ip address add 10.0.0.77/24 dev eth0
    systemctl start --no-block standby-runner@notes standby-runner-store-notes";

async fn installed(machines: usize) -> Lab {
    let lab = Lab::new(machines).await;
    lab.on_each(&format!("{INSTALL_UNITS}\nsystemctl disable beat"));
    lab
}

/// Makes a group of the first three machines, with these flags for `setup`.
async fn form_group(lab: &Lab, flags: &str) {
    let first = &lab.machines[0];
    first.sh("systemctl start redis-server");
    redis(lab, first, "set count 0");

    let join =
        without_kills(first, &format!("standby-runner setup --unit redis-server --id notes --yes {flags}"));
    for machine in &lab.machines[1..3] {
        machine.sh(&format!("{join} --yes"));
    }
    until_whole(first).await;
}

fn join_line(inviter: &Machine) -> String {
    without_kills(inviter, "standby-runner token") + " --yes"
}

#[tokio::test]
async fn the_last_machine_goes_on_alone_and_gets_new_ones() {
    let lab = installed(4).await;
    let [first, second, survivor, new] = &lab.machines[..] else { unreachable!() };
    form_group(&lab, "--address $HERE").await;
    survivor.sh(&format!("{} --backup /var/backups/notes", join_line(first)));
    survivor.until("grep /var/backups/notes /var/lib/standby-runner/notes/record.json").await;
    let mut expected = 0;
    count(&lab, survivor, &mut expected).await;
    survivor.refuses("standby-runner recover --yes", 1, "10.0.0.1 still responds");

    lab.cut_power(first);
    lab.cut_power(second);
    survivor.refuses("standby-runner status", 1, "`standby-runner recover`");
    survivor.refuses("standby-runner recover", 1, "Its newest file was written at");
    let said = survivor.sh("standby-runner recover --yes");
    count(&lab, survivor, &mut expected).await;

    assert!(said.contains("on m3: standby-runner join TOKEN --backup /var/backups/notes"), "{said}");
    survivor.until("standby-runner status | grep -F m3:/var/backups/notes").await;
    survivor.sh(&format!("{} --backup /var/backups/notes", join_line(survivor)));

    // The two have a quorum of their own.
    lab.boot(first).await;
    lab.boot(second).await;
    for machine in [first, second] {
        machine.until("systemctl is-failed standby-runner@notes && ! pgrep redis-server").await;
        machine.refuses("standby-runner status", 1, "was recovered on 10.0.0.3");
    }
    count(&lab, survivor, &mut expected).await;

    first.refuses("standby-runner recover --yes", 1, "10.0.0.3 still responds");
    let join = join_line(survivor);
    first.refuses(&join, 1, "`--replace 10.0.0.1`");
    first.sh(&format!("{join} --replace 10.0.0.1 && {KEPT_COPY}"));
    second.sh(&format!("standby-runner leave --force --yes && {KEPT_COPY}"));
    new.sh(&join_line(survivor));

    assert!(until_whole(survivor).await.contains("min-copies 2"));
    lab.cut_power(survivor);
    count(&lab, new, &mut expected).await;
}

#[tokio::test]
async fn machines_come_back_with_a_damaged_store_or_a_new_address() {
    let lab = installed(3).await;
    let [first, second, third] = &lab.machines[..] else { unreachable!() };
    first.sh("umask 077; echo a-token-of-sixteen-characters >/etc/token");
    form_group(
        &lab,
        "--advertise $HERE:7300 --state-dir /var/lib/copy --api $HERE:9000 --api-token-file /etc/token",
    )
    .await;
    lab.on_each("test -d /var/lib/copy/data && busybox wget -O - http://$HERE:9000/status 2>&1 | grep 401");
    let mut expected = 0;

    // It is the primary.
    first.sh(DAMAGE_STORE);
    first.until("standby-runner status | grep 'join TOKEN --replace 10.0.0.1'").await;
    first.sh(&format!("{} --replace 10.0.0.1", join_line(second)));
    count(&lab, first, &mut expected).await;

    third.sh(CHANGE_ADDRESS);
    third.sh(&format!("{} --replace 10.0.0.3:7300", join_line(second)));
    let status = until_whole(first).await;
    assert!(
        status.contains("10.0.0.77:7300") && !status.contains("10.0.0.3") && status.contains("3 of 3"),
        "{status}"
    );

    lab.cut_power(first);
    count(&lab, second, &mut expected).await;
}

#[tokio::test]
async fn the_others_leave_after_a_theft_and_the_last_needs_room() {
    let lab = installed(3).await;
    let [stolen, second, last] = &lab.machines[..] else { unreachable!() };
    last.sh("mount -t tmpfs -o size=1m none /var/lib/redis && mkdir /run/volume && mount --bind --make-private /var/lib/redis /run/volume");
    stolen.sh("head -c 4M /dev/urandom >/var/lib/redis/large");
    let checksum = stolen.sh("md5sum /var/lib/redis/large");
    form_group(&lab, "--address $HERE").await;
    let mut expected = 0;

    lab.cut_power(stolen);
    count(&lab, last, &mut expected).await;
    second.refuses("standby-runner leave --yes", 1, "`standby-runner remove 10.0.0.1`");
    second.sh("standby-runner remove 10.0.0.1 && standby-runner leave --yes");
    count(&lab, last, &mut expected).await;

    let service = last.sh("pgrep redis-server");
    last.refuses("standby-runner leave --yes", 1, "nothing was changed: /var/lib/redis needs 4");
    assert_eq!(last.sh("pgrep redis-server"), service);

    last.sh("mount -o remount,size=8m /run/volume && standby-runner leave --yes");
    count(&lab, last, &mut expected).await;
    assert_eq!(last.sh("md5sum /var/lib/redis/large"), checksum);
    assert_eq!(last.sh("ls /var/lib/standby-runner"), "notes.before-1");
}
