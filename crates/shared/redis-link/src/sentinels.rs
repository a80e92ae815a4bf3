//! Asks all Sentinels again and again whether they are replacing the master.
//!
//! A master that was cut off for a moment takes writes until Sentinel has told it of its successor, and a replica
//! that has not been told either confirms them. Those writes are lost, although `WAIT` has succeeded.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};

use crate::connect::{ask_sentinel, connect};
use crate::{RedisUrl, Server};

const ASK_EVERY: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_millis(500);
/// How long an answer counts.
const FRESH: Duration = Duration::from_millis(700);
/// After a partition, every Sentinel that can be reached has answered within this time.
const ALL_HEARD: Duration = Duration::from_millis(700);

/// What the Sentinels of one address last said. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Sentinels(Arc<Mutex<Vec<Option<Heard>>>>);

/// Whether a server will stay the master.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// As far as can be known.
    Secure,
    /// Any of its replicas may have taken its place. With their number, if a Sentinel has ever told it.
    InQuestion(Option<u32>),
}

#[derive(Debug, Clone)]
struct Heard {
    /// `None` if our user may not ask for it.
    report: Option<Report>,
    asked: Instant,
    /// Since when it has answered without a gap.
    since: Instant,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Report {
    pub(crate) address: String,
    pub(crate) run: String,
    epoch: u64,
    pub(crate) replicas: u32,
    /// How many Sentinels must agree on a failover.
    pub(crate) votes: usize,
    pub(crate) is_down: bool,
    pub(crate) is_failing_over: bool,
}

impl Report {
    fn of(fields: &HashMap<String, String>) -> Self {
        let text = |name| fields.get(name).map_or("", String::as_str);
        let count = |name| text(name).parse::<usize>().unwrap_or_default();
        Self {
            address: format!("{}:{}", text("ip"), text("port")),
            votes: count("quorum").max(count("num-other-sentinels").div_ceil(2) + 1),
            run: text("runid").to_owned(),
            epoch: text("config-epoch").parse().unwrap_or_default(),
            replicas: text("num-slaves").parse().unwrap_or_default(),
            is_down: text("flags").contains("_down"),
            is_failing_over: text("flags").contains("failover_in_progress"),
        }
    }

    /// After a failover, a Sentinel knows the new master only by its address, until its next `INFO` up to 10 s later.
    /// One that has just started lacks the run id too, but knows of no replicas either.
    fn lacks_run(&self) -> bool {
        self.run.is_empty() && self.replicas > 0
    }

    /// Asks the master itself for the run id.
    async fn complete(mut self, url: &RedisUrl) -> Option<Self> {
        let (host, port) = self.address.rsplit_once(':')?;
        let address = (host.to_owned(), port.parse().ok()?);
        let mut connection = connect(url, address, TIMEOUT, Arc::new(drop)).await.ok()?;
        self.run = Server::query(&mut connection).await.ok()?.run;
        Some(self)
    }
}

impl Sentinels {
    /// Begins to ask, on the present runtime and until the last clone is dropped. Does nothing if the address has
    /// no Sentinels, or if they are being asked already.
    pub fn watch(&self, url: &RedisUrl) {
        let mut all = self.lock();
        let Some(name) = url.sentinel.as_ref().filter(|_| all.is_empty()) else { return };
        all.resize(url.hosts.len(), None);
        for place in 0..all.len() {
            tokio::spawn(keep_asking(Arc::downgrade(&self.0), url.clone(), name.clone(), place));
        }
    }

    /// The standing of the server with this run id. Without Sentinels, nothing replaces it.
    pub fn standing(&self, run: &str) -> Standing {
        standing(&self.lock(), run, Instant::now())
    }

    /// What each says now, or why that is not known.
    pub(crate) fn reports(&self) -> Vec<Result<Report, &'static str>> {
        let report =
            |heard: &Option<Heard>| match heard.as_ref().filter(|heard| heard.asked.elapsed() < FRESH) {
                Some(heard) => heard.report.clone().ok_or("it does not allow SENTINEL MASTER"),
                None => Err("it does not respond"),
            };
        self.lock().iter().map(report).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Option<Heard>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn keep_asking(all: Weak<Mutex<Vec<Option<Heard>>>>, url: RedisUrl, name: String, place: usize) {
    let ((host, port), mut question, mut kept) = (&url.hosts[place], redis::cmd("SENTINEL"), None);
    question.arg(&["master", &name]);
    let mut completed = Report::default();
    loop {
        let asked = Instant::now();
        let ask = async {
            let Some(mut connection) = kept.take() else {
                return ask_sentinel(&url, host, *port, &question, TIMEOUT).await;
            };
            let fields = question.query_async(&mut connection).await;
            Ok((fields.map_err(|error| error.to_string())?, connection))
        };
        let answer = match timeout(TIMEOUT, ask).await {
            Ok(Ok((fields, connection))) => {
                kept = Some(connection);
                let mut report = Report::of(&fields);
                if report.lacks_run()
                    && (&report.address, report.epoch) == (&completed.address, completed.epoch)
                {
                    report.run.clone_from(&completed.run);
                }
                Some(Some(report))
            }
            Ok(Err(why)) if why.contains("NOPERM") || why.contains("no permissions") => Some(None),
            _ => None,
        };
        let incomplete = answer.clone().flatten().filter(Report::lacks_run);
        let Some(all) = all.upgrade().map(Sentinels) else { return };
        if let Some(report) = answer {
            let own = &mut all.lock()[place];
            if report.is_none() && own.as_ref().is_none_or(|last| last.report.is_some()) {
                tracing::warn!(
                    host,
                    port,
                    "a failover of Redis may lose writes: allow SENTINEL MASTER at this Sentinel"
                );
            }
            let since = own.as_ref().filter(|last| last.asked.elapsed() < FRESH).map(|last| last.since);
            *own = Some(Heard { report, asked, since: since.unwrap_or_else(Instant::now) });
        }
        drop(all);
        // Only now, so that a master that is silent does not delay the news of a failover.
        if let Some(report) = incomplete {
            completed = report.complete(&url).await.unwrap_or_default();
        }
        sleep(ASK_EVERY).await;
    }
}

fn standing(all: &[Option<Heard>], run: &str, now: Instant) -> Standing {
    let fresh = || all.iter().flatten().filter(|heard| now < heard.asked + FRESH);
    let reports = || all.iter().flatten().filter_map(|heard| heard.report.as_ref());
    let newest = reports().map(|report| report.epoch).max();
    let vouches = |heard: &&Heard| {
        heard.report.as_ref().is_none_or(|own| own.run == run && !own.is_down && Some(own.epoch) == newest)
    };
    // Only the Sentinel that leads a failover knows of it, so one is enough to object, and all must have their say.
    let objects =
        |heard: &Heard| heard.report.as_ref().is_some_and(|own| own.run == run && own.is_failing_over);
    let all_have_spoken = fresh().count() == all.len();
    let counts = |heard: &&Heard| all_have_spoken || now >= heard.since + ALL_HEARD;
    if all.is_empty()
        || fresh().filter(vouches).filter(counts).count() > all.len() / 2 && !fresh().any(objects)
    {
        Standing::Secure
    } else {
        // A Sentinel that has just started counts no replicas, until the master's first answer gives it the run id too.
        let informed = reports().filter(|report| !report.run.is_empty());
        Standing::InQuestion(informed.map(|report| report.replicas).max())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The standing of a master that three Sentinels have long been content with, after a change to that.
    fn after(change: impl FnOnce(&mut [Option<Heard>], Instant)) -> Standing {
        let since = Instant::now();
        let (now, report) =
            (since + FRESH * 9, Report { run: "ours".into(), replicas: 2, ..Report::default() });
        let mut all = vec![Some(Heard { report: Some(report), asked: now, since }); 3];
        change(&mut all, now);
        standing(&all, "ours", now)
    }

    fn report(heard: &mut Option<Heard>) -> &mut Report {
        heard.as_mut().unwrap().report.as_mut().unwrap()
    }

    const IN_QUESTION: Standing = Standing::InQuestion(Some(2));

    #[test]
    fn one_sentinel_that_knows_of_a_failover_outweighs_the_others() {
        assert_eq!(after(|all, _| report(&mut all[0]).is_failing_over = true), IN_QUESTION);
        let promoted = Report { run: "other".into(), epoch: 1, ..Report::default() };
        assert_eq!(after(|all, _| *report(&mut all[0]) = promoted), IN_QUESTION);
    }

    #[test]
    fn one_that_is_silent_cut_off_or_behind_stops_nothing_but_two_do() {
        assert_eq!(after(|all, _| all[0] = None), Standing::Secure);
        assert_eq!(after(|all, _| report(&mut all[0]).is_down = true), Standing::Secure);
        assert_eq!(after(|all, _| report(&mut all[0]).run = "former".into()), Standing::Secure);
        assert_eq!(
            after(|all, _| all[..2].iter_mut().for_each(|own| report(own).is_down = true)),
            IN_QUESTION
        );
        assert_eq!(
            after(|all, now| all[..2].iter_mut().flatten().for_each(|own| own.asked = now - FRESH)),
            IN_QUESTION
        );
    }

    #[test]
    fn one_that_has_not_heard_the_master_yet_does_not_know_the_number_of_replicas() {
        let just_started = after(|all, _| all.iter_mut().for_each(|own| *report(own) = Report::default()));
        assert_eq!(just_started, Standing::InQuestion(None));
    }

    #[test]
    fn after_a_partition_a_majority_waits_for_the_rest_to_answer() {
        let just_back =
            |all: &mut [Option<Heard>], now| all.iter_mut().flatten().for_each(|own| own.since = now);
        assert_eq!(after(just_back), Standing::Secure);
        let without_one = |all: &mut [Option<Heard>], now| {
            just_back(all, now);
            all[2] = None;
        };
        assert_eq!(after(without_one), IN_QUESTION);
    }
}
