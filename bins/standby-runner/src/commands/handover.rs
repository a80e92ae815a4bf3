//! One move of the service to another machine, as a command follows it.

use std::time::{Duration, Instant};

use anyhow::ensure;
use terminal_text::printable;
use tokio::time::sleep;

use super::group::{Group, SHORT_INSPECTION, ask_machine};
use super::takeover;
use crate::peer::{Keys, Refused, is_due_to};
use crate::protocol::{Call, Details, ServiceState, Stop};

const ASK_AGAIN: Duration = Duration::from_millis(250);
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// How the service ends on the primary.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Stop,
    Kill,
}

pub(super) struct Handover {
    /// The address of the standby that the primary has chosen.
    pub(super) successor: String,
    former: String,
    /// The epoch of the former primary.
    epoch: u64,
    began: Instant,
}

/// The machine on which the service has started in the end, which need not be the successor.
pub(super) struct Arrival {
    pub(super) primary: String,
    /// From the moment at which new clients had to wait, until the service took them again.
    pub(super) pause: Duration,
}

impl Handover {
    /// Has the primary hand over. It waits up to `patience` for a standby to be ready.
    pub(super) async fn begin(
        group: &Group,
        to: Option<&str>,
        ending: Ending,
        patience: Duration,
    ) -> anyhow::Result<Self> {
        let is_known = to.is_none_or(|to| group.record.copies.values().any(|address| address == to));
        let may_become_ready = is_known && group.record.copies.len() > 1;
        let _progress = standby_setup::spinner("waiting for a standby to be ready");
        let deadline = Instant::now() + patience;

        loop {
            let survey = group.survey_after_inspection(SHORT_INSPECTION).await;
            let preferred = takeover::successor(&survey, to).map_err(anyhow::Error::msg)?;
            let call = match ending {
                Ending::Stop => Call::Switchover { to: preferred },
                Ending::Kill => Call::Crash { to: preferred },
            };
            let refusal = match group.call_primary::<String>(&call).await {
                Ok((successor, _)) => {
                    let former = group.primary()?.to_owned();
                    return Ok(Self { successor, former, epoch: group.record.epoch, began: Instant::now() });
                }
                Err(refusal) => refusal,
            };

            // A machine that leads has no other reason to refuse.
            let asked = group.primary()?;
            let has_stopped_leading =
                survey.answering().any(|machine| machine.address == asked && !machine.report.leads);
            let lacks_successor =
                !has_stopped_leading && refusal.downcast_ref().is_some_and(is_due_to::<Refused>);
            if !(lacks_successor && may_become_ready && Instant::now() < deadline) {
                return Err(refusal);
            }
            sleep(ASK_AGAIN).await;
        }
    }

    /// `None` if the service is steady nowhere within `limit`. One may listen before it finds that it cannot work.
    pub(super) async fn until_started(
        &self,
        group: &mut Group,
        limit: Duration,
    ) -> anyhow::Result<Option<Arrival>> {
        let late = self.until_late(group.keys.clone(), limit);
        tokio::select! {
            arrival = self.follow(group) => arrival.map(Some),
            () = late => Ok(None),
        }
    }

    async fn follow(&self, group: &mut Group) -> anyhow::Result<Arrival> {
        let progress = standby_setup::spinner(&format!("stopping the service on {}", group.primary()?));
        let mut pause = None;

        loop {
            sleep(LOOK_EVERY).await;
            group.record = group.store.existing().await?;
            if group.record.epoch == self.epoch {
                continue;
            }
            progress.set_message(format!("starting the service on {}", printable(group.primary()?)));

            let primary = ask_machine(&group.keys, group.primary()?).await;
            let Some(primary) = primary.ok().filter(takes_clients) else {
                pause = None;
                continue;
            };
            let pause = *pause.get_or_insert(self.began.elapsed());
            if !primary.service.is_settling() {
                return Ok(Arrival { primary: primary.address, pause });
            }
        }
    }

    /// Fails if the former primary had to kill the service.
    pub(super) async fn check_stop(&self, group: &Group) -> anyhow::Result<()> {
        let former = ask_machine(&group.keys, &self.former).await;
        let was_killed = former.is_ok_and(|former| former.service.stop == Some(Stop::Killed));
        ensure!(
            !was_killed,
            "on {} the service was killed before it had stopped: {}",
            self.former,
            Stop::ADVICE
        );
        Ok(())
    }

    /// Returns once the service has had `limit` to start. The time for its stop does not count, since the former
    /// primary limits that.
    async fn until_late(&self, keys: Keys, limit: Duration) {
        let mut deadline = Instant::now() + limit;
        while let Some(left) = deadline.checked_duration_since(Instant::now()) {
            sleep(left.min(ASK_AGAIN)).await;
            if ask_machine(&keys, &self.former)
                .await
                .is_ok_and(|former| former.service.stop == Some(Stop::Running))
            {
                deadline = Instant::now() + limit;
            }
        }
    }

    /// Why the service has not started on the successor, if that says so.
    pub(super) async fn failure(&self, group: &Group) -> Option<String> {
        let successor = ask_machine(&group.keys, &self.successor).await.ok()?;
        successor.service.starts.failed.map(|failed| failed.reason).or(successor.service.failure)
    }
}

fn takes_clients(primary: &Details) -> bool {
    matches!(primary.service.state, ServiceState::Working | ServiceState::Paused)
}
