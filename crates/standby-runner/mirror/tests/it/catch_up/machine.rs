//! A copy with its trail, which can lead, follow, be refilled, and end in any way.

use std::cell::Cell;
use std::path::PathBuf;
use std::sync::Arc;
use std::{fs, io};

use bytes::Bytes;
use mirror::{
    Applier, Change, Checksums, Doubts, Ending, History, Journal, Milestone, Point, RelativePath, Scan,
    Scope, Step, Target, Trail, Tree,
};
use standby::{Entry, Position};
use testkit::{TempDir, snapshot};

use crate::rig::{Primary, shell};

pub(super) struct Machine {
    pub(super) trail: Arc<Trail>,
    pub(super) position: Option<Position>,
    pub(super) may_have_more: Cell<bool>,
    pub(super) dir: TempDir,
}

/// What a refill has taken.
#[derive(Debug, Default)]
pub(super) struct Cost {
    pub(super) compared: u64,
    pub(super) sent: u64,
    pub(super) has_compared_all: bool,
    pub(super) kept_aside: Vec<String>,
    pub(super) votes: u64,
}

impl Machine {
    pub(super) fn new() -> Self {
        let mut machine = Self {
            trail: Arc::default(),
            position: None,
            may_have_more: Cell::new(false),
            dir: TempDir::new(),
        };
        fs::create_dir(machine.data()).unwrap();
        machine.restart(Ending::Untraced);
        machine
    }

    /// The first primary, with the files that `prepare` makes.
    pub(super) fn founder(prepare: impl FnOnce(&PathBuf)) -> Self {
        let mut machine = Self::new();
        prepare(&machine.data());
        machine.complete(Position { epoch: 0, number: 0 });
        machine
    }

    pub(super) fn data(&self) -> PathBuf {
        self.dir.join("data")
    }

    fn applier(&self) -> Applier {
        Applier::new(Tree::open(&self.data()).unwrap())
    }

    pub(super) fn restart(&mut self, ending: Ending) {
        self.trail = Arc::new(Trail::open(&self.dir.join("trail"), &self.data(), ending).unwrap().0);
        self.position = None;
    }

    fn complete(&mut self, position: Position) {
        self.trail.begin(position).unwrap();
        self.trail.settle().unwrap();
        shell(&self.dir, "rm -rf synced");
        self.position = Some(position);
    }

    pub(super) fn stop_and_start(&mut self) {
        let Some(position) = self.position else { return };
        self.trail.mark(position).unwrap();
        self.trail.settle().unwrap();

        self.restart(Ending::Complete);
        self.complete(position);
    }

    /// Remembers the files, as a power cut may leave them from now on.
    pub(super) fn checkpoint(&self) {
        self.trail.checkpoint().unwrap();
        shell(&self.dir, "rm -rf synced; cp -a data synced");
    }

    /// The end of the log is lost in any case, and the files may be as at the last [checkpoint](Self::checkpoint).
    pub(super) fn cut_power(&mut self, loses_changes: bool) {
        if loses_changes {
            shell(&self.dir, "if [ -e synced ]; then rm -rf data; mv synced data; fi");
        }
        shell(&self.dir, "for log in $(ls -v trail/log-* | tail -n 1); do echo torn >>$log; done");
        self.restart(Ending::PowerCut);
    }

    /// A copy without a position begins a new history.
    pub(super) fn lead(&mut self, epoch: u64) -> Primary {
        if self.position.is_none() {
            self.complete(Position { epoch, number: 0 });
        }
        Primary::of(self.data(), Journal::new(self.position.unwrap()), self.trail.clone(), epoch)
    }

    pub(super) fn resign(&mut self, primary: Primary) {
        self.position = Some(primary.journal.head());
    }

    /// Applies so many of the changes that it lacks. A kill may come between the note of the next one and its effect.
    pub(super) fn follow(&mut self, primary: &Primary, count: usize) {
        let mut applier = self.applier();
        let entries = primary.journal.tail(self.position.unwrap());

        for (index, Entry { epoch, change }) in entries.into_iter().enumerate().take(count.saturating_add(1))
        {
            let from = self.position.unwrap();
            let change = Change::decode(&change).unwrap();
            self.trail.note(&change, Some(Step { from, epoch }), &mut applier).unwrap();

            if index < count {
                applier.apply(&change).unwrap();
                self.position = Some(Position { epoch, number: from.number + 1 });
            }
        }
    }

    /// `goes_on` is called before each step, and ends the refill by returning false.
    pub(super) fn try_refill(
        &mut self,
        primary: &Primary,
        goes_on: impl FnMut(&Cost) -> bool,
    ) -> Option<Cost> {
        if let Some(position) = self.position.take() {
            self.trail.mark(position).unwrap();
        }

        let mut target = Refilled { applier: self.applier(), machine: self, goes_on, cost: Cost::default() };
        let reader = match mirror::refill(&primary.source, &mut target) {
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => return None,
            refilled => refilled.unwrap(),
        };

        let cost = target.cost;
        self.complete(reader.position());
        self.follow(primary, usize::MAX);
        snapshot(&primary.data).assert_equals(&snapshot(&self.data()));
        Some(cost)
    }

    pub(super) fn refill(&mut self, primary: &Primary) -> Cost {
        self.try_refill(primary, |_| true).unwrap()
    }
}

struct Refilled<'a, F> {
    machine: &'a Machine,
    applier: Applier,
    goes_on: F,
    cost: Cost,
}

impl<F: FnMut(&Cost) -> bool> Refilled<'_, F> {
    fn step(&mut self) -> io::Result<()> {
        if (self.goes_on)(&self.cost) { Ok(()) } else { Err(io::ErrorKind::ConnectionAborted.into()) }
    }
}

impl<F: FnMut(&Cost) -> bool> Target for Refilled<'_, F> {
    fn scan(&mut self, scope: &Scope) -> io::Result<Checksums> {
        self.step()?;
        self.cost.has_compared_all |= scope.is_everything();
        Ok(Box::new(Scan::within(&Tree::open(&self.machine.data())?, scope.regions().collect())))
    }

    fn history(&mut self) -> io::Result<Option<History>> {
        self.step().map(|()| Some(self.machine.trail.history()))
    }

    fn changed_since(&mut self, point: Point) -> io::Result<Scope> {
        self.step().map(|()| self.machine.trail.since(point))
    }

    fn doubts(&mut self) -> io::Result<Doubts> {
        Ok(self.machine.trail.doubts_after(u64::MAX))
    }

    fn pass(&mut self, milestone: Milestone) -> io::Result<()> {
        self.step().and_then(|()| self.machine.trail.pass(milestone))
    }

    fn send(&mut self, change: Bytes) -> io::Result<()> {
        let change = Change::decode(&change)?;
        self.machine.trail.note(&change, None, &mut self.applier)?;
        self.step()?;

        self.cost.sent += change.data_length();
        self.applier.apply(&change)
    }

    fn may_have_more(&self) -> bool {
        self.machine.may_have_more.get()
    }

    fn rescue(&mut self, scope: &Scope, is_last: bool) -> io::Result<()> {
        self.step()?;
        let tree = Tree::open(&self.machine.data())?;
        mirror::rescue(&tree, &scope.regions().collect(), &self.machine.dir.join("rescued"))?;
        self.machine.may_have_more.set(!is_last);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.step()
    }

    fn compared(&mut self, bytes: u64) {
        self.cost.compared += bytes;
        (self.goes_on)(&self.cost);
    }

    fn ask_third_copy(&mut self, _: &RelativePath, _: Vec<u64>) -> Vec<Option<u128>> {
        self.cost.votes += 1;
        Vec::new()
    }

    fn keep_aside(&mut self, path: &RelativePath, _: Vec<u64>) -> io::Result<Result<(), String>> {
        self.cost.kept_aside.push(path.to_string());
        Ok(Ok(()))
    }
}
