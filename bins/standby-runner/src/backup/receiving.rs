//! Takes the primary's changes, and catches up when it has missed some. It blocks.

use std::convert::Infallible;
use std::io;
use std::time::{Duration, Instant};

use super::following::{Following, Primary, Topic};
use super::orders::Orders;
use crate::protocol::{self, Feed, Order};
use crate::replica::{BACKUP_TOO_SLOW, unexpected};

const SHORTEST_PAUSE: Duration = Duration::from_millis(200);
/// A catch-up makes the primary read. So those that fail come at growing intervals, up to this one.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// An attempt that has followed for this long was no failure.
const SETTLED_AFTER: Duration = Duration::from_secs(10);

enum Failure {
    Link(io::Error),
    Disk(io::Error),
    TooSlow,
}

impl Failure {
    /// An error during a refill, in which the link and the disk take turns.
    fn in_refill(error: io::Error, rounds: u32) -> Self {
        match error.kind() {
            io::ErrorKind::ConnectionAborted if rounds > 2 => Self::TooSlow,
            io::ErrorKind::ConnectionAborted => Self::Link(error),
            _ => Self::Disk(error),
        }
    }
}

pub(super) fn keep_receiving(shared: &Following) -> Infallible {
    let mut pause = SHORTEST_PAUSE;
    loop {
        let primary = shared.until_primary();
        let mut following_since = None;
        let Err(failure) = receive(shared, &primary, &mut following_since);

        // A link that breaks again and again costs nothing, as long as the ring bridges each gap.
        let has_settled = following_since.is_some_and(|since: Instant| since.elapsed() >= SETTLED_AFTER);
        pause = match failure {
            Failure::Link(_) if has_settled => SHORTEST_PAUSE,
            Failure::Link(_) => (pause * 2).min(SETTLED_AFTER / 2),
            Failure::Disk(_) | Failure::TooSlow => (pause * 2).min(LONGEST_PAUSE),
        };

        let problem = match failure {
            Failure::Link(error) => {
                format!("it has lost the changes from {} ({error}), and tries again", primary.address)
            }
            Failure::Disk(error) => shared.explain_disk_error(&error),
            Failure::TooSlow => BACKUP_TOO_SLOW.to_owned(),
        };
        shared.problem(Topic::Receiving, problem);
        std::thread::sleep(pause);
    }
}

fn receive(
    shared: &Following,
    primary: &Primary,
    following_since: &mut Option<Instant>,
) -> Result<Infallible, Failure> {
    let ask_for = |feed| {
        Orders::ask_for(feed, &shared.keys, &primary.address, primary.origin.group).map_err(Failure::Link)
    };

    let resumed = shared.follower.resume(&primary.origin).map(|position| ask_for(Feed::Resume(position)));
    let mut orders = match resumed.transpose()?.flatten() {
        Some(orders) => orders,
        None => {
            catch_up(shared, primary, || ask_for(Feed::CatchUp)?.ok_or_else(|| Failure::Link(unexpected())))?
        }
    };

    *following_since = Some(Instant::now());
    let mut has_stored_change = false;
    let is_disk_in_doubt = shared.follower.is_short_of_room();

    while shared.follower.is_on_course() {
        let frame = orders.frame().map_err(Failure::Link)?;
        match protocol::decode(&frame).map_err(Failure::Link)? {
            Order::Change { change, .. } => {
                shared.follower.append(change).map_err(Failure::Disk)?;
                has_stored_change = true;
            }
            Order::Mark(mark) => {
                shared.follower.mark(mark).map_err(Failure::Disk)?;
                if (has_stored_change || !is_disk_in_doubt) && shared.solved(Topic::Receiving) {
                    tracing::info!("the backup follows the service");
                }
                shared.advanced.notify_one();
            }
            _ => return Err(Failure::Link(unexpected())),
        }
    }
    Err(Failure::Link(io::Error::other("it needs a new copy")))
}

fn catch_up(
    shared: &Following,
    primary: &Primary,
    ask: impl FnOnce() -> Result<Orders, Failure>,
) -> Result<Orders, Failure> {
    if shared.follower.is_short_of_room() {
        return Err(Failure::Disk(io::ErrorKind::StorageFull.into()));
    }

    tracing::info!(primary = primary.address, "the backup catches up");
    shared.problems.lock().entry(Topic::Receiving).or_insert_with(|| "it is catching up".to_owned());
    let mut catch_up = shared.follower.catch_up(&primary.origin).map_err(Failure::Disk)?;

    let mut orders = ask()?;
    let last = orders.take_refill(&mut catch_up).map_err(|error| Failure::in_refill(error, orders.rounds))?;
    let Ok(Order::Mark(mark)) = protocol::decode(&last) else { return Err(Failure::Link(unexpected())) };

    catch_up.finish(mark).map_err(Failure::Disk)?;
    Ok(orders)
}
