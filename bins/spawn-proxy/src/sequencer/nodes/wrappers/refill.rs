//! Leads a refill (rule 6). For the log it is a clone, which lasts only as long as the last pass of the copy.
//!
//! The target's tickets are void from before its queue is dropped until its new files wait beside the old ones. So a crash
//! at any step leaves a node that either continues, or is refilled again.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use beside::Remote;
use beside::admission::{Entry, Ground, Lack, Standing};
use beside::protocol::{Admission, Command, Condition, Data, Id, Pass, Report};
use common::node::{Node, NodeId};
use tokio::task::JoinHandle;

use super::{Claim, Refill, STEP_TIMEOUT};
use crate::sequencer::nodes::Nodes;
use crate::upstream::table::NodeEntry;

const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Why a node is refilled.
#[derive(Debug, Clone, Copy)]
pub(super) enum Occasion {
    /// The rules for wrappers say so, of the data that the target has in this state.
    Lack { lack: Lack, state: Id, keeps_old_for_good: bool },
    /// An operator or healing says so.
    Order,
}

impl Nodes {
    /// Whether a wrapper is at this address, which need not be in the list.
    pub async fn has_wrapper(&self, id: &NodeId) -> bool {
        let is_bare =
            self.shared.table.load().get(id).is_some_and(NodeEntry::serves_reads) && !self.is_wrapped(id);
        let Some(remote) = self.remote().filter(|_| !is_bare) else { return false };

        self.is_wrapped(id) || remote.call(id.as_str(), &Command::Report, STEP_TIMEOUT).await.is_ok()
    }

    /// Begins to overwrite a wrapped node, whatever data it has. The handle resolves when that has ended.
    ///
    /// # Errors
    /// Why it cannot begin.
    pub async fn order_refill(
        self: &Arc<Self>,
        source: &NodeId,
        target: &NodeId,
    ) -> anyhow::Result<JoinHandle<()>> {
        let remote = self.remote().context("the proxy has no --nodes-secret-file")?;
        self.ticket_of_source(source)?;

        let serves =
            |listed: &NodeEntry| listed.node_state.is_usable() && !listed.node_state.role.is_out_of_sync();
        let is_in_use =
            self.shared.table.load().get(target).is_some_and(|listed| listed.node.active && serves(listed));
        ensure!(!is_in_use, "{target} is active: its data would be overwritten");

        self.list_as_inactive::<Infallible>(&Node::new(target.clone())).await?;
        self.begin_refill(&remote, source, target, Occasion::Order)
            .context("another refill is under way: wait for it")
    }

    pub(in crate::sequencer::nodes) async fn heal_by_refill(
        self: &Arc<Self>,
        source: NodeId,
        target: NodeId,
    ) {
        // Healing tries only once, so it waits for its turn.
        while self.wrappers.0.lock().refill.is_some() {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }

        match self.order_refill(&source, &target).await {
            Ok(ended) => drop(ended.await),
            Err(error) => tracing::error!(node = %target, %error, "healing cannot begin the refill"),
        }
    }

    /// Ends the refill of a node, which then stays inactive. Returns whether there was one.
    ///
    /// # Errors
    /// If that cannot be stored.
    pub async fn cancel_refill(&self, target: &NodeId) -> anyhow::Result<bool> {
        let Some(refill) = self.wrappers.refill_of(target) else { return Ok(false) };
        refill.cancelled.cancel();

        let _claim = loop {
            match self.wrappers.claim(target) {
                Some(claim) => break claim,
                None => tokio::time::sleep(LOOK_EVERY).await,
            }
        };
        self.change_entry(target, |entry| entry.awaits_refill = false).await?;
        self.deactivate::<Infallible>(target).await?;
        Ok(true)
    }

    /// `None` if another refill is under way, or the target is busy.
    pub(super) fn begin_refill(
        self: &Arc<Self>,
        remote: &Remote,
        source: &NodeId,
        target: &NodeId,
        occasion: Occasion,
    ) -> Option<JoinHandle<()>> {
        let claim = self.wrappers.claim(target)?;
        let refill = Refill {
            source: source.clone(),
            target: target.clone(),
            began: Instant::now(),
            cancelled: Default::default(),
        };

        let mut state = self.wrappers.0.lock();
        if state.refill.is_some() {
            return None;
        }
        state.refill = Some(refill.clone());
        drop(state);

        let copy = Copy {
            nodes: self.clone(),
            remote: remote.clone(),
            refill,
            occasion,
            id: Id::random(),
            _claim: claim,
        };
        Some(tokio::spawn(copy.run()))
    }

    /// The ticket under which a node may be copied.
    fn ticket_of_source(&self, id: &NodeId) -> anyhow::Result<Id> {
        let listed =
            self.shared.table.load().get(id).cloned().with_context(|| format!("{id} is not in the list"))?;
        let permit = listed.node_state.wrapper.permit();
        let permit = permit
            .with_context(|| format!("{id} has no wrapper: a wrapped node is copied only from another"))?;

        let is_in_sync = matches!(self.standing(&listed), Standing::InSync | Standing::Unchecked);
        let is_fit = is_in_sync && listed.node_state.is_usable() && !listed.node.maintenance;
        permit.ticket.filter(|_| is_fit).with_context(|| format!("{id} does not serve clients"))
    }
}

/// One refill.
struct Copy {
    nodes: Arc<Nodes>,
    remote: Remote,
    refill: Refill,
    occasion: Occasion,
    id: Id,
    _claim: Claim,
}

/// A source whose service is being stopped for the last pass. Clients wait for it until this is dropped.
struct Rest {
    nodes: Arc<Nodes>,
    source: NodeEntry,
    /// Once it has stopped in order.
    stopped: Option<Report>,
    _claim: Claim,
}

impl Rest {
    fn set(&self, is_resting: bool) {
        self.source.node_state.wrapper.set_resting(is_resting);
        self.nodes.sequencer.nodes_changed();
    }

    async fn end(self, remote: &Remote) {
        let Some(report) = &self.stopped else { return };
        let id = &self.source.node.id;

        // The keeper tries again if this fails.
        if self.nodes.start_service(remote, id, report, Ground::Continues, false).await.is_ok() {
            let mut checks = self.source.node_state.checks();
            checks.mark_unchanged();
            self.source.node_state.check_now();

            let passes =
                async { while checks.changed().await.is_ok() && !self.source.node_state.is_usable() {} };
            let _ = tokio::time::timeout(STEP_TIMEOUT, passes).await;
        }
    }
}

impl Drop for Rest {
    fn drop(&mut self) {
        self.set(false);
    }
}

impl Copy {
    async fn run(self) {
        let Refill { source, target, began, .. } = &self.refill;
        match self.occasion {
            Occasion::Lack { lack, .. } => {
                tracing::info!(node = %target, from = %source, reason = %lack, "refilling the node")
            }
            Occasion::Order => tracing::info!(node = %target, from = %source, "refilling the node"),
        }

        let mut rest = None;
        let copied = self.copy(&mut rest).await;
        if let Err(error) = &copied {
            // The next round cancels the clone if this fails.
            let _ = self.nodes.give_up_clone(target, &format!("{error:#}")).await;
        }

        let wake_source = async {
            if let Some(rest) = rest {
                rest.end(&self.remote).await;
            }
        };
        let install = async {
            copied?;
            self.install().await
        };

        match tokio::join!(wake_source, install).1 {
            Ok(()) => {
                tracing::info!(node = %target, seconds = began.elapsed().as_secs(), "the node is refilled")
            }
            Err(error) => {
                tracing::warn!(node = %target, error = format!("{error:#}"), "the refill of the node has failed");
                self.nodes.wrappers.note_setback(target, &error);
            }
        }
    }

    /// Leaves the new files beside the old ones, and the target active with the queue that goes with them.
    async fn copy(&self, rest: &mut Option<Rest>) -> anyhow::Result<()> {
        let Refill { source, target, .. } = &self.refill;

        // A crashed node may yet be needed as the survivor, so it keeps its queue for as long as possible.
        if matches!(self.occasion, Occasion::Order) {
            self.give_up_old_data().await?;
        }
        self.fetch(None).await?;

        ensure!(self.nodes.shared.table.load().get(target).is_some(), "{target} has been removed");
        self.state_of_target().await?;
        let ticket = self.nodes.ticket_of_source(source)?;
        self.give_up_old_data().await?;
        self.stop(target).await?;
        self.nodes.begin_clone::<Infallible>(source, target).await?;
        // The log has had no place for the entry of a node that it did not know.
        self.void_target().await?;

        self.until_source_has_its_writes(ticket).await?;
        self.stop_source(ticket, rest).await?;
        self.fetch(Some(ticket)).await?;

        Ok(self.nodes.finish_clone::<Infallible>(target).await?)
    }

    async fn void_target(&self) -> anyhow::Result<()> {
        let void = |entry: &mut Entry| {
            entry.is_void = true;
            entry.awaits_refill = true;
        };
        self.nodes.change_entry(&self.refill.target, void).await.map(drop)
    }

    async fn give_up_old_data(&self) -> anyhow::Result<()> {
        self.void_target().await?;
        Ok(self.nodes.deactivate::<Infallible>(&self.refill.target).await?)
    }

    async fn until_source_has_its_writes(&self, ticket: Id) -> anyhow::Result<()> {
        let Refill { source, target, cancelled, .. } = &self.refill;

        loop {
            ensure!(self.nodes.ticket_of_source(source)? == ticket, "{source} has been restarted");
            ensure!(
                !cancelled.is_cancelled() && !self.time_left().is_zero(),
                "{source} has not finished its writes"
            );

            let clone = self.nodes.clone_to(target).context("it was cancelled")?;
            match self.nodes.sequencer.driver.inspect(|group| group.may_copy(source, target)) {
                Some(true) if clone.ready => return Ok(()),
                Some(false) => bail!("{source} may have lost data since it was checked"),
                _ => tokio::time::sleep(LOOK_EVERY).await,
            }
        }
    }

    async fn stop_source(&self, ticket: Id, rest: &mut Option<Rest>) -> anyhow::Result<()> {
        let id = &self.refill.source;
        let source =
            self.nodes.shared.table.load().get(id).cloned().with_context(|| format!("{id} has left"))?;
        let claim = self.nodes.wrappers.claim(id).with_context(|| format!("{id} is busy"))?;

        let rest = rest.insert(Rest { nodes: self.nodes.clone(), source, stopped: None, _claim: claim });
        rest.set(true);

        let report = self.stop(id).await?;
        let is_orderly = matches!(
            report.data,
            Data::Recorded(own) if own.condition == Condition::Intact && own.admission.ticket == ticket
        );
        ensure!(is_orderly, "the service of {id} has not stopped in order: see its wrapper's log");

        rest.stopped = Some(report);
        Ok(())
    }

    async fn install(&self) -> anyhow::Result<()> {
        let target = &self.refill.target;
        let ticket = Id::random();
        let era = self.nodes.era();
        let first_write = self.nodes.end_of_finished(target);
        let offer =
            |entry: &mut Entry| *entry = Entry { offered: Some(ticket), first_write, ..Entry::new(era) };

        let state = self.state_of_target().await?;
        self.nodes.change_entry(target, offer).await?;

        let keeps_old_for_good = !matches!(self.occasion, Occasion::Lack { keeps_old_for_good: false, .. });
        let admission = Admission { log: era.log, ticket };
        self.call(target, &Command::Install { state, copy: self.id, admission, keeps_old_for_good })
            .await
            .map(drop)
    }

    /// Fails if somebody has put other data there since the verdict, which may be data that must not be overwritten.
    async fn state_of_target(&self) -> anyhow::Result<Id> {
        let target = &self.refill.target;
        let now = self.call(target, &Command::Report).await?.state;

        if let Occasion::Lack { state, .. } = self.occasion {
            ensure!(now == state, "the directory of {target} has changed meanwhile");
        }
        Ok(now)
    }

    async fn fetch(&self, stopped_with: Option<Id>) -> anyhow::Result<Report> {
        let pass = Pass { copy: self.id, stopped_with };
        self.call(&self.refill.target, &Command::Fetch { source: self.refill.source.to_string(), pass }).await
    }

    async fn stop(&self, id: &NodeId) -> anyhow::Result<Report> {
        let state = self.call(id, &Command::Report).await?.state;
        self.call(id, &Command::Stop { state }).await
    }

    async fn call(&self, id: &NodeId, command: &Command) -> anyhow::Result<Report> {
        let call = self.remote.call(id.as_str(), command, self.time_left());
        let called = self.refill.cancelled.run_until_cancelled(call).await;

        called.unwrap_or_else(|| Err(anyhow!("the refill was cancelled"))).with_context(|| id.to_string())
    }

    fn time_left(&self) -> Duration {
        self.nodes.shared.config.load().clone.timeout.saturating_sub(self.refill.began.elapsed())
    }
}
