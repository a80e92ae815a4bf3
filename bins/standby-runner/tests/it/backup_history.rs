//! A backup through random faults of the group and of its own machine: each second that it offers is true.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use testkit::workload::Workload;
use testkit::{Rng, Snapshot, snapshot};

use crate::follower::{Follower, next_second};
use crate::harness::Group;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Switchover,
    PrimaryIsKilled,
    /// With changes that no standby has got.
    PrimaryIsLost,
    LinkIsReset,
    LinkIsSlow,
    FollowerIsKilled,
    FollowerLosesPower,
    /// Until the ring of changes no longer reaches back to it.
    FollowerIsAwayForLong,
}

const FAULTS: [Fault; 8] = [
    Fault::Switchover,
    Fault::PrimaryIsKilled,
    Fault::PrimaryIsLost,
    Fault::LinkIsReset,
    Fault::LinkIsSlow,
    Fault::FollowerIsKilled,
    Fault::FollowerLosesPower,
    Fault::FollowerIsAwayForLong,
];

/// What the group's files were in one second.
struct Moment {
    second: u64,
    files: Snapshot,
    /// Otherwise the backup may lack this second.
    was_following: bool,
    /// The last before a power cut of the follower, which does not sync the seconds in which nothing has changed.
    may_be_unsynced: bool,
}

impl Moment {
    fn new(second: u64, files: Snapshot, was_following: bool) -> Self {
        Self { second, files, was_following, may_be_unsynced: false }
    }
}

struct History {
    group: Group,
    primary: usize,
    follower: Follower,
    rng: Rng,
    moments: Vec<Moment>,
}

impl History {
    fn work(&mut self) {
        let steps = self.rng.within(20..200);
        Workload::new(&self.group.mount(self.primary), self.rng.number()).run(steps);
    }

    fn files(&self) -> Snapshot {
        snapshot(&self.group.data(self.primary))
    }

    async fn record(&mut self) {
        let second = next_second().await;
        self.moments.push(Moment::new(second, self.files(), false));
    }

    async fn record_while_following(&mut self) {
        let second = self.follower.until_current().await;
        self.moments.push(Moment::new(second, self.files(), true));
    }

    /// So that a fault meets the follower at any point between two marks, or of making a copy.
    async fn pause_at_random(&mut self) {
        tokio::time::sleep(Duration::from_millis(self.rng.within(0..1200))).await;
    }

    async fn suffer(&mut self, fault: Fault) {
        match fault {
            Fault::Switchover => _ = self.group.done("switchover").await,
            Fault::PrimaryIsKilled => self.group.runner(self.primary).restart(),
            Fault::PrimaryIsLost => self.lose_primary_with_its_last_changes().await,
            Fault::LinkIsReset => self.group.machines[self.primary].link().reset(),
            Fault::LinkIsSlow => {
                self.group.machines[self.primary].link().limit(200_000);
                self.work();
                self.record().await;
                self.group.machines[self.primary].link().heal();
            }
            Fault::FollowerIsKilled => {
                self.follower.process.kill9();
                self.work_and_restart_follower().await;
            }
            Fault::FollowerLosesPower => {
                self.cut_followers_power();
                self.work_and_restart_follower().await;
            }
            Fault::FollowerIsAwayForLong => {
                self.follower.process.kill9();
                let burst = self.group.mount(self.primary).join("burst");
                std::fs::write(&burst, vec![1; 12 << 20]).unwrap();
                std::fs::File::options().write(true).open(burst).unwrap().set_len(1000).unwrap();
                self.work_and_restart_follower().await;
            }
        }
        self.primary = self.group.whole().await;
    }

    fn cut_followers_power(&mut self) {
        self.follower.cut_power();
        if let Some(last) = self.moments.iter_mut().rfind(|moment| moment.was_following) {
            last.may_be_unsynced = true;
        }
    }

    /// Its first attempt to catch up is interrupted too.
    async fn work_and_restart_follower(&mut self) {
        self.work();
        self.record().await;
        self.follower.process.restart();

        self.work();
        self.pause_at_random().await;
        self.cut_followers_power();
        self.follower.process.restart();
    }

    /// The group goes on from the files as they were before, so no second may show those changes.
    async fn lose_primary_with_its_last_changes(&mut self) {
        self.group.whole().await;
        self.record_while_following().await;
        let surviving = self.files();

        let standbys = [(self.primary + 1) % 3, (self.primary + 2) % 3];
        // The next mark is due while the primary still counts on them, so only the gate can hold it back.
        tokio::time::sleep(until_middle_of_second()).await;
        standbys.iter().for_each(|standby| self.group.runner(*standby).sigstop());
        // The service has no ports, so this call waits until the primary is lost.
        let file = self.group.mount(self.primary).join("never-acknowledged");
        std::thread::spawn(|| std::fs::File::create(file));

        let last = next_second().await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        for second in last - 2..=last {
            self.moments.push(Moment::new(second, surviving.clone(), false));
        }
        standbys.iter().for_each(|standby| _ = self.group.runner(*standby).kill9());
        self.group.lose(self.primary);
        for machine in standbys.into_iter().chain([self.primary]) {
            self.group.start(machine);
        }
    }

    async fn check(&self) {
        for Moment { second, files, was_following, may_be_unsynced } in &self.moments {
            match self.follower.restore(*second).await {
                Ok(restored) => restored.assert_equals(files),
                Err(_) if *may_be_unsynced => self.last_state_before(*second).await.assert_equals(files),
                Err(said) => assert!(!was_following && said.contains("was not following then"), "{said}"),
            }
        }

        let (code, said) = self.follower.call(&["--list"]).await;
        assert_eq!(code, 0, "{said}");
    }

    async fn last_state_before(&self, second: u64) -> Snapshot {
        for earlier in (second - 60..second).rev() {
            if let Ok(restored) = self.follower.restore(earlier).await {
                return restored;
            }
        }
        panic!("the backup has nothing of the minute before {second}")
    }

    /// A new copy would heal a wrong history, and hide it from the later moments.
    fn expect_no_complaint_of_damage(&self) {
        let log = self.follower.process.log().join("\n");
        assert!(!log.contains("check the disk"), "{log}");
    }
}

fn until_middle_of_second() -> Duration {
    let millis = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().subsec_millis();
    Duration::from_millis(u64::from(1500 - millis) % 1000)
}

/// `MUSTER_ROUNDS` says how often each fault comes.
#[tokio::test]
async fn every_restored_second_equals_the_recorded_one() {
    testkit::needs::root();
    let mut group = Group::with_links();
    group.has_ports = false;
    group.service = "exec sleep 86400".into();
    let group = group.up().await;

    let follower = Follower::of(&group, &["--copy-every", "20s"]);
    let mut history = History { group, primary: 0, follower, rng: Rng::from_env(), moments: Vec::new() };
    history.work();
    history.record_while_following().await;

    let rounds = std::env::var("MUSTER_ROUNDS").map_or(1, |rounds| rounds.parse().unwrap());
    let mut faults = FAULTS.repeat(rounds);
    while !faults.is_empty() {
        let fault = faults.swap_remove(history.rng.within(0..faults.len() as u64) as usize);
        history.work();
        history.pause_at_random().await;
        history.suffer(fault).await;

        history.work();
        history.record().await;
        history.work();
        history.record_while_following().await;
        history.expect_no_complaint_of_damage();
    }
    history.check().await;
}
