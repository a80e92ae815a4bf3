//! The task that owns the record of what the service has used on this machine. Others only tell it what they see.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use service_needs::{Circumstances, Coverage, Finding, Recorder, Use};
use tokio::sync::mpsc::Receiver;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::copy::{DATA, TOUCHED};
use crate::run::state::board::{Observations, Section, Told};
use crate::run::state::node::Node;

const LONGEST_WAIT: Duration = Duration::from_secs(1);
/// A service uses many files in a row, which are then recorded together.
const PAUSE: Duration = Duration::from_millis(100);

pub(crate) struct Usage {
    node: Arc<Node>,
    section: Section,
    recorder: Recorder,
    logged: Vec<Finding>,
}

impl Usage {
    /// Publishes at once what earlier runners have recorded, so that `status` never passes without it.
    pub(crate) fn load(node: Arc<Node>) -> Self {
        let coverage = node.coverage();
        let recorder = Recorder::load(node.copy.path().join(TOUCHED), &coverage);

        let usage = Self { section: node.board.section(), recorder, logged: Vec::new(), node };
        usage.publish(&coverage);
        usage
    }

    pub(crate) async fn keep_recording(mut self, mut told: Receiver<Told>) {
        loop {
            let mut batch = Vec::new();
            let _ = timeout(LONGEST_WAIT, told.recv_many(&mut batch, usize::MAX)).await;

            self = threads::blocking(move || {
                self.record(batch);
                self
            })
            .await;
            sleep(PAUSE).await;
        }
    }

    fn record(&mut self, batch: Vec<Told>) {
        let mut uses = Vec::new();
        let mut barriers = Vec::new();
        for told in batch {
            match told {
                Told::Use(used) => uses.push(used),
                Told::Barrier(barrier) => barriers.push(barrier),
            }
        }

        let copy = &self.node.copy;
        let here = Circumstances {
            runs_here: self.node.service().is_some(),
            is_urgent: !barriers.is_empty(),
            data: copy.path().join(DATA),
            joined: copy
                .created()
                .ok()
                .map(|millis| UNIX_EPOCH + Duration::from_millis(millis.unsigned_abs())),
        };
        let coverage = self.node.coverage();
        self.recorder.record(uses, &coverage, &here);

        self.publish(&coverage);
        self.log_new_findings(&coverage);
        drop(barriers);
    }

    fn publish(&self, coverage: &Coverage) {
        let (findings, gaps) = Recorder::standing_findings(coverage);
        let touched = Some(Arc::new(self.recorder.touched().clone()));
        self.section.publish(Observations { findings, gaps, touched, ..Observations::default() });
    }

    fn log_new_findings(&mut self, coverage: &Coverage) {
        let findings = self.node.findings(&self.node.board.read(), coverage);
        for finding in findings.iter().filter(|finding| !self.logged.contains(finding)) {
            tracing::warn!("{}", finding.text);
        }
        self.logged = findings;
    }
}

/// Tells the [`Recorder`] of a use. It blocks while that is behind, and does nothing once the runner is ending.
pub(crate) fn tell(node: &Node, used: Use) {
    let _ = node.uses.blocking_send(Told::Use(used));
}

/// Returns when `status` shows all that the [`Recorder`] has been told so far.
pub(crate) async fn until_recorded(node: &Node) {
    let (barrier, passed) = oneshot::channel();
    if node.uses.send(Told::Barrier(barrier)).await.is_ok() {
        let _ = passed.await;
    }
}
