//! What one machine shows: commands that call Docker or systemd, kinds of units, and missing requirements.

use testkit::beats::now;

use crate::machines::{Lab, Machine};
use crate::{INSTALL_PROJECT, INSTALL_UNITS};

const RUN: &str = "gone-runner run --id job --lock file:/run/locks --expiry 4s";
const DOCKER_RUN: &str = "docker run --rm --network none -e GONE_FENCING_TOKEN -v /beats:/beats -v /given:/given:ro \
                          programs sh /given/beat.sh";
const RUNS: &str = "pgrep -f '^(/bin/)?sh /given/beat.sh'";
const STANDBY: &str = "--id web --lock file:/run/locks --state-dir /var/lib/web";

/// Runs a line in the background, outside any unit. Its process id is then in `/run/pid`, and its output in `/run/output`.
fn launch(machine: &Machine, line: &str) {
    machine.sh(&format!("setsid {line} >/run/output 2>&1 </dev/null & echo $! >/run/pid"));
}

/// Ends a runner in each way, and expects its service to end although it ignores SIGTERM. Returns the runner's log.
async fn ends_with_its_runner(lab: &Lab, runner: &str) -> String {
    let machine = &lab.machines[0];
    for signal in ["TERM", "STOP", "KILL"] {
        let since = now();
        launch(machine, runner);
        lab.beats.after(since, std::time::Duration::from_secs(60)).await;

        machine.sh(&format!("kill -{signal} $(cat /run/pid)"));
        machine.until(&format!("! {RUNS} && ! pgrep -r R,S,D supervise-guard")).await;
        machine.run("kill -KILL $(cat /run/pid)");
        machine.sh(&format!("sleep 1 && ! {RUNS}"));
    }
    machine.sh("cat /run/output")
}

#[tokio::test]
async fn commands_that_call_docker_or_systemd_are_fenced() {
    let lab = Lab::new(1).await;
    let machine = &lab.machines[0];
    machine.sh(&format!("{INSTALL_UNITS}\n{INSTALL_PROJECT}"));
    lab.given.write("stubborn", "");

    let compose_up = "docker-compose -f /srv/notes/compose.yml up --detach";
    for command in [DOCKER_RUN, compose_up, "systemctl start redis-server beat"] {
        let log = ends_with_its_runner(&lab, &format!("{RUN} -- {command}")).await;
        assert!(!log.contains("may run twice"), "{log}");
    }
    // The restart policies stay, but have no permit. The drop-ins last only until a reboot.
    machine.sh(&format!("systemctl restart docker && sleep 1 && ! {RUNS}"));
    machine.sh("test -e /run/systemd/system/beat.service.d && ! test -e /etc/systemd/system/beat.service.d");

    machine.sh("rm -r /run/locks && install -d -o nobody /run/locks");
    let unprivileged = format!("setpriv --reuid nobody --regid docker --clear-groups {RUN}");
    machine.refuses(&format!("{unprivileged} -- {DOCKER_RUN}"), 78, "accept that with --ignore-fencing");
    let log = ends_with_its_runner(&lab, &format!("{unprivileged} --ignore-fencing -- {DOCKER_RUN}")).await;
    assert!(log.contains("may run twice") && log.contains("`compose`") && log.contains("not root"), "{log}");

    // systemd kills the guard of a killed runner at once. Its unit then asks for the stop.
    machine.sh(&format!(
        "cat >/etc/job.toml <<'END'\nid = 'job'\nlock = 'file:/var/lib/gone-runner/locks'\nignore-fencing = true\ncommand = {:?}\nEND
        gone-runner service install --config /etc/job.toml && mkdir /etc/systemd/system/gone-runner.service.d
        printf '[Service]\\nRestart=no\\nSupplementaryGroups=docker\\n' >/etc/systemd/system/gone-runner.service.d/docker.conf
        systemctl daemon-reload && systemctl start gone-runner",
        DOCKER_RUN.split_whitespace().collect::<Vec<_>>()
    ));
    machine.until(RUNS).await;
    machine.sh("systemctl kill --signal KILL gone-runner");
    machine.until(&format!("! {RUNS}")).await;

    let once = "gone-runner once --lock file:/run/locks --at-least 0s --grace 1s";
    machine.refuses(&format!("{once} --id slow --at-most 3s -- {DOCKER_RUN}"), 124, "timed out");
    machine.sh(&format!("! {RUNS}"));
    machine.sh(&format!(
        "{once} --id launcher -- {} && sleep 1 && {RUNS}",
        DOCKER_RUN.replace("--rm", "--detach")
    ));
}

/// SELinux and snap are only imitated, by the signs that `setup` goes by.
#[tokio::test]
async fn setup_refuses_a_machine_on_which_the_runner_cannot_work() {
    let lab = Lab::new(1).await;
    let machine = &lab.machines[0];
    machine.sh(&format!("{INSTALL_UNITS}\nsystemctl start redis-server"));
    let pid = machine.sh("pgrep redis-server");
    let setup = "standby-runner setup --unit redis-server --address $HERE";

    let enforcing = |line: &str| {
        format!(
            "mkdir -p /run/fs/cgroup /run/fs/selinux; echo 1 >/run/fs/selinux/enforce
            unshare --mount sh -ec 'mount --rbind /sys/fs/cgroup /run/fs/cgroup; mount --rbind /run/fs /sys/fs; {line}'"
        )
    };
    machine.refuses(&enforcing(&format!("{setup} --yes")), 1, "SELinux is enforcing");
    machine.refuses(&enforcing(&format!("{setup} --ignore-platform")), 1, "add --yes");

    let without_bpf = "systemd-run --quiet --pipe -p SystemCallFilter=~bpf -p SystemCallErrorNumber=EPERM";
    machine.refuses(&format!("{without_bpf} {setup} --yes"), 1, "a container (docker) that forbids BPF");
    assert_eq!(machine.sh("pgrep redis-server"), pid);

    machine.sh(
        "printf '#!/bin/sh\\necho /var/snap/docker/common/var-lib-docker' >/usr/local/bin/docker; chmod +x /usr/local/bin/docker
        install -D /given/compose.yml /srv/notes/compose.yml",
    );
    machine.refuses("standby-runner setup --compose /srv/notes --yes", 1, "Docker is installed as a snap");
    machine.sh("! test -e /etc/standby-runner/redis-server.toml");
}

#[tokio::test]
async fn a_missing_requirement_is_named_before_anything_changes() {
    let lab = Lab::new(1).await;
    let machine = &lab.machines[0];
    machine.sh(&format!("{INSTALL_UNITS}\n{INSTALL_PROJECT}\nsystemctl start redis-server"));
    machine.sh("umask 077 && echo 'a secret of more than sixteen bytes' >/run/secret");

    let standby = format!(
        "standby-runner run {STANDBY} --secret-file /run/secret --advertise 127.0.0.1:7160 --dir /srv/a"
    );
    let (units, project) =
        (format!("{standby} --unit redis-server"), format!("{standby} --compose /srv/notes/compose.yml"));
    let after = |change: &str, line: &str| format!("unshare --mount sh -ec '{change}; {line}'");

    for (line, named) in [
        (after("mount -t tmpfs none /sys/fs/cgroup", &units), "not cgroup v2"),
        (after("mount -o remount,bind,ro /sys/fs/cgroup", &project), "/sys/fs/cgroup is read-only"),
        (format!("setarch --uname-2.6 {units}"), "upgrade to 5.14"),
        (format!("setpriv --bounding-set -net_admin {units} --port 6379"), "CAP_NET_ADMIN"),
        (
            after("mount --bind /dev/null /usr/bin/docker-compose", &project),
            "nor `docker-compose` is installed",
        ),
        (format!("{project} --port 80"), "publishes TCP port 80"),
        (format!("{units} --unit multi-user.target"), "which is not a part of it"),
        (format!("{units} --unit nothing"), "nothing.service is not installed"),
        (format!("setpriv --reuid nobody {RUN} --unit redis-server"), "not root"),
    ] {
        machine.refuses(&line, 78, named);
        machine
            .sh("systemctl is-active redis-server && ! test -e /etc/systemd/system/redis-server.service.d");
        machine.sh("! test -e /run/muster && ! test -e /var/lib/web && ! ip rule | grep 7160");
    }
}

/// An umbrella with one part, as Debian has them. The part binds two addresses, one of which the machine lacks, and
/// one socket for both versions of IP. A socket unit starts another service.
const WEB_UNITS: &str = r#"
cd /etc/systemd/system
printf '[Unit]\nWants=web@main.service\n[Service]\nType=oneshot\nExecStart=true\nRemainAfterExit=yes\n' >web.service
printf '[Unit]\nPartOf=web.service\n[Service]\nExecStart=python3 /given/who.py 80 81\nDynamicUser=yes
StateDirectory=web\nAmbientCapabilities=CAP_NET_BIND_SERVICE\n' >web@.service
printf '[Socket]\nListenStream=82\n[Install]\nWantedBy=sockets.target\n' >lazy.socket
printf '[Service]\nExecStart=python3 /given/who.py\n' >lazy.service
systemctl enable lazy.socket && systemctl start web && sleep 1 && systemctl stop web web@main
umask 077 && echo 'a secret of more than sixteen bytes' >/run/secret"#;

#[tokio::test]
async fn all_kinds_of_units_keep_their_ports() {
    let lab = Lab::new(1).await;
    let machine = &lab.machines[0];
    machine.sh(WEB_UNITS);

    let service = "--unit web --unit lazy --dir /var/lib/private/web";
    let group = "--id web --lock file:/run/locks --secret-file /run/secret";
    let run = format!(
        "standby-runner run {group} --state-dir /var/lib/copy --advertise 127.0.0.1:7160 --port 80 --port 81 --port 82"
    );
    machine.sh(&format!("standby-runner init {group} --state-dir /var/lib/copy --min-copies 1 {service}"));
    launch(machine, &format!("{run} {service}"));

    let ask = |address: &str, port: u16| format!("busybox nc {address} {port} </dev/null | grep .");
    for (address, port, seen) in [
        (machine.ipv4(), 80, "public 10.0.0.9 80"),
        (machine.ipv6(), 80, "public 192.0.0.8 80"),
        (machine.ipv4(), 81, "both ::ffff:10.0.0.9 81"),
        (machine.ipv6(), 81, "both fd00::9 81"),
        (machine.ipv4(), 82, "activated ::ffff:10.0.0.9 82"),
    ] {
        assert_eq!(lab.client.until(&ask(&address, port)).await.trim(), seen);
    }
    assert_eq!(machine.sh(&ask("127.0.0.1", 80)), "local 127.0.0.1 80");
    machine.sh("test -s /var/lib/copy/data/var/lib/private/web/clients");

    machine.sh("systemd-run --unit web-worker --property PartOf=web.service sleep 600");
    machine.until("grep 'web-worker.service has become a part of the service' /run/output").await;
    machine.sh("systemctl stop web-worker");

    // A directory that is added later has to be copied into the group first.
    machine.sh("kill $(cat /run/pid) && mkdir /srv/more && echo text >/srv/more/file");
    machine.until("! pgrep -r R,S,D standby-runner && ! pgrep python3 && ! ip rule | grep 7160").await;
    launch(machine, &format!("{run} {service} --dir /srv/more"));
    let copy = "cp -a --parents /srv/more /run/standby-runner/web";
    machine.until("grep -F 'the group does not have /srv/more' /run/output").await;

    machine.sh(&format!("standby-runner pause {group}"));
    machine.sh(copy);
    machine.sh(&format!("standby-runner resume {group} && echo more >>/srv/more/file"));
    assert_eq!(machine.sh("cat /var/lib/copy/data/srv/more/file"), "text\nmore");
}

#[tokio::test]
async fn a_command_sees_its_clients_unless_told_otherwise() {
    let lab = Lab::new(1).await;
    let machine = &lab.machines[0];
    machine.sh("umask 077 && echo 'a secret of more than sixteen bytes' >/run/secret");
    machine.sh(&format!("standby-runner init {STANDBY} --min-copies 1"));

    let run = format!(
        "standby-runner run {STANDBY} --secret-file /run/secret --advertise 127.0.0.1:7160 --mount /srv/web"
    );
    let redis =
        "redis-server --port 6380 --bind 127.0.0.1 ::1 --protected-mode no --dir /srv/web --appendonly yes";
    for (flags, seen) in [
        ("--client-address real", ["10.0.0.9", "[fd00::9]"]),
        ("--client-address loopback", ["[::1]", "[::1]"]),
        ("", ["10.0.0.9", "[fd00::9]"]),
    ] {
        launch(machine, &format!("{run} --port :6379=localhost:6380 {flags} -- {redis}"));
        for (address, seen) in [machine.ipv4(), machine.ipv6()].iter().zip(seen) {
            let info = lab.client.until(&format!("redis-cli -e -h {address} client info")).await;
            assert!(info.contains(&format!(" addr={seen}:")), "{flags}: {info}");
        }

        let status =
            machine.run(&format!("standby-runner status {STANDBY} --secret-file /run/secret")).stdout;
        assert!(!String::from_utf8_lossy(&status).contains("--client-address"), "{flags}");
        machine.sh("kill $(cat /run/pid)");
        machine.until("! pgrep -r R,S,D standby-runner").await;
    }
}
