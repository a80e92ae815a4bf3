//! An operator adds a directory to a running group, and takes it out again.

use std::cell::Cell;
use std::path::PathBuf;

use standby::Amendments;

use super::files::{MOUNTS, Node};
use super::lab::Lab;
use super::trial::{Mishap, run_process};
use super::world::STATE_DIR;
use crate::commands::protect::{protect, unprotect};

const MISHAPS: [Mishap; 4] = [Mishap::Kill, Mishap::PowerCut(&MOUNTS), Mishap::Failover, Mishap::DiskError];
/// The commands run on a machine that is never the primary, so that they can outlive one.
const OPERATOR: usize = 2;

const APP: &str = "/srv/app";
const UPLOADS: &str = "/srv/app/uploads";
/// Every machine has the first, and only the first primary has the second.
const FILES: [&str; 2] = ["/srv/app/index.html", "/srv/app/uploads/picture"];

fn directory(path: &str) -> Amendments {
    Amendments { directories: [PathBuf::from(path)].into(), ..Amendments::default() }
}

fn group_with_app() -> Lab {
    let lab = Lab::with_group();
    for machine in 0..3 {
        let files = &mut lab.machine(machine).files;
        files.write_durably(FILES[0], FILES[0]);
        files.put(UPLOADS, Node::Directory);
        files.sync(UPLOADS);
    }
    lab.machine(0).files.write_durably(FILES[1], FILES[1]);
    lab
}

/// `None` if the command was killed.
fn try_protect(lab: &Lab, path: &str) -> Option<anyhow::Result<()>> {
    run_process(|| protect(&lab.host(OPERATOR), &mut lab.process(OPERATOR), &directory(path).into()))
}

fn undo(lab: &Lab, path: &str) {
    lab.run(OPERATOR, |host| match unprotect(host, &mut lab.process(OPERATOR), &directory(path)) {
        // The mishap came at the very end.
        Err(error) if error.to_string().contains("is not one of the group's directories") => Ok(()),
        result => result,
    });
}

fn is_mirrored(lab: &Lab, path: &str) -> bool {
    lab.wait();
    lab.world().mirrored_on(0).contains(&path.into())
}

/// On each machine, the service would find every file that this machine has had.
#[track_caller]
fn expect_nothing_hidden(lab: &Lab) {
    lab.expect_service_on(&[0, 1, 2]);

    for (machine, file) in [(0, FILES[0]), (0, FILES[1]), (1, FILES[0]), (2, FILES[0])] {
        let mirrored = lab.world().mirrored_on(machine);
        let is_covered = mirrored.iter().any(|directory| PathBuf::from(file).starts_with(directory));
        let place = if is_covered { format!("{STATE_DIR}/data{file}") } else { file.to_owned() };
        assert_eq!(
            lab.machine(machine).files.text(&place),
            Some(file),
            "machine {machine} mirrors {mirrored:?}"
        );
    }
}

#[test]
fn protect_succeeds_or_leaves_nothing_that_takes_effect_later() {
    let has_succeeded = Cell::new(None);
    let command = |lab: &Lab| has_succeeded.set(try_protect(lab, APP).map(|result| result.is_ok()));

    group_with_app().at_every_step(&MISHAPS[..3], command, |lab| {
        assert!(has_succeeded.get().is_none_or(|has_succeeded| has_succeeded == is_mirrored(lab, APP)));
        if has_succeeded.get() == Some(false) {
            assert_eq!(lab.world().record().amendments, Amendments::default());
        }
        expect_nothing_hidden(lab);

        lab.world().record_mut().primary = Some(0);
        try_protect(lab, UPLOADS).unwrap().unwrap();
        expect_nothing_hidden(lab);
    });
}

#[test]
fn a_primary_that_lacks_files_does_not_cover_them() {
    let lab = group_with_app();
    lab.world().record_mut().primary = Some(1);
    let refusal = |lab: &Lab| format!("{:#}", try_protect(lab, APP).unwrap().unwrap_err());

    assert!(
        refusal(&lab)
            .contains("10.0.0.1:7160 has files that the primary lacks, such as /srv/app/uploads/picture")
    );
    lab.switch_off(&[0]);
    assert!(refusal(&lab).contains("10.0.0.1:7160 does not respond"));

    lab.boot(&[0]);
    expect_nothing_hidden(&lab);
}

#[test]
fn a_directory_with_which_the_service_fails_is_taken_out_again() {
    let lab = group_with_app();
    lab.world().fatal_directory = Some(APP.into());

    let command = |lab: &Lab| match try_protect(lab, APP) {
        Some(result) => assert!(format!("{:#}", result.unwrap_err()).contains("the group is as it was")),
        None => undo(lab, APP),
    };
    lab.at_every_step(&MISHAPS, command, |lab| {
        assert!(!is_mirrored(lab, APP) && lab.world().record().amendments.directories.is_empty());
        assert!((0..3).any(|machine| lab.machine(machine).files.text(FILES[1]).is_some()));
    });
}

#[test]
fn a_directory_leaves_the_mirror_with_its_latest_data() {
    let lab = group_with_app();
    try_protect(&lab, APP).unwrap().unwrap();
    for machine in 0..3 {
        lab.machine(machine).files.write_durably(&format!("{STATE_DIR}/data{APP}/later"), "written later");
    }

    lab.at_every_step(
        &MISHAPS,
        |lab| undo(lab, APP),
        |lab| {
            assert!(!is_mirrored(lab, APP));
            lab.expect_service_on(&[0, 1, 2]);

            let has_all = |machine: &usize| {
                let files = &lab.machine(*machine).files;
                files.text(&format!("{APP}/later")).is_some()
                    && FILES.iter().all(|file| files.text(file) == Some(file))
            };
            let is_named =
                |machine: &usize| lab.has_said(&format!("10.0.0.{}:7160 has its data", machine + 1));
            assert!((0..3).any(|machine| has_all(&machine)));
            assert!((0..3).filter(is_named).all(|machine| has_all(&machine)));
        },
    );
}

#[test]
fn a_directory_of_setup_can_be_taken_out_and_stays_out_when_the_group_ends() {
    let lab = group_with_app();
    try_protect(&lab, APP).unwrap().unwrap();

    // As on a machine that has joined later.
    let settings = lab
        .machine(2)
        .files
        .text(super::world::SETTINGS_FILE)
        .unwrap()
        .replace(r#""/srv/wiki""#, r#""/srv/app", "/srv/wiki""#);
    lab.machine(2).files.write_durably(super::world::SETTINGS_FILE, &settings);
    undo(&lab, APP);
    try_protect(&lab, UPLOADS).unwrap().unwrap();
    expect_nothing_hidden(&lab);

    (0..3).for_each(|machine| lab.leave(machine));
    assert!(FILES.iter().all(|file| lab.machine(2).files.text(file) == Some(file)));
}
