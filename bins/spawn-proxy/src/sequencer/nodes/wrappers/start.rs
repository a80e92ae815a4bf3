//! Admits a service: stores a new ticket, has the wrapper start with it, and confirms it (rule 1).

use beside::Remote;
use beside::admission::{Entry, Ground};
use beside::protocol::{Admission, Command, Data, Id, Report};
use common::node::NodeId;
use replication::Event;

use super::STEP_TIMEOUT;
use crate::sequencer::nodes::Nodes;

impl Nodes {
    /// Lets a wrapped node's service start with the data that it has now. Later data needs another declaration.
    ///
    /// # Errors
    /// If its wrapper does not respond.
    pub async fn declare_data_right(&self, id: &NodeId) -> anyhow::Result<()> {
        let Some(remote) = self.remote().filter(|_| self.is_wrapped(id)) else { return Ok(()) };
        let report = remote.call(id.as_str(), &Command::Report, STEP_TIMEOUT).await?;

        self.wrappers.0.change(|state| {
            state.setbacks.remove(id);
            state.declared.insert(id.clone(), report.state);
        });
        Ok(())
    }

    /// `is_choice` says that no node can continue, so that this one's data becomes that of the group.
    pub(super) async fn start_service(
        &self,
        remote: &Remote,
        id: &NodeId,
        report: &Report,
        ground: Ground,
        is_choice: bool,
    ) -> anyhow::Result<()> {
        log_start(id, ground);
        let keeps_progress = matches!(ground, Ground::Continues | Ground::Survives);
        let ticket = self.next_ticket(id, report);
        let era = if is_choice { self.era().next() } else { self.era() };

        let offer = |entry: &mut Entry| {
            if !keeps_progress {
                *entry = Entry { first_write: self.end_of_finished(id), ..Entry::new(entry.era) };
                entry.is_on_trial = ground == Ground::WasBare;
            }
            if ground != Ground::Continues {
                entry.unknown_writes = self.writes_in_doubt(id);
            }

            // Without any entry so far, the log gets its name only now.
            entry.era.number = era.number;
            entry.ticket = recorded_ticket(report).filter(|_| keeps_progress);
            entry.offered = Some(ticket);
        };
        let entry = self.change_entry(id, offer).await?;

        if is_choice {
            self.void_all_but(id).await?;
        }
        if matches!(ground, Ground::Founds | Ground::Declared) {
            self.sequencer.driver.send(Event::Operator(id, replication::Command::DeclareInSync));
            self.sequencer.log.sync_records().await?;
        }

        let admission = Admission { log: entry.era.log, ticket };
        remote
            .call(
                id.as_str(),
                &Command::Start { state: report.state, admission, keeps_progress },
                STEP_TIMEOUT,
            )
            .await?;
        self.confirm_ticket(id).await
    }

    /// A ticket that is on offer stays so until it is used, because a command with it may still be on its way.
    fn next_ticket(&self, id: &NodeId, report: &Report) -> Id {
        let offered = self.entry(id).and_then(|entry| entry.offered);
        offered.filter(|offered| Some(*offered) != recorded_ticket(report)).unwrap_or_else(Id::random)
    }

    /// The new era has ended their tickets already. This outlasts the chosen node's entry, and keeps a wrapper that has
    /// had none from counting as a node that was bare.
    async fn void_all_but(&self, chosen: &NodeId) -> anyhow::Result<()> {
        let others =
            self.sequencer.log.known_nodes().into_iter().filter(|id| id != chosen && self.is_wrapped(id));

        for id in others.collect::<Vec<_>>() {
            self.change_entry(&id, |entry| entry.is_void = true).await?;
        }
        Ok(())
    }

    /// From now on, only the offered ticket is valid.
    pub(super) async fn confirm_ticket(&self, id: &NodeId) -> anyhow::Result<()> {
        self.change_entry(id, |entry| entry.ticket = entry.offered.take().or(entry.ticket)).await?;
        self.wrappers.0.lock().setbacks.remove(id);
        Ok(())
    }
}

pub(super) fn recorded_ticket(report: &Report) -> Option<Id> {
    match report.data {
        Data::Recorded(recorded) => Some(recorded.admission.ticket),
        Data::Empty | Data::Unrecorded => None,
    }
}

fn log_start(node: &NodeId, ground: Ground) {
    match ground {
        Ground::Continues => tracing::info!(%node, "starting the node's service"),
        Ground::Founds => {
            tracing::info!(%node, "starting the node's service: the other nodes become its copies")
        }
        Ground::WasBare => {
            tracing::info!(%node, "starting the node's service, for the first time under a wrapper")
        }
        Ground::Declared => {
            tracing::warn!(%node, "starting the node's service with data that an operator has declared right")
        }
        Ground::Survives => tracing::warn!(
            %node,
            "all nodes have crashed: starting this one, which has responded to every acknowledged write"
        ),
    }
}
