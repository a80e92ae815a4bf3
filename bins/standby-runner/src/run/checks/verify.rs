//! Compares the standbys with the primary. A standby never runs the service, so nothing else would show damage.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mirror::{Damage, Mismatch, Verdict};
use standby::Vote;
use tokio::sync::mpsc;

use crate::protocol::{Answer, Comparison, Details, Order, unix_time};
use crate::run::state::link::Link;
use crate::run::state::node::Node;
use crate::run::state::term::{Term, VerifyRequest};

/// The first comparison of a term comes no later than this.
const FIRST: Duration = Duration::from_secs(60);

struct Outcome {
    details: Details,
    /// A second standby waits for its turn, which takes another comparison.
    is_repair_left: bool,
}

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
        let is_settled = result.as_ref().is_ok_and(|outcome| !outcome.is_repair_left);
        longest = if is_settled { Duration::MAX } else { FIRST };
        match (request, result) {
            (Some(request), result) => drop(request.send(result.map(|outcome| outcome.details))),
            (None, Err(why)) if requests.is_empty() => tracing::warn!("{why}"),
            (None, _) => {}
        }
    }
}

async fn compare_all(node: &Node, term: &Arc<Term>, rate: Option<u64>) -> Answer<Outcome> {
    let mut standbys: Vec<_> = term.standbys.lock().values().cloned().collect();
    standbys.retain(|(_, link)| link.applied.borrow().is_some());
    *term.verified_bytes.lock() = 0;

    let mut findings = Vec::new();
    for (hello, link) in &standbys {
        let compared = threads::blocking({
            let (term, link) = (term.clone(), link.clone());
            move || compare(&term, &link, rate)
        });
        let mismatches = compared
            .await
            .map_err(|error| format!("cannot compare the copy of {}: {error}", hello.address))?;
        findings.push(mismatches);
    }

    let verdict = mirror::judge(&findings);
    for ((_, link), mismatches) in standbys.iter().zip(&findings) {
        let differs_at = place_to_show(mismatches, verdict).map(ToString::to_string);
        node.counters.differences.inc_by(differs_at.is_some().into());
        *link.comparison.lock() = Some(Comparison { time: unix_time(), differs_at });
    }

    let details = node.details();
    if let Some(verdict) = verdict {
        let (hello, link) = &standbys[verdict.standby];
        carry_out(verdict, term, &hello.address, link).await;
    }

    let damaged_standbys = findings.iter().filter(|mismatches| !mismatches.is_empty()).count();
    let is_refilling = verdict.is_some_and(|verdict| verdict.vote == Vote::ForPrimary);
    Ok(Outcome { details, is_repair_left: is_refilling && damaged_standbys > 1 })
}

/// `status` names one place for each standby: that of the verdict if it differs there, or else its first.
fn place_to_show<'a>(mismatches: &'a [Mismatch], verdict: Option<Verdict<'a>>) -> Option<&'a Mismatch> {
    let deciding = verdict.map(|verdict| verdict.mismatch);
    deciding.filter(|deciding| mismatches.iter().any(|own| own.covers(deciding))).or(mismatches.first())
}

async fn carry_out(verdict: Verdict<'_>, term: &Term, standby: &str, link: &Link) {
    let Mismatch { path, block, .. } = verdict.mismatch;
    match verdict.vote {
        Vote::ForPrimary => {
            tracing::error!(standby, %path, "a copy differs from the others: refilling it; check its disk");
            let _ = link.order(&Order::Discard(path.clone())).await;
        }
        Vote::AgainstPrimary => {
            term.source.found(Damage::Outvoted(path.clone(), *block));
        }
        Vote::Undecided => {
            tracing::error!(standby, %path, "no copy agrees with the primary: keeping all; see `standby-runner status`");
        }
    }
}

fn compare(term: &Term, link: &Arc<Link>, rate: Option<u64>) -> io::Result<Vec<Mismatch>> {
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
