//! Starts one run of the service, and follows it until its ports are known.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use managed_service::{Report, Started};
use service_needs::gaps::Gap;
use supervise::{Boottime, Io, Spec};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::unix::pipe;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::config::{Config, LOCK_VARIABLE};
use crate::privacy;
use crate::run::checks::used_files;
use crate::run::host::file_events::FileEvents;
use crate::run::host::processes::Processes;
use crate::run::host::readiness::Readiness;
use crate::run::state::board::Observations;
use crate::run::state::node::Node;
use crate::run::state::term::{Fence, Service, Term};
use crate::run::state::traffic::Traffic;

const LONGEST_REPORT: u64 = 1 << 20;
/// The runner kills a service that is too slow to stop, so that it knows. The guard does it this much later.
const GUARDS_DELAY: Duration = Duration::from_secs(1);

pub(super) fn environment(node: &Node, term: &Term) -> Vec<(String, String)> {
    vec![("STANDBY_ID".into(), node.config.id.to_string()), ("STANDBY_EPOCH".into(), term.epoch.to_string())]
}

/// Also returns the pipe with the reports of a driver.
pub(super) async fn start(
    node: &Arc<Node>,
    term: &Term,
    fence: &Fence,
) -> anyhow::Result<(Service, Option<pipe::Receiver>)> {
    let cgroup = node.installation.managed.cgroup();
    let attached = cgroup.as_ref().map(|cgroup| node.installation.entrances.attach(cgroup)).transpose();
    let attachments = attached.context("the service was not started, because it could not keep its port")?;

    let file_events = threads::blocking(FileEvents::watch).await;
    let spec = spec(node, term, fence)?;
    let deadline: Duration = *fence.deadline.borrow();
    let child = spec.spawn(Boottime::BOOT + deadline).await;
    let mut child = child.map_err(|error| anyhow!("the service did not start: {error}"))?;

    let reports = child.stdout();
    let service = Service {
        processes: cgroup.map_or(Processes::Below(child.guard_pid()), Processes::InCgroup),
        child,
        entrances: watch::Sender::default(),
        _attachments: attachments.unwrap_or_default(),
        traffic: Traffic::default(),
        refuses: false.into(),
        readiness: Readiness::default(),
        is_killed_on_request: false.into(),
        over: CancellationToken::new(),
    };
    used_files::follow(node.clone(), file_events, service.processes.clone(), service.over.clone());
    Ok((service, reports))
}

fn spec(node: &Node, term: &Term, fence: &Fence) -> anyhow::Result<Spec> {
    let launch = &node.installation.managed.launch;
    let mut spec = runner::service::spec(launch, LOCK_VARIABLE)
        .grace(node.run.timing.grace)
        .stop_grace(node.run.stop_grace.planned + GUARDS_DELAY)
        .without_ambient_capabilities()
        .kill_runner_if_stuck();
    for (key, value) in environment(node, term) {
        spec = spec.env(key, value);
    }

    // A working directory that was entered before the mount would still be the bare one below it.
    if let Some(directory) = std::env::current_dir().ok().filter(|own| node.layout().contains(own)) {
        spec = spec.directory(directory);
    }
    if launch.is_driver {
        spec = spec.stdout(Io::Pipe);
    } else {
        spec = confined(spec, &node.config);
    }
    if let Some(limit) = node.open_files {
        spec = spec.open_files(limit);
    }
    if let Some(will) = &term.will {
        spec = will.entrust(spec);
    }
    if let Some(lock) = &fence.lock {
        spec = spec.unlock_last(lock.try_clone()?);
    }
    Ok(spec)
}

/// A command gets its own user, and not the group's secret.
fn confined(mut spec: Spec, config: &Config) -> Spec {
    let user = config.user.as_ref();
    if let Some(secret) = config.secret_file.as_ref().and_then(|file| privacy::secret_to_hide(file, user)) {
        spec = spec.hide_file(secret);
    }
    if let Some(user) = user {
        spec = spec.user(user.clone());
    }
    spec
}

/// Opens the service's entrances once it has started. With a driver, it returns when that ends, with its reason.
pub(super) async fn follow(
    node: &Arc<Node>,
    service: &Service,
    reports: Option<pipe::Receiver>,
) -> anyhow::Result<Option<String>> {
    let Some(reports) = reports else {
        return open_entrances(node, service, Started::default()).await.map(|()| None);
    };

    let section = node.board.section();
    let mut gaps = BTreeSet::new();

    let mut lines = BufReader::new(reports.take(LONGEST_REPORT)).lines();
    while let Some(line) = lines.next_line().await? {
        lines.get_mut().get_mut().set_limit(LONGEST_REPORT);
        match serde_json::from_str(&line)? {
            Report::Started(started) => {
                gaps.extend(Gap::of_containers(&started));
                section.publish(Observations::of_gaps(gaps.iter().cloned()));
                open_entrances(node, service, started).await?;
            }
            Report::Requests(requests) => {
                requests.log_stops();
                service.readiness.follow(requests);
            }
            Report::Ended(reason) => return Ok(Some(reason)),
        }
    }
    Ok(None)
}

async fn open_entrances(node: &Arc<Node>, service: &Service, started: Started) -> anyhow::Result<()> {
    let opener = node.clone();
    let processes = service.processes.clone();
    let open = move || match opener.installation.entrances.open(&started, &processes) {
        // The driver reports again when it has restarted that container, or ends.
        Err(_) if started.is_outdated() => Ok(None),
        opened => opened.map(Some),
    };
    if let Some(entrances) = threads::blocking(open).await? {
        service.entrances.send_replace(Some(entrances.into()));
    }
    Ok(())
}
