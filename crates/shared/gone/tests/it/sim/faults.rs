//! Fault injection.

use std::time::Duration;

use gone::lease::{HeldLease, Input};

use super::MS;
use super::world::{Event, World};

impl World {
    /// Records that a fault lasts until `time`.
    pub(super) fn fault_until(&mut self, time: u64) {
        self.sound_from = self.sound_from.max(time);
    }

    /// Injects one fault and schedules the next, unless it was the last.
    pub(super) fn fault(&mut self) {
        self.report.faults += 1;
        let (host, expiry) = (self.rng.within(0..self.hosts.len() as u64) as usize, self.expiry());
        let kind = self.rng.within(0..17);
        let lasts = self.now + self.rng.within(MS..expiry * 2);
        self.note(|| format!("fault {kind} on host {host} until {:.6}", lasts as f64 / 1e9));
        self.fault_until(self.now);
        match kind {
            0 | 1 => self.crash(host, lasts),
            2 | 3 => self.stop_runner(host, lasts),
            4 => self.freeze(host, lasts),
            5 | 6 => self.cut(host, lasts),
            7 => self.reset(host),
            8 => {
                self.store.flush();
                self.notify_others(usize::MAX);
            }
            9 => self.store_restarts(None),
            10 => {
                let ago = self.rng.within(0..6) as usize;
                self.store_restarts(Some(ago));
            }
            11 => self.half_dead(host),
            12 => self.slow_until = self.now + expiry / 2,
            13 => {
                let pause = Duration::from_nanos(self.rng.within(0..expiry / 2));
                // The child exited or is unhealthy; the fault lasts as long as the runner's pause.
                self.fault_until(self.now + pause.as_nanos() as u64 * 101 / 100 + self.grace());
                self.input_to_runner(host, Input::GiveUp { pause });
            }
            14 | 15 => self.step_clock(),
            _ => {
                self.fault_until(self.now + self.grace());
                self.input_to_runner(host, Input::Stop);
            }
        }
        if self.report.faults >= self.plan.faults {
            self.faulty = false;
            return;
        }
        // The next fault often overlaps this one, and sometimes follows a quiet period.
        let next = self.now
            + if self.rng.percent(80) {
                self.rng.within(0..expiry)
            } else {
                self.rng.within(expiry..expiry * 4)
            };
        self.at(next, Event::Fault);
    }

    fn grace(&self) -> u64 {
        self.plan.timing.grace.as_nanos() as u64 * 102 / 100 + 30 * MS
    }

    /// SIGKILL of the runner: its guard ends the child, and then releases the lease.
    fn crash(&mut self, host: usize, until: u64) {
        let dies = self.end_of_orphan(host);
        let at = &mut self.hosts[host];
        let Some(lease) = at.lease.take_if(|_| !at.frozen) else { return };
        (at.connection, at.stopped) = (None, false);
        at.inbox.clear();

        if let Some(child) = at.child.clone() {
            // The first release has no wills.
            let has_will = host >= self.plan.released;
            at.will = has_will.then(|| HeldLease::of(&lease.state(at.clock.local(self.now))));
            self.at(dies, Event::Died { host, child: child.number });
        }
        if self.plan.release_unproven {
            self.execute_will(host);
        }

        let until = until.max(dies + 50 * MS);
        self.fault_until(until);
        self.at(until, Event::Start { host });
    }

    /// Usually at once. But the guard may be frozen, or a process may outlive SIGKILL, for as long as the promise
    /// allows: until the deadline.
    fn end_of_orphan(&mut self, host: usize) -> u64 {
        let at = &self.hosts[host];
        let deadline = at.guard.map_or(0, |guard| at.clock.true_at(guard.kill_at));

        if deadline > self.now && self.rng.percent(40) {
            self.rng.within(self.now..deadline)
        } else {
            self.now + self.rng.within(0..10) * MS
        }
    }

    /// SIGSTOP to the runner; the guard continues.
    fn stop_runner(&mut self, host: usize, until: u64) {
        if self.hosts[host].lease.is_some() {
            self.hosts[host].stopped = true;
            self.fault_until(until);
            self.at(until, Event::Continue { host });
        }
    }

    /// Freezes everything on the host.
    fn freeze(&mut self, host: usize, until: u64) {
        self.hosts[host].frozen = true;
        self.fault_until(until + 30 * MS);
        self.at(until, Event::Thaw { host });
    }

    /// Partitions the host in one direction or both; what was sent arrives afterwards.
    fn cut(&mut self, host: usize, until: u64) {
        let way = self.rng.within(0..3);
        let at = &mut self.hosts[host];
        if way != 0 {
            at.cut_in_until = at.cut_in_until.max(until);
        }
        if way != 1 {
            at.cut_out_until = at.cut_out_until.max(until);
        }
        self.fault_until(until);
    }

    /// The connection ends and both sides know.
    fn reset(&mut self, host: usize) {
        let at = &self.hosts[host];
        if let Some(connection) = at.connection.clone() {
            let event = Event::Broken { host, instance: at.instance, connection: connection.number };
            self.at(self.now, event);
        }
    }

    /// The connection delivers nothing any more, but neither end notices.
    fn half_dead(&mut self, host: usize) {
        if let Some(connection) = &mut self.hosts[host].connection {
            connection.dead = true;
        }
    }

    /// The server comes back as another process, or a replica takes over, after some time.
    fn store_restarts(&mut self, writes_ago: Option<usize>) {
        self.store.restart(writes_ago);
        self.store.up = false;
        // The new server has a different clock.
        self.step_clock();
        let until = self.now + self.rng.within(0..self.expiry());
        self.fault_until(until);
        self.at(until, Event::StoreUp);
        for host in 0..self.hosts.len() {
            if self.rng.percent(80) {
                self.reset(host);
            } else {
                self.half_dead(host);
            }
        }
    }

    /// Steps the store's clock by up to a few expiries, or by up to half the margin if the plan trusts that
    /// clock.
    fn step_clock(&mut self) {
        let most = if self.plan.clock_steps {
            self.plan.timing.expiry.as_micros() as u64 * 4
        } else {
            self.plan.timing.margin.as_micros() as u64 / 4
        };
        self.store.step_us = self.rng.within(0..2 * most + 1) as i64 - most as i64;
    }
}
