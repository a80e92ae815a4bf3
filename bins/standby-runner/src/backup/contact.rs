//! Finds the primary without the store, and tells it how far the backup has come.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use standby_backup::Origin;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::describing::{self, Introduced, Schedule};
use super::failed_search::FailedSearch;
use super::following::{Following, Primary, Topic, name_of};
use super::known::Known;
use crate::peer::{Keys, Peer, Purpose, within};
use crate::protocol::{Backup, BackupReport, Call, Details, Heard};

/// The primary may write its record before it answers.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
pub(super) const SEARCH_EVERY: Duration = Duration::from_secs(1);
/// A report follows each mark, but no sooner and no later than this.
const SHORTEST_PAUSE: Duration = Duration::from_millis(500);
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
pub(super) const MOST_MACHINES: usize = 32;

struct Contact {
    shared: Arc<Following>,
    name: String,
    /// The addresses in the settings. They are always asked, since they may be the only way through a firewall.
    given: Vec<String>,
    known: Mutex<Option<Known>>,
    /// What machines other than the primary have named since it last answered.
    hints: Mutex<BTreeSet<String>>,
}

pub(super) async fn keep(shared: Arc<Following>, given: Vec<String>, known: Option<Known>) -> Infallible {
    let name = name_of(&shared.directory);
    let contact = Contact { shared, name, given, known: Mutex::new(known), hints: Mutex::default() };

    loop {
        match contact.find_primary().await {
            Ok((address, peer)) => {
                let Err(error) = contact.keep_reporting(&address, &peer).await;
                tracing::info!(primary = address, "lost the primary: {error}");
            }
            Err(problem) => contact.shared.problem(Topic::Contact, problem),
        }
        contact.shared.primary.send_replace(None);
        sleep(SEARCH_EVERY).await;
    }
}

impl Contact {
    async fn report(&self, peer: &Peer) -> io::Result<Heard> {
        let shared = self.shared.clone();
        let (newest, faults) = threads::blocking(move || (shared.follower.newest(), shared.faults())).await;

        // That it has not found the primary is over when the primary hears this.
        let problem = self.shared.problems.lock().get(&Topic::Receiving).or(faults.first()).cloned();
        let report = BackupReport {
            group: self.known.lock().as_ref().map(|known| known.group),
            name: self.name.clone(),
            time: newest.map(|mark| mark.time),
            problem,
            faults,
        };
        Ok(within(ANSWER_TIMEOUT, peer.call(&Call::ReportBackup(report))).await?.0)
    }

    /// It does not wait for the other addresses, some of which may lead nowhere from here.
    async fn find_primary(&self) -> Result<(String, Peer), String> {
        let mut addresses: BTreeSet<String> = self.given.iter().cloned().collect();
        addresses.extend(self.known.lock().iter().flat_map(|known| known.machines.clone()));
        addresses.extend(self.hints.lock().iter().cloned());

        let ask = async |address: &String| {
            let peer = Peer::connect(&self.shared.keys, address, Purpose::Calls).await?;
            io::Result::Ok((self.report(&peer).await?, peer))
        };
        let mut answers: FuturesUnordered<_> =
            addresses.iter().map(async |address| (address, ask(address).await)).collect();

        let mut search = FailedSearch::default();
        while let Some((address, answer)) = answers.next().await {
            match answer {
                Ok((Heard::ByPrimary(_), peer)) => return Ok((address.clone(), peer)),
                Ok((Heard::ByOther(machines), _)) => {
                    let mut hints = self.hints.lock();
                    let room = MOST_MACHINES.saturating_sub(hints.len());
                    hints.extend(machines.into_iter().take(room));
                    search.add_standby(address);
                }
                Ok((Heard::ByOtherGroup, _)) => search.add_other_group(address),
                Err(error) => search.add_error(address, &error),
            }
        }

        Err(search.explain(&self.shared.directory))
    }

    /// The reports go on while a description arrives, which can take long.
    async fn keep_reporting(&self, address: &str, peer: &Peer) -> io::Result<Infallible> {
        let (versions, latest_version) = watch::channel(0);
        let report = async {
            loop {
                let Heard::ByPrimary(version) = self.report(peer).await? else {
                    return Err(io::Error::other("it is no longer the primary"));
                };
                versions.send_replace(version);

                sleep(SHORTEST_PAUSE).await;
                let _ = timeout(LONGEST_PAUSE - SHORTEST_PAUSE, self.shared.advanced.notified()).await;
            }
        };

        tokio::select! {
            failed = report => failed,
            failed = self.keep_described(address, peer, latest_version) => failed,
        }
    }

    async fn keep_described(
        &self,
        address: &str,
        peer: &Peer,
        mut latest_version: watch::Receiver<u64>,
    ) -> io::Result<Infallible> {
        let mut schedule = Schedule::new();
        loop {
            latest_version.changed().await.map_err(io::Error::other)?;
            let version = *latest_version.borrow_and_update();
            if !schedule.is_due(version, &self.shared) {
                continue;
            }

            let began = Instant::now();
            let Introduced { known, description } = describing::ask(peer).await?;
            let work = began.elapsed();
            self.learn(known).await;

            // The data does not wait for large files, except that the first copy should have them.
            let shared = self.shared.clone();
            if threads::blocking(move || shared.follower.newest()).await.is_some() {
                self.announce(address);
            }
            let is_stored = describing::store(&self.shared, address, description).await;
            self.announce(address);
            schedule = match is_stored {
                true => Schedule::after_success(version, work),
                false => Schedule::after_failure(began.elapsed()),
            };
        }
    }

    async fn learn(&self, known: Known) {
        self.hints.lock().clear();
        if self.known.lock().replace(known.clone()).as_ref() == Some(&known) {
            return;
        }

        // On a full disk, it must still be able to say so.
        let directory = self.shared.directory.clone();
        if let Err(error) = threads::blocking(move || known.write(&directory)).await {
            tracing::warn!(%error, "cannot save the list of the group's machines");
        }
    }

    fn announce(&self, address: &str) {
        let origin = self
            .known
            .lock()
            .as_ref()
            .map(|known| Origin { name: self.shared.id.clone(), group: known.group });
        let primary = origin.map(|origin| Primary { address: address.to_owned(), origin });

        self.shared.solved(Topic::Contact);
        if self.shared.primary.send_replace(primary).is_none() {
            tracing::info!(primary = address, "found the primary");
        }
    }
}

/// Has the group forget the backup in this directory, whose follower has stopped. Returns whether a machine has done so.
pub(crate) async fn forget(keys: &Keys, directory: &Path, given: Vec<String>) -> bool {
    let remembered = Known::read(directory).ok().flatten().map(|known| known.machines).unwrap_or_default();
    let call = Call::ForgetBackup(name_of(directory));

    for address in BTreeSet::from_iter(given.into_iter().chain(remembered)) {
        let ask = async { Peer::connect(keys, &address, Purpose::Calls).await?.call::<()>(&call).await };
        if within(ANSWER_TIMEOUT, ask).await.is_ok() {
            return true;
        }
    }
    false
}

/// Whether one of these machines would show the backup in this directory as sound.
pub(crate) async fn is_known(keys: &Keys, directory: &Path, machines: &[String]) -> bool {
    let name = name_of(directory);
    let is_sound =
        |backup: &Backup| backup.name == name && backup.age_seconds.is_some() && backup.problem.is_none();
    let ask = async |address: &String| {
        let peer = Peer::connect(keys, address, Purpose::Calls).await?;
        io::Result::Ok(peer.call::<Details>(&Call::Status).await?.0)
    };

    let answers = join_all(machines.iter().map(|address| within(LONGEST_PAUSE, ask(address)))).await;
    answers.into_iter().flatten().any(|machine| machine.backups.iter().any(is_sound))
}
