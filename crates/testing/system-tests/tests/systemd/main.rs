//! The Debian package under systemd: upgrade, start, reload, faults, work, removal.

#![expect(clippy::unwrap_used, reason = "a test that meets what it did not expect has failed")]

mod host;
mod standby;

use std::process::Command;

use host::Host;
use system_tests::{DAEMONS, package, root};
use testkit::{TempDir, binary, needs};

/// A minimal configuration for each daemon but standby-runner, whose unit is a template.
const SETTINGS: [(&str, &str); 5] = [
    (
        "spawn-proxy",
        "port = 7117\n[api]\nhost = \"127.0.0.1\"\nport = 7118\n[[nodes]]\nhost = \"127.0.0.1\"\nport = 9001\n\
         [[nodes]]\nhost = \"127.0.0.1\"\nport = 9002\n",
    ),
    ("keyrouter", "services = \"/etc/keyrouter/services.toml\"\naddress = \"127.0.0.1:8080\"\n"),
    (
        "gone-runner",
        "id = \"job\"\nlock = \"file:/var/lib/gone-runner/locks\"\ncommand = [\"/bin/sleep\", \"1000\"]\n",
    ),
    (
        "reception-agent",
        "backend = \"file:/var/lib/reception-agent/members\"\n\
         [[render]]\npath = \"/run/reception-agent-files/services.toml\"\nservices = [\"*\"]\nformat = \"keyrouter\"\n",
    ),
    (
        "cluster-node",
        "name = \"n1\"\nsecret-file = \"/run/credentials/cluster-node.service/cluster-node.secret\"\n\
         [[peers]]\nname = \"n2\"\naddr = \"tcp://127.0.0.1:9655\"\n",
    ),
];

fn plain_units() -> [&'static str; 5] {
    SETTINGS.map(|(name, _)| name)
}

/// Lists the files in the places where a package may leave some.
const FILES: &str = "find /etc /opt /srv /usr /var -path /var/lib/dpkg -prune -o -path /var/log -prune -o \
                     -path /var/lib/systemd -prune -o -path /var/cache -prune -o -path /var/lib/apt -prune -o -print";

#[tokio::test]
async fn the_package_installs_runs_and_leaves_nothing() {
    needs::root();
    needs::docker();

    let given = TempDir::new();
    let programs = DAEMONS.map(|name| binary(name, name));
    let made = package(programs[0].parent().unwrap(), &given);
    std::fs::rename(made, given.join("muster.deb")).unwrap();
    std::fs::copy(binary("demo", "demo"), given.join("demo")).unwrap();
    let release = root().join("crates/testing/system-tests/tests/data/release");
    assert!(Command::new("cp").arg("-r").arg(release).arg(&*given).status().unwrap().success());
    for (name, settings) in SETTINGS {
        given.write(format!("{name}.toml"), settings);
    }
    let host = Host::start(&given);
    host.until("systemctl is-system-running | grep -qE 'running|degraded'").await;
    // At midnight, one of Debian's own would write backups that are not the package's.
    host.sh("systemctl stop '*.timer'");
    let before = host.sh(FILES);
    replaces_the_release(&host).await;

    host.sh("apt-get install -y /given/muster.deb");
    for name in plain_units() {
        let version = host.sh(&format!("{name} --version"));
        assert!(version.starts_with(name), "{version}");
        host.sh(&format!("! systemctl is-active {name} && ! systemctl is-enabled {name}"));
        // Every setting in the example is commented out.
        host.sh(&format!("test -s /etc/{name}/{name}.toml && ! grep '^[^#]' /etc/{name}/{name}.toml"));
        host.sh(&format!("install -m 644 /given/{name}.toml /etc/{name}/{name}.toml"));
    }
    host.sh("printf '[[Services]]\nName = \"a\"\nNodes = [\"n1\"]\n' >/etc/keyrouter/services.toml
        (umask 077 && mkdir -p /etc/credstore && echo 'a secret of more than sixteen bytes' >/etc/credstore/cluster-node.secret)");
    for name in plain_units() {
        starts_reloads_and_comes_back(&host, name).await;
    }
    they_do_their_work(&host).await;
    all_that_hang_are_started_anew_with_new_credentials(&host).await;
    for name in plain_units() {
        host.sh(&format!("{name} service install --config /etc/{name}/{name}.toml && {name} service start"));
        host.sh(&format!("{name} service status && {name} service stop && {name} service remove"));
        host.sh(&format!("! test -e /etc/systemd/system/{name}.service"));
    }
    // The legacy spawnctl verbs, without `service`.
    host.sh("spawn-proxy install --config /etc/spawn-proxy/spawn-proxy.toml && spawn-proxy start && spawn-proxy service status");
    host.sh("spawn-proxy stop && spawn-proxy remove && ! test -e /etc/systemd/system/spawn-proxy.service");

    // A second job gets its own unit, which the package does not own.
    host.sh("install -m 644 /given/gone-runner.toml /etc/gone-runner/mailer.toml &&
        gone-runner service install --name mailer --config /etc/gone-runner/mailer.toml --lock file:/var/lib/gone-runner-mailer/locks &&
        gone-runner service start --name mailer && systemctl is-active gone-runner-mailer");

    standby::keeps_its_data_through_faults(&host).await;
    host.sh("systemctl start spawn-proxy && apt-get remove -y muster");
    host.sh("! systemctl is-active spawn-proxy && ! systemctl is-active gone-runner-mailer");
    host.sh("test -e /etc/keyrouter/services.toml && test -e /var/lib/spawn-proxy/");
    host.sh("apt-get purge -y muster && rm -r /etc/credstore /etc/systemd/system/gone-runner-mailer.service");
    host.sh("rm -r /var/lib/gone-runner-mailer /var/lib/private/gone-runner-mailer");

    standby::has_stopped_and_left_its_data(&host);
    let after = host.sh(FILES);
    let left: Vec<&str> = after.lines().filter(|path| !before.lines().any(|old| old == *path)).collect();
    assert!(left.is_empty(), "purged, the package leaves {left:?}");
}

/// Installs the package of commit defec78, but with today's binaries: the old ones would take 100 MB.
const RELEASE: &str = "cp -r /given/package/muster /tmp/old && cd /tmp && rm -r old/usr/share &&
    cp -r /given/release/package/. old && sed -i 's/^Version: .*/Version: 0.1.0-1/' old/DEBIAN/control &&
    dpkg-deb -Znone --root-owner-group --build old && apt-get install -y ./old.deb";
/// Installs the old release's two configured nodes, and its stored backlog for a third.
const STATE: &str = "printf '[[nodes]]\nhost = \"127.0.78.1\"\nport = %s\n' 9101 9102 >/tmp/nodes &&
    install -D -m 644 /tmp/nodes /etc/spawn-proxy/spawn-proxy.toml && cp -r /given/release/spawn-proxy /var/lib/";

/// An upgrade leaves running daemons and configurations alone, and a restart resumes from the stored state.
async fn replaces_the_release(host: &Host) {
    host.sh(RELEASE);
    host.sh(STATE);
    host.sh("systemctl enable --now spawn-proxy");
    let state = "systemctl show --property MainPID spawn-proxy && cat /etc/*/*.toml";
    let old = host.sh(state);
    host.sh("apt-get install -y /given/muster.deb && ! dpkg-query --show muster | grep -w 0.1.0-1");
    assert_eq!(host.sh(state), old);
    for port in [9101, 9102, 9103] {
        host.sh(&format!("systemd-run --unit demo-{port} /given/demo --address 127.0.78.1:{port}"));
    }
    host.sh("systemctl restart spawn-proxy");
    host.until("test $(curl -sS 127.0.78.1:9103/kv/large | wc -c) = 70000").await;
    host.sh("curl -sS 127.0.0.1:7118/dead-letters | grep -q /kv/poison");
    host.sh("apt-get purge -y muster && systemctl stop 'demo-*' && rm -r /tmp/old /tmp/old.deb");
}

async fn starts_reloads_and_comes_back(host: &Host, name: &str) {
    host.sh(&format!("systemctl start {name}"));
    host.sh(&format!("systemctl reload {name}"));
    host.until(&format!("journalctl --quiet --unit {name} --output cat | grep -q ' INFO reloaded'")).await;
    host.sh(&format!("{name} service status | grep -q 'active (running)'"));
    come_back_after(host, &[name], "KILL").await;
    host.sh(&format!("{name} service stop"));
    let status = host.run(&format!("{name} service status"));
    let said = String::from_utf8_lossy(&status.stdout);
    assert!(status.status.code() == Some(3) && said.contains("inactive (dead)"), "{name}: {said}");
}

/// Kills or freezes the daemons with `signal`, and waits until systemd has replaced them.
async fn come_back_after(host: &Host, names: &[&str], signal: &str) {
    let mut pids = Vec::new();
    for name in names {
        let pid = host.sh(&format!("systemctl show --property MainPID --value {name}"));
        host.sh(&format!("kill -{signal} {pid}"));
        pids.push(pid);
    }
    for (name, pid) in names.iter().zip(pids) {
        let new = format!("test {} != $(systemctl show --property MainPID --value {name})", pid.trim());
        host.until(&format!("{new} && systemctl is-active {name}")).await;
    }
}

async fn all_that_hang_are_started_anew_with_new_credentials(host: &Host) {
    for name in plain_units() {
        // Shorten the unit's 30 s watchdog.
        host.sh(&format!(
            "mkdir /run/systemd/system/{name}.service.d &&
            printf '[Service]\nWatchdogSec=2s\nTimeoutAbortSec=1s\n' >/run/systemd/system/{name}.service.d/soon.conf"
        ));
    }
    let all = plain_units().join(" ");
    host.sh(&format!("systemctl daemon-reload && systemctl start {all}"));
    for name in plain_units() {
        host.sh(&format!("(umask 077 && echo another >/etc/credstore/{name}.api-token)"));
    }
    come_back_after(host, &plain_units(), "STOP").await;
    for name in plain_units() {
        host.sh(&format!("grep another /run/credentials/{name}.service/{name}.api-token"));
    }
    host.sh(&format!("systemctl stop {all}"));
}

/// Starts a second cluster node, the recipient of `MESSAGE`.
const SECOND_NODE: &str = "systemd-run cluster-node --name n2 --listen tcp://127.0.0.1:9655 --no-api \
                           --peer n1=tcp://127.0.0.1:9654 --secret-file /etc/credstore/cluster-node.secret";
const MESSAGE: &str = r#"api=127.0.0.1:9480/api/v1
login='{"username":"me","password":"a secret of more than sixteen bytes"}'
token=$(curl -sS $api/login -d "$login" | sed 's/.*"token":"\([^"]*\).*/\1/')
curl -sS $api/cluster/n1/broadcast -H "Authorization: Bearer $token" -d hello"#;

/// Smoke test: keyrouter finds a node, spawn-proxy writes to both of its nodes, other users can read
/// reception-agent's file, gone-runner runs its job, and cluster-node accepts a message for its peer.
async fn they_do_their_work(host: &Host) {
    for port in [9001, 9002] {
        host.sh(&format!("systemd-run /given/demo --address 127.0.0.1:{port}"));
    }
    host.sh("systemctl start keyrouter spawn-proxy");
    assert_eq!(
        host.sh("curl -sS --fail-with-body '127.0.0.1:8080/service/a?key=x&min=1&max=1'").trim(),
        r#"["n1"]"#
    );
    host.sh("curl -sS --fail-with-body -X PUT -d written 127.0.0.1:7117/kv/x");
    for port in [7117, 9001, 9002] {
        host.until(&format!("curl -sS --fail-with-body 127.0.0.1:{port}/kv/x | grep -q written")).await;
    }
    host.sh("systemctl stop keyrouter spawn-proxy");
    host.sh("systemctl start reception-agent");
    let service = r#"{"address":"10.0.0.7","port":80,"ttl":"60s"}"#;
    host.sh(&format!("curl -sS --fail-with-body -X PUT -d '{service}' 127.0.0.1:7130/v1/services/web/a"));
    let other = "setpriv --reuid=65534 --regid=65534 --clear-groups";
    host.until(&format!("{other} grep 10.0.0.7 /run/reception-agent-files/services.toml")).await;
    host.sh("systemctl stop reception-agent");
    host.sh("systemctl start gone-runner cluster-node && systemctl restart gone-runner");
    host.until("systemctl status gone-runner | grep -q 'sleep 1000'").await;
    host.sh(SECOND_NODE);
    host.until("curl -sS 127.0.0.1:9480/api/v1/cluster/n1 | grep -q Online").await;
    let accepted = host.sh(MESSAGE);
    assert!(accepted.contains(r#""accepted":["n2"]"#), "{accepted}");
    host.sh("systemctl stop gone-runner cluster-node");
}
