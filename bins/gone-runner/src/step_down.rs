//! `step-down`: asks the holder to give its job to another host, and waits until one has it.

use std::io::Write;
use std::time::Duration;

use anyhow::{Context, bail};
use gone::lease::rules::{Standing, View};
use gone::lock::Id;
use gone::message::step_down::{StepDown, StepDownClient};
use terminal_text::printable;
use tokio::time::{Instant, sleep, sleep_until};

use crate::config::Config;
use crate::job;
use crate::last_run;
use crate::run::step_down::pause;

/// Interval between two requests to the holder, and between two reads of the lease.
const INTERVAL: Duration = Duration::from_millis(250);

/// Moves the job, unless `from` names another host than the holder's.
///
/// # Errors
/// When the job has not moved.
pub fn run(config: &Config, id: &Id, from: Option<&str>, to: &mut impl Write) -> anyhow::Result<()> {
    let report = job::with_store(config, move_job(config, id, from))?;
    writeln!(to, "{}", printable(&report)).context("writing to standard output")
}

async fn move_job(config: &Config, id: &Id, from: Option<&str>) -> anyhow::Result<String> {
    let lease = job::read_lease(config, id).await.map_err(job::unreadable)?;
    check_movable(id, &lease)?;
    let holder = &lease.address;
    if let Some(from) = from.filter(|from| !is_at(holder, from)) {
        return Ok(format!("{id}: held by {holder}, not by {from}: nothing to move"));
    }

    ask_until_released(config, id, &lease).await?;

    match next_holder(config, id, &lease).await? {
        Some(next) if next.owner != lease.owner => {
            Ok(format!("{id}: moved from {holder} to {}", next.address))
        }
        Some(_) => {
            bail!("no other runner took {id}, so it runs on {holder} again: start a runner on another host")
        }
        None => bail!("{holder} has given up {id}, but no runner has taken it: check that one is running"),
    }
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

/// Whether `place` is this holder's endpoint, its `HOST:PORT`, or its host.
fn is_at(endpoint: &str, place: &str) -> bool {
    let address = endpoint.trim_start_matches("tcp://");
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    [endpoint, address, host, host.trim_matches(['[', ']'])]
        .iter()
        .any(|name| name.eq_ignore_ascii_case(place))
}

/// Waits for as long as the holder responds, because a job may take its whole `--stop-grace` to stop.
async fn ask_until_released(config: &Config, id: &Id, lease: &View) -> anyhow::Result<()> {
    let request = StepDown { id: id.to_string(), token: lease.token, owner: lease.owner.clone() };
    let mut holder = StepDownClient::connect(&lease.address, &config.encryption()).await?;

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
                 has the same --key-file. A runner of version 0.4.0 or older cannot step down, and neither can one \
                 whose job has stopped reading a full queue of messages: restart it to move the job",
                lease.address,
                config.timeout
            );
        }
        sleep_until(next_round).await;
    }
}

/// The next lease; `None` if not even the former holder has taken one after its pause.
async fn next_holder(config: &Config, id: &Id, former: &View) -> anyhow::Result<Option<View>> {
    let deadline = Instant::now() + pause(former.expiry) + config.timeout;
    while Instant::now() < deadline {
        let lease = job::read_lease(config, id).await.map_err(job::unreadable)?;
        if lease.token != former.token && matches!(lease.standing, Standing::Held | Standing::Foreign) {
            return Ok(Some(lease));
        }
        sleep(INTERVAL).await;
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::is_at;

    #[test]
    fn a_holder_is_named_by_its_host_with_or_without_the_port() {
        for place in ["10.0.0.7", "10.0.0.7:4000", "tcp://10.0.0.7:4000"] {
            assert!(is_at("tcp://10.0.0.7:4000", place), "{place}");
        }
        assert!(is_at("tcp://[::1]:4000", "::1") && is_at("tcp://web1:4000", "WEB1"));
        assert!(!is_at("tcp://10.0.0.70:4000", "10.0.0.7") && !is_at("tcp://10.0.0.7:4000", "10.0.0.7:400"));
    }
}
