//! Repairs damage, makes the plain copies, has the primary check each, and deletes what has expired. It blocks.

use std::io;
use std::time::{Duration, Instant};

use mirror::{Scan, Tree};
use standby_backup::{Copy, Mark};

use super::following::{Following, Topic};
use super::orders::Orders;
use crate::protocol::{self, Feed, Order};
use crate::replica::unexpected;

const LOOK_EVERY: Duration = Duration::from_millis(500);
const TIDY_EVERY: Duration = Duration::from_secs(10);
/// A copy that does not fit fills the disk for a moment, and a repair reads much. So neither is tried often.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(900);
/// If a disk gains this much room, somebody has made it.
const NOTABLE_ROOM: u64 = 4 << 20;

/// Returns when the backup is no longer in its directory.
pub(super) fn keep_up_while_in_place(shared: &Following) {
    let mut upkeep = Upkeep { shared, repaired: None, next_repair: None, failed_copy: None, tidied: None };

    while shared.follower.check_is_in_place().is_ok() {
        upkeep.repair_if_due();
        let new_copy = upkeep.copy_if_due();
        upkeep.tidy_if_due();

        if let Some(copy) = new_copy {
            tracing::info!(copy = %copy.files().display(), "made a copy");
            if let Err(error) = audit(shared, &copy) {
                tracing::warn!(%error, "cannot compare the new copy with the primary: the next one is compared");
            }
        }
        std::thread::sleep(LOOK_EVERY);
    }
}

struct Upkeep<'a> {
    shared: &'a Following,
    /// The damage that the last repair has left, and the newest copy that it could take files from.
    repaired: Option<(Vec<String>, Option<Mark>)>,
    /// When a repair that has not finished is tried again.
    next_repair: Option<Instant>,
    /// When the last copy has failed, and how much room the disk had afterwards.
    failed_copy: Option<(Instant, u64)>,
    tidied: Option<(Instant, Option<Mark>)>,
}

impl Upkeep<'_> {
    fn repair_if_due(&mut self) {
        let follower = &self.shared.follower;
        let newest_copy = follower.newest_copy();
        let is_news = self.repaired != Some((follower.archive().summary_of_damage(), newest_copy));
        if !is_news && self.next_repair.is_none_or(|due| Instant::now() < due) {
            return;
        }

        let repaired = follower.repair();
        self.repaired = Some((follower.archive().summary_of_damage(), newest_copy));
        self.next_repair = match repaired {
            Ok(true) => None,
            Ok(false) => Some(Instant::now() + TIDY_EVERY),
            Err(_) => Some(Instant::now() + PAUSE_AFTER_FAILURE),
        };

        let explain = |error| format!("it cannot repair its copies ({error:#}): check its disk");
        self.shared.outcome(Topic::Repairing, repaired.err().map(explain));
    }

    fn copy_if_due(&mut self) -> Option<Copy> {
        let Following { follower, retention, .. } = self.shared;
        let is_too_soon = |(at, room): (Instant, u64)| {
            at.elapsed() < PAUSE_AFTER_FAILURE.min(retention.copy_every)
                && follower.room() < room + NOTABLE_ROOM
        };
        if self.failed_copy.is_some_and(is_too_soon) {
            return None;
        }

        let made = follower.make_copy(retention);
        if let Err(error) = &made {
            self.failed_copy = Some((Instant::now(), follower.room()));
            let because = self.shared.explain_disk_error(error);
            self.shared.problem(Topic::Copying, format!("its daily copy fails, because {because}"));
        } else if !follower.is_copy_due(retention) {
            self.failed_copy = None;
            self.shared.solved(Topic::Copying);
        }
        made.ok()?
    }

    fn tidy_if_due(&mut self) {
        let Following { follower, retention, .. } = self.shared;
        let newest_copy = follower.newest_copy();
        let is_recent = |(at, copy): (Instant, Option<Mark>)| {
            copy == newest_copy && at.elapsed() < TIDY_EVERY.min(retention.copy_every)
        };
        if self.tidied.is_some_and(is_recent) {
            return;
        }

        self.tidied = Some((Instant::now(), newest_copy));
        let explain = |error| format!("it cannot maintain its copies ({error:#}): check its disk");
        self.shared.outcome(Topic::Tidying, follower.tidy(retention).err().map(explain));
    }
}

/// A copy is made as a restore is. So this also shows each day that a restore gives the service's files.
fn audit(shared: &Following, copy: &Copy) -> io::Result<()> {
    let primary = shared.primary.borrow().clone().ok_or_else(|| io::Error::other("there is none"))?;
    let feed = Feed::Audit(copy.mark().position);
    let mut orders =
        Orders::ask_for(feed, &shared.keys, &primary.address, copy.group())?.ok_or_else(unexpected)?;

    let verdict = orders.take_audit(Scan::new(&Tree::open(&copy.files())?, None))?;
    let failure = match protocol::decode(&verdict)? {
        Order::Follow(_) => None,
        Order::Discard(path) => {
            let kept = shared.follower.dispute(copy, &path, |apply| orders.take_version(apply));
            let explain = |error| {
                format!("{path} differs from the server's, and {}", shared.explain_disk_error(&error))
            };
            kept.err().map(explain)
        }
        _ => return Err(unexpected()),
    };
    shared.outcome(Topic::Comparing, failure);
    Ok(())
}
