//! The pages of the notes: what a save costs, and what a crash or a failing disk leaves.

use std::collections::BTreeMap;

use translate::{Pair, note};

use super::mem::{EIO, Fault};
use super::*;
use crate::disk::Disk;
use crate::engine::notes::Loader;
use crate::engine::pages::{Pages, Saved};

type Model = BTreeMap<Bytes, Bytes>;

/// A log with one node, whose notes the test saves as a trim would.
fn start(disk: &MemDisk) -> Arc<UpdateLog> {
    let log = open(disk).unwrap();
    wait(log.subscribe(&node("a"))).unwrap();
    log
}

fn save(log: &UpdateLog) -> std::io::Result<()> {
    let mut writer = log.writer.lock().unwrap();
    while writer.pages.save_step(&log.shared)? == Saved::NotYet {}
    Ok(())
}

fn set(log: &UpdateLog, model: &mut Model, key: u64, value: Option<u64>) {
    let (key, value) =
        (Bytes::from(format!("={key}")), value.map(|value| Bytes::from(format!("{value:999}"))));
    log.set_note(&node("a"), key.clone(), value.clone());
    match value {
        Some(value) => model.insert(key, value),
        None => model.remove(&key),
    };
}

/// What the pages alone hold.
fn saved(disk: &MemDisk, log: &UpdateLog) -> Model {
    let slot = log.shared.core().state.slot(&node("a")).unwrap();
    Pages::load(disk).unwrap().1.of(slot).iter().flat_map(|notes| notes.others.to_vec()).collect()
}

fn pages(disk: &MemDisk) -> BTreeMap<String, usize> {
    let names = disk.list("").unwrap().into_iter().filter(|name| name.starts_with("notes-"));
    names.map(|name| (name.clone(), disk.open(&name).unwrap().len().unwrap() as usize)).collect()
}

#[test]
fn a_save_writes_what_has_changed_and_outdated_entries_go() {
    let (disk, mut model) = (MemDisk::default(), Model::new());
    let log = start(&disk);
    (0..3000).for_each(|key| set(&log, &mut model, key, Some(0)));
    save(&log).unwrap();
    for key in 3000..3100 {
        let before = pages(&disk);
        set(&log, &mut model, key, Some(0));
        save(&log).unwrap();
        let new = pages(&disk).into_iter().filter(|(name, _)| !before.contains_key(name));
        assert!(new.map(|(_, bytes)| bytes).sum::<usize>() < 70_000);
    }
    assert!(pages(&disk).len() < 10);
    for round in 1..40 {
        (0..400).for_each(|key| set(&log, &mut model, key, (key % 7 != round % 7).then_some(round)));
        save(&log).unwrap();
        assert!(pages(&disk).values().sum::<usize>() < 9_000_000, "three times what counts");
    }
    assert!(saved(&disk, &log) == model);
}

#[test]
fn a_save_that_fails_at_any_call_leaves_the_old_notes_or_the_new_and_is_made_up_for() {
    let (disk, mut model) = (MemDisk::default(), Model::new());
    let log = start(&disk);
    for failing in 0..24 {
        let old = model.clone();

        // The writer saves too, when it trims. Halfway through, it would save notes that are neither old nor new.
        let writer = log.writer.lock().unwrap();
        (0..600).for_each(|key| set(&log, &mut model, key + failing, (key % 9 != 0).then_some(failing)));
        drop(writer);

        let mut calls = 0..;
        disk.faults(move |_, name| {
            (name.starts_with("notes") && calls.next() == Some(failing)).then_some(Fault::Error(EIO))
        });
        let _ = save(&log);
        disk.no_faults();
        let found = saved(&disk.crashed(&mut Dice(failing + 1)), &log);
        assert!(found == old || found == model, "call {failing}");
        save(&log).unwrap();
        assert!(saved(&disk.crashed(&mut Dice(failing + 1)), &log) == model, "call {failing}");
    }
}

#[test]
fn a_missing_page_is_damage_and_a_left_one_is_removed() {
    let disk = MemDisk::default();
    let log = start(&disk);
    set(&log, &mut Model::new(), 1, Some(1));
    save(&log).unwrap();
    let killed = disk.killed();
    killed.create("notes-7").unwrap();
    drop(open(&killed).unwrap());
    assert_eq!(pages(&killed).into_keys().collect::<Vec<_>>(), ["notes-0"]);
    killed.remove("notes-0").unwrap();
    assert!(matches!(open(&killed), Err(OpenError::Damaged { .. })));
}

fn id(public: u32, owner: &str) -> [Bytes; 2] {
    [format!("public-{public}"), format!("{owner}-{public:0100}")].map(Bytes::from)
}

fn add_ids(log: &UpdateLog, name: &str, numbers: std::ops::Range<u32>) {
    for number in numbers {
        let (key, value) = note::encode(&Pair::of_id(id(number, name)));
        log.set_note(&node(name), key, Some(value));
    }
}

fn ids_of(log: &UpdateLog, name: &str) -> Vec<[Bytes; 2]> {
    log.pairs(&node(name)).ids.pairs_from(0).collect()
}

#[test]
fn a_clone_replaces_the_ids_and_a_crash_after_any_step_of_the_save_loses_none() {
    const COUNT: u32 = 12_000;
    let disk = MemDisk::default();
    let log = start(&disk);
    wait(log.subscribe(&node("b"))).unwrap();
    add_ids(&log, "a", 0..COUNT);
    add_ids(&log, "b", 100..COUNT + 100);
    save(&log).unwrap();
    wait(log.unsubscribe(&node("b"), true)).unwrap();

    wait(log.begin_clone(&node("a"), &node("b"))).unwrap();
    assert!(wait(log.finish_clone(&node("b"))).unwrap());
    let cloned: Vec<_> = (0..COUNT).map(|number| id(number, "a")).collect();

    let mut writer = log.writer.lock().unwrap();
    let mut steps = 0;
    loop {
        let pages_before = pages(&disk).len();
        let saved = writer.pages.save_step(&log.shared).unwrap();
        assert!(pages(&disk).len() <= pages_before + 1, "a step writes one page");

        // Too late for this save.
        add_ids(&log, "a", COUNT + steps..COUNT + steps + 1);
        steps += 1;

        let reopened = open(&disk.crashed(&mut Dice(steps.into()))).unwrap();
        assert!(ids_of(&reopened, "a") == cloned && ids_of(&reopened, "b") == cloned, "step {steps}");
        if saved != Saved::NotYet {
            break;
        }
    }
    drop(writer);
    assert!(steps > 4);

    save(&log).unwrap();
    let slot = log.shared.core().state.slot(&node("a")).unwrap();
    let saved_ids = Pages::load(&disk).unwrap().1.of(slot).unwrap().ids.pairs_from(0);
    assert!(saved_ids.eq((0..COUNT + steps).map(|number| id(number, "a"))));
}

#[test]
fn outdated_entries_stay_while_the_disk_has_no_room_to_write_all_notes() {
    let (disk, mut model) = (MemDisk::default(), Model::new());
    let log = start(&disk);
    for round in 0..2 {
        (0..3000).for_each(|key| set(&log, &mut model, key, Some(round)));
        save(&log).unwrap();
    }

    set(&log, &mut model, 1, Some(2));
    wait(log.sync_records()).unwrap();
    disk.capacity(Some(disk.used() + 1_000_000));
    save(&log).or_else(|_| save(&log)).unwrap();
    assert!(saved(&disk, &log) == model);
}

#[test]
fn later_entries_of_release_0_6_replace_and_remove_ids() {
    let mut loader = Loader::default();
    let mut put = |public, owner: Option<&str>| {
        let (key, value) = note::encode(&Pair::of_id(id(public, owner.unwrap_or_default())));
        loader.put(1, &key, owner.map(|_| &value[..]));
    };
    (0..4).for_each(|public| put(public, Some("old")));
    put(1, Some("new"));
    put(2, None);
    put(3, None);
    put(3, Some("new"));

    let ids = loader.finish(8, true).of(1).unwrap().ids.pairs_from(0);
    assert!(ids.eq([id(0, "old"), id(1, "new"), id(3, "new")]));
}
