//! Carries out the proxy's commands.

use std::rc::Rc;

use anyhow::{anyhow, ensure};
use http::StatusCode;
use http_body_util::{BodyExt, Limited};
use http1::{AnswerHead, Incoming, Request};
use tokio::task::spawn_local;

use super::answer::{Answer, with_text};
use super::{State, Wrapper};
use crate::directory::Directory;
use crate::protocol::{Command, Data, Id, Service};

const LONGEST_COMMAND: usize = 16 << 10;

pub(super) async fn serve(wrapper: &Rc<Wrapper>, request: Request) -> Answer {
    let outcome = async {
        let command = read(request.body).await?;

        // A command that has begun is finished, even if its proxy hangs up.
        spawn_local(carry_out(wrapper.clone(), command)).await?
    };
    outcome.await.unwrap_or_else(|error| with_text(StatusCode::CONFLICT, format!("{error:#}")))
}

async fn read(body: Incoming) -> anyhow::Result<Command> {
    let json = Limited::new(body, LONGEST_COMMAND).collect().await.map_err(|error| anyhow!(error))?;
    serde_json::from_slice(&json.to_bytes())
        .map_err(|error| anyhow!("the command is not understood ({error}): run the same release everywhere"))
}

async fn carry_out(wrapper: Rc<Wrapper>, command: Command) -> anyhow::Result<Answer> {
    match command {
        Command::Report => wrapper.notice_new_files().await?,
        Command::Start { state, admission, keeps_progress } => {
            let _alone = wrapper.commands.lock().await;
            wrapper.check_is_at_rest(state).await?;
            wrapper.start_service(admission, keeps_progress).await?;
        }
        Command::Stop { state } => {
            let _alone = wrapper.commands.lock().await;
            wrapper.check_state(state)?;
            wrapper.stop_service().await;
        }
        Command::Fetch { source, pass } => wrapper.fetch(&source, pass).await?,
        Command::Send { pass, directory } => {
            let body = wrapper.send(pass, directory)?;
            return Ok(Answer { head: AnswerHead::new(StatusCode::OK), body, upgrade: None });
        }
        Command::Install { state, copy, admission, keeps_old_for_good } => {
            let _alone = wrapper.commands.lock().await;
            wrapper.check_is_at_rest(state).await?;
            wrapper.install(copy, admission, keeps_old_for_good).await?;
        }
    }
    Ok(with_text(StatusCode::OK, serde_json::to_string(&wrapper.report())?))
}

impl Wrapper {
    /// A command from a former leader, or one that was delayed, is meant for a state that has passed.
    fn check_state(&self, expected: Id) -> anyhow::Result<()> {
        ensure!(self.state().id == expected, "its state has changed meanwhile");
        Ok(())
    }

    /// Whether nothing works in the directory, and it has what the proxy has based its decision on.
    async fn check_is_at_rest(&self, expected: Id) -> anyhow::Result<()> {
        self.check_state(expected)?;
        ensure!(self.state().service == Service::Stopped, "its service is running");
        ensure!(
            !self.is_port_open().await,
            "another program listens on {}, and may be using the data: stop it",
            self.config.service
        );

        self.inspect().await?;

        // After the last wait, since a shutdown stops only a service that has been started by then.
        ensure!(!self.drain.is_draining(), "the wrapper is shutting down");
        self.check_state(expected)
    }

    /// A person may fill or empty a directory that waits for them. To notice more would take a look at every file.
    async fn notice_new_files(&self) -> anyhow::Result<()> {
        let State { service, data, .. } = self.state();
        let is_unchanged = matches!(data, Data::Recorded(_)) && self.directory.has_record();

        match self.commands.try_lock() {
            Ok(_alone) if service == Service::Stopped && !is_unchanged => self.inspect().await,
            _ => Ok(()),
        }
    }

    /// Only while the service is stopped.
    pub(super) async fn inspect(&self) -> anyhow::Result<()> {
        let data = self.on_disk(Directory::inspect).await?;
        if data != self.state().data {
            self.set_state(Service::Stopped, data);
        }
        Ok(())
    }
}
