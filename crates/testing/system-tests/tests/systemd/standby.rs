//! A group of standby-runners on one host: two instances of the template, and a unit from `service install`.

use crate::host::Host;

const SETTINGS: &str = r#"set -e; cd /etc/standby-runner
test -s example.toml
install /given/demo /opt/demo
(umask 077 && echo 'a secret of more than sixteen bytes' >secret)
for n in 1 2 3; do cat >$n.toml <<END
id = "notes"
lock = "file:/var/lib/standby-runner/locks"
secret-file = "/etc/standby-runner/secret"
state-dir = "/var/lib/standby-runner/$n"
mount = "/srv/$n"
advertise = "127.0.0.$n:7160"
api.address = "127.0.0.$n:7161"
ports = ["127.0.0.$n:80=127.0.0.$n:8000"]
command = ["/opt/demo", "--address", "127.0.0.$n:8000", "--data", "/srv/$n/values"]
user = "www-data"
END
done"#;
/// Changes to another user's files, for which the runners need their capabilities.
const CHANGES: &str = "cd /srv/1 && mkdir -m 700 own && cd own && echo text >file && ln file link && \
                       ln -s file symlink && mkfifo pipe && chmod 2750 file && touch -d @1000 file";
/// A device that the unit may not open, as a service has them for its `chroot`.
const SEED: &str = "mkdir /tmp/seed && mknod /tmp/seed/kmsg c 1 11 && chown www-data /tmp/seed";
const ALL_WELL: &str = "standby-runner status --config /etc/standby-runner/1.toml";

/// Leaves the runners running, for the package's removal to stop them.
pub(crate) async fn keeps_its_data_through_faults(host: &Host) {
    host.sh(SETTINGS);
    host.sh(SEED);
    host.sh("standby-runner init --config /etc/standby-runner/1.toml --from /tmp/seed");
    host.sh("systemctl enable --now standby-runner@1 standby-runner@2");
    host.sh("standby-runner service install --name 3 --config /etc/standby-runner/3.toml --user www-data &&
        standby-runner service start --name 3");
    host.until(ALL_WELL).await;
    host.sh("curl -fsS -X PUT -d written 127.0.0.2/kv/x && systemctl reload standby-runner@1");
    // The host sees the mount.
    assert_eq!(host.sh("stat -c %U /srv/1/values"), "www-data\n");
    host.sh(&format!("standby-runner exec --config /etc/standby-runner/1.toml -- sh -c '{CHANGES}'"));
    let copies = host.sh("stat -c '%U %a %h %Y' /var/lib/standby-runner/?/data/own/file");
    assert_eq!(copies, "www-data 2750 2 1000\n".repeat(3));

    // systemd restarts a killed primary, which removes its dead mount and is refilled.
    host.sh("kill -KILL $(systemctl show --property MainPID --value standby-runner@1)");
    host.until("curl -fsS 127.0.0.1/kv/x | grep -qx written").await;
    host.until(ALL_WELL).await;
    host.sh("curl -fs 127.0.0.3:7161/primary ||
        standby-runner switchover --config /etc/standby-runner/1.toml --to 127.0.0.3:7160");
    host.until(&format!("test -s /srv/3/values && {ALL_WELL}")).await;
    host.sh("systemctl stop standby-runner-3 && ! systemctl is-failed standby-runner-3");
    assert_eq!(host.sh("curl -fsS 127.0.0.2/kv/x"), "written");
    host.sh("systemctl start standby-runner-3");
}

/// After a purge. Removes what the package does not own.
pub(crate) fn has_stopped_and_left_its_data(host: &Host) {
    host.sh("! systemctl is-active 'standby-runner*' && ! grep /srv/ /proc/self/mounts");
    host.sh("test -s /var/lib/standby-runner/1/data/values");
    host.sh("rm -r /var/lib/standby-runner /srv/? /opt/demo /etc/systemd/system/standby-runner-3.service");
}
