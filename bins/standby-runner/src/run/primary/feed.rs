//! The primary's work for one standby.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use mirror::{Applier, Change, Reader, RelativePath, Step};
use standby::{Duty, Hello, LinkId, SILENCE, Urgency};
use tokio::time::{sleep, timeout};

use super::refill::{self, Recipient, Refilled};
use super::store_leader;
use crate::peer::{Stream, within};
use crate::protocol::{Comparison, Order, Progress, Reply, unix_time};
use crate::replica::unexpected;
use crate::run::state::link::{DISK_TIMEOUT, Link};
use crate::run::state::node::{Node, Topic};
use crate::run::state::term::Term;

const PROGRESS_EVERY: Duration = Duration::from_secs(10);
const REVIEW_EVERY: Duration = Duration::from_millis(200);

pub(crate) async fn standby(node: &Arc<Node>, mut hello: Hello, mut stream: Stream) -> io::Result<()> {
    // A standby can read the record before the primary that wrote it is ready.
    let _ = timeout(SILENCE, node.term.subscribe().wait_for(Option::is_some)).await;
    let Some(term) = node.term() else { return stream.sender.refuse("it is not the primary").await };

    let has_shrunk = hello.position.is_some_and(|position| term.journal.has_shrunk_after(position));
    if node.ask(|machine| machine.is_stuck_before_deletions(hello.copy, has_shrunk)) {
        hello.position = None;
    }

    let id = match node.update(|machine| machine.attach(hello.clone())) {
        Ok(id) => id,
        Err(why) => return stream.sender.refuse(why).await,
    };
    let serve = async {
        stream.sender.accept().await?;
        let (link, listening) =
            Link::new(stream, DISK_TIMEOUT, |applied| node.heartbeat(id, hello.copy, applied));
        term.standbys.lock().insert(id, (hello.clone(), link.clone()));
        tokio::try_join!(listening, do_duties(node, &term, id, &hello, &link))
    };
    let ended = node.unless(|plan| !plan.links.contains_key(&id), serve).await;
    let removed = term.standbys.lock().remove(&id);
    let was_refilling = removed.is_some_and(|(_, link)| link.refill.lock().is_some());
    report_room(node, &term);
    if node.plan().links.get(&id) == Some(&Duty::Fetch) {
        drop(node.copy.applying.lock().await);
    }
    node.update(|machine| machine.detach(id));
    if node.plan().lead == Some(term.epoch) {
        let why = match ended {
            Some(Err(error)) => error.to_string(),
            _ if was_refilling => {
                "it does not respond, or its refill was interrupted for a shorter one".to_owned()
            }
            _ => {
                store_leader::begin_move(node, &hello.address, &node.run.address);
                "it does not respond, or is too slow".to_owned()
            }
        };
        tracing::warn!(standby = hello.address, "lost a standby: {why}");
    }
    Ok(())
}

async fn do_duties(
    node: &Arc<Node>,
    term: &Term,
    id: LinkId,
    hello: &Hello,
    link: &Arc<Link>,
) -> io::Result<()> {
    let reader = loop {
        let plan = node.until(|plan| plan.links.get(&id).is_some_and(|duty| *duty != Duty::Wait)).await;
        match (plan.links[&id], hello.position) {
            (Duty::Fetch, _) => {
                fetch(node, term, link).await?;
                node.update(|machine| machine.fetched(id));
            }
            (Duty::Stream, Some(position)) => break term.journal.reader(position),
            _ => break refill(node, term, id, hello, link).await?,
        }
    };
    tokio::select! {
        biased;
        never = review_need(node, term, id, &reader) => match never {},
        failed = link.stream(&reader) => failed,
        failed = measure_room(node, term, link, &reader) => failed,
    }
}

/// Tells the journal whether the service has to mind this standby.
async fn review_need(node: &Node, term: &Term, id: LinkId, reader: &Reader) -> Infallible {
    loop {
        reader.set_needed(node.ask(|machine| machine.needs(id)));
        if let Some(min_copies) = node.ask(|machine| Some(machine.record()?.min_copies)) {
            term.journal.set_min_copies(min_copies);
        }
        sleep(REVIEW_EVERY).await;
    }
}

/// Tells the journal how much this standby can still take.
async fn measure_room(node: &Node, term: &Term, link: &Link, reader: &Reader) -> io::Result<()> {
    loop {
        let spent = reader.begin_measurement();
        link.has_applied(spent.number).await?;
        let Reply::Room(room) = link.ask(&Order::Measure).await? else { return Err(unexpected()) };
        reader.measured(room, spent);
        report_room(node, term);

        let _ = timeout(REVIEW_EVERY, reader.measurement_wanted()).await;
    }
}

fn report_room(node: &Node, term: &Term) {
    if !term.journal.are_standbys_full() {
        node.solved(Topic::Room);
        return;
    }

    let mut standbys: Vec<_> =
        term.standbys.lock().values().map(|(hello, _)| hello.address.clone()).collect();
    standbys.sort();
    let standbys = standbys.join(" or ");
    node.problem(
        Topic::Room,
        format!(
            "the service's writes fail, because too few standbys have room for them: delete data through the \
             service, or make room on the disk of {standbys}"
        ),
    );
}

/// Applies the changes of the last primary that reached this standby and not us.
async fn fetch(node: &Arc<Node>, term: &Term, link: &Link) -> io::Result<()> {
    let (journal, mut tail) = (term.journal.clone(), Vec::new());
    within(node.run.timing.expiry, async {
        link.order(&Order::Tail(journal.head())).await?;
        loop {
            match link.reply().await? {
                Reply::Change { epoch, change } => tail.push((epoch, change)),
                Reply::Done => return Ok(()),
                _ => return Err(unexpected()),
            }
        }
    })
    .await?;
    let applying = node.copy.applying.clone().lock_owned().await;
    node.on_disk(move |copy| {
        let (_applying, mut applier) = (applying, Applier::new(copy.tree.clone()));
        for (epoch, encoded) in tail {
            let change = Change::decode(&encoded)?;
            let noted = copy.trail.note(&change, Some(Step { from: journal.head(), epoch }), &mut applier);
            noted.and_then(|()| applier.apply(&change)).inspect_err(|error| copy.failed(&change, error))?;
            journal.append(epoch, encoded.into());
        }

        // The last primary may have synced them. After a power cut, this disk is trusted to have all such changes.
        copy.sync()
    })
    .await
}

/// A standby that is being refilled.
struct Standby {
    node: Arc<Node>,
    id: LinkId,
    hello: Hello,
}

impl Recipient for Standby {
    fn urgency(&self) -> Urgency {
        if self.node.ask(|machine| machine.needs(self.id)) { Urgency::Needed } else { Urgency::Spare }
    }

    fn falls_behind(&self) -> io::Result<()> {
        let advice = "check its disk and its link, or wait for a quieter time";
        let standby = &self.hello.address;
        self.node.problem(
            Topic::Refill,
            format!(
                "the service changes its files faster than the refill of {standby} copies them: {advice}"
            ),
        );
        Ok(())
    }

    fn ask_third_copy(&self, path: &RelativePath, blocks: Vec<u64>) -> Vec<Option<u128>> {
        let Some(term) = self.node.term() else { return Vec::new() };
        let in_sync: Vec<_> = self.node.ask(|machine| machine.in_sync().collect());
        let can_vote = |(hello, _): &&(Hello, _)| in_sync.contains(&hello.copy);
        let Some((_, third_copy)) = term.standbys.lock().values().find(can_vote).cloned() else {
            return Vec::new();
        };

        let answer = third_copy.wait(async {
            third_copy.has_applied(term.journal.hurry()).await?;
            third_copy.ask(&Order::Blocks { path: path.clone(), blocks }).await
        });
        if let Ok(Reply::Blocks(values)) = answer { values } else { Vec::new() }
    }

    fn may_have_more(&self) -> bool {
        self.hello.may_have_more
    }

    fn can_rescue(&self) -> bool {
        true
    }
}

impl Drop for Standby {
    fn drop(&mut self) {
        self.node.solved(Topic::Refill);
    }
}

async fn refill(
    node: &Arc<Node>,
    term: &Term,
    id: LinkId,
    hello: &Hello,
    link: &Arc<Link>,
) -> io::Result<Reader> {
    let standby = hello.address.as_str();
    let recipient = Standby { node: node.clone(), id, hello: hello.clone() };
    node.counters.refills.inc();
    let show_progress = async {
        loop {
            let Progress { compared_bytes, sent_bytes } = link.refill.lock().unwrap_or_default();
            tracing::info!(standby, compared_bytes, sent_bytes, "refilling a standby");
            sleep(PROGRESS_EVERY).await;
        }
    };
    let Refilled { reader, progress, has_compared_all } = tokio::select! {
        done = refill::refill(link, term.source.clone(), recipient) => done?,
        never = show_progress => never,
    };

    let Progress { compared_bytes, sent_bytes } = progress;
    tracing::info!(standby, compared_bytes, sent_bytes, has_compared_all, "refilled a standby");
    if has_compared_all {
        *link.comparison.lock() = Some(Comparison { time: unix_time(), differs_at: None });
    }
    Ok(reader)
}
