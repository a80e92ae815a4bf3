//! Restores of single paths, and of all that is not damaged.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use standby_backup::{Request, Wanted};
use testkit::Rng;

use crate::rig::{Rig, flip_a_bit, path};

/// Each path below the top, with its content if it is a file.
fn contents(top: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let names = testkit::snapshot(top).0.into_keys();
    names.map(|name| (name.strip_prefix(".").unwrap().to_owned(), fs::read(top.join(&name)).ok())).collect()
}

fn busy_day(rng: &mut Rng) -> Rig {
    let mut rig = Rig::with(&[("a", "at first")]);
    rig.work(rng);
    rig.pass_a_day().unwrap();
    rig.work(rng);
    rig
}

#[test]
fn a_single_path_is_as_in_the_whole_state_whatever_names_its_files_have_had() {
    for seed in testkit::seeds(15) {
        let rig = busy_day(&mut Rng::new(seed));
        let all = contents(&rig.top.join("server"));

        for wanted in all.keys().skip(1) {
            let request = Request { paths: vec![path(wanted.to_str().unwrap())], ..Request::default() };
            let (files, _) = rig.restore(Wanted::Newest, &request).unwrap();

            let mut expected = all.clone();
            expected.retain(|name, _| name.starts_with(wanted) || wanted.starts_with(name));
            assert_eq!(contents(&files), expected, "SEED={seed}");
        }
    }
}

#[test]
fn a_single_path_needs_no_other_file_to_be_sound_and_must_exist() {
    let rig = Rig::with(&[("a", "wanted"), ("b", "rots")]);
    flip_a_bit(&rig.copies()[0].files().join("b"), 0);
    let restore =
        |name| rig.restore(Wanted::Newest, &Request { paths: vec![path(name)], ..Request::default() });

    assert_eq!(fs::read_to_string(restore("a").unwrap().0.join("a")).unwrap(), "wanted");
    assert!(restore("b").unwrap_err().to_string().contains("add --partial"));
    assert!(restore("c").unwrap_err().to_string().contains("has no ./c at that time"));
}

#[test]
fn a_partial_restore_has_each_file_that_it_does_not_name_as_missing() {
    for seed in testkit::seeds(40) {
        let rng = &mut Rng::new(seed);
        let rig = busy_day(rng);

        let [earlier, copy] = &rig.copies()[..] else { panic!("not two copies") };
        fs::remove_dir_all(earlier.files().parent().unwrap()).unwrap();
        let mut files = contents(&copy.files());
        files.retain(|_, content| content.as_ref().is_some_and(|content| !content.is_empty()));
        for name in files.keys().filter(|_| rng.percent(40)) {
            fs::write(copy.files().join(name), "spoilt").unwrap();
        }

        let request = Request { is_partial: true, ..Request::default() };
        let (files, restored) = rig.restore(Wanted::Newest, &request).unwrap();

        let mut expected = contents(&rig.top.join("server"));
        for missing in &restored.missing {
            let missing = Path::new(missing).strip_prefix(".").unwrap();
            assert!(expected.contains_key(missing), "SEED={seed}: {missing:?} was never there");
            expected.retain(|name, _| !name.starts_with(missing));
        }
        assert_eq!(contents(&files), expected, "SEED={seed}");
    }
}

#[test]
fn a_partial_restore_keeps_the_files_whose_checksums_are_lost() {
    let rig = Rig::with(&[("a", "one"), ("b", "two")]);
    let checksums = rig.copies()[0].files().with_file_name("checksums");
    let lines = fs::read(&checksums).unwrap();
    fs::write(&checksums, &lines[..lines.len() - "0123456789abcdef0123456789abcdef b\0".len()]).unwrap();

    let (files, restored) =
        rig.restore(Wanted::Newest, &Request { is_partial: true, ..Request::default() }).unwrap();
    assert_eq!(fs::read_to_string(files.join("b")).unwrap(), "two");
    assert!(restored.remarks[0].starts_with("./b has no checksum"), "{restored:?}");
}
