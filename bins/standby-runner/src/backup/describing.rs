//! Keeps the backup's description of the service as current as its data: the settings, single files and images.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use standby_backup::Description;
use tokio::time::{Instant, timeout};

use super::following::{Following, Topic};
use super::known::Known;
use super::orders::Orders;
use crate::peer::{Peer, within};
use crate::protocol::{Call, Introduction};

/// Describing a service reads its whole directory tree.
const INTRODUCTION_TIMEOUT: Duration = Duration::from_secs(300);
/// It lists single files, packages and accounts, but has none of their contents.
const LARGEST_DESCRIPTION: usize = 32 << 20;
/// Some things change without the primary's knowledge, such as its firewall.
const DESCRIBE_EVERY: Duration = Duration::from_secs(6 * 3600);
/// A file that changes all the time must not keep the primary busy. So it rests so many times as long as it has worked.
const REST_PER_WORK: u32 = 4;
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(10);
/// As long as the data may be behind.
const LONGEST_DELAY: Duration = Duration::from_secs(15 * 60);

/// When the next description is due.
pub(super) struct Schedule {
    /// What the primary has called the last one. `None` if that has failed.
    version: Option<u64>,
    ended: Instant,
    rest: Duration,
}

impl Schedule {
    pub(super) fn new() -> Self {
        Self { version: None, ended: Instant::now(), rest: Duration::ZERO }
    }

    pub(super) fn is_due(&self, version: u64, shared: &Following) -> bool {
        let is_outdated = self.version != Some(version) || self.ended.elapsed() > DESCRIBE_EVERY;
        self.ended.elapsed() >= self.rest && (is_outdated || shared.follower.needs_content())
    }

    /// `work` is how long the primary has taken to make the description.
    pub(super) fn after_success(version: u64, work: Duration) -> Self {
        Self { version: Some(version), ended: Instant::now(), rest: work * REST_PER_WORK }
    }

    /// Here, `work` includes the contents, since the next attempt fetches them again.
    pub(super) fn after_failure(work: Duration) -> Self {
        Self { version: None, ended: Instant::now(), rest: PAUSE_AFTER_FAILURE.max(work * REST_PER_WORK) }
    }
}

/// What the primary has said of its group and its service.
pub(super) struct Introduced {
    pub(super) known: Known,
    /// Nearly empty for a group that was set up by hand. An error says why there is none.
    pub(super) description: Result<Description, String>,
}

pub(super) async fn ask(peer: &Peer) -> io::Result<Introduced> {
    let ask = async {
        let (introduction, mut stream): (Introduction, _) = peer.call(&Call::Describe).await?;
        let text =
            String::from_utf8(stream.receiver.rest(LARGEST_DESCRIPTION).await?).map_err(io::Error::other)?;

        let Introduction { group, machines, trouble, relies_on_parents } = introduction;
        let description =
            Description { relies_on_parents, ..threads::blocking(|| Description::parse(text)).await };
        Ok(Introduced { known: Known { group, machines }, description: trouble.map_or(Ok(description), Err) })
    };
    within(INTRODUCTION_TIMEOUT, ask).await
}

/// Fetches what the description names, and stores it. Returns whether that has worked, and otherwise has `status` fail.
pub(super) async fn store(
    shared: &Arc<Following>,
    primary: &str,
    description: Result<Description, String>,
) -> bool {
    let fault = |why: &str| {
        format!("it lacks the present settings, single files or images of the service, because {why}")
    };
    let own = shared.clone();
    let primary = primary.to_owned();
    let stored = threads::blocking(move || {
        let description =
            description.map_err(|trouble| format!("the server cannot describe them ({trouble})"))?;
        store_now(&own, &primary, description)
    });

    tokio::pin!(stored);
    let stored = match timeout(LONGEST_DELAY, &mut stored).await {
        Ok(stored) => stored,
        Err(_) => {
            shared.problem(Topic::Describing, fault("they are still on their way: check its link"));
            stored.await
        }
    };

    shared.outcome(Topic::Describing, stored.as_ref().err().map(|why| fault(why)));
    stored.is_ok()
}

fn store_now(shared: &Following, primary: &str, description: Description) -> Result<(), String> {
    let description = Description { reached_at: Some(primary.to_owned()), ..description };

    let stored = shared
        .follower
        .describe(description, |content, to| Orders::fetch(content, &shared.keys, primary, to));
    stored.map_err(|error| match mirror::is_full(&error) {
        true => shared.explain_disk_error(&error),
        false => format!("it cannot fetch {error}"),
    })
}
