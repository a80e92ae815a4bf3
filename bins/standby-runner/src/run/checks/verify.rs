//! Compares the standbys with the primary. A standby never runs the service, so nothing else would show damage.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mirror::{Damage, Mismatch};
use standby::{Vote, vote};
use tokio::sync::mpsc;

use crate::protocol::{Answer, Comparison, Details, Order, unix_time};
use crate::run::state::link::Link;
use crate::run::state::node::Node;
use crate::run::state::term::{Term, VerifyRequest};

/// The first comparison of a term comes no later than this.
const FIRST: Duration = Duration::from_secs(60);

pub(crate) async fn keep_comparing(
    node: &Node,
    term: &Arc<Term>,
    mut requests: mpsc::Receiver<VerifyRequest>,
) {
    let (mut longest, mut tuning) = (FIRST, node.tuning.subscribe());
    loop {
        let request = tokio::select! {
            request = requests.recv() => request,
            () = tokio::time::sleep(node.tuning().verify_every.min(longest)) => None,
            _ = tuning.changed() => continue,
        };
        let result = compare_all(node, term, request.is_none().then(|| node.tuning().verify_rate)).await;
        longest = if result.is_ok() { Duration::MAX } else { FIRST };
        match (request, result) {
            (Some(request), result) => drop(request.send(result)),
            (None, Err(why)) if requests.is_empty() => tracing::warn!("{why}"),
            (None, _) => {}
        }
    }
}

async fn compare_all(node: &Node, term: &Arc<Term>, rate: Option<u64>) -> Answer<Details> {
    let mut standbys: Vec<_> = term.standbys.lock().values().cloned().collect();
    standbys.retain(|(_, link)| link.applied.borrow().is_some());
    *term.verified_bytes.lock() = 0;

    let mut findings = Vec::new();
    for (hello, link) in &standbys {
        let compared = threads::blocking({
            let (term, link) = (term.clone(), link.clone());
            move || compare(&term, &link, rate)
        });
        let mismatch = compared
            .await
            .map_err(|error| format!("cannot compare the copy of {}: {error}", hello.address))?;
        *link.comparison.lock() =
            Some(Comparison { time: unix_time(), differs_at: mismatch.as_ref().map(ToString::to_string) });
        findings.push(mismatch);
    }

    let details = node.details();
    let verdict = judge(node, &findings).await;
    for ((hello, link), mismatch) in standbys.iter().zip(&findings) {
        let Some(Mismatch { path, block, .. }) = mismatch else { continue };
        let standby = &hello.address;
        node.counters.differences.inc();
        match verdict {
            Vote::ForPrimary => {
                tracing::error!(standby, %path, "a copy differs from the others: refilling it; check its disk");
                let _ = link.order(&Order::Discard(path.clone())).await;
            }
            Vote::AgainstPrimary if is_shared(mismatch, &findings) => {
                term.source.found(Damage::Outvoted(path.clone(), *block));
            }
            Vote::AgainstPrimary => {}
            Vote::Undecided => {
                tracing::error!(standby, %path, "no copy agrees with the primary: keeping all; see `standby-runner status`");
            }
        }
    }
    Ok(details)
}

/// It may be the primary's disk that is damaged. So a copy is overwritten only if two others agree.
async fn judge(node: &Node, findings: &[Option<Mismatch>]) -> Vote {
    let verdict = vote(&None, findings);
    if verdict != Vote::AgainstPrimary {
        return verdict;
    }

    // Where a directory differs, the standbys may lack any number of files, as after the same `rm` on both. Those
    // could not be kept aside, so a person decides.
    let tree = node.copy.tree.clone();
    let paths: Vec<_> = findings.iter().flatten().map(|mismatch| mismatch.path.clone()).collect();
    let is_directory =
        threads::blocking(move || paths.iter().any(|path| tree.is_directory(path).unwrap_or(true)));
    if is_directory.await { Vote::Undecided } else { verdict }
}

fn is_shared(finding: &Option<Mismatch>, findings: &[Option<Mismatch>]) -> bool {
    findings.iter().filter(|other| *other == finding).count() > 1
}

fn compare(term: &Term, link: &Arc<Link>, rate: Option<u64>) -> io::Result<Option<Mismatch>> {
    let scan = |after| {
        link.wait(link.has_applied(term.journal.hurry())).and_then(|()| link.scan(&Order::Scan(after)))
    };
    let mut due = Instant::now();
    mirror::verify(&term.source, scan, |bytes| {
        *term.verified_bytes.lock() += bytes;

        let Some(rate) = rate else { return Ok(()) };
        if term.verify.capacity() == 0 {
            return Err(io::Error::other("`verify` takes over"));
        }
        due = (due + Duration::from_secs_f64(bytes as f64 / rate as f64)).max(Instant::now());
        std::thread::sleep(due - Instant::now());
        Ok(())
    })
}
