//! All six daemons from the archive alone, on machines that have neither our package nor dpkg.

use system_tests::{DAEMONS, blocks, package, read, section};
use testkit::binary;

use crate::INSTALL_UNITS;
use crate::machines::{Lab, Machine};
use crate::setup::to_three_machines_and_back;

const REMOVE_DPKG: &str = "rm -r /usr/bin/dpkg* /usr/bin/apt* /var/lib/dpkg";
/// As the manual says for a distribution that has no package of it.
const MOVE_ETCD: &str = "mv /usr/bin/etcd /usr/local/bin";

/// Three machines on which the manual's commands have installed the archive.
async fn installed_from_archive() -> Lab {
    let lab = Lab::without_programs(3).await;
    let programs = DAEMONS.map(|name| binary(name, name));
    package(programs[0].parent().unwrap(), &lab.given);

    let page = read("docs/operations/system.md");
    let commands = &blocks(section(&page, "### Installing the archive"))[0].text;
    lab.on_each(&format!("{REMOVE_DPKG}; {MOVE_ETCD}; cd /given/package\n{commands}"));
    lab
}

#[tokio::test]
async fn a_service_goes_to_three_machines_and_back() {
    let lab = installed_from_archive().await;
    lab.on_each(&format!("{INSTALL_UNITS}\nsystemctl disable beat && systemctl start redis-server"));

    let plan = "standby-runner setup --unit redis-server --address $HERE";
    lab.machines[0].refuses(plan, 1, "because dpkg is missing");
    to_three_machines_and_back(&lab, "--unit redis-server", false).await;
}

#[tokio::test]
async fn each_of_the_other_daemons_does_its_job() {
    let lab = installed_from_archive().await;
    let first = &lab.machines[0];
    first.sh("systemd-run redis-server --protected-mode no");
    first.sh("systemd-run -p StateDirectory=store etcd --data-dir /var/lib/store");

    keyrouter_names_an_owner(first).await;
    reception_agent_lists_an_instance(first).await;
    spawn_proxy_replicates_a_write(&lab).await;
    gone_runner_moves_its_job(&lab).await;
    cluster_node_reaches_a_quorum(&lab).await;
}

/// Starts the archive's unit.
fn start(machine: &Machine, daemon: &str, settings: &str) {
    machine.sh(&format!(
        "cat >/etc/{daemon}/{daemon}.toml <<END\n{settings}\nEND\nsystemctl enable --now {daemon}"
    ));
}

fn get(url: &str) -> String {
    format!("busybox wget -qO- '{url}'")
}

async fn keyrouter_names_an_owner(machine: &Machine) {
    machine.sh("sed -i 's/^#\\([^ ]\\)/\\1/' /etc/keyrouter/*.toml; systemctl enable --now keyrouter");
    machine
        .until(&format!(
            "{} | grep '10.0.0.[12]:6379'",
            get("http://127.0.0.1:8080/service/cache?key=ann&min=1&max=1")
        ))
        .await;
}

async fn reception_agent_lists_an_instance(machine: &Machine) {
    start(machine, "reception-agent", r#"backend = "etcd://127.0.0.1""#);
    machine.sh("systemd-run /usr/local/bin/reception-agent register web --backend etcd://127.0.0.1 --address 10.0.0.7 --port 80 --check-cmd true -- sleep 1h");
    machine.until(&format!("{} | grep 10.0.0.7", get("http://127.0.0.1:7130/v1/services/web"))).await;
}

/// Each node is a CGI program that appends what it gets to a file.
async fn spawn_proxy_replicates_a_write(lab: &Lab) {
    lab.on_each(
        "mkdir -p /srv/www/cgi-bin; cd /srv/www; touch index.html
        printf '#!/bin/sh\\nhead -c $CONTENT_LENGTH >>/srv/www/notes; echo Content-Type: text/plain; echo\\n' >cgi-bin/note
        chmod +x cgi-bin/note; systemd-run busybox httpd -f -p 8081 -h /srv/www",
    );
    let nodes = lab.machines.iter().map(|node| format!("[[nodes]]\nhost = \"{}\"\nport = 8081", node.ipv4()));

    let first = &lab.machines[0];
    start(first, "spawn-proxy", &nodes.collect::<Vec<_>>().join("\n"));
    first.until(&format!("{} --post-data hello", get("http://127.0.0.1:7117/cgi-bin/note"))).await;
    for node in &lab.machines {
        node.until("grep hello /srv/www/notes").await;
    }
}

async fn gone_runner_moves_its_job(lab: &Lab) {
    let [first, second, _] = &lab.machines[..] else { unreachable!() };
    let settings = "id = \"job\"\nlock = \"redis://10.0.0.1\"\ncommand = [\"sleep\", \"2h\"]";
    let job = "pgrep --full --exact 'sleep 2h'";

    start(first, "gone-runner", settings);
    first.until(job).await;
    start(second, "gone-runner", settings);
    second.sh(&format!("! {job}"));

    first.sh("systemctl stop gone-runner");
    second.until(job).await;
    first.sh(&format!("! {job}"));
}

async fn cluster_node_reaches_a_quorum(lab: &Lab) {
    lab.on_each("umask 077; mkdir -p /etc/credstore; echo a-secret-of-more-than-16-bytes >/etc/credstore/cluster-node.secret");
    let peer =
        |peer: &Machine| format!("[[peers]]\nname = \"{0}\"\naddr = \"tcp://{0}:9654\"\n", peer.ipv4());
    let peers: String = lab.machines.iter().map(peer).collect();

    for machine in &lab.machines {
        let secret = "/run/credentials/cluster-node.service/cluster-node.secret";
        start(
            machine,
            "cluster-node",
            &format!("name = \"$HERE\"\nsecret-file = \"{secret}\"\nexpect = 3\n{peers}"),
        );
    }
    for machine in &lab.machines {
        machine.until(&get("http://127.0.0.1:9480/readyz")).await;
    }
}
