//! Waits until a holder's job really runs. A lease alone does not show that: its holder may be dead, or unable to
//! start the command.

use std::time::Duration;

use anyhow::{anyhow, bail};
use gone::lease::rules::{Standing, View};
use gone::lock::Id;
use gone::message::inquiry::{InquiryClient, JobReport, JobState};
use tokio::time::{Instant, sleep_until};

use super::{INTERVAL, naming};
use crate::config::Config;
use crate::job;
use crate::run::step_down::pause;

/// A job counts as running once it has lasted this long. Most commands that cannot work on a host exit sooner.
const MIN_AGE: Duration = Duration::from_secs(2);
/// How long a job may take to become ready, unless `--timeout` is longer.
const LONGEST_START: Duration = Duration::from_secs(300);

/// The holder of one lease.
pub(super) struct Holder {
    pub(super) lease: View,
    /// `None` for a node of go-one or a run of `once`, which cannot be asked.
    client: Option<InquiryClient>,
    first_seen: Instant,
    last_report: Option<JobReport>,
}

impl Holder {
    pub(super) async fn connect(config: &Config, id: &Id, lease: View) -> anyhow::Result<Self> {
        let client = if lease.standing == Standing::Held && lease.address.contains("://") {
            Some(
                InquiryClient::connect(
                    &lease.address,
                    &super::encryption_for(config, &lease)?,
                    naming(id, &lease),
                )
                .await?,
            )
        } else {
            None
        };
        Ok(Self { lease, client, first_seen: Instant::now(), last_report: None })
    }

    /// The state of its job; `None` if it does not respond within this time.
    pub(super) async fn ask(&mut self, within: Duration) -> Option<JobState> {
        let Some(client) = &mut self.client else {
            return Some(JobState::Running(self.first_seen.elapsed()));
        };

        let report = client.ask(within).await?;
        Some(self.last_report.insert(report).state)
    }

    /// What it calls its host; empty if it has not said.
    pub(super) fn host_name(&self) -> &str {
        self.last_report.as_ref().map_or("", |report| &report.host)
    }

    /// Why its job does not count as running, and what to do.
    fn problem(&self, id: &Id) -> String {
        let address = &self.lease.address;
        match self.last_report.as_ref().map(|report| report.state) {
            Some(JobState::NotReady) => {
                format!("{address} took {id}, but the job has not become ready there: see that runner's log")
            }
            Some(JobState::NotRunning | JobState::Running(_)) => {
                format!(
                    "{address} took {id}, but the job did not start or keep running there: see that runner's log"
                )
            }
            None => format!(
                "{address} took {id}, but did not say that the job runs there: see that runner's log, and check that \
                 this host reaches that address and has the same --key-file"
            ),
        }
    }
}

/// Returns the holder whose job runs. `former` is a lease that was given up, whose owner does not count.
///
/// If the job fails at one holder, the wait goes on, because another runner may take it.
pub(super) async fn wait_for_job(config: &Config, id: &Id, former: Option<&View>) -> anyhow::Result<Holder> {
    let patience = config.timeout + MIN_AGE;
    let earliest_deadline =
        Instant::now() + former.map_or(Duration::ZERO, |former| pause(former.expiry)) + patience;
    let latest_deadline = earliest_deadline.max(Instant::now() + LONGEST_START);

    let mut deadline = earliest_deadline;
    let mut latest: Option<Holder> = None;
    while Instant::now() < deadline {
        let next_round = Instant::now() + INTERVAL;
        let lease = job::read_lease(config, id).await.map_err(job::unreadable)?;

        if is_taken_since(&lease, former) {
            if former.is_some_and(|former| former.owner == lease.owner) {
                return Err(returned(id, &lease, latest.as_ref()));
            }
            let mut holder = match latest.take() {
                Some(known) if known.lease.token == lease.token => known,
                _ => Holder::connect(config, id, lease).await?,
            };

            match holder.ask(INTERVAL).await {
                Some(JobState::Running(age)) if age >= MIN_AGE => return Ok(holder),
                Some(JobState::NotReady) => {
                    deadline = (Instant::now() + patience).clamp(deadline, latest_deadline)
                }
                _ => {}
            }
            latest = Some(holder);
        }
        sleep_until(next_round).await;
    }

    match latest {
        Some(holder) => bail!(holder.problem(id)),
        None => bail!("no runner has taken {id} and kept it: check that one is running, and see its log"),
    }
}

fn is_taken_since(lease: &View, former: Option<&View>) -> bool {
    matches!(lease.standing, Standing::Held | Standing::Foreign)
        && former.is_none_or(|former| former.token != lease.token)
}

/// The error for a job whose former holder has taken the `lease` again. A runner that cannot start the command may
/// have held the lease too briefly to be seen as the `successor`.
fn returned(id: &Id, lease: &View, successor: Option<&Holder>) -> anyhow::Error {
    let holder = &lease.address;
    match successor {
        Some(successor) => anyhow!("{id} is back on {holder}. {}", successor.problem(id)),
        None => {
            anyhow!(
                "no other runner took {id} and kept it, so it is back on {holder}: start a runner on another host, or see \
             in that runner's log why the job does not start"
            )
        }
    }
}
