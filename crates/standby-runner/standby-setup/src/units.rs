//! The systemd units of a group on one machine: its runner, its member of the store, and its invitations.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use managed_service::{Tool, sync_file_system};

use crate::certificates::{AUTHORITY, CERTIFICATE, KEY};
use crate::home::{Home, remove_tree, write_durably};

const DIRECTORY: &str = "/etc/systemd/system";
/// The variables of the store's member, among the group's files.
pub(crate) const STORE_ENVIRONMENT: &str = "store.env";

fn systemctl(arguments: &[&str]) -> anyhow::Result<()> {
    Tool::new("systemctl").with(arguments).output_without_timeout().map(drop)
}

fn path_of(unit: &str) -> PathBuf {
    Path::new(DIRECTORY).join(unit)
}

fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    write_durably(
        path,
        &format!("# Written by standby-runner, and removed by `standby-runner leave`.\n{text}"),
        0o644,
    )?;
    systemctl(&["daemon-reload"])
}

/// `verb` is `start` or `restart`.
fn enable(unit: &str, verb: &str) -> anyhow::Result<()> {
    systemctl(&["enable", unit])?;
    sync_file_system(Path::new(DIRECTORY))?;
    systemctl(&[verb, unit]).with_context(|| format!("{unit} does not start: see `journalctl -u {unit}`"))
}

/// Stops a unit, and removes all that was written for it.
pub(crate) fn remove(unit: &str) -> anyhow::Result<()> {
    if systemctl(&["cat", unit]).is_ok() {
        systemctl(&["disable", unit])?;
        sync_file_system(Path::new(DIRECTORY))?;
        systemctl(&["stop", unit])?;
        // This fails for a unit that has not failed, and is no longer loaded.
        let _ = systemctl(&["reset-failed", unit]);
    }

    remove_tree(&path_of(unit))?;
    remove_tree(&path_of(&format!("{unit}.d")))?;
    systemctl(&["daemon-reload"])
}

/// Ends a unit at once, if it exists and runs.
pub(crate) fn kill(unit: &str) {
    // The stop comes first, so that systemd does not start it again.
    let _ = systemctl(&["stop", "--no-block", unit]);
    let _ = systemctl(&["kill", "--signal", "KILL", unit]);
}

pub(crate) fn is_active(unit: &str) -> bool {
    systemctl(&["is-active", unit]).is_ok()
}

fn own_program() -> anyhow::Result<String> {
    Ok(std::env::current_exe().context("cannot find this program")?.display().to_string())
}

impl Home {
    pub(crate) fn runner_unit(&self) -> String {
        format!("standby-runner@{}.service", self.name)
    }

    pub(crate) fn store_unit(&self) -> String {
        format!("standby-runner-store-{}.service", self.name)
    }

    pub(crate) fn invite_unit(&self) -> String {
        format!("standby-runner-invite-{}.service", self.name)
    }

    /// systemd keeps the state of a dynamic user in `private`, and a link to it one level up.
    pub(crate) fn store_directories(&self) -> [PathBuf; 2] {
        ["/var/lib/private", "/var/lib"]
            .map(|top| Path::new(top).join(format!("standby-runner-store-{}", self.name)))
    }

    pub(crate) fn start_runner(&self) -> anyhow::Result<()> {
        let unit = self.runner_unit();
        if systemctl(&["cat", &unit]).is_err() {
            write(&path_of(&unit), &self.runner_unit_without_package()?)?;
        }

        // A primary needs the store to hand over when its machine shuts down.
        write(&path_of(&format!("{unit}.d/store.conf")), &format!("[Unit]\nAfter={}\n", self.store_unit()))?;
        enable(&unit, "start")
    }

    /// The package's template is missing if the program was installed by hand.
    fn runner_unit_without_package(&self) -> anyhow::Result<String> {
        let root = self.file("unit");
        let paths = [&root, &self.settings_file()].map(|path| path.display().to_string());
        let install = Tool::new(&own_program()?)
            .with(["service", "install", "--root", &paths[0], "--config", &paths[1]]);

        let text = install
            .output()
            .and_then(|_| Ok(fs::read_to_string(root.join("etc/systemd/system/standby-runner.service"))?));
        remove_tree(&root)?;
        text
    }

    pub(crate) fn start_store(&self, etcd: &Path) -> anyhow::Result<()> {
        let credentials = [AUTHORITY, CERTIFICATE, KEY]
            .map(|name| format!("LoadCredential={name}:{}\n", self.file(name).display()));
        let text = format!(
            "[Unit]\n\
             Description=etcd, which decides where {name} runs\n\
             After=network-online.target\n\
             Wants=network-online.target\n\
             StartLimitIntervalSec=0\n\
             \n\
             [Service]\n\
             Type=exec\n\
             ExecStart={etcd}\n\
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
        write(&path_of(&self.store_unit()), &text)?;
        enable(&self.store_unit(), "start")
    }

    /// It is enabled, so that it completes a switch that a reboot has interrupted. With nothing to do it exits at once.
    pub(crate) fn start_invitations(&self) -> anyhow::Result<()> {
        let text = format!(
            "[Unit]\n\
             Description=Lets machines join the group {name}\n\
             After=network-online.target {store}\n\
             Wants=network-online.target\n\
             StartLimitIntervalSec=0\n\
             \n\
             [Service]\n\
             Type=exec\n\
             ExecStart=\"{program}\" invite --id {name}\n\
             Restart=on-failure\n\
             RestartSec=1s\n\
             \n\
             [Install]\n\
             WantedBy=multi-user.target\n",
            name = self.name,
            store = self.store_unit(),
            program = own_program()?,
        );
        write(&path_of(&self.invite_unit()), &text)?;
        enable(&self.invite_unit(), "start")
    }
}
