//! Copies with trails, which take turns to lead, and are stopped, killed and cut from power at any point.

mod machine;

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;

use mirror::{Ending, Point, Trail};
use testkit::workload::Workload;
use testkit::{Rng, snapshot};

use crate::rig::{Primary, rounds, shell};
use machine::{Cost, Machine};

const MIB: u64 = 1 << 20;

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

/// The trails leave the content of `a` out of the comparison, and that of `m` is skipped once it is a further name.
#[test]
fn a_name_that_is_linked_to_another_file_during_a_refill_does_not_stand_for_its_content() {
    let histories = [
        // What the standby has, what it misses, and what happens during its refill.
        ("", "echo new >m; ln m n; chmod 600 m", "ln -f m a"),
        ("", "mkdir d; echo new >d/m; ln d/m d/n; chmod 600 d/m", "ln -f d/m a"),
        ("ln a m", "rm m; echo new >m; ln m n; chmod 600 m", "ln -f m a"),
    ];

    for (shared, missed, meanwhile) in histories {
        for moment in 1..=8 {
            let mut leader = Machine::founder(|data| shell(data, &format!("echo old >a; {shared}")));
            let primary = leader.lead(1);
            let mut standby = Machine::new();
            standby.refill(&primary);
            standby.stop_and_start();
            shell(&primary.at, missed);

            let mut steps = 0;
            let cost = standby.try_refill(&primary, |_| {
                steps += 1;
                if steps == moment {
                    shell(&primary.at, meanwhile);
                }
                true
            });

            assert!(!cost.unwrap().has_compared_all);
            assert_eq!(fs::read_to_string(standby.data().join("a")).unwrap(), "new\n");
        }
    }
}

/// The notes are full, so none says that `a` is a new name. The next comparison finds it gone, and does not read `m`.
#[test]
fn a_link_that_is_made_after_more_changes_than_can_be_noted_does_not_stand_for_its_content() {
    let mut leader = Machine::founder(|data| shell(data, "echo old >a; touch flood"));
    let primary = leader.lead(1);
    let mut standby = Machine::new();
    standby.refill(&primary);
    standby.stop_and_start();
    shell(&primary.at, "echo new >m; ln m n; chmod 600 m");

    let flood_and_link = || {
        let flood = fs::File::options().write(true).open(primary.at.join("flood")).unwrap();
        (0..50_100).for_each(|n| flood.write_all_at(b"x", 2 * n).unwrap());
        shell(&primary.at, "ln -f m a");
    };
    let mut steps = 0;
    let cost = standby.try_refill(&primary, |cost| {
        steps += 1;
        match steps {
            // The scope has been made, and the scan is about to begin.
            3 => {
                assert_eq!(cost.compared, 0);
                flood_and_link();
            }
            // The differences are being copied.
            14 => {
                assert_ne!(cost.compared, 0);
                shell(&primary.at, "rm a");
            }
            _ => {}
        }
        true
    });

    assert!(!cost.unwrap().has_compared_all);
    assert_eq!(fs::read_to_string(standby.data().join("m")).unwrap(), "new\n");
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
fn a_power_cut_right_after_a_full_disk_explains_old_bytes_too() {
    testkit::needs::root();
    let disk = crate::rig::Standby::empty();
    crate::rig::tmpfs(&disk.dir, c"size=16m");
    let mut standby = Machine::new();
    shell(&standby.dir, &format!("rm -r trail; ln -s '{}' trail", disk.dir.display()));
    standby.restart(Ending::Untraced);

    let mut founder = Machine::founder(|data| shell(data, "echo old | tee gauge other"));
    let primary = founder.lead(1);
    standby.refill(&primary);
    let overwrite = |name: &str, standby: &mut Machine| {
        shell(&primary.at, &format!("echo new 1<>{name}"));
        standby.follow(&primary, usize::MAX);
    };

    overwrite("other", &mut standby);
    shell(&disk.dir, "cat /dev/zero >filler || true");
    standby.checkpoint();
    overwrite("other", &mut standby);
    assert!(standby.trail.history().spans.is_empty(), "a full disk has no trail");

    shell(&disk.dir, "rm filler");
    overwrite("gauge", &mut standby);
    shell(&standby.data(), "touch -r gauge ../time; echo old 1<>gauge; touch -r ../time gauge");
    standby.cut_power(false);

    let cost = standby.refill(&primary);
    assert!(cost.kept_aside.is_empty(), "{cost:?}");
    assert!(cost.has_compared_all, "nothing says what has changed while the disk was full");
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
