//! gone-runner with units and with a compose project.

use testkit::beats::now;

use crate::faults::ALL;
use crate::machines::{Lab, STORE};
use crate::{INSTALL_PROJECT, INSTALL_UNITS};

const UNIT: &str = "gone-runner-job";

fn start(lab: &Lab, service: &str) {
    lab.on_each(&format!(
        "cat >/etc/job.toml <<END
id = 'job'
lock = '{STORE}'
expiry = '6s'
{service}
END
        gone-runner service install --name job --config /etc/job.toml"
    ));
    lab.start_runners(UNIT);
}

async fn survive_all_faults(lab: &Lab) {
    for fault in ALL {
        lab.until_store_is_whole().await;
        lab.survive(fault, UNIT).await;
    }
}

#[tokio::test]
async fn units_run_on_one_machine_through_all_faults() {
    let lab = Lab::with_store().await;
    lab.on_each(&format!("{INSTALL_UNITS}\nsystemctl start redis-server"));
    start(&lab, "unit = ['beat', 'redis-server.service']");

    for other in lab.others(lab.holder().await) {
        other.sh("systemctl start beat redis-server; ! pgrep redis-server");
    }
    survive_all_faults(&lab).await;
}

#[tokio::test]
async fn a_project_runs_on_one_machine_through_all_faults() {
    let lab = Lab::with_store().await;
    lab.on_each(INSTALL_PROJECT);
    start(&lab, "compose = '/srv/notes/compose.yml'");
    survive_all_faults(&lab).await;

    // The containers end with their engine, which then cannot even say so.
    let holder = lab.holder().await;
    let since = now();
    holder.sh("systemctl stop docker.socket docker");
    lab.next_run(since).await;
    lab.beats.assert_one_at_a_time();
}
