//! Tests the alerts in `deploy/prometheus` with `promtool test rules`.

use std::process::Command;

use system_tests::root;
use testkit::TempDir;

/// Input series, one sample a minute, and the alerts that they must raise.
const TESTS: &str = r#"
evaluation_interval: 1m
tests:
  - name: all runners of a job are dead
    interval: 1m
    input_series:
      - {series: 'up{job="gone-runner-mailer", instance="a:7140"}', values: 0+0x9}
    alert_rule_test:
      - alertname: MusterDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: page, job: gone-runner-mailer, instance: "a:7140"}
            exp_annotations: {summary: "gone-runner-mailer at a:7140 does not respond"}
  - name: a schedule runs every minute, and has begun to fail on its holder
    interval: 1m
    input_series:
      - {series: 'gone_runner_child_starts_total{job="gone-runner", instance="a:7140"}', values: 0+1x15}
      - {series: 'gone_runner_success_due_timestamp_seconds{job="gone-runner", instance="a:7140"}', values: 120+60x8 540+0x6}
      - {series: 'gone_runner_success_due_timestamp_seconds{job="gone-runner", instance="b:7140"}', values: 0+0x15}
    alert_rule_test:
      - {alertname: GoneRunnerCommandEnds, eval_time: 15m}
      - {alertname: GoneRunnerScheduleLacksSuccess, eval_time: 8m}
      - alertname: GoneRunnerScheduleLacksSuccess
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: ticket, job: gone-runner, instance: "a:7140"}
            exp_annotations: {summary: "a scheduled run of gone-runner has failed, was left out, or has not ended before the next was due"}
  - name: a node is down, and another one is in maintenance
    interval: 1m
    input_series:
      - {series: 'spawn_proxy_node_up{node="n1:80"}', values: 0+0x40}
      - {series: 'spawn_proxy_node_maintenance{node="n1:80"}', values: 0+0x40}
      - {series: 'spawn_proxy_node_up{node="n2:80"}', values: 0+0x40}
      - {series: 'spawn_proxy_node_maintenance{node="n2:80"}', values: 1+0x40}
    alert_rule_test:
      - alertname: SpawnProxyNodeDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: page, node: "n1:80"}
            exp_annotations: {summary: "n1:80 is unhealthy or missing from the list, and gets no reads: see spawn-proxy status"}
      - alertname: SpawnProxyNodeDownInMaintenance
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: ticket, node: "n2:80"}
            exp_annotations: {summary: "n2:80 is in maintenance and does not respond"}
  - name: one service puts times into its answers, and another has a node that differs
    interval: 1m
    input_series:
      - {series: 'spawn_proxy_divergences_total{instance="a:7118"}', values: 0+100x9}
      - {series: 'spawn_proxy_conflicts_total{instance="a:7118"}', values: 0+0x9}
      - {series: 'spawn_proxy_conflicts_total{instance="b:7118"}', values: 0 0 1+0x7}
    alert_rule_test:
      - alertname: SpawnProxyDivergence
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: ticket, instance: "b:7118"}
            exp_annotations: {summary: "nodes responded differently to the same write: see /divergences"}
  - name: the proxies of one log have a leader, and those of another have none
    interval: 1m
    input_series:
      - {series: 'spawn_proxy_queue_held{instance="a:7118", node="n1:80"}', values: 0+0x9}
      - {series: 'spawn_proxy_queue_held{instance="b:7118", node="n1:80"}', values: 1+0x9}
      - {series: 'spawn_proxy_queue_held{instance="c:7118", node="n2:80"}', values: 0+0x9}
      - {series: 'spawn_proxy_queue_held{instance="d:7118", node="n2:80"}', values: 0+0x9}
    alert_rule_test:
      - alertname: SpawnProxyNoLeader
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: page, node: "n2:80"}
            exp_annotations: {summary: "no proxy leads, so n2:80 gets no writes: /readyz says why"}
  - name: the nodes of one proxy are dead and in maintenance or deleted, and another one has a good node
    interval: 1m
    input_series:
      - {series: 'up{job="spawn-proxy", instance="a:7118"}', values: 1+0x9}
      - {series: 'spawn_proxy_node_up{job="spawn-proxy", instance="a:7118", node="n1:80"}', values: 0+0x9}
      - {series: 'spawn_proxy_node_maintenance{job="spawn-proxy", instance="a:7118", node="n1:80"}', values: 1+0x9}
      - {series: 'up{job="spawn-proxy", instance="b:7118"}', values: 1+0x9}
      - {series: 'up{job="spawn-proxy", instance="c:7118"}', values: 1+0x9}
      - {series: 'spawn_proxy_node_up{job="spawn-proxy", instance="c:7118", node="n1:80"}', values: 0+0x9}
      - {series: 'spawn_proxy_node_up{job="spawn-proxy", instance="c:7118", node="n2:80"}', values: 1+0x9}
      - {series: 'spawn_proxy_node_maintenance{job="spawn-proxy", instance="c:7118", node="n1:80"}', values: 1+0x9}
      - {series: 'spawn_proxy_node_maintenance{job="spawn-proxy", instance="c:7118", node="n2:80"}', values: 0+0x9}
    alert_rule_test:
      - alertname: SpawnProxyNoNodes
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: page, job: spawn-proxy, instance: "a:7118"}
            exp_annotations: {summary: "a:7118 has no healthy node for reads"}
          - exp_labels: {severity: page, job: spawn-proxy, instance: "b:7118"}
            exp_annotations: {summary: "b:7118 has no healthy node for reads"}
  - name: primaries have two standbys, one and none, and a standby counts none
    interval: 1m
    input_series:
      - {series: 'standby_runner_primary{job="wiki", instance="a"}', values: 1+0x40}
      - {series: 'standby_runner_standbys_in_sync{job="wiki", instance="a"}', values: 2+0x40}
      - {series: 'standby_runner_min_copies{job="wiki", instance="a"}', values: 2+0x40}
      - {series: 'standby_runner_primary{job="wiki", instance="b"}', values: 0+0x40}
      - {series: 'standby_runner_standbys_in_sync{job="wiki", instance="b"}', values: 0+0x40}
      - {series: 'standby_runner_min_copies{job="wiki", instance="b"}', values: 2+0x40}
      - {series: 'standby_runner_primary{job="git", instance="c"}', values: 1+0x40}
      - {series: 'standby_runner_standbys_in_sync{job="git", instance="c"}', values: 1+0x40}
      - {series: 'standby_runner_min_copies{job="git", instance="c"}', values: 2+0x40}
      - {series: 'standby_runner_primary{job="mail", instance="d"}', values: 1+0x40}
      - {series: 'standby_runner_standbys_in_sync{job="mail", instance="d"}', values: 0+0x40}
      - {series: 'standby_runner_min_copies{job="mail", instance="d"}', values: 2+0x40}
    alert_rule_test:
      - alertname: StandbyTooFewCopies
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: page, job: mail, instance: d}
            exp_annotations: {summary: "d has too few standbys, so its clients get no responses"}
      - alertname: StandbyNoSpareCopy
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: ticket, job: git, instance: c}
            exp_annotations: {summary: "git cannot lose another machine"}
  - name: a server that is alone has one backup that is current, and one that is not
    interval: 1m
    input_series:
      - {series: 'standby_runner_primary{job="wiki", instance="a"}', values: 1+0x40}
      - {series: 'standby_runner_standbys_in_sync{job="wiki", instance="a"}', values: 0+0x40}
      - {series: 'standby_runner_min_copies{job="wiki", instance="a"}', values: 1+0x40}
      - {series: 'standby_runner_check_failed{job="wiki", instance="a", check="spare_copy"}', values: 0+0x40}
      - {series: 'standby_runner_backup_age_seconds{job="wiki", instance="a", backup="near:/b"}', values: 1+0x40}
      - {series: 'standby_runner_backup_age_seconds{job="wiki", instance="a", backup="far:/b"}', values: 0+60x40}
      - {series: 'standby_runner_backup_damaged{job="wiki", instance="a", backup="near:/b"}', values: 1+0x40}
      - {series: 'standby_runner_backup_damaged{job="wiki", instance="a", backup="far:/b"}', values: 0+0x40}
    alert_rule_test:
      - alertname: StandbyBackupDamaged
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: ticket, job: wiki, instance: a, backup: "near:/b"}
            exp_annotations: {summary: "the backup near:/b of wiki is damaged or incomplete: standby-runner status says how"}
      - alertname: StandbyNoSpareCopy
        eval_time: 35m
        exp_alerts: []
      - alertname: StandbyBackupOld
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: ticket, job: wiki, instance: a, backup: "far:/b"}
            exp_annotations: {summary: "the backup far:/b of wiki is not current: standby-runner status says why"}
  - name: one group is well, one is paused, and one has a standby that could not take over
    interval: 1m
    input_series:
      - {series: 'standby_runner_primary{job="wiki", instance="a"}', values: 1+0x40}
      - {series: 'standby_runner_paused{job="wiki", instance="a"}', values: 0+0x40}
      - {series: 'standby_runner_can_lose_machine{job="wiki", instance="a"}', values: 1+0x40}
      - {series: 'standby_runner_primary{job="wiki", instance="b"}', values: 0+0x40}
      - {series: 'standby_runner_paused{job="wiki", instance="b"}', values: 0+0x40}
      - {series: 'standby_runner_can_lose_machine{job="wiki", instance="b"}', values: 0+0x40}
      - {series: 'standby_runner_primary{job="git", instance="c"}', values: 1+0x40}
      - {series: 'standby_runner_paused{job="git", instance="c"}', values: 1+0x40}
      - {series: 'standby_runner_can_lose_machine{job="git", instance="c"}', values: 0+0x40}
      - {series: 'standby_runner_service_running{job="git", instance="c"}', values: 0+0x40}
      - {series: 'standby_runner_primary{job="mail", instance="d"}', values: 1+0x40}
      - {series: 'standby_runner_paused{job="mail", instance="d"}', values: 0+0x40}
      - {series: 'standby_runner_can_lose_machine{job="mail", instance="d"}', values: 0+0x40}
      - {series: 'standby_runner_check_failed{job="wiki", check="writes_mirrored"}', values: 0+0x40}
      - {series: 'standby_runner_check_failed{job="git", check="not_paused"}', values: 1+0x40}
      - {series: 'standby_runner_check_failed{job="mail", check="writes_mirrored"}', values: 1+0x40}
      - {series: 'standby_runner_check_failed{job="mail", check="service_reads"}', values: 1+0x40}
    alert_rule_test:
      - alertname: StandbyUnprotected
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: ticket, job: mail, check: writes_mirrored}
            exp_annotations: {summary: "mail fails the check writes_mirrored: standby-runner status names the command that fixes it"}
      - alertname: StandbyServiceHangs
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: page, job: mail, check: service_reads}
            exp_annotations: {summary: "the service of mail does not read its clients' requests"}
      - alertname: StandbyNoService
        eval_time: 35m
        exp_alerts: []
      - alertname: StandbyStillPaused
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: page, job: git}
            exp_annotations: {summary: "the service of git is still paused: standby-runner resume starts it"}
      - alertname: StandbyCannotLoseMachine
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: ticket, job: mail, instance: d}
            exp_annotations: {summary: "mail might not survive the loss of a machine: standby-runner status says why"}
  - name: one group of standby-runners is well, and another has every fault
    interval: 1m
    input_series:
      - {series: 'standby_runner_service_running{job="wiki", instance="b"}', values: 0+0x40}
      - {series: 'standby_runner_service_running{job="wiki", instance="a"}', values: 1+0x40}
      - {series: 'standby_runner_service_running{job="git", instance="c"}', values: 0+0x40}
      - {series: 'standby_runner_in_sync{job="wiki", instance="a"}', values: 1+0x40}
      - {series: 'standby_runner_in_sync{job="git", instance="c"}', values: 0+0x40}
      - {series: 'standby_runner_store_reachable{job="wiki", instance="a"}', values: 1+0x40}
      - {series: 'standby_runner_store_reachable{job="git", instance="c"}', values: 0+0x40}
      - {series: 'standby_runner_disk_full{job="wiki", instance="a"}', values: 0+0x40}
      - {series: 'standby_runner_disk_full{job="git", instance="c"}', values: 1+0x40}
      - {series: 'standby_runner_differences_total{job="wiki", instance="a"}', values: 1+0x40}
      - {series: 'standby_runner_differences_total{job="git", instance="c"}', values: 0 1+0x39}
      - {series: 'standby_runner_service_failures_total{job="wiki", instance="a"}', values: 5+0x40}
      - {series: 'standby_runner_service_failures_total{job="git", instance="c"}', values: 0+1x40}
    alert_rule_test:
      - alertname: StandbyNoService
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: page, job: git}
            exp_annotations: {summary: "no machine runs the service of git: standby-runner status says why"}
      - alertname: StandbyOutOfSync
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: ticket, job: git, instance: c}
            exp_annotations: {summary: "the copy at c is not in sync"}
      - alertname: StandbyStoreAway
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: page, job: git, instance: c}
            exp_annotations: {summary: "c cannot reach its store, so it cannot lead"}
      - alertname: StandbyDiskFull
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: page, job: git, instance: c}
            exp_annotations: {summary: "the disk of c is full"}
      - alertname: StandbyCopyDiffered
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: ticket, job: git, instance: c}
            exp_annotations: {summary: "a standby of c had files that differed: the log names them"}
      - alertname: StandbyServiceFails
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: ticket, job: git}
            exp_annotations: {summary: "the service of git keeps exiting or failing its check"}
"#;

#[test]
fn alerts_are_raised_when_they_should_be() {
    let folder = TempDir::new();
    let rules = root().join("deploy/prometheus/rules.yml");
    let tests = folder.write("tests.yml", format!("rule_files: ['{}']{TESTS}", rules.display()));
    let output = Command::new("promtool").args(["test", "rules"]).arg(tests).output();
    let output = output.expect("promtool (Debian: prometheus), which scripts/test --all installs");
    let said = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&said));
}
