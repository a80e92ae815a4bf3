//! Three wrappers and a proxy that does what each plan says, among random accidents.

use std::collections::BTreeSet;

use testkit::Rng;

use super::*;

const NODES: usize = 3;
const STEPS: usize = 300;

/// What a directory really has.
#[derive(Clone)]
struct Disk {
    data: Data,
    writes: BTreeSet<u64>,
    /// A crash may have lost what the service had buffered.
    is_doubtful: bool,
    /// A person has put it there, and no other node has it.
    is_foreign: bool,
}

impl Disk {
    fn new(data: Data) -> Self {
        Self { data, writes: BTreeSet::new(), is_doubtful: false, is_foreign: data != Data::Empty }
    }

    fn record(&mut self) -> Option<&mut Recorded> {
        if let Data::Recorded(recorded) = &mut self.data { Some(recorded) } else { None }
    }

    fn ticket(&self) -> Option<Id> {
        if let Data::Recorded(recorded) = self.data { Some(recorded.admission.ticket) } else { None }
    }

    fn begin_record(&mut self, ticket: Id, progress: Progress) {
        let admission = Admission { log: ERA.log, ticket };
        self.data = Data::Recorded(Recorded { admission, condition: Condition::Intact, progress });
    }

    fn spoil(&mut self, condition: Condition) {
        self.is_doubtful = true;
        if let Some(record) = self.record() {
            record.condition = condition;
        }
    }
}

#[derive(Clone)]
struct Machine {
    disk: Disk,
    is_running: bool,
    is_reachable: bool,
}

struct World {
    rng: Rng,
    machines: Vec<Machine>,
    backups: Vec<Disk>,
    /// What the proxy knows.
    group: Group,
    acknowledged: BTreeSet<u64>,
}

impl World {
    fn new(seed: u64) -> Self {
        let machine = Machine { disk: Disk::new(Data::Empty), is_running: false, is_reachable: true };

        Self {
            rng: Rng::new(seed),
            machines: vec![machine; NODES],
            backups: vec![Disk::new(Data::Empty)],
            group: new_log([Data::Empty; NODES]),
            acknowledged: BTreeSet::new(),
        }
    }

    /// Returns the verdict that the proxy has carried out, if it was its turn.
    fn step(&mut self) -> Option<Verdict> {
        let index = self.rng.within(0..NODES as u64) as usize;

        match self.rng.within(0..100) {
            0..8 => self.group.tail += u64::from((0..NODES).any(|index| self.serves(index))),
            8..40 => self.deliver(index),
            40..45 => self.back_up(index),
            45..55 => self.have_accident(index),
            55..60 => self.machines[index].is_reachable = true,
            _ => return Some(self.act_on(index)),
        }
        None
    }

    fn has_valid_ticket(&self, index: usize) -> bool {
        let entry = self.group.nodes[index].entry.as_ref();
        let valid = entry.and_then(|entry| entry.valid_ticket(self.group.era));
        valid.is_some() && valid == self.machines[index].disk.ticket()
    }

    fn serves(&self, index: usize) -> bool {
        let machine = &self.machines[index];
        machine.is_running && machine.is_reachable && self.has_valid_ticket(index)
    }

    fn deliver(&mut self, index: usize) {
        let sequence = self.group.nodes[index].cursor;
        if !self.serves(index) || sequence == self.group.tail {
            return;
        }

        let disk = &mut self.machines[index].disk;
        assert!(disk.writes.insert(sequence), "node {index} gets write {sequence} twice");
        disk.record().unwrap().progress = Progress { settled: sequence, newest: sequence };

        if self.rng.percent(3) {
            return self.crash(index);
        }
        self.group.nodes[index].cursor += 1;
        self.group.nodes[index].newest_delivered = sequence;
        self.acknowledged.insert(sequence);
    }

    fn back_up(&mut self, index: usize) {
        let mut backup = self.machines[index].disk.clone();
        if self.machines[index].is_running {
            backup.spoil(Condition::Crashed);
        }
        self.backups.push(backup);
    }

    fn crash(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        if machine.is_running {
            machine.disk.spoil(Condition::Crashed);
        }
        machine.is_running = false;
    }

    fn have_accident(&mut self, index: usize) {
        match self.rng.within(0..14) {
            0..3 => self.machines[index].is_running = false,
            3..5 => self.crash(index),
            5..7 => (0..NODES).for_each(|index| self.crash(index)),
            7 | 8 => self.machines[index].is_reachable = false,
            _ => self.meddle(index),
        }
    }

    fn meddle(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        machine.is_running = false;

        match self.rng.within(0..6) {
            0 => machine.disk = Disk::new(Data::Empty),
            1 => machine.disk = Disk::new(Data::Unrecorded),
            2 => {
                machine.disk = Disk::new(Data::Unrecorded);
                machine.disk.begin_record(Id(self.rng.number()), Progress::default());
                machine.disk.record().unwrap().admission.log = Id(2);
            }
            3 => machine.disk.spoil(Condition::Changed),
            _ => {
                let recent = &self.backups[self.backups.len().saturating_sub(3)..];
                machine.disk = self.rng.pick(recent).clone();
            }
        }
    }

    fn look(&mut self) {
        for index in 0..NODES {
            let is_serving = self.serves(index);
            let machine = &self.machines[index];
            let service = if machine.is_running { Service::Running } else { Service::Stopped };
            let sight = Sight::Wrapper(report(service, machine.disk.data));

            let node = &mut self.group.nodes[index];
            node.sight = if machine.is_reachable { sight } else { Sight::Silent };
            node.is_serving = is_serving;
            node.is_primary = index == 0;
            node.lacks_decided_write = self.acknowledged.last() >= Some(&node.cursor);
        }
    }

    fn act_on(&mut self, index: usize) -> Verdict {
        self.look();
        let plan = plan(&self.group);
        let longer = self.group.stranded_for + Duration::from_secs(2);
        self.group.stranded_for = if plan.can_continue { Duration::ZERO } else { longer };

        match plan.verdicts[index] {
            Verdict::Confirm => self.confirm(index),
            Verdict::Stop => self.machines[index].is_running = false,
            Verdict::Start(ground) => self.start(index, ground),
            Verdict::Refill(_, source) => self.refill(index, source),
            Verdict::Ask(_) if self.rng.percent(20) => self.machines[index].disk = Disk::new(Data::Empty),
            Verdict::Leave | Verdict::Vouch | Verdict::Wait(..) | Verdict::Ask(_) => {}
        }
        plan.verdicts[index]
    }

    fn confirm(&mut self, index: usize) {
        let entry = self.group.nodes[index].entry_mut();
        entry.ticket = entry.offered.take();
        self.group.has_history = true;
    }

    fn start(&mut self, index: usize, ground: Ground) {
        match ground {
            Ground::Continues => {}
            Ground::Founds => self.found(index),
            Ground::Survives => self.choose(index),
            Ground::WasBare | Ground::Declared => panic!("nothing gives node {index} the ground {ground:?}"),
        }

        // An offer that the wrapper has taken must not be lost to the next one.
        if self.group.nodes[index].entry_mut().offered == self.machines[index].disk.ticket() {
            self.confirm(index);
        }
        let ticket = Id(self.rng.number());
        self.group.nodes[index].entry_mut().offered = Some(ticket);

        let is_command_lost = self.rng.percent(10);
        if is_command_lost {
            return;
        }

        let machine = &mut self.machines[index];
        let progress = machine.disk.record().map(|record| record.progress).unwrap_or_default();
        machine.disk.begin_record(ticket, progress);
        machine.is_running = true;

        if ground != Ground::Continues {
            machine.disk.is_doubtful = false;
            machine.disk.is_foreign = false;
        }
    }

    fn found(&mut self, index: usize) {
        assert_eq!(self.acknowledged.len(), 0);
        self.group.nodes[index].entry = Some(Entry { offered: Some(Id(0)), ..Entry::new(self.group.era) });
    }

    fn choose(&mut self, index: usize) {
        let disk = &self.machines[index].disk;
        assert!(disk.writes.is_superset(&self.acknowledged), "node {index} is chosen with too few writes");
        assert!(!disk.is_foreign, "node {index} is chosen with foreign data");

        self.group.era = self.group.era.next();
        let node = &mut self.group.nodes[index];
        node.entry_mut().era = self.group.era;

        // The write that may have been in flight is never sent again.
        node.cursor = self.group.tail.min(node.cursor + 1);
    }

    fn refill(&mut self, target: usize, source: usize) {
        assert!(!self.machines[target].disk.is_foreign, "the foreign data of node {target} is overwritten");
        assert!(self.serves(source), "node {source} is a source without serving");
        self.machines[source].is_running = false;

        let ticket = Id(self.rng.number());
        self.group.nodes[target].entry = Some(Entry { offered: Some(ticket), ..Entry::new(self.group.era) });
        self.group.nodes[target].cursor = self.group.nodes[source].cursor;
        self.group.nodes[target].newest_delivered = 0;

        let is_installed = self.rng.percent(85);
        if is_installed {
            self.machines[target].disk = self.machines[source].disk.clone();
            self.machines[target].disk.begin_record(ticket, Progress::default());
        }
    }

    fn check(&self) {
        for index in (0..NODES).filter(|index| self.machines[*index].is_running) {
            let disk = &self.machines[index].disk;
            let finished = self.acknowledged.range(..self.group.nodes[index].cursor);
            let missing: Vec<_> = finished.filter(|write| !disk.writes.contains(write)).collect();

            assert!(missing.is_empty(), "node {index} runs without the writes {missing:?}");
            assert!(!disk.is_doubtful, "node {index} runs after a crash or a change without being chosen");
            assert!(!disk.is_foreign, "node {index} runs with foreign data");
        }
    }
}

#[test]
fn no_running_node_lacks_an_acknowledged_write_and_unknown_data_is_never_refilled() {
    for seed in testkit::seeds(500) {
        println!("SEED={seed}");
        let mut world = World::new(seed);

        for _ in 0..STEPS {
            world.step();
            world.check();
        }
    }
}

/// A model in which nothing starts would pass the other test too.
#[test]
fn the_histories_have_choices_refills_and_questions() {
    let history = |seed| {
        let mut world = World::new(seed);
        (0..STEPS).filter_map(move |_| world.step())
    };
    let seen: Vec<Verdict> = (0..100).flat_map(history).collect();

    let expected = [
        Verdict::Stop,
        Verdict::Start(Ground::Survives),
        Verdict::Refill(Lack::Crashed, 1),
        Verdict::Refill(Lack::Restored, 1),
        Verdict::Refill(Lack::LeftBehind, 1),
        Verdict::Refill(Lack::Changed, 1),
        Verdict::Wait(Lack::Crashed, Obstacle::NoGoodNode),
        Verdict::Ask(Mystery::Unrecorded),
        Verdict::Ask(Mystery::OtherLog),
    ];
    assert_eq!(expected.into_iter().filter(|verdict| !seen.contains(verdict)).collect::<Vec<_>>(), []);
}
