//! One server and its backup, as in the guide: back in time, onto another machine, through restic, and on to three.

use system_tests::read;

use crate::machines::{Lab, Machine};
use crate::setup::{count, until_whole, without_kills};
use crate::standby::{redis, redis_line};
use crate::{INSTALL_PROJECT, INSTALL_UNITS};

const BACKUP: &str = "/var/backups/wiki";

/// A server for restic, and the settings with which restic reaches it. Debian 12's rclone cannot serve S3.
const START_REPOSITORY: &str = "
mkdir -p /srv/repository/backups
systemd-run rclone serve restic --addr $HERE:9000 /srv/repository
printf 'RESTIC_REPOSITORY=rest:http://%s:9000/backups\nRESTIC_PASSWORD=secret\n' $HERE >/etc/restic-wiki.env";

/// Sets the first machine up alone, and makes `far` its backup.
async fn begin_alone(lab: &Lab, service: &str, far: &Machine) {
    let first = &lab.machines[0];
    lab.client.until(&redis_line(&first.ipv4(), "set count 0")).await;
    lab.on_each("mv /usr/bin/etcd /root");

    let join = without_kills(first, &format!("standby-runner setup {service} --alone --address $HERE --yes"));
    first.refuses("standby-runner status", 1, "it has no backup");
    far.refuses(&format!("{join} --yes"), 1, "add `--backup DIR`");
    far.sh(&format!("{join} --backup {BACKUP} --yes"));
    assert!(until_whole(first).await.contains("There is no automatic failover"));
}

/// Deletes all data, and returns a time before that, once the backup has the deletion too.
async fn make_a_mistake(lab: &Lab, far: &Machine) -> String {
    let first = &lab.machines[0];
    let before = first.sh("sleep 2; date '+%F %T'; sleep 1");
    redis(lab, first, "flushall");

    let after = first.sh("sleep 2; date '+%F %T'");
    far.until(&format!("standby-runner restore --at '{after}' --into /srv/after")).await;
    before
}

/// The commands in the guide's block that begins with this text.
fn block_of_guide(start: &str) -> String {
    let guide = read("docs/guide/standby-runner-backup.md");
    let (_, rest) = guide.split_once(&format!("```sh\n{start}")).unwrap();
    format!("{start}{}", rest.split_once("```").unwrap().0)
}

#[tokio::test]
async fn a_unit_goes_back_in_time_on_another_machine_and_then_to_three() {
    let lab = Lab::new(3).await;
    let [first, far, third] = &lab.machines[..] else { unreachable!() };
    lab.on_each(&format!("{INSTALL_UNITS}\nsystemctl disable beat && systemctl start redis-server"));
    begin_alone(&lab, "--unit redis-server", far).await;

    let mut expected = 0;
    for machine in [first, far] {
        count(&lab, first, &mut expected).await;
        lab.cut_power(machine);
        lab.boot(machine).await;
    }
    count(&lab, first, &mut expected).await;
    let before = make_a_mistake(&lab, far).await;

    let setup = format!("standby-runner setup --from {BACKUP} --at '{before}' --yes");
    far.refuses(&setup, 1, "still responds");
    first.sh("standby-runner leave --yes");
    far.sh(&setup);
    count(&lab, far, &mut expected).await;

    lab.on_each("mv /root/etcd /usr/bin");
    far.sh("standby-runner leave --yes && standby-runner leave --yes");
    count(&lab, far, &mut expected).await;
    let join = without_kills(far, "standby-runner setup --unit redis-server --address $HERE --yes");
    for machine in [first, third] {
        machine.sh(&format!("{join} --yes"));
    }

    let join = without_kills(far, "standby-runner token");
    far.sh(&format!("{join} --backup {BACKUP} --yes"));
    assert!(until_whole(third).await.contains(&format!("m2:{BACKUP}")));
    count(&lab, third, &mut expected).await;
    far.sh(&format!("standby-runner restore --at '{before}' --into /srv/still-there"));
}

#[tokio::test]
async fn a_project_comes_back_from_restic_when_its_only_machine_is_lost() {
    let lab = Lab::new(2).await;
    let [first, new] = &lab.machines[..] else { unreachable!() };
    lab.on_each(&format!("{INSTALL_PROJECT}\ncd /srv/notes && sed -i '/^  beat:/,/beats:/d' compose.yml"));
    first.sh("docker save programs >/beats/image && cd /srv/notes && docker-compose up --detach");
    new.sh("docker load </beats/image && rm -r /srv/notes");
    begin_alone(&lab, "--compose /srv/notes/compose.yml", first).await;

    let mut expected = 0;
    count(&lab, first, &mut expected).await;
    let before = make_a_mistake(&lab, first).await;

    new.sh(START_REPOSITORY);
    new.until("set -a; . /etc/restic-wiki.env; restic init").await;
    first.sh(&format!("echo '{}' >/etc/restic-wiki.env", new.sh("cat /etc/restic-wiki.env")));
    first.sh(&block_of_guide("cat >/usr/local/sbin/wiki-to-restic"));
    first.sh("wiki-to-restic");
    lab.cut_power(first);

    new.sh(&block_of_guide("set -a; . /etc/restic-wiki.env")
        .replace("--from", &format!("--yes --at '{before}' --from")));
    count(&lab, new, &mut expected).await;
}
