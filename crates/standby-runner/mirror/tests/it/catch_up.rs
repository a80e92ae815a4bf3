//! Copies with trails, which take turns to lead, and are stopped, killed and cut from power at any point.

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
use testkit::{Rng, TempDir, snapshot};

use crate::rig::{Primary, rounds, shell};
use crate::workload::Workload;

const MIB: u64 = 1 << 20;

struct Machine {
    trail: Arc<Trail>,
    position: Option<Position>,
    may_have_more: Cell<bool>,
    dir: TempDir,
}

/// What a refill has taken.
#[derive(Debug, Default)]
struct Cost {
    compared: u64,
    sent: u64,
    has_compared_all: bool,
    kept_aside: Vec<String>,
    votes: u64,
}

impl Machine {
    fn new() -> Self {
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
    fn founder(prepare: impl FnOnce(&PathBuf)) -> Self {
        let mut machine = Self::new();
        prepare(&machine.data());
        machine.complete(Position { epoch: 0, number: 0 });
        machine
    }

    fn data(&self) -> PathBuf {
        self.dir.join("data")
    }

    fn applier(&self) -> Applier {
        Applier::new(Tree::open(&self.data()).unwrap())
    }

    fn restart(&mut self, ending: Ending) {
        self.trail = Arc::new(Trail::open(&self.dir.join("trail"), &self.data(), ending).unwrap().0);
        self.position = None;
    }

    fn complete(&mut self, position: Position) {
        self.trail.begin(position).unwrap();
        self.trail.settle().unwrap();
        shell(&self.dir, "rm -rf synced");
        self.position = Some(position);
    }

    fn stop_and_start(&mut self) {
        let Some(position) = self.position else { return };
        self.trail.mark(position).unwrap();
        self.trail.settle().unwrap();

        self.restart(Ending::Complete);
        self.complete(position);
    }

    /// Remembers the files, as a power cut may leave them from now on.
    fn checkpoint(&self) {
        self.trail.checkpoint().unwrap();
        shell(&self.dir, "rm -rf synced; cp -a data synced");
    }

    /// The end of the log is lost in any case, and the files may be as at the last [checkpoint](Self::checkpoint).
    fn cut_power(&mut self, loses_changes: bool) {
        if loses_changes {
            shell(&self.dir, "if [ -e synced ]; then rm -rf data; mv synced data; fi");
        }
        shell(&self.dir, "for log in $(ls -v trail/log-* | tail -n 1); do echo torn >>$log; done");
        self.restart(Ending::PowerCut);
    }

    /// A copy without a position begins a new history.
    fn lead(&mut self, epoch: u64) -> Primary {
        if self.position.is_none() {
            self.complete(Position { epoch, number: 0 });
        }
        Primary::of(self.data(), Journal::new(self.position.unwrap()), self.trail.clone(), epoch)
    }

    fn resign(&mut self, primary: Primary) {
        self.position = Some(primary.journal.head());
    }

    /// Applies so many of the changes that it lacks. A kill may come between the note of the next one and its effect.
    fn follow(&mut self, primary: &Primary, count: usize) {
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
    fn try_refill(&mut self, primary: &Primary, goes_on: impl FnMut(&Cost) -> bool) -> Option<Cost> {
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

    fn refill(&mut self, primary: &Primary) -> Cost {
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

    fn ask_witness(&mut self, _: &RelativePath, _: Vec<u64>) -> Vec<Option<u128>> {
        self.cost.votes += 1;
        Vec::new()
    }

    fn keep_aside(&mut self, path: &RelativePath, _: Vec<u64>) -> io::Result<Result<(), String>> {
        self.cost.kept_aside.push(path.to_string());
        Ok(Ok(()))
    }
}

fn end_somehow(machine: &mut Machine, rng: &mut Rng) {
    match rng.within(0..5) {
        0 => {}
        1 => machine.stop_and_start(),
        2 => machine.restart(Ending::Complete),
        _ => machine.cut_power(rng.percent(50)),
    }
}

/// Few changes fall between two refills, since many would soon put every path into the scope.
#[test]
fn copies_end_up_equal_whatever_ends_their_runners() {
    let mut rng = Rng::from_env();
    let mut costs = Vec::new();

    for round in 0..rounds() {
        // A write to a file with several names has everything compared, so some histories have few of those.
        let links = [0, 10, 100, 10][round as usize % 4];
        let workload = |dir: &PathBuf, rng: &mut Rng| Workload::new(dir, rng.number()).with_links(links);
        let founder = Machine::founder(|data| {
            // Large enough for milestones.
            shell(data, "head -c 3M /dev/urandom | tee a.a >c.a");
            workload(data, &mut rng).run(400);
        });
        let mut machines = [founder, Machine::new(), Machine::new()];

        for epoch in 1..=12 {
            let [leader, others @ ..] = &mut machines;
            let primary = leader.lead(epoch);
            let mut writer = workload(&primary.at, &mut rng);

            for _ in 0..2 {
                for machine in others.iter_mut() {
                    if rng.percent(25) {
                        continue;
                    }

                    let cost = loop {
                        let mut steps_left = *rng.pick(&[3, 12, 30, 100, u64::MAX]);
                        let refilled = machine.try_refill(&primary, |_| {
                            writer.run(rng.percent(4).into());
                            steps_left = steps_left.saturating_sub(1);
                            steps_left > 0
                        });
                        match refilled {
                            Some(cost) => break cost,
                            None => end_somehow(machine, &mut rng),
                        }
                        writer.run(rng.within(0..4));
                    };
                    costs.push(cost);

                    for _ in 0..2 {
                        writer.run(rng.within(0..8));
                        machine.follow(&primary, *rng.pick(&[0, 1, 3, usize::MAX]));
                        if rng.percent(30) {
                            machine.checkpoint();
                        }
                    }
                    end_somehow(machine, &mut rng);
                }

                if rng.percent(50) {
                    leader.checkpoint();
                }
                writer.run(rng.within(0..8));
            }

            drop(writer);
            leader.resign(primary);
            end_somehow(leader, &mut rng);
            machines.swap(0, rng.within(0..3) as usize);
        }
    }

    let narrow = costs.iter().filter(|cost| !cost.has_compared_all).count();
    assert!(narrow * 4 > costs.len(), "only {narrow} of {} refills have used the trails", costs.len());
}

/// A primary with 40 MiB in 201 files, and two standbys that are in sync.
fn group() -> (Primary, [Machine; 3]) {
    let seed =
        "mkdir old; head -c 8M /dev/urandom >table; split -n 200 table old/; head -c 32M /dev/urandom >table";
    let mut machines = [Machine::founder(|data| shell(data, seed)), Machine::new(), Machine::new()];
    let primary = machines[0].lead(1);
    for standby in &mut machines[1..] {
        assert!(standby.refill(&primary).has_compared_all);
    }
    (primary, machines)
}

const MISS_A_LITTLE: &str =
    "echo x | dd of=table bs=1M seek=20 conv=notrunc; echo new >old/new; rm old/aa; mv old/ab old/b";

#[track_caller]
fn assert_is_cheap(cost: &Cost) {
    assert!(cost.compared < MIB && cost.sent < MIB, "{cost:?}");
}

#[test]
fn a_standby_catches_up_by_what_it_has_missed_however_it_has_ended() {
    let endings: [fn(&mut Machine); 3] = [
        Machine::stop_and_start,
        |machine| machine.restart(Ending::Complete),
        |machine| machine.cut_power(false),
    ];

    for end in endings {
        let (primary, [_leader, mut standby, _]) = group();
        end(&mut standby);
        shell(&primary.at, MISS_A_LITTLE);
        assert_is_cheap(&standby.refill(&primary));
    }
}

#[test]
fn a_successor_knows_what_an_absent_standby_has_missed_also_after_a_shutdown() {
    let (primary, [_leader, mut successor, mut absent]) = group();
    absent.stop_and_start();
    shell(&primary.at, MISS_A_LITTLE);
    successor.follow(&primary, usize::MAX);
    drop(primary);

    successor.stop_and_start();
    let primary = successor.lead(2);
    shell(&primary.at, "echo later >old/ac");
    assert_is_cheap(&absent.refill(&primary));
}

#[test]
fn a_former_primary_takes_back_what_no_standby_has_got() {
    for ending in [Ending::Complete, Ending::PowerCut] {
        let (primary, [mut former, mut successor, _]) = group();
        shell(&primary.at, "echo lost >old/ad; rm old/ae; mkdir lost; echo >lost/file");
        drop(primary);
        former.restart(ending);

        let primary = successor.lead(2);
        shell(&primary.at, MISS_A_LITTLE);
        assert_is_cheap(&former.refill(&primary));
    }
}

#[test]
fn a_power_cut_leaves_in_doubt_only_what_was_in_use() {
    let (primary, [leader, mut standby, _]) = group();
    shell(&primary.at, "echo x | dd of=table conv=notrunc");
    standby.follow(&primary, usize::MAX);
    standby.cut_power(false);
    assert!(standby.refill(&primary).compared >= 32 * MIB);

    shell(&primary.at, "echo y | dd of=table conv=notrunc");
    standby.follow(&primary, usize::MAX);
    for machine in [&leader, &standby, &leader, &standby] {
        machine.trail.checkpoint().unwrap();
    }
    standby.cut_power(false);
    assert_is_cheap(&standby.refill(&primary));
}

#[test]
fn an_interrupted_refill_goes_on_where_it_has_stopped() {
    let (primary, _machines) = group();

    // Within the many small files, and within the large one.
    for stops_after in [6 * MIB, 30 * MIB] {
        let mut standby = Machine::new();
        assert!(standby.try_refill(&primary, |cost| cost.sent < stops_after).is_none());
        standby.restart(Ending::Complete);
        shell(&primary.at, "echo x >>old/af");

        let cost = standby.refill(&primary);
        let left = 43 * MIB - stops_after;
        assert!(cost.sent < left && cost.compared < left, "{cost:?}");
    }
}

#[test]
fn a_file_that_a_resumed_refill_has_removed_is_not_taken_for_copied() {
    for ending in [Ending::Complete, Ending::PowerCut] {
        let (primary, _machines) = group();
        let mut standby = Machine::new();
        assert!(standby.try_refill(&primary, |cost| cost.sent < 30 * MIB).is_none());
        standby.checkpoint();
        standby.checkpoint();

        // The new name comes first, so the copy's file under the old one has to go.
        shell(&primary.at, "ln old/aj link");
        let old_name = standby.data().join("old/aj");
        assert!(standby.try_refill(&primary, |_| old_name.exists()).is_none());
        standby.restart(ending);

        shell(&primary.at, "rm link");
        assert!(!standby.refill(&primary).has_compared_all);
    }
}

#[test]
fn hard_links_cost_a_look_at_all_names_and_a_write_to_one_costs_everything() {
    let (primary, [_leader, mut standby, _]) = group();
    let mut cost_of = |change: &str| {
        standby.restart(Ending::Complete);
        shell(&primary.at, change);
        standby.refill(&primary)
    };

    assert!(cost_of("echo object >new; ln new final; rm new").compared < 100 << 10);
    for change in ["ln old/ag link", "mv link moved", "chmod 600 moved; ln old/ah other; rm moved"] {
        let cost = cost_of(change);
        assert!(cost.compared < 2 * MIB, "{change}: {cost:?}");
    }
    assert!(cost_of("echo edit >>other; rm other").has_compared_all);
}

#[test]
fn a_trail_that_is_damaged_or_gone_has_everything_compared() {
    let (primary, [_leader, mut standby, _]) = group();
    for damage in
        ["rm trail/log-*", "rm trail/activity-*", "echo x | dd of=trail/log-0 bs=1 seek=20 conv=notrunc"]
    {
        shell(&standby.dir, &format!("{damage}; echo x >>data/old/ai"));
        standby.restart(Ending::Complete);
        assert!(standby.refill(&primary).has_compared_all, "{damage}");
    }

    standby.trail.forget().unwrap();
    assert!(standby.refill(&primary).has_compared_all);
    standby.restart(Ending::Complete);
    assert_is_cheap(&standby.refill(&primary));
}

#[test]
fn the_trail_stays_within_a_hundredth_of_the_disk() {
    testkit::needs::root();
    let disk = crate::rig::Standby::empty();
    crate::rig::tmpfs(&disk.dir, c"size=16m");
    let mut machine = Machine::new();
    machine.trail = Arc::new(Trail::open(&disk.dir, &machine.data(), Ending::Untraced).unwrap().0);

    let primary = machine.lead(1);
    let start = primary.journal.head();
    shell(
        &primary.at,
        "for n in {1..20}; do name=$(printf %0200d $n); touch $name-{1..100}; rm $name-*; done",
    );

    let logs = disk
        .dir
        .read_dir()
        .unwrap()
        .flatten()
        .filter(|file| file.file_name().to_string_lossy().starts_with("log"));
    assert!(logs.map(|file| file.metadata().unwrap().len()).sum::<u64>() < 16 * MIB / 90);
    assert!(machine.trail.since(Point::Position(start)).is_everything());
}

#[test]
fn changes_of_every_kind_that_the_primary_has_lost_are_rescued_once() {
    let mut founder = Machine::founder(|data| {
        shell(data, "mkdir d; echo old | tee edited cut deleted d/moved outdated untouched")
    });
    let mut spared = Machine::new();
    let primary = founder.lead(1);
    spared.refill(&primary);
    founder.checkpoint();

    shell(
        &primary.at,
        "echo new 1<>edited; : >cut; rm deleted; mv d e; echo new >new; ln new link; ln -s new s",
    );
    spared.follow(&primary, usize::MAX);
    shell(&spared.dir, "cp -a data expected; rm expected/{outdated,untouched}; touch -r data expected");
    drop(primary);
    founder.cut_power(true);

    let primary = founder.lead(2);
    shell(&primary.at, "echo later >outdated; echo later >later");
    spared.may_have_more.set(true);
    assert!(spared.try_refill(&primary, |cost| cost.sent < 10).is_none());
    spared.restart(Ending::Complete);
    spared.refill(&primary);

    snapshot(&spared.dir.join("expected")).assert_equals(&snapshot(&spared.dir.join("rescued/1/files")));
    assert_eq!(fs::read_to_string(spared.dir.join("rescued/1/absent.txt")).unwrap(), "./d\n./deleted\n");
    assert_eq!(spared.dir.join("rescued").read_dir().unwrap().count(), 1);
}

#[test]
fn a_power_cut_on_either_side_explains_old_bytes_in_recent_files_once() {
    let spoil = |machine: &Machine, names: &str| {
        let script =
            format!("for f in {names}; do touch -r $f ../time; echo $$ 1<>$f; touch -r ../time $f; done");
        shell(&machine.data(), &script);
    };

    for hit in 0..2 {
        let founder = Machine::founder(|data| shell(data, "seq 9 | tee {1..9} archive; touch -d @1 archive"));
        let mut machines = [founder, Machine::new()];
        let primary = machines[0].lead(1);
        machines[1].refill(&primary);
        shell(&primary.at, "for f in {1..9}; do echo new 1<>$f; done");
        machines[1].follow(&primary, usize::MAX);
        machines[0].resign(primary);

        spoil(&machines[hit], "*");
        machines[hit].cut_power(false);
        machines[hit].restart(Ending::Complete);
        let primary = machines[0].lead(2);
        let cost = machines[1].refill(&primary);
        assert_eq!(cost.kept_aside, ["./archive"]);
        assert_eq!(cost.votes, if hit == 0 { 1 } else { 10 });

        shell(&primary.at, "echo newer 1<>1");
        machines[1].follow(&primary, usize::MAX);
        machines[1].restart(Ending::Complete);
        spoil(&machines[1], "1");
        assert_eq!(machines[1].refill(&primary).kept_aside, ["./1"]);
    }
}

#[test]
fn files_that_change_during_a_comparison_cost_no_votes() {
    let mut founder = Machine::founder(|data| shell(data, "echo old | tee {1..9}"));
    let mut standby = Machine::new();
    let primary = founder.lead(1);
    standby.refill(&primary);
    standby.restart(Ending::Untraced);

    let once = std::sync::Once::new();
    let cost = standby.try_refill(&primary, |_| {
        once.call_once(|| shell(&primary.at, "for f in *; do echo new 1<>$f; done"));
        true
    });
    assert_eq!(cost.unwrap().votes, 0);
}
