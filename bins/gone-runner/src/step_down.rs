//! `step-down`: asks the holder to give its job to another host, and waits until it runs there.

mod running;

use std::io::Write;
use std::time::Duration;

use anyhow::{Context, bail};
use gone::lease::rules::{Standing, View};
use gone::lock::Id;
use gone::message::step_down::{StepDown, StepDownClient};
use gone::message::{Encryption, PublishedKey};
use terminal_text::printable;
use tokio::time::{Instant, sleep_until};

use self::running::{Holder, wait_for_job};
use crate::config::Config;
use crate::host::Host;
use crate::job;
use crate::last_run;

/// Interval between two requests to the holder, and between two reads of the lease.
const INTERVAL: Duration = Duration::from_millis(250);

/// Moves the job, unless `from` names another host than the holder's.
///
/// # Errors
/// When the job is not known to run elsewhere.
pub fn run(config: &Config, id: &Id, from: Option<&str>, to: &mut impl Write) -> anyhow::Result<()> {
    let report = job::with_store(config, move_job(config, id, from))?;
    writeln!(to, "{}", printable(&report)).context("writing to standard output")
}

async fn move_job(config: &Config, id: &Id, from: Option<&str>) -> anyhow::Result<String> {
    let lease = job::read_lease(config, id).await.map_err(job::unreadable)?;
    check_movable(id, &lease)?;

    match from {
        Some(from) => clear_host(config, id, lease, from).await,
        None => Ok(moved(id, &lease, &hand_over(config, id, &lease).await?)),
    }
}

/// Makes sure that the job runs on another host than `from`.
async fn clear_host(config: &Config, id: &Id, lease: View, from: &str) -> anyhow::Result<String> {
    let host = Host::find(from, config.timeout).await?;
    let mut first = Holder::connect(config, id, lease).await?;
    let must_move = is_on(config, &host, &mut first).await;
    if !must_move && !host.is_known() {
        bail!(
            "cannot tell whether {id} runs on '{from}', because that name does not resolve, and {} holds the job: \
             correct --from, or give the host's address",
            first.lease.address
        );
    }

    let mut last = if must_move {
        hand_over(config, id, &first.lease).await?
    } else {
        wait_for_job(config, id, None).await?
    };
    if is_on(config, &host, &mut last).await {
        bail!(
            "{id} now runs at {}, which is on {from} too: stop that runner, or repeat this command",
            last.lease.address
        );
    }

    if must_move {
        Ok(moved(id, &first.lease, &last))
    } else {
        Ok(format!("{id}: held by {}, not by {from}: nothing to move", last.lease.address))
    }
}

/// Has the holder of `lease` give it up, and returns the runner that runs the job from then on.
async fn hand_over(config: &Config, id: &Id, lease: &View) -> anyhow::Result<Holder> {
    ask_until_released(config, id, lease).await?;
    wait_for_job(config, id, Some(lease)).await
}

fn moved(id: &Id, former: &View, successor: &Holder) -> String {
    format!("{id}: moved from {} to {}", former.address, successor.lease.address)
}

fn check_movable(id: &Id, lease: &View) -> anyhow::Result<()> {
    let holder = &lease.address;
    match lease.standing {
        Standing::Held if holder.contains("://") => Ok(()),
        Standing::Held if last_run::is_of_once(lease) => {
            bail!(
                "{id} is a run of `once` on {holder}, which cannot be moved: let it finish, or stop it there"
            )
        }
        Standing::Held | Standing::Foreign => {
            bail!("the holder of {id} ({holder}) is not a `gone-runner run`: stop it to move the job")
        }
        Standing::Unknown => bail!("the store has no job {id}: `gone-runner list` shows those that it has"),
        Standing::Free | Standing::Quarantine => bail!("nobody holds {id}, so there is nothing to move"),
    }
}

/// Whether the holder is on `host`. Its address may not show that, for example behind NAT, so it is also asked for
/// the name of its host.
async fn is_on(config: &Config, host: &Host, holder: &mut Holder) -> bool {
    if host.has_endpoint(&holder.lease.address, config.timeout).await {
        return true;
    }

    holder.ask(config.timeout).await;
    host.has_runner(&holder.lease.address, holder.host_name())
}

/// How requests and inquiries name a lease.
fn naming(id: &Id, lease: &View) -> StepDown {
    StepDown { id: id.to_string(), token: lease.token, owner: lease.owner.clone() }
}

fn encryption_for(config: &Config, lease: &View) -> anyhow::Result<Encryption> {
    Ok(config.encryption().or_published(PublishedKey::in_owner(&lease.owner).as_ref())?)
}

/// Waits for as long as the holder responds, because a job may take its whole `--stop-grace` to stop.
async fn ask_until_released(config: &Config, id: &Id, lease: &View) -> anyhow::Result<()> {
    let request = naming(id, lease);
    let mut holder = StepDownClient::connect(&lease.address, &encryption_for(config, lease)?).await?;

    let mut deadline = Instant::now() + config.timeout;
    loop {
        let next_round = Instant::now() + INTERVAL;
        if holder.ask(&request, INTERVAL).await {
            deadline = Instant::now() + config.timeout;
        }

        let now = job::read_lease(config, id).await.map_err(job::unreadable)?;
        if now.token != lease.token || now.standing == Standing::Free {
            return Ok(());
        }
        if Instant::now() >= deadline {
            bail!(
                "the holder of {id} at {} did not respond within {:?}: check that this host reaches that address and \
                 has the same --key-file. A runner cannot step down while more than --max-pending-bytes of \
                 messages wait at it: restart it to move the job",
                lease.address,
                config.timeout
            );
        }
        sleep_until(next_round).await;
    }
}
