//! A set of sockets under one owner.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::dealer::Dealer;
use crate::error::LinkError;
use crate::handle::Handle;
use crate::key::require_curve;
use crate::options::{DealerOptions, RouterOptions};
use crate::owner::{CloseReport, Command, CommandQueue, Opened, Owner};
use crate::router::Router;
use crate::zap::Zap;

/// A set of sockets with a libzmq context and a ZAP handler.
///
/// One thread or task owns all sockets of a link. Give a socket its own link if it needs a whole CPU core.
#[derive(Debug)]
pub struct Link {
    commands: Arc<CommandQueue>,
    thread: Option<JoinHandle<()>>,
}

impl Link {
    /// Starts the link on its own thread. `name` appears in logs and in the thread's name.
    ///
    /// # Errors
    ///
    /// libzmq lacks CURVE, or a thread or file descriptor cannot be created.
    pub fn start(name: &str) -> Result<Self, LinkError> {
        let failed = |source: io::Error| LinkError::Start { link: name.to_owned(), source };
        let (mut link, work) = Self::prepare(name)?;
        let runtime = threads::local_runtime().map_err(failed)?;
        let thread = threads::spawn(format!("link-{name}"), move || runtime.block_on(work));
        link.thread = Some(thread.map_err(failed)?);
        Ok(link)
    }

    /// Returns a link and its owner future, which the caller must spawn. Spawning it on the runtime that uses
    /// the sockets saves thread hops.
    ///
    /// # Errors
    ///
    /// As [`Link::start`].
    pub fn prepare(name: &str) -> Result<(Self, impl Future<Output = ()> + Send + 'static), LinkError> {
        require_curve()?;
        let context = zmq::Context::new();
        let zap =
            Zap::start(&context).map_err(|source| LinkError::Start { link: name.to_owned(), source })?;
        let commands = Arc::new(CommandQueue::new());
        let owner = Owner::new(Arc::clone(&commands), context, zap);
        Ok((Self { commands, thread: None }, owner.run()))
    }

    /// Opens a ROUTER and listens.
    ///
    /// # Errors
    ///
    /// The options are invalid, or the address cannot be bound.
    pub async fn router(&self, options: RouterOptions) -> Result<Router, LinkError> {
        let opened = self.open(|reply| Command::Router(options, reply)).await?;
        Ok(Router::new(Handle::new(Arc::clone(&self.commands), &opened), opened.endpoint))
    }

    /// Opens a DEALER, which connects in the background; events report the outcome.
    ///
    /// # Errors
    ///
    /// The options or the address are invalid.
    pub async fn dealer(&self, options: DealerOptions) -> Result<Dealer, LinkError> {
        let opened = self.open(|reply| Command::Dealer(options, reply)).await?;
        Ok(Dealer::new(Handle::new(Arc::clone(&self.commands), &opened), opened.endpoint))
    }

    async fn open(
        &self,
        command: impl FnOnce(oneshot::Sender<Result<Opened, LinkError>>) -> Command,
    ) -> Result<Opened, LinkError> {
        let (reply, answer) = oneshot::channel();
        self.commands.push(command(reply));
        answer.await.unwrap_or(Err(LinkError::Closed))
    }

    /// Closes all sockets, flushing their queues for up to `linger`, and stops the thread. Returns a report
    /// of unsent messages for each open socket. All addresses are free on return.
    pub async fn close(mut self, linger: Duration) -> Vec<(Arc<str>, CloseReport)> {
        let (reply, answer) = oneshot::channel();
        self.commands.push(Command::CloseAll(linger, Some(reply)));
        let reports = answer.await.unwrap_or_default();
        if let Some(thread) = self.thread.take() {
            // The thread has sent its reports, so it exits at once.
            let _ = thread.join();
        }
        reports
    }
}

impl Drop for Link {
    /// Unlike [`Link::close`], does not wait: unsent messages are dropped, counted and logged.
    fn drop(&mut self) {
        self.commands.push(Command::CloseAll(Duration::ZERO, None));
    }
}
