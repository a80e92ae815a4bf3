//! A model of the daemon around the real state machine: the store, the lease, the service and the gate.

use std::collections::VecDeque;
use std::time::Duration;

use standby::{Entry, Gate, Integrity, Keeps, Local, Machine, Plan, Position, Record, Ring};

use crate::faults::Fault;
use crate::promises::Asking;
use crate::world::{EXPIRY, Files, Host, World};

/// About fifteen changes.
pub(crate) const RING: u64 = 2000;

pub(crate) struct Runner {
    /// Tells it from an earlier process on its machine.
    pub(crate) process: u64,
    pub(crate) machine: Machine,
    pub(crate) plan: Plan,
    pub(crate) ring: Option<Ring>,
    pub(crate) serves: bool,
    pub(crate) token: Option<u64>,
    /// When it last got the lease or renewed it.
    pub(crate) renewed_at: Duration,
    /// The promises that it is collecting.
    pub(crate) asking: Option<Asking>,
    began: bool,
    leaves: bool,
    /// A write that the store has confirmed, with the answer still on its way.
    confirmed: Option<Record>,
    must_read: bool,
    /// The version of the record that it last read or wrote.
    version: u64,
    /// Answers at the gate: the epoch, the number of the last change, and what they promise to keep.
    answers: VecDeque<(u64, u64, Option<Files>)>,
}

impl Runner {
    pub(crate) fn new(number: usize, host: &mut Host, now: Duration, process: u64) -> Self {
        let was_interrupted = host.marks.boot.is_some();
        let position = host.marks.start(&host.boot.to_string());
        host.reached = position.or(host.reached);
        let local =
            Local { integrity: host.marks.integrity, position, reached: host.reached, has_room: true };
        let mut machine = Machine::new(host.marks.copy, number.to_string(), EXPIRY, local, now);
        if was_interrupted {
            machine.may_have_promised();
        }

        Self {
            process,
            machine,
            plan: Plan::default(),
            ring: position.map(|position| Ring::new(position, RING)),
            serves: false,
            token: None,
            renewed_at: now,
            asking: None,
            began: false,
            leaves: false,
            confirmed: None,
            must_read: true,
            version: 0,
            answers: VecDeque::new(),
        }
    }

    /// The machine sees the copy only at a step, so its last view may be older than the files.
    pub(crate) fn is_taken_for_rolled_back(&self) -> bool {
        self.machine.is_rolled_back()
            && self.machine.report().local.position == self.ring.as_ref().map(Ring::head)
    }
}

impl Host {
    pub(crate) fn note_position(&mut self) {
        let position = self.runner.as_ref().and_then(|runner| runner.ring.as_ref()).map(Ring::head);
        self.reached = position.or(self.reached);
    }

    pub(crate) fn sync(&mut self) {
        self.synced = self.files.len();
        self.reached_on_disk = self.reached;
    }

    pub(crate) fn sync_if_asked(&mut self) {
        if self.files.last().is_some_and(|write| write % 2 == 0) {
            self.synced = self.files.len();
        }
    }

    pub(crate) fn apply(&mut self, entry: Entry) {
        let write = u64::from_le_bytes(entry.change[..].try_into().expect("a number"));
        // A standby may get the order to sync a write as late as with the next one.
        self.sync_if_asked();
        self.files.push(write);
        self.runner.as_mut().and_then(|runner| runner.ring.as_mut()).expect("a position").push(entry);
    }
}

impl World {
    pub(crate) fn step(&mut self, at: usize) {
        let (has_room, integrity) = (!self.suffers(at, &[Fault::DiskFull]), self.hosts[at].marks.integrity);
        let reached = self.hosts[at].reached;
        let has_uplink = !self.suffers(at, &[Fault::UplinkLost]);
        let (now, Runner { machine, ring, plan, .. }) = (self.now, self.runner(at));
        let local = Local { integrity, position: ring.as_ref().map(Ring::head), reached, has_room };
        machine.set_uplink(has_uplink);
        let new =
            machine.step(now, local, &|position| ring.as_ref().is_some_and(|ring| ring.reaches(position)));
        if *plan != new {
            let is_news = std::mem::replace(plan, new.clone()).contend != new.contend;
            self.say(format_args!("{at}: {local:?} {new:?}"));
            if is_news && self.reports_at_once {
                (0..3).for_each(|other| self.exchange_reports_with(at, other));
            }
        }
    }

    pub(crate) fn run_machine(&mut self, at: usize) {
        if !self.is_awake(at) {
            return;
        }
        // The gate comes first: it must be right even before a machine that was frozen has looked at the clock.
        self.answer(at);
        self.step(at);
        let activities = [
            Self::use_store,
            Self::use_lease,
            Self::collect_promises,
            Self::exchange_reports,
            Self::probe,
            Self::lead,
            Self::connect,
        ];
        for activity in activities {
            if self.chance(70) {
                activity(self, at);
                self.step(at);
            }
        }
        self.shut_down(at);
    }

    fn use_store(&mut self, at: usize) {
        if let Some(record) = self.runner(at).confirmed.take() {
            self.runner(at).machine.written(record);
        } else if !self.runner(at).must_read
            && let Some(record) = self.runner(at).machine.propose()
        {
            self.note_floor(at, &record);
            let version = self.runner(at).version;
            if !self.reaches_store(at) || self.suffers(at, &[Fault::StoreFlaky]) && self.chance(50) {
                self.late.push((version, record));
            } else if self.compare_and_set(version, &record) {
                self.runner(at).version = self.version;
                return self.runner(at).confirmed = Some(record);
            }
            self.runner(at).must_read = true;
        } else if self.reaches_store(at) && self.chance(60) {
            let record = self.record.clone();
            self.require(
                self.hosts[at].marks.objection(Some(&record)).is_none(),
                "no objection to the record",
            );
            if self.hosts[at].marks.group.is_some() {
                self.hosts[at].marks.accept(&record);
            }
            self.runner(at).machine.read(record);
            self.runner(at).version = self.version;
            self.runner(at).must_read = false;
        } else if !self.reaches_store(at) {
            self.runner(at).machine.store_failed();
        }
    }

    fn note_floor(&mut self, at: usize, record: &Record) {
        if record.floor > self.runner(at).machine.record().and_then(|old| old.floor) {
            let host = &mut self.hosts[at];
            host.note_position();
            host.reached_on_disk = host.reached;
        }
    }

    fn use_lease(&mut self, at: usize) {
        let ((token, until), deadline) = (self.lease, self.now + EXPIRY);
        let is_free = self.now >= until || !self.lease_works && self.chance(1);
        let held = self.runner(at).token;
        let now = self.now;
        match held {
            _ if !self.reaches_store(at) => return,
            Some(held) if held == token && self.now < until => {
                self.lease.1 = deadline;
                self.runner(at).machine.renewed(now, deadline);
            }
            Some(_) if is_free => {
                self.lease = (token + 1, deadline);
                self.runner(at).token = Some(token + 1);
                self.runner(at).machine.renewed(now, deadline);
            }
            None if is_free && self.runner(at).plan.contend => {
                self.lease = (token + 1, deadline);
                self.runner(at).token = Some(token + 1);
                self.runner(at).machine.won(token + 1, deadline);
            }
            _ => return,
        }
        self.runner(at).renewed_at = now;
    }

    fn probe(&mut self, at: usize) {
        let now = self.now;
        self.runner(at).machine.probe_began(now);
        if self.disk_responds(at) {
            self.runner(at).machine.probe_succeeded();
        }
    }

    fn exchange_reports(&mut self, at: usize) {
        let other = self.any_machine();
        self.exchange_reports_with(at, other);
    }

    fn exchange_reports_with(&mut self, at: usize, other: usize) {
        if self.delivers(at, other) && self.delivers(other, at) {
            let (ours, theirs) = (self.runner(at).machine.report(), self.runner(other).machine.report());
            self.runner(at).machine.heard(theirs);
            self.runner(other).machine.heard(ours);
        }
    }

    fn lead(&mut self, at: usize) {
        let Plan { lead, serve, pause, resign, .. } = self.runner(at).plan;
        if resign.is_some() && (!self.runner(at).serves || self.chance(60)) {
            if self.runner(at).token.take() == Some(self.lease.0) && self.reaches_store(at) {
                self.lease.1 = self.now;
            }
            let runner = self.runner(at);
            (runner.serves, runner.began) = (false, false);
            runner.machine.end_term();
            // As in the runner, a damaged copy forgets its position before it can follow another primary.
            return self.mind_damage();
        }
        let Some(epoch) = lead else { return self.sync_before_claim(at) };
        if !self.runner(at).began {
            self.begin_term(at, epoch);
        } else if !self.runner(at).serves {
            self.start_service(at, serve);
        } else if pause {
            self.runner(at).serves = false;
        } else if self.suffers(at, &[Fault::ServiceFails]) {
            self.fail_service(at);
        } else if self.chance(50) && self.runner(at).answers.len() < 4 && self.disk_responds(at) {
            self.handle_request(at, epoch);
        }
    }

    fn sync_before_claim(&mut self, at: usize) {
        if self.runner(at).token.is_some() && self.disk_responds(at) {
            self.hosts[at].sync();
            self.runner(at).machine.copy_synced();
        }
    }

    fn begin_term(&mut self, at: usize, epoch: u64) {
        if self.hosts[at].marks.integrity != Integrity::Intact {
            // Rule 5 may lose what was not synced, and nothing else.
            self.resumptions += 1;
            self.seen.truncate(self.seen.iter().rposition(|write| write % 2 == 0).map_or(0, |last| last + 1));
            self.hosts[at].marks.integrity = Integrity::Intact;
        }
        self.hosts[at].marks.may_have_more = false;
        let runner = self.runner(at);
        runner.ring.get_or_insert(Ring::new(Position { epoch, number: 0 }, RING));
        runner.began = true;
        runner.machine.begin_term();
        self.hosts[at].note_position();
    }

    fn handle_request(&mut self, at: usize, epoch: u64) {
        let writes = self.chance(80) && self.takes_a_write(at);
        if writes {
            self.writes += 1;
            self.hosts[at].apply(Entry { epoch, change: self.writes.to_le_bytes().to_vec().into() });
            self.hosts[at].sync_if_asked();
        }

        // A write that is synced passes the gate in its `fsync`.
        let keeps = if writes && self.writes.is_multiple_of(2) { Keeps::All } else { self.keeps };
        let kept = (keeps == Keeps::All).then(|| self.hosts[at].files.clone());

        let runner = self.runner(at);
        let head = runner.ring.as_ref().expect("a position").head().number;
        runner.answers.push_back((epoch, runner.machine.awaited_by_response(keeps, head), kept));
    }

    fn answer(&mut self, at: usize) {
        let now = self.now;
        while let Some((epoch, number, files)) = self.runner(at).answers.pop_front() {
            let gate = self.runner(at).machine.gate(now, epoch, number);
            let is_only_primary = epoch == self.latest_service || !self.lease_works;
            self.require(gate != Gate::Open || is_only_primary, "no response after a successor has started");

            match (gate, files) {
                (Gate::Wait, files) => return self.runner(at).answers.push_front((epoch, number, files)),
                (Gate::Closed, _) | (Gate::Open, None) => {}
                (Gate::Open, Some(files)) if files.starts_with(&self.seen) || self.may_go_back => {
                    self.require(self.record.in_sync.len() >= 2, "two members behind an answer");
                    self.promised.extend(files.last().filter(|write| write.is_multiple_of(2)));
                    self.seen = files;
                }
                (Gate::Open, Some(files)) => {
                    self.require(!self.lease_works && self.seen.starts_with(&files), "no stale answer")
                }
            }
        }
    }

    fn shut_down(&mut self, at: usize) {
        if self.suffers(at, &[Fault::Stopped]) {
            self.runner(at).leaves = true;
            self.runner(at).machine.leave();
        }
        let host = &mut self.hosts[at];
        if let Some(runner) = host
            .runner
            .take_if(|runner| runner.leaves && runner.token.is_none() && !runner.machine.is_bound())
        {
            host.marks.stop(runner.ring.map(|ring| ring.head()));
            host.sync();
            host.boot += 1;
            if !self.suffers(at, &[Fault::Stopped]) {
                self.start(at);
            }
        }
    }
}
