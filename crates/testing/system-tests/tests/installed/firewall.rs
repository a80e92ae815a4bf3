//! The same clients reach the service after `setup` and `join`, once the rules that those print are added.

use crate::INSTALL_PROJECT;
use crate::machines::{CLIENT_V4, Lab, Machine};
use crate::setup::{until_whole, without_kills};
use crate::standby::redis_line;

/// A further address of the client, which is not to reach the service.
const STRANGER: &str = "10.0.0.8";
/// As ufw does, but with the group's own ports open.
const CLOSE_INPUT: &str = "
iptables -A INPUT -i lo -j ACCEPT
iptables -A INPUT -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT
iptables -A INPUT -p tcp --dport 7160:7164 -j ACCEPT
iptables -P INPUT DROP";

/// Expects a refusal with this text, and runs the commands in it.
fn add_the_printed_rules(machine: &Machine, command: &str, change: &str) {
    let output = machine.run(command);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains(change), "{said}");

    machine.sh("! ls /etc/standby-runner/*.toml");
    machine.sh(said.split('`').nth(1).unwrap());
}

fn reaches(lab: &Lab, source: &str, machine: &Machine) -> bool {
    let connect = format!("socket.create_connection(('{}', 6379), 3, ('{source}', 0))", machine.ipv4());
    lab.client.run(&format!("python3 -c \"import socket; {connect}\"")).status.success()
}

#[tokio::test]
async fn a_project_keeps_its_clients_and_gets_no_others() {
    let lab = Lab::new(3).await;
    let [first, open, closed] = &lab.machines[..] else { unreachable!() };
    lab.on_each(&format!("{INSTALL_PROJECT}\ncd /srv/notes && sed -i '/^  beat:/,/beats:/d' compose.yml"));
    first.sh("docker save programs >/beats/image && cd /srv/notes && docker-compose up --detach");
    lab.on_each("docker load </beats/image");
    lab.client.sh(&format!("ip address add {STRANGER}/24 dev lan"));
    lab.client.until(&redis_line(&first.ipv4(), "ping")).await;

    let setup = "standby-runner setup --compose /srv/notes/compose.yml --address $HERE";
    first.sh("iptables -I DOCKER-USER -i eth0 -m ttl --ttl-lt 5 -j DROP");
    first.refuses(setup, 1, "depends on its condition `--ttl-lt 5`");
    first.refuses(&format!("{setup} --ignore-firewall"), 1, "add --yes");

    first.sh(&format!("iptables -R DOCKER-USER 1 -i eth0 ! -s {CLIENT_V4} -p tcp --dport 6379 -j DROP"));
    let setup = format!("{setup} --yes");
    add_the_printed_rules(first, &setup, "that the chain DOCKER-USER keeps out");
    let join = format!("{} --yes", without_kills(first, &setup));

    add_the_printed_rules(open, &join, "that the other machine keeps out");
    open.sh(&join);
    closed.sh(CLOSE_INPUT);
    add_the_printed_rules(closed, &join, "would be closed to clients on eth0");
    closed.sh(&join);

    until_whole(first).await;
    for machine in &lab.machines {
        assert!(reaches(&lab, CLIENT_V4, machine) && !reaches(&lab, STRANGER, machine), "{}", machine.ipv4());
    }
}
