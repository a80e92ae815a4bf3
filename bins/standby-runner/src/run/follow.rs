//! A standby: connects to the primary, and applies what it sends.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use mirror::{Applied, Change, Journal, Operation, RelativePath};
use standby::{Hello, Integrity, Machine, Position, Record};

use super::damage;
use super::node::{Node, Topic};
use crate::peer::{Peer, Purpose};
use crate::protocol::{self, Call, Order, Reply};
use crate::replica::{Replica, unexpected};

const RETRY: Duration = Duration::from_millis(200);
/// How long it may take from the end of one primary to the start of the next, if that is planned.
const HANDOVER: Duration = Duration::from_secs(2);

pub(super) async fn follow(node: &Arc<Node>) -> Infallible {
    let mut failing_since = None;
    loop {
        let epoch = node.until(|plan| plan.follow.is_some()).await.follow;
        let attempt = async {
            if let Some(record) = node.record().filter(|record| Some(record.epoch) == epoch) {
                follow_once(node, &record, &mut failing_since).await;
            }
            tokio::time::sleep(RETRY).await;
        };
        if node.unless(|plan| plan.follow != epoch, attempt).await.is_none() {
            failing_since = None;
        }
        node.reread.notify_one();
    }
}

async fn follow_once(node: &Arc<Node>, record: &Record, failing_since: &mut Option<Instant>) {
    let Some(primary) = record.primary_address() else {
        let text = "waiting for `standby-runner run` on the machine that has the data";
        return node.problem(Topic::Primary, text.into());
    };

    let mut was_accepted = false;
    let Err(error) = session(node, record, primary, &mut was_accepted).await else { return };
    if was_accepted && node.is_in_sync() {
        *failing_since = None;
    }

    // Every switchover ends the connection, so that is a problem only if it lasts.
    let text = format!("cannot follow the primary {primary}, retrying: {error}");
    match failing_since {
        None => tracing::info!("{text}"),
        Some(since) if since.elapsed() < HANDOVER => {}
        Some(_) => node.problem(Topic::Primary, text),
    }
    failing_since.get_or_insert_with(Instant::now);
}

async fn session(
    node: &Arc<Node>,
    record: &Record,
    primary: &str,
    was_accepted: &mut bool,
) -> io::Result<()> {
    let applying = node.copy.applying.clone().lock_owned().await;
    let peer = Peer::connect(&node.keys, primary, Purpose::Following).await?;
    let joined = record.clone();
    node.on_disk(move |copy| {
        copy.mark(|marks| {
            if marks.group.is_none() {
                marks.accept(&joined)
            }
        })
    })
    .await?;
    let (address, position) = (node.run.address.clone(), node.copy.local().position);
    let hello =
        Hello { epoch: record.epoch, copy: node.copy.id, address, position, revision: protocol::REVISION };
    let setup = Some(node.setup());
    let ((), stream) = peer.call(&Call::Follow { group: record.group, hello, setup }).await?;
    *was_accepted = true;
    tracing::info!(primary, epoch = record.epoch, "this machine is a standby");
    node.solved(Topic::Primary);
    let node = node.clone();
    Replica::run(node.copy.tree.clone(), stream, move |replica| {
        let _applying = applying;
        node.update(|machine| machine.following(true));
        let mut standby =
            Standby { node: &node, replica, stage: Stage::Waiting, acknowledged: None, outvoted: None };
        let ended = standby.run();
        node.update(|machine| machine.following(false));
        if let Some(path) = standby.outvoted {
            let node = node.clone();
            // In a task, so that the connection ends first and no response waits for this.
            tokio::spawn(async move { damage::keep_before_refill(&node, path, None).await });
        }
        ended
    })
    .await
}

enum Stage {
    Waiting,
    /// A refill has begun, and has only read so far.
    Comparing,
    Refilling,
    Following(Arc<Journal>),
}

struct Standby<'a> {
    node: &'a Node,
    replica: Replica,
    stage: Stage,
    acknowledged: Option<u64>,
    /// The file for which the primary has discarded this copy.
    outvoted: Option<RelativePath>,
}

impl Standby<'_> {
    fn run(&mut self) -> io::Result<()> {
        loop {
            let (before, frame) = (self.node.copy.tree.changed()?, self.replica.frame());
            // A cheap guard against `rm -r data/*`, also just before a takeover. The comparison finds the rest.
            if self.node.copy.tree.changed()? != before {
                self.node.copy.doubt();
                return Err(io::Error::other(
                    "another program has changed this copy, which needs a refill now",
                ));
            }
            let mut next = Some(frame?);
            while let Some(frame) = next {
                self.obey(&frame)?;
                next = self.replica.buffered_frame()?;
            }
            self.acknowledge()?;
        }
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
            Order::Discard(path) => {
                copy.doubt();
                let error = io::Error::other(format!("this copy differs from the others at {path}"));
                self.outvoted = Some(path);
                return Err(error);
            }
        }
        Ok(())
    }

    fn apply(&mut self, epoch: u64, encoded: Bytes) -> io::Result<()> {
        let change = Change::decode(&encoded)?;
        match self.stage {
            Stage::Waiting => return Err(unexpected()),
            Stage::Comparing => self.become_partial()?,
            Stage::Refilling | Stage::Following(_) => {}
        }

        // The service's own sync waits for the changes before this one, and not for this disk.
        if matches!(change.operation, Operation::Sync { .. }) {
            self.acknowledge()?;
        }

        let applied = self.apply_with_reserve(&change);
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
        self.node.solved(Topic::Disk);
        Ok(())
    }

    fn written<T>(&self, result: io::Result<T>) -> io::Result<T> {
        result.inspect_err(|error| {
            let advice = if mirror::is_full(error) {
                "make room on the disk"
            } else {
                "check the disk and the rights"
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
