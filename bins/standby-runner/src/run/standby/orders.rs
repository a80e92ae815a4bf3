//! A standby's end of one connection: it carries out the primary's orders, on a thread that may wait for the disk.

use std::io;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use mirror::{Applied, Change, Journal, Operation, RelativePath, Scope, Step, Syncs};
use standby::{Integrity, Machine, Position};

use crate::protocol::{self, Order, Reply};
use crate::replica::{Replica, unexpected};
use crate::run::checks::{damage, kept};
use crate::run::state::node::{Node, Topic};

enum Stage {
    Waiting,
    /// A refill has begun, and has only read so far.
    Comparing,
    Refilling,
    Following(Arc<Journal>),
}

pub(super) struct Standby<'a> {
    node: &'a Node,
    replica: Replica,
    stage: Stage,
    syncs: Syncs,
    acknowledged: Option<u64>,
    /// When the copy's top directory was last changed, or `None` if one of our own changes may have touched it since.
    top_changed: Option<SystemTime>,
    /// The scope of the next scan.
    included: Scope,
    /// The file for which the primary has discarded this copy.
    pub(super) outvoted: Option<RelativePath>,
}

impl<'a> Standby<'a> {
    pub(super) fn new(node: &'a Node, replica: Replica) -> Self {
        Self {
            node,
            replica,
            stage: Stage::Waiting,
            syncs: Syncs::default(),
            acknowledged: None,
            top_changed: None,
            included: Scope::default(),
            outvoted: None,
        }
    }

    /// Returns when the connection has ended and all syncs are done, so that a successor begins with none missing.
    pub(super) fn run(&mut self) -> io::Result<()> {
        let ended = self.obey_all();
        let finished = self.syncs.finish_all_but(&[]);
        let untouched = self.check_for_foreign_change();
        self.synced(finished).and(untouched).and(ended)
    }

    fn obey_all(&mut self) -> io::Result<()> {
        self.check_for_foreign_change()?;
        loop {
            let mut next = Some(self.replica.frame()?);
            self.check_for_foreign_change()?;

            while let Some(frame) = next {
                self.obey(&frame)?;
                next = self.replica.buffered_frame()?;
            }
            self.check_for_foreign_change()?;
            self.acknowledge()?;
        }
    }

    /// A cheap guard against `rm -r data/*`, also just before a takeover. The comparison finds the rest.
    fn check_for_foreign_change(&mut self) -> io::Result<()> {
        let changed = self.node.copy.tree.changed()?;
        if self.top_changed.replace(changed).is_some_and(|before| before != changed) {
            // Logged here, because the error of a connection that ends during a takeover may reach nobody.
            tracing::warn!("another program has changed this copy, which needs a refill now");
            self.node.copy.doubt();
            return Err(io::Error::other("this copy is no longer intact"));
        }
        Ok(())
    }

    fn acknowledge(&mut self) -> io::Result<()> {
        let Stage::Following(journal) = &self.stage else { return Ok(()) };
        let number = journal.head().number;
        if self.acknowledged.replace(number) == Some(number) {
            Ok(())
        } else {
            self.written(self.node.copy.note_position())?;
            self.replica.reply(&Reply::Applied(number))
        }
    }

    fn obey(&mut self, frame: &Bytes) -> io::Result<()> {
        let copy = &self.node.copy;
        match protocol::decode(frame)? {
            Order::Change { epoch, change } => self.apply(epoch, frame.slice_ref(change))?,
            Order::Follow(position) => self.begin_following(position)?,
            Order::Refill => {
                tracing::info!("this copy is being refilled");
                copy.end_suspicion();
                self.stage = Stage::Comparing;
            }
            Order::Flush => self.written(copy.sync()).and_then(|()| self.replica.reply(&Reply::Done))?,
            Order::Scan(after) => self.replica.begin_scan(after),
            Order::Checksums => self.replica.send_checksums(),
            Order::Tail(after) => {
                for entry in copy.journal().map(|journal| journal.tail(after)).unwrap_or_default() {
                    self.replica.reply(&Reply::Change { epoch: entry.epoch, change: entry.change.into() })?;
                }
                self.replica.reply(&Reply::Done)?;
            }
            Order::Measure => self.replica.reply(&Reply::Room(copy.tree.room()?))?,
            Order::Blocks { path, blocks } => self.replica.send_blocks(path, blocks),
            Order::Keep { path, blocks } => {
                self.replica.reply(&Reply::Kept(damage::keep_aside(copy, &path, &blocks)))?
            }
            Order::History => self.send_history()?,
            Order::ChangedSince(point) => self.send_regions(&copy.trail.since(point))?,
            Order::Include(regions) => self.included.extend(regions),
            Order::ScanIncluded => self.replica.begin_scan_within(std::mem::take(&mut self.included)),
            Order::Pass(milestone) => self.written(copy.trail.pass(milestone))?,
            Order::Rescue { is_last } => self.rescue(is_last)?,
            Order::Doubts => self.send_doubts()?,
            Order::Mark(_) => return Err(unexpected()),
            Order::Discard(path) => {
                copy.doubt();
                let error = io::Error::other(format!("this copy differs from the others at {path}"));
                self.outvoted = Some(path);
                return Err(error);
            }
        }
        Ok(())
    }

    fn rescue(&mut self, is_last: bool) -> io::Result<()> {
        let answer = kept::rescue(self.node, &std::mem::take(&mut self.included));
        if answer.is_ok() && is_last {
            self.written(self.node.copy.note_nothing_to_rescue())?;
        }

        let has_failed = answer.is_err();
        let replied = self.replica.reply(&Reply::Kept(answer));
        if has_failed {
            // The pause lets other copies have their refills.
            self.node.update(Machine::write_failed);
        }
        replied
    }

    fn send_history(&self) -> io::Result<()> {
        self.written(self.node.copy.mark_trail())?;
        self.replica.reply(&Reply::History(self.node.copy.trail.history()))
    }

    fn send_doubts(&self) -> io::Result<()> {
        let copy = &self.node.copy;
        let was_being_refilled = copy.local().integrity == Integrity::Partial;

        for mut doubt in copy.trail.doubts_after(u64::MAX).iter() {
            if was_being_refilled {
                doubt.synced = None;
            }
            self.replica.reply(&Reply::Doubt(doubt))?;
        }
        self.replica.reply(&Reply::Done)
    }

    fn send_regions(&self, scope: &Scope) -> io::Result<()> {
        protocol::in_batches(scope).try_for_each(|regions| self.replica.reply(&Reply::Regions(regions)))?;
        self.replica.reply(&Reply::Done)
    }

    fn apply(&mut self, epoch: u64, encoded: Bytes) -> io::Result<()> {
        let (change, overlapping_syncs) = Change::decode_with_syncs(&encoded)?;
        let step = match &self.stage {
            Stage::Waiting => return Err(unexpected()),
            Stage::Comparing => self.become_partial().map(|()| None)?,
            Stage::Refilling => None,
            Stage::Following(journal) => Some(Step { from: journal.head(), epoch }),
        };
        self.wait_for_syncs_besides(&overlapping_syncs)?;

        self.top_changed = None;
        let applied = self.note_and_apply(&change, step);
        let applied = self.written(applied.inspect_err(|error| self.node.copy.failed(&change, error)))?;
        if let Applied::NoRoom(error) = applied {
            // The copy keeps its position, so the next connection begins with this change again.
            self.node.copy.has_no_room_for(&change);
            return self.written(Err(error));
        }

        if let Stage::Following(journal) = &self.stage {
            journal.append(epoch, encoded);
        }
        Ok(())
    }

    fn wait_for_syncs_besides(&mut self, overlapping: &[u64]) -> io::Result<()> {
        let must_wait = self.syncs.are_running_besides(overlapping);
        if !self.synced(must_wait)? {
            return Ok(());
        }

        // Responses that need only the earlier changes must not wait for this disk.
        self.acknowledge()?;
        let finished = self.syncs.finish_all_but(overlapping);
        self.synced(finished)
    }

    fn note_and_apply(&mut self, change: &Change<'_>, step: Option<Step>) -> io::Result<Applied> {
        let applier = &mut self.replica.applier;
        self.node.copy.trail.note(change, step, applier)?;

        match (&change.operation, step) {
            (Operation::Sync { data_only }, Some(Step { from, .. })) => {
                self.syncs.begin(from.number + 1, &change.path, *data_only, applier).map(|()| Applied::Done)
            }
            _ => self.apply_with_reserve(change),
        }
    }

    fn apply_with_reserve(&mut self, change: &Change<'_>) -> io::Result<Applied> {
        let applied = self.replica.applier.apply_if_room(change)?;
        let is_following = matches!(self.stage, Stage::Following(_));

        if matches!(applied, Applied::NoRoom(_)) && is_following && self.node.copy.make_room(change) {
            // If root has filled the disk, what was freed counts as reserved for root.
            return self.replica.applier.apply_as_root(change);
        }
        Ok(applied)
    }

    /// Rule 6. It comes as late as it can, so that a refill that fails in its comparison costs no copy.
    fn become_partial(&mut self) -> io::Result<()> {
        self.node.copy.forget_position();
        self.written(self.node.copy.mark(|marks| marks.integrity = Integrity::Partial))?;
        self.stage = Stage::Refilling;
        Ok(())
    }

    fn begin_following(&mut self, position: Position) -> io::Result<()> {
        let copy = &self.node.copy;
        if matches!(self.stage, Stage::Comparing | Stage::Refilling) {
            self.written(copy.complete(position))?;
            tracing::info!("this copy is refilled");
            self.node.solved(Topic::Damage);
        }
        self.stage = Stage::Following(
            copy.journal().filter(|journal| journal.head() == position).ok_or_else(unexpected)?,
        );
        self.written(copy.note_nothing_to_rescue())?;
        self.node.solved(Topic::Disk);
        self.node.is_vetted.send_replace(true);
        Ok(())
    }

    fn synced<T>(&self, result: io::Result<T>) -> io::Result<T> {
        self.written(result.inspect_err(|_| self.node.copy.doubt()))
    }

    fn written<T>(&self, result: io::Result<T>) -> io::Result<T> {
        result.inspect_err(|error| {
            let advice = if mirror::is_full(error) {
                "make room on the disk"
            } else {
                "check the disk and the permissions"
            };
            let dir = self.node.copy.path().display();
            self.node.problem(
                Topic::Disk,
                format!("a change failed ({error}): {advice} of {dir}; this copy then catches up"),
            );
            self.node.update(Machine::write_failed);
        })
    }
}
