//! What the API shows: `/status`, `/primary` and the metrics.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use common::status::{Check, Outcome};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use tokio::sync::watch;

use super::state::node::Node;
use crate::commands::status::run_checks;
use crate::protocol::{Details, ServiceState, StandbyDetails};

const JUDGE_EVERY: Duration = Duration::from_secs(5);

/// The primary asks what `status` asks, so that an alert never disagrees with that command for long.
pub(super) async fn keep_judging(node: Arc<Node>, checks: watch::Sender<Vec<Check>>) {
    loop {
        node.until(|plan| plan.lead.is_some()).await;
        let judge = async {
            loop {
                tokio::time::sleep(JUDGE_EVERY).await;
                let Some(record) = node.record() else { continue };
                checks.send_replace(run_checks(&node.config, &node.keys, record).await);
            }
        };
        node.unless(|plan| plan.lead.is_none(), judge).await;
        checks.send_replace(Vec::new());
    }
}

impl runner::api::Routes for Node {
    fn status(&self) -> serde_json::Value {
        serde_json::json!(self.details())
    }

    fn probe(&self, path: &str) -> Option<bool> {
        (path == "/primary").then(|| self.plan().serve && self.service_runs())
    }
}

/// Returns where [`keep_judging`] puts its results.
pub(super) fn register(node: &Arc<Node>, metrics: &daemon::metrics::Metrics) -> watch::Sender<Vec<Check>> {
    let checks = watch::Sender::default();
    metrics.register(|registry| {
        let (registry, all) = (registry.sub_registry_with_prefix("standby_runner"), &node.counters);
        for (name, help, counter) in [
            ("terms", "Times this machine became the primary", &all.terms),
            (
                "service_failures",
                "Times the service exited, failed its check or did not start",
                &all.service_failures,
            ),
            ("refills", "Refills of a standby that this machine began", &all.refills),
            ("differences", "Comparisons in which a standby differed from the primary", &all.differences),
            ("connections", "Clients accepted", &all.connections),
            ("client_timeouts", "Connections reset after waiting for client-wait", &all.timeouts),
        ] {
            registry.register(name, help, counter.clone());
        }
        registry.register_collector(Box::new(Gauges { node: node.clone(), checks: checks.subscribe() }));
    });
    checks
}

struct Gauges {
    node: Arc<Node>,
    checks: watch::Receiver<Vec<Check>>,
}

impl fmt::Debug for Gauges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Gauges")
    }
}

impl Collector for Gauges {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let node = &self.node;
        let Details { report, service_runs, reaches_store, standbys, backups, .. } = node.details();
        let works = node.term().is_some_and(|term| term.service_state() == ServiceState::Working);
        let checks = self.checks.borrow().clone();
        let has_failed = |check: &Check| check.result == Outcome::Failed;
        let can_lose_machine = works && !checks.is_empty() && !checks.iter().any(has_failed);
        let count = |which: fn(&&StandbyDetails) -> bool| standbys.iter().filter(which).count() as u64;
        let lag = standbys.iter().filter_map(|standby| standby.lag).max().unwrap_or(0);
        for (name, help, value) in [
            ("primary", "Whether this machine is the primary.", report.leads.into()),
            ("service_running", "Whether the service runs here.", service_runs.into()),
            ("paused", "Whether an operator has paused the service.", node.plan().pause.into()),
            ("in_sync", "Whether this copy is in sync.", node.is_in_sync().into()),
            ("epoch", "The epoch of the last primary.", report.epoch),
            (
                "min_copies",
                "Machines that must have a change before a client sees it.",
                node.record().map_or(0, |record| record.min_copies as u64),
            ),
            ("store_reachable", "Whether the group's record can be read.", reaches_store.into()),
            ("disk_full", "Whether the disk of this copy is full.", (!report.local.has_room).into()),
            ("standbys_in_sync", "On the primary: standbys in sync.", count(|standby| standby.in_sync)),
            (
                "standbys_refilling",
                "On the primary: standbys being refilled.",
                count(|standby| standby.refill.is_some()),
            ),
            (
                "standbys_differing",
                "On the primary: standbys whose copy differs from the primary's.",
                count(|standby| standby.differs_at().is_some()),
            ),
            ("can_lose_machine", "On the primary: whether status exits with 0.", can_lose_machine.into()),
            ("lag_changes", "On the primary: changes that the slowest standby lacks.", lag),
        ] {
            ConstGauge::new(value.cast_signed()).encode(encoder.encode_descriptor(
                name,
                help,
                None,
                MetricType::Gauge,
            )?)?;
        }

        let help = "On the primary: the age of this backup's newest state; +Inf until it has one.";
        let mut family = encoder.encode_descriptor("backup_age_seconds", help, None, MetricType::Gauge)?;
        for backup in &backups {
            let labels = [("backup", as_label(&backup.name))];
            let age = backup.age_seconds.map_or(f64::INFINITY, |seconds| seconds as f64);
            ConstGauge::new(age).encode(family.encode_family(&labels)?)?;
        }

        let help = "On the primary: whether this backup is damaged or incomplete.";
        let mut family = encoder.encode_descriptor("backup_damaged", help, None, MetricType::Gauge)?;
        for backup in &backups {
            let labels = [("backup", as_label(&backup.name))];
            ConstGauge::new(i64::from(!backup.faults.is_empty())).encode(family.encode_family(&labels)?)?;
        }

        let help = "On the primary: whether this check of status has failed.";
        let mut family = encoder.encode_descriptor("check_failed", help, None, MetricType::Gauge)?;
        for check in &checks {
            let labels = [("check", check.code.as_str())];
            ConstGauge::new(i64::from(has_failed(check))).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}

/// The encoder writes a label's value as it is.
fn as_label(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}
