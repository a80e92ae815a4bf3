//! The refill and the comparison at their limits.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::time::Duration;

use mirror::{Tree, copy_tree};
use testkit::{TempDir, snapshot};

use crate::rig::{Primary, Standby, Step, repeating, shell, tmpfs};

fn bytes_to_refill(standby: &Standby, primary: &Primary) -> usize {
    let mut sent = 0;
    standby.refill(primary, |step| sent += if let Step::Send(bytes) = step { bytes } else { 0 });
    sent
}

#[test]
fn each_kind_of_damage_is_found_and_repaired() {
    let primary = &Primary::new();
    // Equal times, so that only the damage itself can show.
    let settle = "find . -exec touch -hd @1 {} +";
    shell(&primary.at, "seq 30000 >f; truncate -s 1M f; cp f g; ln g h; ln -s f s; mkdir d; mkfifo p");
    shell(&primary.at, settle);
    let standby = Standby::of(primary);
    let is_found = |path: &str| {
        assert_eq!(standby.verify(primary, || {}), Some(format!("./{path}")));
        standby.refill(primary, drop);
        standby.assert_mirrors(primary);
    };
    for (path, damage) in [
        ("f", "echo x | dd of=f bs=1 seek=70000 conv=notrunc"),
        ("f", "echo x | dd of=f bs=1 seek=700000 conv=notrunc"),
        ("f", "fallocate -p -o 64K -l 64K f"),
        ("f", "truncate -s +1 f"),
        ("f", "chmod u+s f"),
        ("f", "chown 1 f"),
        ("s", "chgrp -h 1 s"),
        ("f", "rm f"),
        ("d/new", "touch d/new"),
        ("h", "rm h; cp g h"),
        ("g", "ln -f g f"),
        ("s", "ln -sf g s"),
        ("p", "rm p; touch p"),
        ("", "chmod 711 ."),
    ] {
        shell(&standby.dir, &format!("{damage}; {settle}"));
        is_found(path);
    }
    shell(&standby.dir, "touch -d @1.000000001 d");
    is_found("d");
    rustix::fs::setxattr(standby.dir.join("f"), "user.a", b"", rustix::fs::XattrFlags::empty()).unwrap();
    is_found("f");
}

#[test]
fn a_returning_copy_is_sent_only_what_differs() {
    let primary = &Primary::new();
    shell(&primary.at, "seq 500000 >big; ln big link; touch {1..50}");
    let standby = Standby::of(primary);
    assert_eq!(bytes_to_refill(&standby, primary), 0);
    shell(&primary.at, "echo x | dd of=big bs=1 seek=700000 conv=notrunc; rm 7");
    assert!(bytes_to_refill(&standby, primary) < 70_000);
    standby.assert_mirrors(primary);
}

#[test]
fn holes_stay_holes() {
    let primary = &Primary::new();
    let (follower, copy) = (Standby::of(primary), TempDir::new());
    shell(
        &primary.at,
        "seq 300000 >f; fallocate -p -l 4M f; truncate -s 9G f; echo x >>f; truncate -s 20G f",
    );
    follower.catch_up(primary);
    copy_tree(&Tree::open(&primary.data).unwrap(), &Tree::open(&copy).unwrap()).unwrap();
    for dir in [&follower.dir, &Standby::of(primary).dir, &copy] {
        let (file, mut byte) = (File::open(dir.join("f")).unwrap(), [0]);
        file.read_exact_at(&mut byte, 9 << 30).unwrap();
        let found = file.metadata().unwrap();
        assert_eq!((&byte, found.len(), found.blocks() < 256), (b"x", 20 << 30, true));
    }
}

#[test]
fn more_changes_than_can_be_noted_lead_to_another_comparison() {
    let primary = &Primary::prepared(|dir| tmpfs(dir, c""));
    shell(&primary.at, "echo old | tee f g h");
    let (comparing, refilled) = (Standby::of(primary), Standby::empty());
    shell(&comparing.dir, "chmod 600 h");
    let mut scans = 0;
    // One flood serves a refill and a comparison, since it is dear.
    let mut flood = Some(|| {
        let file = File::create(primary.at.join("f")).unwrap();
        for n in 0..50_100 {
            file.write_all_at(b"x", 2 * n).unwrap();
            // A standby that stood still would slow the writer. It lacks the last writes when `f` is compared.
            if n % 1000 == 0 {
                comparing.catch_up(primary);
            }
        }
        fs::write(primary.at.join("g"), "new").unwrap();
    });
    let refill = || {
        if scans == 0 {
            refilled.refill(primary, |step| {
                scans += u32::from(step == Step::Scan);
                if let Some(flood) = flood.take_if(|_| step == Step::Flush) {
                    flood();
                }
            });
        }
    };
    assert_eq!(comparing.verify(primary, refill).as_deref(), Some("./h"));
    assert_eq!(scans, 2);
    refilled.assert_mirrors(primary);
}

#[test]
fn more_differences_than_can_be_noted_are_all_removed() {
    let primary = &Primary::new();
    let standby = Standby::empty();
    tmpfs(&standby.dir, c"");
    shell(&primary.at, "echo last >z");
    (0..50_100).for_each(|n| drop(File::create(standby.dir.join(n.to_string())).unwrap()));
    standby.refill(primary, drop);
    standby.assert_mirrors(primary);
}

#[test]
fn a_refill_ends_under_a_writer_that_is_faster_than_the_network() {
    let primary = &Primary::new();
    let (file, standby) = (File::create(primary.at.join("f")).unwrap(), Standby::empty());
    let (mut n, mut rounds) = (0, 0);
    let mut write = || {
        n += 1;
        file.write_all_at(&vec![n as u8 | 1; 1 << 18], (n % 47) << 18).unwrap();
    };
    (0..47).for_each(|_| write());
    let network = |step| {
        rounds += u32::from(step == Step::Flush);
        assert!(rounds < 30);
        if let Step::Send(bytes) = step {
            std::thread::sleep(Duration::from_nanos(20 * bytes as u64));
        }
    };
    standby.following(primary, || repeating([write], || standby.refill(primary, network)));
    standby.assert_mirrors(primary);
}

#[test]
fn paths_may_be_longer_than_the_kernel_takes() {
    let primary = &Primary::new();
    let follower = Standby::of(primary);
    let descend = "d=$(printf %0250d 0); for _ in {1..40}; do mkdir -p $d; cd $d; done";
    shell(&primary.at, &format!("{descend}; echo deep >a; mv a b; ln b c"));
    let refilled = Standby::of(primary);
    for standby in [&follower, &refilled] {
        assert_eq!(standby.verify(primary, || {}), None);
        shell(&standby.dir, &format!("{descend}; grep deep c; test b -ef c"));
    }
    shell(&primary.at, "rm -r 0*");
    refilled.refill(primary, drop);
    follower.assert_mirrors(primary);
    snapshot(&refilled.dir).assert_equals(&snapshot(&primary.data));
}

#[test]
fn a_file_may_lose_or_gain_a_name_at_any_step_of_the_comparison() {
    let primary = &Primary::new();
    let standby = Standby::empty();
    for change in ["echo 1 >>a; rm a", "rm a; ln -f m z"] {
        for (moment, later) in (0..7).flat_map(|moment| [(moment, ":"), (moment, "echo 2 >>m")]) {
            shell(&primary.at, "rm -f *; echo new >a; ln a m; touch b n z");
            shell(&standby.dir, "rm -f *; echo old | tee a m z; touch b n");
            let mut steps = 0..;
            standby.refill(primary, |step| match step {
                Step::Compared if steps.next() == Some(moment) => shell(&primary.at, change),
                Step::Flush => shell(&primary.at, later),
                _ => {}
            });
            standby.assert_mirrors(primary);
        }
    }
}
