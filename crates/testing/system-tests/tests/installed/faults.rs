//! What can happen to the machine on which a service runs. After each fault it runs again, and never twice at once.

use std::fs;
use std::time::Duration;

use testkit::beats::now;
use testkit::eventually;

use crate::machines::{Lab, Machine};

const FAILOVER: Duration = Duration::from_secs(120);
const MANAGERS: &str = "-x 'dockerd|containerd'";

#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    /// systemd then kills the guard too.
    RunnerKilled,
    GuardKilled,
    /// The Docker engine is frozen too, where there is one.
    RunnerFrozen,
    CutOff,
    PowerCut,
    Reboot,
}

pub(crate) const ALL: [Fault; 6] = [
    Fault::RunnerKilled,
    Fault::GuardKilled,
    Fault::RunnerFrozen,
    Fault::CutOff,
    Fault::PowerCut,
    Fault::Reboot,
];

impl Lab {
    /// A restarted runner would end what its predecessor has left, and so hide that nothing else did.
    pub(crate) fn start_runners(&self, unit: &str) {
        self.on_each(&format!(
            "mkdir -p /etc/systemd/system/{unit}.service.d
            printf '[Service]\\nRestart=no\\n' >/etc/systemd/system/{unit}.service.d/stay-down.conf
            systemctl daemon-reload && systemctl enable --now {unit}"
        ));
    }

    /// Waits until the service runs, and returns its machine.
    pub(crate) async fn holder(&self) -> &Machine {
        self.beats.after(now(), FAILOVER).await;
        let runs = |machine: &&Machine| machine.run("pgrep -f '^(/bin/)?sh /given/beat.sh'").status.success();
        eventually("a machine with the service", FAILOVER, async || self.machines.iter().find(runs)).await
    }

    /// Waits for a run of the service that has begun after this time.
    pub(crate) async fn next_run(&self, since: u64) {
        let has_begun = async || self.beats.lives().iter().any(|life| life.first > since).then_some(());
        eventually("another run of the service", FAILOVER, has_begun).await;
    }

    /// Does this to the service's machine, waits until the service runs again, and repairs the machine. `unit` is the
    /// runner's.
    pub(crate) async fn survive(&self, fault: Fault, unit: &str) {
        eprintln!("{fault:?}");
        let machine = self.holder().await;
        let runner = format!("$(systemctl show --property MainPID --value {unit})");
        let stubborn = self.given.write("stubborn", "");

        let since = now();
        match fault {
            Fault::RunnerKilled => drop(machine.sh(&format!("kill -KILL {runner}"))),
            Fault::GuardKilled => drop(machine.sh("pkill -KILL -x supervise-guard")),
            Fault::RunnerFrozen => {
                drop(machine.sh(&format!("kill -STOP {runner}; pkill -STOP {MANAGERS} || true")))
            }
            Fault::CutOff => self.set_connected(machine, false),
            Fault::PowerCut => self.cut_power(machine),
            Fault::Reboot => self.reboot(machine).await,
        }
        self.next_run(since).await;
        fs::remove_file(stubborn).unwrap();

        match fault {
            Fault::RunnerFrozen => {
                drop(machine.run(&format!("pkill -CONT {MANAGERS} || true; pkill -CONT -f 'runner run '")))
            }
            Fault::CutOff => self.set_connected(machine, true),
            Fault::PowerCut => self.boot(machine).await,
            Fault::RunnerKilled => {
                machine.until(&format!("journalctl -u {unit} | grep 'released the lease'")).await;
                machine.sh("! ls /dev/shm | grep muster-will");
            }
            Fault::GuardKilled | Fault::Reboot => {}
        }
        machine.until(&format!("systemctl start {unit}")).await;
        self.beats.assert_one_at_a_time();
    }

    /// Waits until the store could lose a member.
    pub(crate) async fn until_store_is_whole(&self) {
        self.client
            .until("for n in 1 2 3; do busybox wget -qO- 10.0.0.$n:2379/health | grep true; done")
            .await;
    }
}
