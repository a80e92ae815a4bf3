//! The task that owns the record of what the service has used on this machine. Others only tell it what they see.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::mpsc::Receiver;
use tokio::time::{sleep, timeout};

use crate::protocol::Finding;
use crate::run::host::gaps;
use crate::run::host::touched::{Touched, Use};
use crate::run::state::board::{Observations, Section};
use crate::run::state::node::Node;

const REVIEW_EVERY: Duration = Duration::from_secs(1);
/// A service uses many files in a row, which are then recorded together.
const PAUSE: Duration = Duration::from_millis(100);

pub(crate) struct Recorder {
    node: Arc<Node>,
    section: Section,
    touched: Touched,
    /// What is on disk.
    saved: Touched,
    last_review: Instant,
    logged: Vec<Finding>,
}

impl Recorder {
    /// Publishes at once what earlier runners have recorded, so that `status` never passes without it.
    pub(crate) fn load(node: Arc<Node>) -> Self {
        let touched = Touched::load(node.copy.path()).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read which files the service has used outside the mirror: `status` names only those that it uses from now on");
            Touched::default()
        });

        let recorder = Self {
            section: node.board.section(),
            saved: touched.clone(),
            touched,
            last_review: Instant::now(),
            logged: Vec::new(),
            node,
        };
        recorder.publish();
        recorder
    }

    pub(crate) async fn keep_recording(mut self, mut uses: Receiver<Use>) {
        loop {
            let mut batch = Vec::new();
            let _ = timeout(REVIEW_EVERY, uses.recv_many(&mut batch, usize::MAX)).await;

            self = threads::blocking(move || {
                self.record(batch);
                self
            })
            .await;
            sleep(PAUSE).await;
        }
    }

    fn record(&mut self, batch: Vec<Use>) {
        batch.into_iter().for_each(|used| self.touched.note(used));
        if self.last_review.elapsed() >= REVIEW_EVERY {
            self.review();
        }

        self.publish();
        self.log_new_findings();
    }

    /// Forgets what is settled, and saves the rest.
    fn review(&mut self) {
        self.last_review = Instant::now();
        let obsolete = self.touched.obsolete(&self.node.coverage());
        self.touched.forget(&obsolete);

        // A write that fails is repeated, and the probes report the disk.
        if self.touched != self.saved && self.touched.save(self.node.copy.path()).is_ok() {
            self.saved = self.touched.clone();
        }
    }

    fn publish(&self) {
        let coverage = self.node.coverage();
        let findings =
            coverage.undecided().map(|subject| gaps::of_undecided(subject, Path::is_file)).collect();

        let touched = Some(Arc::new(self.touched.clone()));
        self.section.publish(Observations { findings, touched, ..Observations::default() });
    }

    fn log_new_findings(&mut self) {
        let findings = self.node.findings(&self.node.board.read(), &self.node.coverage());
        for finding in findings.iter().filter(|finding| !self.logged.contains(finding)) {
            tracing::warn!("{}", finding.text);
        }
        self.logged = findings;
    }
}

/// Tells the [`Recorder`] of a use. It blocks while that is behind, and does nothing once the runner is ending.
pub(crate) fn tell(node: &Node, used: Use) {
    let _ = node.uses.blocking_send(used);
}
