//! Takes the service over on this machine, at the runner's start.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use managed_service::{Managed, Options, Plan};
use runner::service::{Condition, Locate};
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
}

/// Checks all that the service needs of this machine, and only then stops and fences what is installed of it. Also
/// returns the layout with its links resolved.
pub(crate) async fn take_over(config: &Config, run: &RunConfig) -> anyhow::Result<(Installation, Layout)> {
    let (own_config, own_run) = (config.clone(), run.clone());
    let (managed, entrances, layout) =
        threads::blocking(move || check_and_install(&own_config, &own_run)).await?;

    let condition = runner::service::inspect(&managed, locator(&layout, config.state_dir()?)).await;
    Ok((Installation { managed, entrances, condition }, layout))
}

fn check_and_install(config: &Config, run: &RunConfig) -> anyhow::Result<(Managed, Entrances, Layout)> {
    let state_dir = config.state_dir()?;
    let options = Options {
        owner: managed_service::STANDBY,
        id: config.id.as_str(),
        kept_ports: run.ports.iter().filter_map(Port::kept).collect(),
        changes_user: config.user.as_ref().is_some_and(|user| user.uid != 0),
        mirrored: run.layout.places(),
    };

    // A dead mount comes first, since the compose file may lie below it.
    mount_point::clear_leftovers(&run.layout, state_dir)?;
    let plan = Plan::new(&run.service, &options)?;
    let entrances = Entrances::prepare(&run.ports, run.client_address, &plan)?;
    let layout = mount_point::prepare(&run.layout, state_dir)?;
    Ok((plan.install()?, entrances, layout))
}

/// A standby has no mount, so it finds the service's files in its copy. A new one has only its own so far.
fn locator(layout: &Layout, state_dir: &Path) -> Locate {
    let layout = layout.clone();
    let data = state_dir.join(DATA);

    Arc::new(move |path: &Path| -> PathBuf {
        let in_copy = layout.in_copy(path).map(|in_copy| data.join(in_copy));
        in_copy.filter(|in_copy| in_copy.exists()).unwrap_or_else(|| path.to_owned())
    })
}
