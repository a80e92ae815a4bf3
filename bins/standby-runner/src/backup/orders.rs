//! Carries out the primary's orders for a backup, on a thread that may wait for the disk.

use std::io::{self, Write};

use bytes::Bytes;
use mirror::{Change, RelativePath, Scan, Scope};
use standby::Id;
use standby_backup::{CatchUp, Content, Draft};
use tokio::runtime::Handle;

use crate::peer::{Keys, Peer, Purpose, Stream};
use crate::protocol::{self, Call, Feed, Order, Piece, Reply};
use crate::replica::{CHECKSUMS_AT_ONCE, unexpected};

/// What a refill writes to.
pub(crate) trait Refilled {
    fn draft(&mut self) -> io::Result<&mut Draft>;
    fn apply(&mut self, encoded: &[u8]) -> io::Result<()>;
    /// This file differs although nobody has written it, and is about to be overwritten.
    fn keep(&mut self, path: &RelativePath) -> io::Result<()>;
}

impl Refilled for CatchUp<'_> {
    fn draft(&mut self) -> io::Result<&mut Draft> {
        CatchUp::draft(self)
    }

    fn apply(&mut self, encoded: &[u8]) -> io::Result<()> {
        CatchUp::apply(self, encoded)
    }

    fn keep(&mut self, path: &RelativePath) -> io::Result<()> {
        CatchUp::keep(self, path)
    }
}

/// One call to the primary. Its methods block.
pub(crate) struct Orders {
    stream: Stream,
    runtime: Handle,
    /// How many rounds of a refill have ended.
    pub(crate) rounds: u32,
}

impl Orders {
    /// `None` if the primary cannot send that.
    pub(crate) fn ask_for(feed: Feed, keys: &Keys, primary: &str, group: Id) -> io::Result<Option<Self>> {
        let (is_possible, mut orders): (bool, _) =
            Self::call(&Call::FeedBackup { group, feed }, keys, primary)?;
        orders.stream.receiver.expand()?;
        Ok(is_possible.then_some(orders))
    }

    /// Writes a single file or an image of the service.
    pub(crate) fn fetch(content: Content, keys: &Keys, primary: &str, to: &mut dyn Write) -> io::Result<()> {
        let ((), mut orders) = Self::call(&Call::ReadContent(content), keys, primary)?;
        orders.stream.receiver.expand()?;

        loop {
            match protocol::decode(&orders.frame()?)? {
                Piece::Data(data) => to.write_all(data)?,
                Piece::End(outcome) => {
                    return orders.reply(&Reply::Done).and(outcome.map_err(io::Error::other));
                }
            }
        }
    }

    fn call<T: serde::de::DeserializeOwned>(
        call: &Call,
        keys: &Keys,
        primary: &str,
    ) -> io::Result<(T, Self)> {
        let runtime = Handle::current();
        let (answer, stream) = runtime
            .block_on(async { Peer::connect(keys, primary, Purpose::Backup).await?.call(call).await })?;
        Ok((answer, Self { stream, runtime, rounds: 0 }))
    }

    pub(crate) fn frame(&mut self) -> io::Result<Bytes> {
        match self.stream.receiver.buffered_frame()? {
            Some(frame) => Ok(frame),
            None => self.runtime.block_on(self.stream.receiver.frame()),
        }
    }

    fn reply(&mut self, reply: &Reply) -> io::Result<()> {
        self.runtime.block_on(self.stream.sender.message(reply))
    }

    /// Returns the frame of the first order that is no part of the refill.
    pub(crate) fn take_refill(&mut self, target: &mut impl Refilled) -> io::Result<Bytes> {
        let mut included = Scope::default();
        let mut scan = None;

        loop {
            let frame = self.frame()?;
            match protocol::decode(&frame)? {
                Order::Refill => {}
                Order::History => self.reply(&Reply::History(target.draft()?.history()))?,
                Order::ChangedSince(point) => self.send_regions(&target.draft()?.changed_since(point))?,
                Order::Include(regions) => included.extend(regions),
                Order::ScanIncluded => scan = Some(target.draft()?.scan(std::mem::take(&mut included))),
                Order::Scan(None) => scan = Some(target.draft()?.scan(Scope::everything())),
                Order::Checksums => self.send_checksums(scan.as_mut().ok_or_else(unexpected)?)?,
                Order::Keep { path, .. } => {
                    target.keep(&path)?;
                    self.reply(&Reply::Kept(Ok(())))?;
                }
                Order::Change { change, .. } => target.apply(change)?,
                Order::Pass(milestone) => target.draft()?.pass(milestone),
                Order::Flush => {
                    self.rounds += 1;
                    self.reply(&Reply::Done)?;
                }
                _ => return Ok(frame),
            }
        }
    }

    /// Returns the frame of the verdict.
    pub(crate) fn take_audit(&mut self, mut scan: Scan) -> io::Result<Bytes> {
        loop {
            let frame = self.frame()?;
            match protocol::decode(&frame)? {
                Order::Scan(None) => {}
                Order::Checksums => self.send_checksums(&mut scan)?,
                _ => return Ok(frame),
            }
        }
    }

    /// Passes on the changes that follow the verdict of an audit.
    pub(crate) fn take_version(
        &mut self,
        apply: &mut dyn FnMut(&Change<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        loop {
            match protocol::decode(&self.frame()?)? {
                Order::Change { change, .. } => apply(&Change::decode(change)?)?,
                Order::Flush => return self.reply(&Reply::Done),
                _ => return Err(unexpected()),
            }
        }
    }

    fn send_regions(&mut self, scope: &Scope) -> io::Result<()> {
        protocol::in_batches(scope).try_for_each(|regions| self.reply(&Reply::Regions(regions)))?;
        self.reply(&Reply::Done)
    }

    fn send_checksums(&mut self, scan: &mut Scan) -> io::Result<()> {
        let checksums = scan.take(CHECKSUMS_AT_ONCE).collect::<io::Result<_>>()?;
        self.reply(&Reply::Checksums(Ok(checksums)))
    }
}
