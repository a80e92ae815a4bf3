//! Makes another copy equal to the primary's, whatever it holds, while the service works.
//!
//! The first round copies what a comparison finds, and each further round what changed during the one before.
//! The last round is read into memory while changes are blocked, so the service never waits for the network.

use std::io;
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::compare::{Difference, compare};
use crate::copy::Copier;
use crate::dirty::Dirty;
use crate::journal::Reader;
use crate::scan::{Checksums, Links, Scan};
use crate::source::{Frozen, Source};

/// A round is the last one if it stays within these.
const LAST_ROUND_BYTES: usize = 8 << 20;
const LAST_ROUND_TIME: Duration = Duration::from_millis(100);

/// The copy that is refilled.
pub trait Target {
    /// Starts a [`Scan`] of it.
    fn scan(&mut self) -> io::Result<Checksums>;
    /// Has it apply an encoded change.
    fn send(&mut self, change: Bytes) -> io::Result<()>;
    /// Waits until it has applied all changes, and written them to disk.
    fn flush(&mut self) -> io::Result<()>;
    /// Reports progress.
    fn compared(&mut self, bytes: u64);
}

/// Refills the target. Once it has applied what was sent, it is at the position of the reader.
pub fn refill(source: &Source, target: &mut impl Target) -> io::Result<Reader> {
    let mut tracker = source.track();
    loop {
        *tracker.freeze()? = Dirty::default();
        let (differences, mut links) = differences(source, target)?;
        let found_all = differences.is_complete();
        Copier { tree: &source.tree, links: &mut links, send: &mut |change| target.send(change.encode()) }
            .copy(differences)?;
        target.flush()?;
        if !found_all {
            // The service may make differences faster than these passes remove them.
            if !tracker.freeze()?.is_complete() {
                tracker.slow_writers();
            }
            continue;
        }
        let mut previous = Duration::MAX;
        while let Some(changed) = Some(tracker.freeze()?).filter(|changed| changed.is_complete()) {
            let began = Instant::now();
            if let Some(reader) = round(source, changed, &mut links, target)? {
                return Ok(reader);
            }
            target.flush()?;
            // Rounds that do not shrink would never end.
            if began.elapsed() > previous / 2 {
                tracker.slow_writers();
            }
            previous = began.elapsed();
        }
        // More changed than can be noted. Another comparison is dear, so it should be the last.
        (0..4).for_each(|_| tracker.slow_writers());
    }
}

fn differences(source: &Source, target: &mut impl Target) -> io::Result<(Dirty, Links)> {
    let (mut ours, mut dirty) = (Scan::new(&source.tree, None), Dirty::default());
    compare(&mut ours, target.scan()?, |bytes, difference| {
        target.compared(bytes);
        match difference {
            Some(Difference::Replaced(path, _)) => dirty.replace(&path),
            Some(Difference::Edited(path, id, range)) => _ = dirty.edit(id, &path, range),
            None => {}
        }
        Ok(dirty.is_complete())
    })?;
    Ok((dirty, ours.links))
}

/// Copies what has changed. Each round begins as if it were the last, and lets the service go on as soon as it
/// turns out too large for that.
fn round(
    source: &Source,
    mut changed: Frozen<'_>,
    links: &mut Links,
    target: &mut impl Target,
) -> io::Result<Option<Reader>> {
    let dirty = std::mem::take(&mut *changed);
    let (mut frozen, mut held, mut bytes, mut began) = (Some(changed), Vec::new(), 0, None);
    let send = &mut |change: &crate::change::Change<'_>| {
        let change = change.encode();
        bytes += change.len();
        held.push(change);
        if bytes > LAST_ROUND_BYTES || began.get_or_insert_with(Instant::now).elapsed() > LAST_ROUND_TIME {
            frozen = None;
            held.drain(..).try_for_each(|change| target.send(change))?;
        }
        Ok(())
    };
    Copier { tree: &source.tree, links, send }.copy(dirty)?;
    let reader = frozen.map(|_frozen| source.journal.reader(source.journal.head()));
    held.into_iter().try_for_each(|change| target.send(change))?;
    Ok(reader)
}
