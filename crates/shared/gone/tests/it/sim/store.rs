//! The simulated store: the Redis driver's rules on an in-memory record, with every kind of data loss.

use gone::lease::rules::{Contender, Kept, Reply, Request, Scene, decide};

use super::first_release;

#[derive(Debug)]
pub(super) struct Store {
    kept: Kept,
    /// Earlier states, for restarts with old data and for replicas that lag.
    past: Vec<Kept>,
    run: u64,
    pub(super) up: bool,
    pub(super) rate_ppm: i64,
    pub(super) step_us: i64,
    trust: bool,
    last_token: u64,
    lost: bool,
    /// A token may be lower than an earlier one: the store lost that one, and its clock was set back to
    /// before it.
    pub(super) may_fall: bool,
}

/// 2025, in microseconds: any time will do.
const BEGIN_US: i64 = 1_735_689_600_000_000;

impl Store {
    pub(super) fn new(rate_ppm: i64, trust: bool) -> Self {
        Self {
            kept: Kept::default(),
            past: Vec::new(),
            run: 1,
            up: true,
            rate_ppm,
            step_us: 0,
            trust,
            last_token: 0,
            lost: false,
            may_fall: false,
        }
    }

    /// Changes with each start of a server process: what was sent to another one never arrives.
    pub(super) fn incarnation(&self) -> u64 {
        self.run
    }

    pub(super) fn now_us(&self, true_ns: u64) -> u64 {
        let true_us = (true_ns / 1000) as i64;
        (BEGIN_US + true_us + true_us * self.rate_ppm / 1_000_000 + self.step_us) as u64
    }

    /// The answer, and whether the record was changed.
    pub(super) fn ask(
        &mut self,
        true_ns: u64,
        from: &Contender,
        request: &Request,
        released: bool,
    ) -> (Reply, bool) {
        let run = if self.trust { "always the same".to_owned() } else { format!("run-{}", self.run) };
        let scene = Scene { now_us: self.now_us(true_ns), run: &run };
        let before = self.kept.clone();
        let mut request = request.clone();
        if let (Request::Acquire { fresh, .. }, true) = (&mut request, self.trust) {
            *fresh = true;
        }
        let reply = match released {
            true => first_release::acquire(&mut self.kept, &scene, from, &request),
            false => decide(&mut self.kept, &scene, from, &request).0,
        };
        if let Reply::Acquired { token, .. } = reply {
            self.may_fall |= self.lost && scene.now_us / 1000 <= self.last_token;
            (self.last_token, self.lost) = (token, false);
        }
        let changed = self.kept != before;
        if changed {
            if self.past.len() == 6 {
                self.past.remove(0);
            }
            self.past.push(before);
        }
        (reply, changed)
    }

    /// Whether this request tells a store in quarantine of a lease that it had lost, so that the wait begins again.
    pub(super) fn learns_of_lost_lease(&self, request: &Request) -> bool {
        let Request::Acquire { floor, .. } = request else { return false };
        self.kept.record.as_ref().is_some_and(|record| record.owner.is_empty() && record.token < *floor)
    }

    pub(super) fn flush(&mut self) {
        self.kept = Kept::default();
        self.past.clear();
        self.lost = true;
    }

    /// Restarts with the data from this many writes ago; `None`: without data.
    pub(super) fn restart(&mut self, writes_ago: Option<usize>) {
        self.run += 1;
        self.lost |= writes_ago != Some(0);
        self.kept = match writes_ago {
            None => Kept::default(),
            Some(0) => self.kept.clone(),
            Some(ago) => self.past.iter().rev().nth(ago - 1).cloned().unwrap_or_default(),
        };
        self.past.clear();
    }
}
