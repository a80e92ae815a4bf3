//! Takes the service over on this machine, at the runner's start.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use managed_service::{Managed, Options, Plan};
use runner::service::{Condition, InspectionRequests, Locate};
use standby::Amendments;
use tokio::sync::watch;

use super::entrances::Entrances;
use super::mount_point;
use crate::config::{Config, RunConfig};
use crate::copy::DATA;
use crate::layout::Layout;
use crate::port::Port;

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
    let data = config.state_dir()?.join(DATA);
    let own_config = config.clone();
    let own_run = run.clone();
    let own_data = data.clone();
    let added = amendments.clone();

    let installed = threads::blocking(move || {
        let whole = own_run.layout.amended(&added, &own_data);
        let (managed, entrances, own_layout) = check_and_install(&own_config, &own_run, &whole)?;
        anyhow::Ok((managed, entrances, own_layout.amended(&added, &own_data), own_layout))
    });
    let (managed, entrances, layout, own_layout) = installed.await?;

    let layout = watch::Sender::new(Arc::new(layout));
    let (condition, inspections) =
        runner::service::inspect(&managed, locator(layout.subscribe(), data.clone())).await;
    Ok(Installation { managed, entrances, condition, inspections, own_layout, layout, data })
}

/// `whole` also has the added directories.
fn check_and_install(
    config: &Config,
    run: &RunConfig,
    whole: &Layout,
) -> anyhow::Result<(Managed, Entrances, Layout)> {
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
    let layout = mount_point::prepare(&run.layout, state_dir)?;
    Ok((plan.install()?, entrances, layout))
}

/// A standby has no mount, so it finds the service's files in its copy. A new one has only its own so far.
fn locator(layout: watch::Receiver<Arc<Layout>>, data: PathBuf) -> Locate {
    Arc::new(move |path: &Path| -> PathBuf {
        let in_copy = layout.borrow().in_copy(path).map(|in_copy| data.join(in_copy));
        in_copy.filter(|in_copy| in_copy.exists()).unwrap_or_else(|| path.to_owned())
    })
}
