//! Mounts the files and runs the service, while this machine is the primary.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use daemon::forward::Forwarded;
use managed_service::Activity;
use mirror::Mount;
use standby::{Machine, Plan, Resignation};
use supervise::{Boottime, Status, Why};
use tokio::net::unix::pipe;
use tokio::time::{sleep, timeout};

use super::{floating, held_calls, listening, start, stop};
use crate::copy::DATA;
use crate::helper::Helper;
use crate::mount_name::mount_name;
use crate::mount_watchdog;
use crate::run::checks::{daemons, hang, old_programs, unprotected, visitors};
use crate::run::host::{bare, mount_point};
use crate::run::state::node::{Node, Topic};
use crate::run::state::starts::Ending;
use crate::run::state::term::{Fence, Service, Term};
use crate::run::timers;

/// Units and containers get at least this long to start, and more if `--check-start` is longer.
const START_TIMEOUT: Duration = Duration::from_secs(600);
/// A driver gets this long to report the request that has made a health check fail.
const REPORT_TIME: Duration = Duration::from_secs(1);
const LOOK_AT_MOUNT_EVERY: Duration = Duration::from_millis(100);
/// A shell or a driver exits with one of these when its program was killed.
const CODES_OF_SIGNALS: std::ops::RangeInclusive<i32> = 129..=192;

fn resigns(plan: &Plan) -> bool {
    plan.resign.is_some()
}

fn stops_service(plan: &Plan) -> bool {
    resigns(plan) || plan.pause
}

/// Why a run of the service has ended without being asked to.
enum Failure {
    /// With a code of its own.
    Exited(anyhow::Error),
    Killed(anyhow::Error),
    Unmounted(anyhow::Error),
    Other(anyhow::Error),
}

impl Failure {
    fn text(&self) -> String {
        let (Self::Exited(error) | Self::Killed(error) | Self::Unmounted(error) | Self::Other(error)) = self;
        format!("{error:#}")
    }

    fn ending(&self) -> Ending {
        match self {
            Self::Exited(_) => Ending::Exited,
            Self::Killed(_) | Self::Other(_) => Ending::Failed,
            Self::Unmounted(_) => Ending::Stopped,
        }
    }
}

/// Returns when the machine has resigned, the service is dead and the mount is gone.
pub(crate) async fn keep_running(node: &Arc<Node>, term: &Arc<Term>, fence: &Fence) {
    if node.unless(resigns, node.until(|plan| plan.mount)).await.is_none() {
        return;
    }
    let (watchdog, mount) = match mount(node, term).await {
        Ok((watchdog, mount)) => (watchdog, Arc::new(mount)),
        Err(error) => return node.fail(error),
    };

    term.mounted.get_or_init(|| Arc::downgrade(&mount));
    tokio::join!(run_until_resignation(node, term, &mount, fence), term.jobs.end_with_term(node));

    // What the service wrote as it stopped spares its successor a recovery, and this copy a refill.
    if node.plan().mount {
        let _ = timeout(node.run.timing.expiry, node.replicated(term)).await;
    }
    // The watchdog comes first, because it keeps the mount busy.
    threads::blocking(|| drop((watchdog, mount))).await;
}

async fn run_until_resignation(node: &Arc<Node>, term: &Term, mount: &Arc<Mount>, fence: &Fence) {
    while let Some(plan) = node.unless(resigns, node.until(|plan| plan.serve || plan.pause)).await {
        if !term.is_mounted() {
            // Nothing watches the mount between two runs.
            report(node, &Failure::Unmounted(until_unmounted(node, term).await));
        } else if plan.pause {
            sit_out_pause(node, term).await;
        } else if let Err(failure) = run_once(node, term, mount, fence).await {
            report(node, &failure);
        } else {
            let reason = "the service had not begun to work when it was stopped";
            node.starts.ended(Ending::Stopped, reason.to_owned(), &node.amendments());
        }
    }
}

async fn sit_out_pause(node: &Node, term: &Term) {
    tracing::info!("the service is paused, and its files stay mounted");
    node.solved(Topic::Service);
    *term.is_paused.lock() = true;

    tokio::select! {
        _ = node.until(|plan| resigns(plan) || !plan.pause) => {}
        error = until_unmounted(node, term) => report(node, &Failure::Unmounted(error)),
    }
    *term.is_paused.lock() = false;
}

fn report(node: &Node, failure: &Failure) {
    node.counters.service_failures.inc();
    node.problem(Topic::Service, failure.text());
    node.starts.ended(failure.ending(), failure.text(), &node.amendments());

    match failure {
        Failure::Exited(_) | Failure::Killed(_) => node.update(Machine::service_exited),
        Failure::Unmounted(_) | Failure::Other(_) => node.update(Machine::service_failed),
    }
}

async fn mount(node: &Arc<Node>, term: &Arc<Term>) -> anyhow::Result<(Option<Helper>, Mount)> {
    let name = mount_name(&node.record().context("the record is unknown")?);
    let on_call = held_calls::holder(node.clone(), term.clone());
    let node = node.clone();
    let term = term.clone();

    threads::blocking(move || {
        let layout = &*node.installation.update_layout(&node.amendments());
        // The start then fails too, and says why.
        if let Err(error) = node.installation.managed.create_volumes(&layout.places()) {
            tracing::warn!("cannot create the project's volumes: {error:#}");
        }

        let user = node.config.user.as_ref().filter(|_| !layout.has_directories());
        let mount = mount_point::mount(term.source.clone(), &layout.mount, &name, user, on_call)?;
        mount_point::show_directories(&mount, layout, &node.copy.path().join(DATA))?;
        term.mount.get_or_init(|| mount.watch());
        visitors::follow(node.clone(), &mount);
        if let Some(error) = term.mapped.get_or_init(|| mount.mapped_files()).unannounced_because() {
            tracing::info!(%error, "perf_event_open is not allowed, so the service's files are slower to open");
        }
        if let Some(error) = mount.watch().blind_because() {
            tracing::warn!(%error, "cannot watch for writes below the mount: raise the limits in fs.inotify");
        }

        let watchdog = mount_watchdog::start(&mount).inspect_err(|error| {
            tracing::warn!(%error, "cannot start the mount's watchdog: if this runner is killed and does not end, run `umount -f`");
        });
        Ok((watchdog.ok(), mount))
    })
    .await
}

/// Why the service would not get exactly the group's files. It blocks.
fn obstacle_in_files(node: &Node, mount: &Mount) -> Option<String> {
    let layout = &*node.installation.update_layout(&node.amendments());
    let data = node.copy.path().join(DATA);

    // A directory may have been added since the last run.
    let not_shown =
        || mount_point::show_directories(mount, layout, &data).err().map(|error| format!("{error:#}"));
    layout.mismatch(&data).or_else(not_shown).or_else(|| bare::obstacle(layout))
}

async fn run_once(node: &Arc<Node>, term: &Term, mount: &Arc<Mount>, fence: &Fence) -> Result<(), Failure> {
    let Some(_turn) = node.unless(stops_service, term.turn.lock()).await else { return Ok(()) };
    node.starts.begins(&node.amendments_in_force());

    let preparation = async {
        tokio::join!(listening::ports_are_free(node), timers::catch_up(node), floating::until_tried(node))
    };
    let Some((free, (), ())) = node.unless(stops_service, preparation).await else {
        return Ok(());
    };
    free.map_err(Failure::Other)?;

    // A page that the last run has lost is no reason to end this one.
    let _ = node.unless(stops_service, term.write_back()).await;
    mount.mapped_files().set_lost_pages(false);

    let inspector = node.clone();
    let mount = mount.clone();
    if let Some(obstacle) = threads::blocking(move || obstacle_in_files(&inspector, &mount)).await {
        return Err(Failure::Other(anyhow!("the service was not started, because {obstacle}")));
    }

    node.update(Machine::service_starts);
    *node.stop.lock() = None;
    let mut deadlines = fence.deadline.subscribe();
    let (service, reports) = start::start(node, term, fence).await.map_err(Failure::Other)?;
    let service = Arc::new(service);
    let _over_with_this_run = service.over.clone().drop_guard();
    tracing::info!(pid = service.child.pid(), "the service has started");
    let rearm = async {
        while deadlines.changed().await.is_ok() {
            // If the guard is gone, so is the service.
            let _ = service.child.rearm(Boottime::BOOT + *deadlines.borrow_and_update());
        }
    };
    let run = async {
        *term.service.lock() = Some(service.clone());
        let ended = node.unless(stops_service, until_failure(node, term, &service, reports)).await;
        *term.service.lock() = None;
        stop::stop(node, term, &service).await;
        ended.unwrap_or(Ok(()))
    };
    tokio::select! {
        ended = run => ended,
        () = rearm => Ok(()),
    }
}

async fn until_failure(
    node: &Arc<Node>,
    term: &Term,
    service: &Service,
    reports: Option<pipe::Receiver>,
) -> Result<(), Failure> {
    let mut is_turn_wanted = term.is_turn_wanted.subscribe();
    tokio::select! {
        _ = is_turn_wanted.wait_for(|is_wanted| *is_wanted) => Ok(()),
        ended = until_exit(node, service, reports) => ended,
        error = until_unhealthy(node, term, service) => Err(Failure::Other(error)),
        error = until_unmounted(node, term) => Err(Failure::Unmounted(error)),
        error = until_pages_are_lost(term, service) => Err(Failure::Killed(error)),
        never = watch_start(node, term, service) => match never {},
        never = listening::watch(node, service) => match never {},
        never = hang::watch(service, node.board.section()) => match never {},
        never = unprotected::watch(node, service) => match never {},
        never = daemons::watch(node, service) => match never {},
        never = old_programs::watch(service, node.board.section()) => match never {},
    }
}

async fn until_exit(
    node: &Arc<Node>,
    service: &Service,
    reports: Option<pipe::Receiver>,
) -> Result<(), Failure> {
    let reason = start::follow(node, service, reports).await.map_err(Failure::Other)?;
    let exit = service.child.wait().await;
    if exit.why == Why::DeadlineReached {
        node.update(|machine| machine.resign(Resignation::LeaseLost));
        return Ok(());
    }

    let error = match (reason, exit.succeeded(Duration::ZERO)) {
        (Some(reason), _) => anyhow!(reason),
        (None, Ok(())) => anyhow!("the service exited with code 0: it must stay in the foreground"),
        (None, Err(how)) => anyhow!("the service {how}: its output is in the runner's log"),
    };
    match exit.status {
        Status::Code(code) if !CODES_OF_SIGNALS.contains(&code) => Err(Failure::Exited(error)),
        _ => Err(Failure::Killed(error)),
    }
}

async fn until_unhealthy(node: &Node, term: &Term, service: &Service) -> anyhow::Error {
    let limit = node.health.borrow().start.max(START_TIMEOUT);
    if timeout(limit, service.until_started()).await.is_err() {
        return anyhow!(
            "the service has not started within {} s: find out why, or raise --check-start",
            limit.as_secs()
        );
    }

    // Each request begins the checks anew, with the time that a start gets.
    let mut requests = service.readiness.requests();
    loop {
        let activity = requests.borrow_and_update().activity;
        tokio::select! {
            biased;
            _ = requests.changed() => {}
            // Without enough standbys, the response to a check waits like any other. That is not the service's fault.
            _ = node.until(|plan| !plan.mount) => {
                node.until(|plan| plan.mount).await;
            }
            () = until_check_counts(node, term, service, activity) => {
                return anyhow!("the service failed its health check: the runner's log says how");
            }
        }
    }
}

/// Returns when the check has failed too often, unless the `activity` explains that.
async fn until_check_counts(node: &Node, term: &Term, service: &Service, activity: Activity) {
    if activity != Activity::Down {
        let environment = start::environment(node, term);
        let checked = |passes| service.readiness.checked(passes);
        runner::health::until_unhealthy(
            node.health.subscribe(),
            environment,
            node.config.user.clone(),
            checked,
        )
        .await;
    }
    if activity != Activity::Undisturbed {
        return std::future::pending().await;
    }

    // A unit may close its ports long before its process ends, which is when its driver would look.
    if matches!(node.run.service, managed_service::Service::Units(_)) {
        let _ = service.child.signal(managed_service::LOOK_NOW);
        sleep(REPORT_TIME).await;
    }
}

/// Tells the state machine when the service has begun to work.
async fn watch_start(node: &Node, term: &Term, service: &Service) -> Infallible {
    let readiness = &service.readiness;
    let looked = async {
        listening::until_listening(service).await;
        readiness.listens();
        std::future::pending().await
    };
    tokio::select! {
        () = looked => {}
        () = readiness.until_working() => {}
    }

    node.update(Machine::service_works);
    node.starts.works(term.epoch);
    node.solved(Topic::Service);
    std::future::pending().await
}

/// On a plain disk, the kernel would have killed the service with SIGBUS as it wrote.
async fn until_pages_are_lost(term: &Term, service: &Service) -> anyhow::Error {
    while !term.has_lost_pages() {
        sleep(LOOK_AT_MOUNT_EVERY).await;
    }
    let _ = service.child.kill();
    anyhow!(
        "the service was killed, because a write through a mapping could not be stored: check that the disks have room"
    )
}

/// Resigns when the mount is gone or bypassed, and says so.
async fn until_unmounted(node: &Node, term: &Term) -> anyhow::Error {
    while term.is_mounted() {
        sleep(LOOK_AT_MOUNT_EVERY).await;
    }
    node.update(|machine| machine.resign(Resignation::DiskFailed));

    let places: Vec<String> =
        node.layout().places().iter().map(|place| place.display().to_string()).collect();
    let mount = places.join(" or ");
    if let Some(foreign) = term.mount.get().and_then(|watch| watch.foreign_mount()) {
        anyhow!(
            "another file system was mounted at {}, where the service's writes would be in no copy: keep it unmounted, \
             and move the state directory if you need a larger disk",
            foreign.display()
        )
    } else if term.mount.get().is_some_and(|watch| watch.is_bypassed()) {
        anyhow!(
            "a process has written to the bare directory below {mount}, which is in no copy: stop that process"
        )
    } else {
        anyhow!("{mount} was unmounted under the service: stop the runner instead")
    }
}

pub(crate) async fn forward_signals(node: Arc<Node>, mut signals: Forwarded) {
    loop {
        let signal = signals.next().await;
        if let Some(service) = node.service() {
            let _ = service.child.signal(signal);
        }
    }
}
