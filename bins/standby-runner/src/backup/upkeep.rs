//! Makes the plain copies, has the primary check each, and deletes what has expired. It blocks.

use std::convert::Infallible;
use std::io;
use std::time::{Duration, Instant};

use mirror::{RelativePath, Scan, Tree};
use standby_backup::Copy;

use super::following::{Following, Topic};
use super::orders::Orders;
use crate::protocol::{self, Feed, Order};
use crate::replica::unexpected;

const LOOK_EVERY: Duration = Duration::from_millis(500);
const TIDY_EVERY: Duration = Duration::from_secs(10);
/// A copy that does not fit fills the disk for a moment, so it is not tried often.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(900);

pub(super) fn keep_up(shared: &Following) -> Infallible {
    let mut tidied: Option<(Instant, Option<i64>)> = None;
    let mut failed: Option<Instant> = None;
    let pause = PAUSE_AFTER_FAILURE.min(shared.retention.copy_every);
    let tidy_every = TIDY_EVERY.min(shared.retention.copy_every);

    loop {
        let mut new_copy = None;
        if failed.is_none_or(|at| at.elapsed() >= pause) {
            let made = shared.follower.make_copy(&shared.retention);
            failed = made.is_err().then(Instant::now);
            match made {
                Ok(copy) => new_copy = copy,
                Err(error) => shared.problem(
                    Topic::Upkeep,
                    format!("its daily copy fails, because {}", shared.explain_disk_error(&error)),
                ),
            }
        }

        let newest_copy = shared.follower.newest_copy().map(|mark| mark.time);
        if tidied.is_none_or(|(at, copy)| copy != newest_copy || at.elapsed() >= tidy_every) {
            tidied = Some((Instant::now(), newest_copy));
            match shared.follower.tidy(&shared.retention) {
                Err(error) => {
                    shared.problem(Topic::Upkeep, format!("it cannot maintain its copies: {error:#}"))
                }
                Ok(()) if failed.is_none() => _ = shared.solved(Topic::Upkeep),
                Ok(()) => {}
            }
        }

        if let Some(copy) = new_copy {
            tracing::info!(copy = %copy.files().display(), "made a copy");
            check(shared, &copy);
        }
        std::thread::sleep(LOOK_EVERY);
    }
}

/// A copy is made as a restore is. So this also shows each day that a restore gives the service's files.
fn check(shared: &Following, copy: &Copy) {
    match audit(shared, copy) {
        Ok(None) => {}
        Ok(Some(path)) => {
            if let Err(error) = copy.condemn(&path) {
                tracing::error!(%error, "cannot record that the new copy is damaged");
            }
            shared.follower.give_chain_up(format_args!(
                "{path} in {} differs from the primary's, although the service has not changed it",
                copy.files().display()
            ));
        }
        Err(error) => {
            tracing::warn!(%error, "cannot compare the new copy with the primary: the next one is compared")
        }
    }
}

fn audit(shared: &Following, copy: &Copy) -> io::Result<Option<RelativePath>> {
    let primary = shared.primary.borrow().clone().ok_or_else(|| io::Error::other("there is none"))?;
    let feed = Feed::Audit(copy.mark().position);
    let mut orders =
        Orders::ask_for(feed, &shared.keys, &primary.address, copy.group())?.ok_or_else(unexpected)?;

    let verdict = orders.take_audit(Scan::new(&Tree::open(&copy.files())?, None))?;
    match protocol::decode(&verdict)? {
        Order::Follow(_) => Ok(None),
        Order::Discard(path) => Ok(Some(path)),
        _ => Err(unexpected()),
    }
}
