//! What a refill asks of the other machine.

use std::io;

use bytes::Bytes;
use standby::Urgency;

use crate::path::RelativePath;
use crate::scan::Checksums;
use crate::scope::Scope;
use crate::trail::{Doubts, History, Milestone, Point};

/// The copy that is refilled.
pub trait Target {
    /// Starts a [`Scan`](crate::Scan) of it. The scope is everything, unless it has a [history](Self::history).
    fn scan(&mut self, scope: &Scope) -> io::Result<Checksums>;
    /// What its [`Trail`](crate::Trail) says. `None` if it keeps none.
    fn history(&mut self) -> io::Result<Option<History>> {
        Ok(None)
    }
    /// Where it [has changed](crate::Trail::since) after a point of its history.
    fn changed_since(&mut self, _point: Point) -> io::Result<Scope> {
        Ok(Scope::everything())
    }
    /// What power cuts have [left in doubt](crate::Trail::doubts_after) since it last had a position.
    fn doubts(&mut self) -> io::Result<Doubts> {
        Ok(Doubts::default())
    }
    /// Has it note in its trail how far the changes that were sent have brought it.
    fn pass(&mut self, _milestone: Milestone) -> io::Result<()> {
        Ok(())
    }
    /// Has it apply an encoded change.
    fn send(&mut self, change: Bytes) -> io::Result<()>;
    /// Waits until it has applied all changes, and written them to disk.
    fn flush(&mut self) -> io::Result<()>;
    /// Reports progress.
    fn compared(&mut self, bytes: u64);
    /// The [`block_values`](crate::block_values) of a third copy, once it has every change so far. Empty if there
    /// is none.
    fn ask_third_copy(&mut self, path: &RelativePath, blocks: Vec<u64>) -> Vec<Option<u128>>;
    /// Has it [keep a file aside](crate::keep_aside). The inner error says why it could not.
    fn keep_aside(&mut self, path: &RelativePath, blocks: Vec<u64>) -> io::Result<Result<(), String>>;
    /// Whether it may have changes that clients have seen, and that the source lacks.
    fn may_have_more(&self) -> bool {
        false
    }
    /// Whether nobody else has the files that the source may have lost in a crash. If so, it is asked to keep all of its
    /// files aside at the first sign of that.
    fn is_only_other_copy(&self) -> bool {
        false
    }
    /// Has it [rescue](crate::rescue) a part of its files. With `is_last`, no other part has such changes.
    fn rescue(&mut self, _scope: &Scope, _is_last: bool) -> io::Result<()> {
        Err(io::Error::other("no third copy has its versions of some files, and it cannot keep them"))
    }
    /// Decides whether the service is slowed down for it. Asked again for each round.
    fn urgency(&self) -> Urgency {
        Urgency::Needed
    }
    /// The service changes its files faster than the target takes them. An error ends the refill.
    fn falls_behind(&mut self) -> io::Result<()> {
        Ok(())
    }
}
