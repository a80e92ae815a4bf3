//! The pages of the notes: what a save costs, and what a crash or a failing disk leaves.

use std::collections::BTreeMap;

use super::mem::{EIO, Fault};
use super::*;
use crate::disk::Disk;
use crate::engine::pages::Pages;

type Model = BTreeMap<Bytes, Bytes>;

/// A log with one node, whose notes the test saves as a trim would.
fn start(disk: &MemDisk) -> Arc<UpdateLog> {
    let log = open(disk).unwrap();
    wait(log.subscribe(&node("a"))).unwrap();
    log
}

fn save(log: &UpdateLog) -> std::io::Result<()> {
    log.writer.lock().unwrap().pages.save(&log.shared)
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
    Pages::load(disk).unwrap().1.of(slot).to_vec().into_iter().collect()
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
