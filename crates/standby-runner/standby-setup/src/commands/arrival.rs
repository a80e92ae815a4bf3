//! The end of `join`: stays until the group has what this machine brings.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use standby::status::{Activity, Status};

use crate::commands::first_start::LONGEST_START;
use crate::commands::inviter::Inviter;
use crate::group_files::GroupFiles;
use crate::host::MOMENT;
use crate::host::terminal::{byte_bar, spinner};
use crate::offer::protocol::{Stage, Step};
use crate::settings::Settings;

/// The group goes on without this command, so it only waits while something happens.
const LONGEST_STANDSTILL: Duration = Duration::from_secs(90);
/// A runner needs a moment to find that its obstacle has gone with the data's arrival.
const LONGEST_OBSTACLE: Duration = Duration::from_secs(15);

pub(crate) struct Arrival<'a> {
    pub(crate) group_files: &'a GroupFiles,
    pub(crate) inviter: &'a Inviter<'a>,
    pub(crate) is_witness: bool,
    /// The machine that this one replaces, if that had another address.
    pub(crate) lost: Option<IpAddr>,
    pub(crate) data_bytes: u64,
}

impl Arrival<'_> {
    pub(crate) fn follow(&self) -> anyhow::Result<()> {
        let host = &self.group_files.host;
        if !self.until_switched()? {
            host.say(
                "This machine has joined. The group takes the service over when one more machine has run \
                 the same command.",
            );
            return Ok(());
        }

        let status = self.until_whole()?;
        if lacks_third_machine(&status) && self.has_arrived(&status) {
            host.say("This machine has joined. No machine can be lost until a third one has joined too.");
            return Ok(());
        }
        if status.min_copies == Some(1) {
            host.say(
                "With two copies, the primary responds alone while the other machine is unavailable. What \
                 it writes in that time can be lost with its disk.",
            );
        }
        ensure!(
            status.is_whole(),
            "this machine has joined, but the group is not healthy yet: {}",
            status.advice
        );
        host.say(format!("This machine has joined. {}", status.advice));

        if status.machines.len() > 1 {
            host.say("To prove that each machine can start the service, run `standby-runner drill`.");
        }
        Ok(())
    }

    /// False if the founder waits for another machine.
    fn until_switched(&self) -> anyhow::Result<bool> {
        let host = &self.group_files.host;
        let founder = self.inviter.ip();
        let progress = spinner("joining");

        loop {
            match host.retry(|| self.inviter.ask(Step::Progress))? {
                Stage::Waiting => return Ok(false),
                Stage::Switched => return Ok(true),
                Stage::Failed(explanation) => bail!(explanation),
                Stage::Switching => {
                    progress.set_message(format!(
                        "{founder} copies the service's data, and restarts it under the runner"
                    ));
                    host.clock.sleep(MOMENT);
                }
            }
        }
    }

    fn until_whole(&self) -> anyhow::Result<Status> {
        let settings = self.group_files.settings()?.context("this machine has left the group")?;
        let clock = &self.group_files.host.clock;
        let progress = byte_bar("copying the data", self.data_bytes);
        let mut last_bytes = 0;
        let mut last_change = clock.elapsed();

        loop {
            let status = self.group_files.status();
            let own = status.machine(self.inviter.machine);
            if let Some(refill) = own.and_then(|own| own.refill) {
                progress.set_position(refill.sent_bytes);
            }

            let refills = status.machines.iter().filter_map(|machine| machine.refill);
            let bytes = refills.map(|refill| refill.compared_bytes + refill.sent_bytes).sum();
            if bytes != last_bytes {
                last_bytes = bytes;
                last_change = clock.elapsed();
            }

            let is_settled = self.update_record(&status).is_ok_and(|has_changed| !has_changed);
            let is_complete = status.is_whole() || lacks_third_machine(&status);
            let is_hindered = own.is_some_and(|own| own.in_sync && own.obstacle.is_some());
            let patience = match is_hindered {
                true => LONGEST_OBSTACLE,
                false if !is_complete && self.is_starting(&settings, &status) => LONGEST_START,
                false => LONGEST_STANDSTILL,
            };

            if is_settled && is_complete && self.has_arrived(&status)
                || clock.elapsed() > last_change + patience
            {
                // An inviter that is restarted during the switch says for a moment that this is over.
                if !is_complete
                    && let Ok(Stage::Switching | Stage::Failed(_)) = self.inviter.ask(Step::Progress)
                {
                    self.until_switched()?;
                    return Ok(self.group_files.status());
                }
                return Ok(status);
            }
            clock.sleep(MOMENT);
        }
    }

    fn is_starting(&self, settings: &Settings, status: &Status) -> bool {
        let primary = status.machines.iter().find(|machine| machine.role == Activity::Primary);
        status.paused != Some(true)
            && primary.is_some_and(|primary| !self.group_files.service_works(settings, primary))
    }

    /// True if it has changed something. The group may refuse to forget the lost machine until this one has the data.
    fn update_record(&self, status: &Status) -> anyhow::Result<bool> {
        if let Some(lost) = self.lost.and_then(|lost| status.machine(lost)) {
            self.group_files.call(&["remove", &lost.address])?;
            return Ok(true);
        }
        Ok(self.has_arrived(status) && self.group_files.raise_min_copies(status)?)
    }

    /// Whether this machine has the data, or needs none.
    fn has_arrived(&self, status: &Status) -> bool {
        self.is_witness || status.machine(self.inviter.machine).is_some_and(|own| own.in_sync)
    }
}

/// Two machines with a member of the store each cannot lose one, however long we wait.
fn lacks_third_machine(status: &Status) -> bool {
    status.store_members.as_ref().is_some_and(|members| members.len() < 3) && status.machines.len() < 3
}
