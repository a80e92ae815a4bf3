//! The systemd units of a group on one machine: its runner, its member of the store, and the installer's own.

use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::group_files::{BACKUP_SETTINGS, GroupFiles};
use crate::offer::certificates::CREDENTIALS;

const DIRECTORY: &str = "/etc/systemd/system";
/// The runner's drop-in.
const DEPENDENCIES: &str = "store.conf";
const NEEDS_DISK: &str = "RequiresMountsFor=";
/// The variables of the store's member, among the group's files.
pub(crate) const STORE_ENVIRONMENT: &str = "store.env";

/// The unit of a machine's member of the etcd that `setup` has made for the group with this name.
pub fn store_unit_of(group: &str) -> String {
    format!("standby-runner-store-{group}.service")
}

fn path_of(unit: &str) -> PathBuf {
    Path::new(DIRECTORY).join(unit)
}

/// A primary needs the store to hand over when its machine shuts down. Without the disk of its state directory, a runner
/// would take itself for a new machine, and fill the disk below with another copy.
fn dependencies(store_unit: &str, state_dir: &Path) -> String {
    format!("[Unit]\nAfter={store_unit}\n{NEEDS_DISK}{}\n", quoted(state_dir))
}

/// The drop-in of a runner's unit that has those dependencies.
pub(crate) fn dependencies_file(unit: &str) -> PathBuf {
    path_of(&format!("{unit}.d/{DEPENDENCIES}"))
}

/// The same dependencies, for a state directory that may have moved.
pub(crate) fn with_state_dir(dependencies: &str, state_dir: &Path) -> String {
    let update = |line: &str| match line.starts_with(NEEDS_DISK) {
        true => format!("{NEEDS_DISK}{}\n", quoted(state_dir)),
        false => format!("{line}\n"),
    };
    dependencies.lines().map(update).collect()
}

fn quoted(path: &Path) -> String {
    format!(
        "\"{}\"",
        path.display().to_string().replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%")
    )
}

impl GroupFiles {
    pub(crate) fn runner_unit(&self) -> String {
        format!("standby-runner@{}.service", self.name)
    }

    pub(crate) fn store_unit(&self) -> String {
        store_unit_of(&self.name)
    }

    pub(crate) fn invite_unit(&self) -> String {
        format!("standby-runner-invite-{}.service", self.name)
    }

    pub(crate) fn dismiss_unit(&self) -> String {
        format!("standby-runner-dismiss-{}.service", self.name)
    }

    pub(crate) fn backup_unit(&self) -> String {
        format!("standby-runner-backup-{}.service", self.name)
    }

    /// systemd keeps the state of a dynamic user in `private`, and a link to it one level up.
    pub(crate) fn store_directories(&self) -> [PathBuf; 2] {
        ["/var/lib/private", "/var/lib"]
            .map(|top| Path::new(top).join(format!("standby-runner-store-{}", self.name)))
    }

    pub(crate) fn start_runner(&self) -> anyhow::Result<()> {
        let unit = self.runner_unit();
        if self.systemctl(&["cat", &unit]).is_err() {
            self.write_unit(&unit, &self.runner_unit_without_package()?)?;
        }

        let settings = self.settings()?.context("this machine has left the group")?;
        self.write_unit(
            &format!("{unit}.d/{DEPENDENCIES}"),
            &dependencies(&self.store_unit(), settings.state_dir()),
        )?;
        self.enable_and_start(&unit)
    }

    /// The package's template is missing if the program was installed by hand.
    fn runner_unit_without_package(&self) -> anyhow::Result<String> {
        self.delete(&["unit"])?;
        self.call(&["service", "install", "--root", &self.file("unit").display().to_string()])?;

        let text = self.read("unit/etc/systemd/system/standby-runner.service")?;
        self.delete(&["unit"])?;
        text.context("`service install` has written no unit")
    }

    pub(crate) fn start_store(&self, etcd: &Path) -> anyhow::Result<()> {
        let credentials =
            CREDENTIALS.map(|name| format!("LoadCredential={name}:{}\n", self.file(name).display()));
        let text = format!(
            "[Unit]\n\
             Description=etcd, which decides where {name} runs\n\
             After=network-online.target\n\
             Wants=network-online.target\n\
             StartLimitIntervalSec=0\n\
             \n\
             [Service]\n\
             Type=exec\n\
             # A new cluster gets a random id, so that members of an earlier one at the same addresses are strangers.\n\
             ExecStart={etcd} --initial-cluster-token=${{INVOCATION_ID}}\n\
             EnvironmentFile={environment}\n\
             {credentials}\
             DynamicUser=yes\n\
             StateDirectory=standby-runner-store-{name}\n\
             StateDirectoryMode=0700\n\
             CapabilityBoundingSet=\n\
             ProtectHome=yes\n\
             Restart=always\n\
             RestartSec=1s\n\
             # It may wait for a leader that has just left. Its data is on disk at every moment.\n\
             TimeoutStopSec=10s\n\
             \n\
             [Install]\n\
             WantedBy=multi-user.target\n",
            name = self.name,
            etcd = etcd.display(),
            environment = self.file(STORE_ENVIRONMENT).display(),
            credentials = credentials.concat(),
        );
        self.write_unit(&self.store_unit(), &text)?;
        self.enable_and_start(&self.store_unit())
    }

    /// It runs as root, so that the files keep their owners.
    pub(crate) fn start_backup(&self, directory: &Path) -> anyhow::Result<()> {
        let text = format!(
            "[Unit]\n\
             Description=A backup that follows {name}\n\
             After=network-online.target\n\
             Wants=network-online.target\n\
             RequiresMountsFor={directory}\n\
             StartLimitIntervalSec=0\n\
             \n\
             [Service]\n\
             Type=exec\n\
             ExecStart=\"{program}\" backup --follow {argument} --config {settings}\n\
             Restart=always\n\
             RestartSec=5s\n\
             NoNewPrivileges=yes\n\
             \n\
             [Install]\n\
             WantedBy=multi-user.target\n",
            name = self.name,
            directory = quoted(directory),
            argument = quoted(directory).replace('$', "$$"),
            program = self.host.runner.program()?.display(),
            settings = self.backup_directory().join(BACKUP_SETTINGS).display(),
        );
        self.write_unit(&self.backup_unit(), &text)?;
        self.enable_and_start(&self.backup_unit())
    }

    pub(crate) fn start_invitations(&self) -> anyhow::Result<()> {
        self.start_subcommand(&self.invite_unit(), "invite", "Lets machines join the group")
    }

    pub(crate) fn start_dismissals(&self) -> anyhow::Result<()> {
        self.start_subcommand(&self.dismiss_unit(), "dismiss", "Stops the former machines of the group")
    }

    /// It is enabled, so that it goes on after a reboot. With nothing to do it exits at once.
    fn start_subcommand(&self, unit: &str, subcommand: &str, description: &str) -> anyhow::Result<()> {
        let text = format!(
            "[Unit]\n\
             Description={description} {name}\n\
             After=network-online.target {store}\n\
             Wants=network-online.target\n\
             StartLimitIntervalSec=0\n\
             \n\
             [Service]\n\
             Type=exec\n\
             ExecStart=\"{program}\" {subcommand} --id {name}\n\
             Restart=on-failure\n\
             RestartSec=1s\n\
             \n\
             [Install]\n\
             WantedBy=multi-user.target\n",
            name = self.name,
            store = self.store_unit(),
            program = self.host.runner.program()?.display(),
        );
        self.write_unit(unit, &text)?;
        self.enable_and_start(unit)
    }

    /// Stops a unit, and removes all that was written for it.
    pub(crate) fn remove_unit(&self, unit: &str) -> anyhow::Result<()> {
        let is_installed = self.disk().exists(&path_of(unit))? || self.systemctl(&["cat", unit]).is_ok();
        if is_installed {
            self.systemctl(&["disable", unit])?;
            self.disk().sync(Path::new(DIRECTORY))?;
        }
        if is_installed || self.is_active(unit) {
            self.systemctl(&["stop", unit])?;
            // This fails for a unit that has not failed, and is no longer loaded.
            let _ = self.systemctl(&["reset-failed", unit]);
        }

        self.disk().remove(&path_of(unit))?;
        self.disk().remove_durably(&path_of(&format!("{unit}.d")))?;
        self.systemctl(&["daemon-reload"])
    }

    /// Ends a unit at once, if it exists and runs.
    pub(crate) fn kill_unit(&self, unit: &str) {
        // The stop comes first, so that systemd does not start it again.
        let _ = self.systemctl(&["stop", "--no-block", unit]);
        let _ = self.systemctl(&["kill", "--signal", "KILL", unit]);
    }

    pub(crate) fn is_active(&self, unit: &str) -> bool {
        self.systemctl(&["is-active", unit]).is_ok()
    }

    fn write_unit(&self, name: &str, text: &str) -> anyhow::Result<()> {
        let text = format!("# Written by standby-runner, and removed by `standby-runner leave`.\n{text}");
        self.disk().write(&path_of(name), &text, 0o644)?;
        self.systemctl(&["daemon-reload"])
    }

    fn enable_and_start(&self, unit: &str) -> anyhow::Result<()> {
        self.systemctl(&["enable", unit])?;
        self.disk().sync(Path::new(DIRECTORY))?;
        self.systemctl(&["start", unit])
            .with_context(|| format!("{unit} does not start: see `journalctl -u {unit}`"))
    }

    fn systemctl(&self, arguments: &[&str]) -> anyhow::Result<()> {
        self.host.systemd.systemctl(arguments)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_runner_waits_for_the_disk_of_its_copy() {
        let text = dependencies("store.service", Path::new("/mnt/100% full/copy"));
        assert!(text.ends_with("RequiresMountsFor=\"/mnt/100%% full/copy\"\n"), "{text}");

        let moved = Path::new("/mnt/larger");
        assert_eq!(with_state_dir(&text, moved), dependencies("store.service", moved));
    }
}
