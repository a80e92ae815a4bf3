//! Sends a backup the files and their changes. Neither the service nor a client ever waits for it.

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use mirror::{History, Reader, RelativePath};
use standby::{Entry, Machine, Position, Urgency};
use standby_backup::Mark;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use super::refill::{self, Recipient};
use crate::peer::Stream;
use crate::protocol::{self, Answer, Feed, Order};
use crate::replica::BACKUP_TOO_SLOW;
use crate::run::state::link::Link;
use crate::run::state::node::Node;
use crate::run::state::term::Term;

/// A backup takes no orders while it copies a large file from an earlier one.
const PATIENCE: Duration = Duration::from_secs(3600);
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Each response would wake the reader otherwise. The ring holds far more than this time's changes.
const READ_EVERY: Duration = Duration::from_millis(10);
/// Changes are sent in parcels of about this size, and at each mark.
const PARCEL_BYTES: usize = 512 << 10;
/// So many wait for a slow link. They bridge a burst that the ring could not.
const MOST_PARCELS: usize = 64;

/// A backup, as the target of a refill.
#[derive(Default)]
struct Backup {
    /// See [`crate::marks_file::Stored::suspect_after`]. The only server leads with such files all the same.
    suspect_after: Option<u64>,
    is_of_only_server: bool,
}

impl Recipient for Backup {
    fn urgency(&self) -> Urgency {
        Urgency::Backup
    }

    fn falls_behind(&self) -> io::Result<()> {
        tracing::warn!("aborted a backup, because {BACKUP_TOO_SLOW}");
        Err(io::Error::other(BACKUP_TOO_SLOW))
    }

    fn ask_third_copy(&self, _: &RelativePath, _: Vec<u64>) -> Vec<Option<u128>> {
        Vec::new()
    }

    fn may_have_more(&self) -> bool {
        false
    }

    fn can_rescue(&self) -> bool {
        false
    }

    fn may_have_better_files(&self, history: &History) -> bool {
        let last_epoch = history.spans.last().map(|span| span.epoch);
        last_epoch.zip(self.suspect_after).is_some_and(|(epoch, suspect_after)| epoch <= suspect_after)
    }

    fn is_only_other_copy(&self) -> bool {
        self.is_of_only_server
    }
}

/// Until then, a tail may still be fetched, which a refill would not notice.
async fn until_gathered(node: &Node) {
    while node.ask(Machine::is_gathering) {
        sleep(LOOK_EVERY).await;
    }
}

pub(crate) async fn serve(node: &Node, term: &Arc<Term>, feed: Feed, mut stream: Stream) -> io::Result<()> {
    until_gathered(node).await;
    if matches!(feed, Feed::Resume(position) if !term.journal.reaches(position)) {
        return stream.sender.answer(Ok(false)).await;
    }
    stream.sender.json(&Answer::Ok(true)).await?;
    stream.sender.compress()?;

    let (link, listening) = Link::new(stream, PATIENCE, drop);
    let send = async {
        match feed {
            Feed::OneCopy => send_one_copy(term, &link).await,
            Feed::Audit(position) => audit(node, term, &link, position).await,
            Feed::Resume(position) => {
                stream_changes(node, term, &link, &term.journal.reader_for_backup(position), None).await
            }
            Feed::CatchUp => {
                let backup = Backup {
                    suspect_after: node.copy.suspect_after(),
                    is_of_only_server: node.record().is_some_and(|record| record.copies.len() == 1),
                };
                let reader = refill::refill(&link, term.source.clone(), backup).await?.reader;
                let refilled = Mark::new(reader.position(), reader.created());
                stream_changes(node, term, &link, &reader, Some(refilled)).await
            }
        }
    };
    tokio::try_join!(listening, send).map(drop)
}

async fn send_one_copy(term: &Term, link: &Arc<Link>) -> io::Result<()> {
    term.write_back().await?;
    let position = refill::refill(link, term.source.clone(), Backup::default()).await?.reader.position();
    link.order(&Order::Follow(position)).await
}

async fn audit(node: &Node, term: &Term, link: &Arc<Link>, position: Position) -> io::Result<()> {
    let rate = node.tuning().verify_rate;
    let source = term.source.clone();
    let scanned = link.clone();

    let damaged = threads::blocking(move || {
        let mut due = std::time::Instant::now();
        let pace = |bytes| {
            due = (due + Duration::from_secs_f64(bytes as f64 / rate as f64)).max(std::time::Instant::now());
            std::thread::sleep(due - std::time::Instant::now());
            Ok(())
        };
        mirror::audit(&source, position, || scanned.scan(&Order::Scan(None)), pace)
    });
    let Some(path) = damaged.await? else { return link.order(&Order::Follow(position)).await };

    link.order(&Order::Discard(path.clone())).await?;
    send_version(term, link, path).await
}

/// Either version may be the good one, so the backup keeps both.
async fn send_version(term: &Term, link: &Arc<Link>, path: RelativePath) -> io::Result<()> {
    let source = term.source.clone();
    let epoch = term.epoch;
    let sending = link.clone();

    threads::blocking(move || {
        mirror::send_version(&source, &path, |change| {
            sending.wait(sending.order(&Order::Change { epoch, change: &change.encode() }))
        })
    })
    .await?;
    link.order(&Order::Flush).await?;

    // The last orders are lost if the stream ends before the backup has read them.
    link.reply().await.map(drop)
}

/// Encoded changes, and the mark to which they lead.
struct Parcel {
    frames: Vec<u8>,
    mark: Option<Mark>,
}

/// Goes on until the link fails, the ring has dropped a change, or the term ends.
async fn stream_changes(
    node: &Node,
    term: &Term,
    link: &Link,
    reader: &Reader,
    first: Option<Mark>,
) -> io::Result<()> {
    let (parcels, mut queue) = mpsc::channel(MOST_PARCELS);
    let pack = async {
        let mut packer = Packer { frames: Vec::new(), parcels };
        if first.is_some() {
            packer.close(first).await?;
        }
        read_journal(term, reader, packer).await
    };

    let send = async {
        while let Some(Parcel { mut frames, mark }) = queue.recv().await {
            if let Some(mark) = mark {
                until_replicated(node, term, mark).await?;
                protocol::put(&mut frames, &Order::Mark(mark));
            }
            link.frames(frames).await?;
        }
        Ok(())
    };

    // What was read before the journal failed is still sent.
    tokio::pin!(send);
    tokio::select! {
        sent = &mut send => sent,
        failed = pack => send.await.and(failed),
    }
}

/// A mark passes the gate like a response. So every successor has its changes, and no failover forks the backup.
async fn until_replicated(node: &Node, term: &Term, mark: Mark) -> io::Result<()> {
    node.until(|plan| plan.mount || plan.lead != Some(term.epoch)).await;
    while term.mount.get().is_none() && node.plan().lead == Some(term.epoch) {
        sleep(LOOK_EVERY).await;
    }
    node.until_gate_opens(term, mark.position.number).await
}

async fn read_journal(term: &Term, reader: &Reader, mut packer: Packer) -> io::Result<()> {
    let mut marked = None;
    loop {
        let due = Instant::now() + Mark::until_next(SystemTime::now());
        loop {
            tokio::select! {
                biased;
                () = sleep_until(due) => break,
                batch = reader.next() => packer.add(batch?).await?,
            }
            if reader.position() == term.journal.head() {
                sleep_until(due.min(Instant::now() + READ_EVERY)).await;
            }
        }

        let mark = take_mark(term, marked).await?;
        marked = Some(mark.position);

        let mut later = Vec::new();
        while reader.position().number < mark.position.number {
            let mut batch = reader.next().await?;
            let beyond = reader.position().number.saturating_sub(mark.position.number);
            later = batch.split_off(batch.len() - beyond as usize);
            packer.add(batch).await?;
        }
        packer.close(Some(mark)).await?;
        packer.add(later).await?;
    }
}

/// A new position is noted in the trail, so that the backup can catch up from there even after this runner is killed.
async fn take_mark(term: &Term, last: Option<Position>) -> io::Result<Mark> {
    term.write_back().await?;
    let head = term.journal.head();
    if last == Some(head) {
        return Ok(Mark::new(head, SystemTime::now()));
    }

    let source = term.source.clone();
    threads::blocking(move || source.mark_position().map(|position| Mark::new(position, SystemTime::now())))
        .await
}

struct Packer {
    frames: Vec<u8>,
    parcels: mpsc::Sender<Parcel>,
}

impl Packer {
    async fn add(&mut self, batch: Vec<Entry>) -> io::Result<()> {
        for Entry { epoch, change } in batch {
            protocol::put_change_header(&mut self.frames, epoch, change.len());
            self.frames.extend_from_slice(&change);
        }
        if self.frames.len() < PARCEL_BYTES { Ok(()) } else { self.close(None).await }
    }

    async fn close(&mut self, mark: Option<Mark>) -> io::Result<()> {
        let parcel = Parcel { frames: std::mem::take(&mut self.frames), mark };
        self.parcels.send(parcel).await.map_err(|_| io::ErrorKind::ConnectionAborted.into())
    }
}
