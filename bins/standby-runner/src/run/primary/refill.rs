//! The other end of a link, as the target of a refill.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use mirror::{Checksums, Doubts, History, Milestone, Point, Reader, RelativePath, Scope, Source, Target};
use standby::Urgency;

use crate::protocol::{self, Answer, Order, Progress, Reply};
use crate::replica::unexpected;
use crate::run::state::link::{BATCH, Link};

/// In what the refills of a standby and of a backup differ. The first four methods are those of [`Target`].
pub(super) trait Recipient: Send + 'static {
    fn urgency(&self) -> Urgency;
    fn falls_behind(&self) -> io::Result<()>;
    fn ask_third_copy(&self, path: &RelativePath, blocks: Vec<u64>) -> Vec<Option<u128>>;
    fn may_have_more(&self) -> bool;
    /// Whether it tells its doubts, and rescues files. A backup has its earlier states instead.
    fn can_rescue(&self) -> bool;

    /// Whether it should keep all of its files aside before any is overwritten.
    fn may_have_better_files(&self, _: &History) -> bool {
        false
    }

    /// See [`Target::is_only_other_copy`].
    fn is_only_other_copy(&self) -> bool {
        false
    }
}

pub(super) struct Refilled {
    pub(super) reader: Reader,
    pub(super) progress: Progress,
    pub(super) has_compared_all: bool,
}

pub(super) async fn refill(
    link: &Arc<Link>,
    source: Arc<Source>,
    recipient: impl Recipient,
) -> io::Result<Refilled> {
    *link.refill.lock() = Some(Progress::default());
    let mut target = Remote { link: link.clone(), recipient, frames: Vec::new(), has_compared_all: false };
    protocol::put(&mut target.frames, &Order::Refill);

    threads::blocking(move || {
        let reader = mirror::refill(&source, &mut target)?;
        target.send_frames()?;

        let progress = target.link.refill.lock().take().unwrap_or_default();
        Ok(Refilled { reader, progress, has_compared_all: target.has_compared_all })
    })
    .await
}

struct Remote<R> {
    link: Arc<Link>,
    recipient: R,
    frames: Vec<u8>,
    has_compared_all: bool,
}

impl<R> Remote<R> {
    /// Orders are collected, and sent in batches.
    fn order(&mut self, order: &Order<'_>) -> io::Result<()> {
        protocol::put(&mut self.frames, order);
        if self.frames.len() < BATCH { Ok(()) } else { self.send_frames() }
    }

    fn send_frames(&mut self) -> io::Result<()> {
        let frames = std::mem::take(&mut self.frames);
        self.link.refill.lock().get_or_insert_default().sent_bytes += frames.len() as u64;
        self.link.wait(self.link.frames(frames))
    }

    fn include(&mut self, scope: &Scope) -> io::Result<()> {
        protocol::in_batches(scope).try_for_each(|regions| self.order(&Order::Include(regions)))?;
        self.send_frames()
    }

    /// Returns the first reply to an order.
    fn call(&mut self, order: &Order<'_>) -> io::Result<Reply> {
        protocol::put(&mut self.frames, order);
        self.send_frames()?;
        self.link.wait(self.link.reply())
    }
}

impl<R: Recipient> Target for Remote<R> {
    fn scan(&mut self, scope: &Scope) -> io::Result<Checksums> {
        if scope.is_everything() {
            self.has_compared_all = true;
            self.send_frames()?;
            return self.link.scan(&Order::Scan(None));
        }

        self.include(scope)?;
        self.link.scan(&Order::ScanIncluded)
    }

    fn history(&mut self) -> io::Result<Option<History>> {
        let Reply::History(history) = self.call(&Order::History)? else { return Err(unexpected()) };
        if self.recipient.may_have_better_files(&history) {
            self.keep_aside(&RelativePath::root(), Vec::new())?.map_err(io::Error::other)?;
        }
        Ok(Some(history))
    }

    fn changed_since(&mut self, point: Point) -> io::Result<Scope> {
        let mut scope = Scope::default();
        let mut reply = self.call(&Order::ChangedSince(point))?;
        while let Reply::Regions(regions) = reply {
            scope.extend(regions);
            reply = self.link.wait(self.link.reply())?;
        }
        matches!(reply, Reply::Done).then_some(scope).ok_or_else(unexpected)
    }

    fn doubts(&mut self) -> io::Result<Doubts> {
        let mut doubts = Doubts::default();
        if !self.recipient.can_rescue() {
            return Ok(doubts);
        }

        let mut reply = self.call(&Order::Doubts)?;
        while let Reply::Doubt(doubt) = reply {
            doubts.extend([doubt]);
            reply = self.link.wait(self.link.reply())?;
        }
        matches!(reply, Reply::Done).then_some(doubts).ok_or_else(unexpected)
    }

    fn pass(&mut self, milestone: Milestone) -> io::Result<()> {
        self.order(&Order::Pass(milestone))
    }

    fn send(&mut self, change: Bytes) -> io::Result<()> {
        self.order(&Order::Change { epoch: 0, change: &change })
    }

    fn flush(&mut self) -> io::Result<()> {
        matches!(self.call(&Order::Flush)?, Reply::Done).then_some(()).ok_or_else(unexpected)
    }

    fn compared(&mut self, bytes: u64) {
        self.link.refill.lock().get_or_insert_default().compared_bytes += bytes;
    }

    fn ask_third_copy(&mut self, path: &RelativePath, blocks: Vec<u64>) -> Vec<Option<u128>> {
        self.recipient.ask_third_copy(path, blocks)
    }

    fn keep_aside(&mut self, path: &RelativePath, blocks: Vec<u64>) -> io::Result<Answer<()>> {
        match self.link.wait(self.link.ask(&Order::Keep { path: path.clone(), blocks }))? {
            Reply::Kept(answer) => Ok(answer),
            _ => Err(unexpected()),
        }
    }

    fn may_have_more(&self) -> bool {
        self.recipient.may_have_more()
    }

    fn is_only_other_copy(&self) -> bool {
        self.recipient.is_only_other_copy()
    }

    fn rescue(&mut self, scope: &Scope, is_last: bool) -> io::Result<()> {
        if !self.recipient.can_rescue() {
            return Err(io::Error::other("more of the backup's files differ than it can keep aside"));
        }

        self.include(scope)?;
        match self.link.wait(self.link.ask(&Order::Rescue { is_last }))? {
            Reply::Kept(answer) => answer.map_err(io::Error::other),
            _ => Err(unexpected()),
        }
    }

    fn urgency(&self) -> Urgency {
        self.recipient.urgency()
    }

    fn falls_behind(&mut self) -> io::Result<()> {
        self.recipient.falls_behind()
    }
}
