//! An administrator changes the primary at random, and by mistake a standby, and does what `status` advises. Whenever
//! that exits with 0, a drill must pass, each change must be in force on each machine, and each must serve a client.

mod changes;

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use testkit::Rng;
use tokio::time::sleep;

use crate::machines::{Lab, Machine, printed};
use crate::setup::{until_whole, without_kills};

const MOST_CHANGES_IN_A_ROUND: u64 = 6;
/// Counts the looks at a `status` that only says to wait, too.
const MOST_STEPS: usize = 40;
/// The runner looks at the service's sockets only every 15 s.
const TIME_TO_NOTICE: Duration = Duration::from_secs(17);
const PAUSE: Duration = Duration::from_secs(2);
/// The story has no faults, and in half an hour a busy host may stall for longer than the usual lease.
const LENGTHEN_LEASE: &str = "mkdir /etc/systemd/system/standby-runner@.service.d
printf '[Service]\\nEnvironment=STANDBY_RUNNER_EXPIRY=20s\\n' >/etc/systemd/system/standby-runner@.service.d/lease.conf";

struct Administrator<'a> {
    lab: &'a Lab,
    rng: Rng,
    pending: Vec<changes::Kind>,
    /// By the subject of their change.
    probes: BTreeMap<String, String>,
    /// The commands that have changed a mirrored directory of a standby, and have yet to be repeated on the primary.
    misplaced: Vec<String>,
    changes_made: u64,
}

#[tokio::test]
async fn whenever_status_passes_each_machine_runs_the_service_with_all_changes() {
    let lab = Lab::with_more(3, "muster/website-test", include_str!("../website.Dockerfile")).await;
    let [first, second, third] = &lab.machines[..] else { unreachable!() };
    first.sh(changes::OFFER_PACKAGES);
    lab.on_each(LENGTHEN_LEASE);
    lab.on_each(changes::PREPARE_EACH);

    let join = without_kills(first, "standby-runner setup --unit nginx --address $HERE --yes");
    for machine in [second, third] {
        machine.sh(&format!("{join} --yes"));
    }
    until_whole(first).await;

    let mut rng = Rng::from_env();
    let pending = changes::in_random_order(&mut rng);
    let mut administrator = Administrator {
        lab: &lab,
        rng,
        pending,
        probes: BTreeMap::new(),
        misplaced: Vec::new(),
        changes_made: 0,
    };
    while !administrator.pending.is_empty() {
        administrator.make_changes().await;
        administrator.perhaps_move_too_early().await;
        administrator.follow_advice().await;
        administrator.prove_it().await;
    }
}

impl<'a> Administrator<'a> {
    fn status(&self) -> Value {
        serde_json::from_slice(&self.lab.machines[0].run("standby-runner status --json").stdout).unwrap()
    }

    fn primary(&self) -> &'a Machine {
        self.first_named_in(self.status()["primary"].as_str().unwrap())
    }

    fn first_named_in(&self, text: &str) -> &'a Machine {
        let places =
            self.lab.machines.iter().filter_map(|machine| Some((text.find(&machine.ipv4())?, machine)));
        places.min_by_key(|(place, _)| *place).unwrap().1
    }

    async fn make_changes(&mut self) {
        let primary = self.primary();
        for _ in 0..=self.rng.within(0..MOST_CHANGES_IN_A_ROUND) {
            let Some(kind) = self.pending.pop() else { break };
            self.changes_made += 1;
            let change = kind(self.changes_made);
            let machine =
                if change.is_misplaced { *self.rng.pick(&self.lab.others(primary)) } else { primary };
            eprintln!("change {} on {}: {}", self.changes_made, machine.ipv4(), change.subject);

            machine.sh(&change.commands);
            if !change.is_misplaced {
                primary.until(&change.probe).await;
            } else if change.commands.contains("/etc/nginx/locations") {
                self.misplaced.push(change.commands);
            }
            self.probes.insert(change.subject, change.probe);
        }

        sleep(TIME_TO_NOTICE).await;
        assert_eq!(self.primary().ipv4(), primary.ipv4(), "a change has caused a failover");
    }

    /// The service may fail on the others and come back, or run there without the changes.
    async fn perhaps_move_too_early(&mut self) {
        if self.rng.percent(30) {
            let output = self.primary().run("standby-runner switchover");
            eprintln!("an early switchover: {}", printed(&output));
            sleep(TIME_TO_NOTICE).await;
        }
    }

    async fn follow_advice(&mut self) {
        for _ in 0..MOST_STEPS {
            let status = self.status();
            let advice = status["advice"].as_str().unwrap();
            eprintln!("status: {advice}");

            // One administrator heeds a warning, and another does not.
            let command = system_tests::code(advice).find(|command| !command.starts_with("journalctl"));
            if status["can_lose_machine"] == true && (command.is_none() || self.rng.percent(50)) {
                return;
            }
            if let Some(command) = command {
                self.obey(command, advice);
            } else if advice.contains("accept all that arrives on the interface lo") {
                self.first_named_in(advice).sh("iptables --insert INPUT --in-interface lo --jump ACCEPT");
            }
            sleep(PAUSE).await;
        }
        panic!("the advice of status does not lead to an end");
    }

    /// Only the next `status` says whether it has helped.
    fn obey(&mut self, command: &str, advice: &str) {
        let anywhere = self.rng.pick(&self.lab.machines);
        let (machine, line) = match command.split(' ').collect::<Vec<_>>()[..] {
            ["apt-get", ..] => (
                self.first_named_in(advice),
                format!("apt-get update >/dev/null; {command} --yes >/dev/null"),
            ),
            // This advice is the only one that has no command but `ignore`.
            ["standby-runner", "ignore", "/etc/hosts"] => {
                let name = advice.split_once("gives ").unwrap().1.split(' ').next().unwrap();
                let lacking = self.first_named_in(advice.split_once(", but ").unwrap().1);
                (lacking, format!("echo '127.0.0.1 {name}' >>/etc/hosts"))
            }
            ["standby-runner", "ignore", "closed:80"] => (
                self.first_named_in(advice),
                "iptables --insert INPUT --protocol tcp --dport 80 --jump ACCEPT".to_owned(),
            ),
            ["standby-runner", "ignore", path] if advice.contains("was changed on the standby") => {
                match self.misplaced.pop() {
                    Some(commands) => (self.primary(), commands),
                    None => (self.first_named_in(advice), undoing(path, advice)),
                }
            }
            ["standby-runner", "protect", ..] if self.rng.percent(70) => {
                (anywhere, "standby-runner protect --yes".to_owned())
            }
            ["standby-runner", "protect", ..] => (anywhere, format!("{command} --yes")),
            ["standby-runner", "drill" | "pause" | "resume" | "switchover", ..] => {
                (anywhere, command.to_owned())
            }
            _ => panic!("this is no way to keep a change: {advice}"),
        };
        eprintln!("on {}, `{line}`: {}", machine.ipv4(), printed(&machine.run(&line)));
    }

    /// Ends on any machine, which gets the next changes.
    async fn prove_it(&mut self) {
        let primary = self.primary();
        eprintln!("{}", primary.sh("standby-runner drill"));

        let mut route = self.lab.others(primary);
        route.push(primary);
        route.extend(self.rng.percent(60).then(|| route[0]));
        for machine in route {
            machine.until("standby-runner switchover --to $HERE:7160").await;
            for entrance in &self.lab.machines {
                self.lab
                    .client
                    .sh(&format!("timeout 20 busybox wget -q -O /dev/null http://{}/", entrance.ipv4()));
            }
            for (subject, probe) in &self.probes {
                let output = machine.run(probe);
                assert!(
                    output.status.success(),
                    "{subject} is not in force on {}: `{probe}`: {}",
                    machine.ipv4(),
                    printed(&output)
                );
            }
        }
        self.follow_advice().await;
    }
}

/// For what a job has written on a standby before it was adopted.
fn undoing(path: &str, advice: &str) -> String {
    match advice.split_once("version, which is ") {
        Some((_, rest)) => {
            let model = rest.split(' ').next().unwrap();
            format!("if test -e {model}; then cp {model} {path}; else rm {path}; fi")
        }
        None => format!("rm {path}"),
    }
}
