//! Gives the founder its plain service back, after that has failed under the runner.
//!
//! The service may have taken writes meanwhile, on any machine, so the group's copy is the truth. The group is paused
//! and handed to this machine, whose copy then has all writes. Only after the group has ended for good does that copy
//! go into the service's directories, as when the last machine leaves.

use std::path::PathBuf;

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};
use standby::Integrity;

use crate::data::restore::{Method, Restore};
use crate::data::state_dir::StateDir;
use crate::group_files::GroupFiles;
use crate::group_files::phase::{FIRST_START, PUT_BACK, Role, SWITCHING};
use crate::settings::Settings;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Step {
    TakeLatestData,
    EndGroup,
    SetOriginalAside,
    PutDataBack,
    ReleaseService,
    /// The note stays until `leave`, so that the switch does not begin again.
    Done,
}

/// It is on disk before each step, and each step can be repeated.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PutBack {
    /// How the service has failed, as the end of a sentence.
    reason: String,
    next: Step,
    /// Where the files from before the switch go.
    aside: PathBuf,
    /// Why the plain service has not started either.
    #[serde(default)]
    trouble: Option<String>,
}

impl PutBack {
    pub(crate) fn new(group_files: &GroupFiles, settings: &Settings, reason: String) -> anyhow::Result<Self> {
        let aside = StateDir::of(&group_files.host, settings).unused_sibling("before")?;
        Ok(Self { reason, next: Step::TakeLatestData, aside, trouble: None })
    }

    pub(crate) fn noted(group_files: &GroupFiles) -> anyhow::Result<Self> {
        group_files
            .read_json(PUT_BACK)?
            .with_context(|| format!("{} is gone", group_files.file(PUT_BACK).display()))
    }

    /// Returns what to tell the operator. After an error, it has to be called again.
    pub(crate) fn carry_out(
        mut self,
        group_files: &GroupFiles,
        settings: &Settings,
    ) -> anyhow::Result<String> {
        let host = &group_files.host;
        let state_dir = StateDir::of(host, settings);
        let aside = self.aside.clone();
        let restore = Restore {
            disk: group_files.disk(),
            directories: settings.directories(),
            data: state_dir.data(),
            aside: &aside,
            method: Method::Link,
        };
        let mut redundant = Vec::new();

        loop {
            group_files.write_json(PUT_BACK, &self)?;
            self.next = match self.next {
                Step::TakeLatestData => {
                    let taken =
                        host.retry(|| restore.check().and_then(|()| take_latest_data(group_files, settings)));
                    if let Err(obstacle) = taken {
                        return self.abandon(group_files, &obstacle);
                    }
                    Step::EndGroup
                }
                Step::EndGroup => {
                    host.retry(|| {
                        host.runner.end_group(&group_files.name, settings.lock(), settings.addresses().ip())
                    })?;
                    Step::SetOriginalAside
                }
                Step::SetOriginalAside => {
                    restore.set_originals_aside()?;
                    Step::PutDataBack
                }
                Step::PutDataBack => {
                    redundant = restore.put_data_back()?;
                    Step::ReleaseService
                }
                Step::ReleaseService => {
                    // From here on, `leave` must not take this machine for one whose service stays stopped.
                    group_files.set_role(Role::Founder)?;
                    restore.discard_sources(&redundant)?;
                    self.trouble =
                        host.service.resume_alone(settings).err().map(|error| format!("{error:#}"));
                    state_dir.clear(&redundant)?;
                    Step::Done
                }
                Step::Done => {
                    group_files.delete(&[FIRST_START, SWITCHING])?;
                    return Ok(self.explanation(settings));
                }
            };
        }
    }

    /// Without the latest data here, the service is safer under the runner, whatever it does there.
    fn abandon(&self, group_files: &GroupFiles, obstacle: &anyhow::Error) -> anyhow::Result<String> {
        let _ = group_files.start_runner();
        let _ = group_files.call(&["resume"]);
        group_files.delete(&[FIRST_START, PUT_BACK])?;

        Ok(format!(
            "the service does not work under the runner, because {}, and it cannot be put back, because \
             {obstacle:#}; its data is in the group: see `standby-runner status`",
            self.reason
        ))
    }

    fn explanation(&self, settings: &Settings) -> String {
        let ip = settings.addresses().ip();
        let outcome = match &self.trouble {
            None => format!("It runs on {ip} alone again, with all its data."),
            Some(trouble) => {
                format!("Its data is back on {ip}, but it does not start there either: {trouble}.")
            }
        };

        format!(
            "the service did not work under the runner, because {}. {outcome} Its files from before the attempt are \
             in {}. Run `standby-runner leave --force` on each machine, correct the cause, and begin again with \
             `standby-runner setup`",
            self.reason,
            self.aside.display()
        )
    }
}

/// Leaves this machine with its runner stopped, and with every write on its disk. No machine can take another.
fn take_latest_data(group_files: &GroupFiles, settings: &Settings) -> anyhow::Result<()> {
    // Only this machine can be the first primary. Its runner may be what does not start.
    let has_never_run = || group_files.status().epoch == Some(0);
    if has_never_run() {
        group_files.remove_unit(&group_files.runner_unit())?;
    }

    if !has_never_run() {
        group_files.start_runner()?;
        group_files.call(&["pause"])?;
        group_files.call(&["switchover", "--to", &settings.addresses().runner.to_string()])?;
        group_files.remove_unit(&group_files.runner_unit())?;
        ensure!(group_files.status().paused == Some(true), "the service is no longer paused");
    }

    let copy =
        group_files.host.runner.copy_in(settings.state_dir())?.context("this machine has lost its copy")?;
    ensure!(copy.integrity == Integrity::Intact, "this machine's copy may lack changes");
    group_files.disk().sync(settings.state_dir())
}
