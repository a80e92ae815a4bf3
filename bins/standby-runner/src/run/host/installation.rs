//! Takes the service over on this machine, at the runner's start.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::bail;
use daemon::Failure;
use managed_service::{Managed, Options, Plan, Service};
use runner::service::{Condition, InspectionRequests, Locate};
use service_needs::{Hazard, gaps};
use standby::Amendments;
use tokio::sync::watch;

use super::entrances::Entrances;
use super::mount_point;
use crate::config::{Config, RunConfig};
use crate::copy::{DATA, LocalCopy};
use crate::layout::Layout;
use crate::port::Port;
use crate::store::{COMMAND_TIMEOUT, Store};

/// The service, ready to be started here.
pub(crate) struct Installation {
    pub(crate) managed: Managed,
    pub(crate) entrances: Entrances,
    pub(crate) condition: watch::Receiver<Condition>,
    pub(crate) inspections: InspectionRequests,
    /// The layout in the settings, with its links resolved.
    own_layout: Layout,
    /// As `protect` has changed it.
    layout: watch::Sender<Arc<Layout>>,
    data: PathBuf,
}

impl Installation {
    pub(crate) fn layout(&self) -> Arc<Layout> {
        self.layout.borrow().clone()
    }

    /// The command lines with which the service's next run would start. Those in containers are not known.
    pub(crate) fn start_lines(&self, service: &Service) -> Vec<String> {
        match service {
            Service::Command(words) => vec![words.join(" ")],
            Service::Units(_) | Service::Compose(_) => self.condition.borrow().findings.starts.clone(),
        }
    }

    pub(crate) fn locator(&self) -> Locate {
        locator(self.layout.subscribe(), self.data.clone())
    }

    /// Looks which of the added directories the copy has now. It blocks.
    pub(crate) fn update_layout(&self, amendments: &Amendments) -> Arc<Layout> {
        let layout = Arc::new(self.own_layout.amended(amendments, &self.data));
        self.layout.send_replace(layout.clone());
        layout
    }
}

/// Checks all that the service needs of this machine, and only then stops and fences what is installed of it.
pub(crate) async fn take_over(
    config: &Config,
    run: &RunConfig,
    amendments: &Amendments,
) -> anyhow::Result<Installation> {
    let state_dir = config.state_dir()?.to_owned();
    let data = state_dir.join(DATA);

    let examined = threads::blocking({
        let (config, run, added, data) = (config.clone(), run.clone(), amendments.clone(), data.clone());
        move || examine(&config, &run, &run.layout.amended(&added, &data))
    });
    let Examined { plan, entrances, refusal } = examined.await?;
    if let Some(refusal) = refusal
        && !has_had_primary(config).await
    {
        bail!(Failure::configuration(refusal));
    }

    let installed = threads::blocking({
        let (layout, added, data) = (run.layout.clone(), amendments.clone(), data.clone());
        move || {
            let own_layout = mount_point::prepare(&layout, &state_dir)?;
            anyhow::Ok((plan.install()?, own_layout.amended(&added, &data), own_layout))
        }
    });
    let (managed, layout, own_layout) = installed.await?;

    let layout = watch::Sender::new(Arc::new(layout));
    let (condition, inspections) =
        runner::service::inspect(&managed, locator(layout.subscribe(), data.clone())).await;
    Ok(Installation { managed, entrances, condition, inspections, own_layout, layout, data })
}

/// What this machine would do with the service.
struct Examined {
    plan: Plan,
    entrances: Entrances,
    /// Why a new group must not begin like that.
    refusal: Option<String>,
}

/// `whole` also has the added directories.
fn examine(config: &Config, run: &RunConfig, whole: &Layout) -> anyhow::Result<Examined> {
    let state_dir = config.state_dir()?;
    let options = Options {
        owner: managed_service::STANDBY,
        id: config.id.as_str(),
        kept_ports: run.ports.iter().filter_map(Port::kept).collect(),
        changes_user: config.user.as_ref().is_some_and(|user| user.uid != 0),
        mirrored: whole.places(),
        copy: whole.has_directories().then(|| state_dir.join(DATA)),
    };

    // A dead mount comes first, since the compose file may lie below it.
    mount_point::clear_leftovers(whole, state_dir)?;
    let plan = Plan::new(&run.service, &options)?;
    let entrances = Entrances::prepare(&run.ports, run.client_address, &plan)?;

    // Units and projects were examined by `setup` or `init`, before those stopped them.
    let hazards = match run.service {
        Service::Command(_) => {
            plan.describe().map(|description| Hazard::of_service(&description)).unwrap_or_default()
        }
        Service::Units(_) | Service::Compose(_) => BTreeSet::new(),
    };
    let of_clients = entrances.hiding_cause.as_deref().filter(|_| !run.tuning.proxy_protocol);
    let refusal = run.declared.overrides.refusal(&hazards).or(of_clients.map(gaps::of_hidden_clients));
    Ok(Examined { plan, entrances, refusal })
}

/// An upgrade must not stop a service, nor keep a lost machine from being replaced. Such a group fails `status` instead.
async fn has_had_primary(config: &Config) -> bool {
    let stored = async { Store::new(config, COMMAND_TIMEOUT)?.read().await };
    match stored.await {
        Ok(Some(record)) => record.epoch > 0,
        _ => {
            let marks = config.state_dir().ok().and_then(|state_dir| LocalCopy::peek(state_dir).ok()?);
            marks.is_some_and(|marks| marks.group.is_some())
        }
    }
}

/// A standby has no mount, so it finds the service's files in its copy. A new one has only its own so far.
fn locator(layout: watch::Receiver<Arc<Layout>>, data: PathBuf) -> Locate {
    Arc::new(move |path: &Path| -> PathBuf {
        let in_copy = layout.borrow().in_copy(path).map(|in_copy| data.join(in_copy));
        in_copy.filter(|in_copy| in_copy.exists()).unwrap_or_else(|| path.to_owned())
    })
}
