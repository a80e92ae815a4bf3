//! The runner's own commands, as an operator would call them.

use standby::status::{Row, Status};

use crate::group_files::GroupFiles;
use crate::settings::Settings;

impl GroupFiles {
    /// Runs a subcommand on this group.
    pub(crate) fn call(&self, words: &[&str]) -> anyhow::Result<()> {
        self.host.runner.call(&self.settings_file(), words)
    }

    /// If the command itself fails, nothing is known of the group, and the advice says why.
    pub(crate) fn status(&self) -> Status {
        let status = self.host.runner.status(&self.settings_file());
        status.unwrap_or_else(|error| Status::unknown(&self.name, "", format!("{error:#}")))
    }

    /// Whether this machine says that it runs the service, and that this takes clients.
    pub(crate) fn service_works(&self, settings: &Settings, machine: &Row) -> bool {
        self.host.runner.service_works(&self.name, settings.secret_file(), &machine.address).unwrap_or(false)
    }

    /// With three copies, responses can wait for two and the group can still lose a machine. True if this has changed it.
    pub(crate) fn raise_min_copies(&self, status: &Status) -> anyhow::Result<bool> {
        let in_sync = status.machines.iter().filter(|machine| machine.in_sync).count();
        let is_due = status.min_copies == Some(1) && status.machines.len() >= 3 && in_sync >= 2;
        if is_due {
            self.call(&["min-copies", "2"])?;
        }
        Ok(is_due)
    }
}
