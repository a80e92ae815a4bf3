//! What the installer of version 0.4.0 has written. The samples are from the first machine of a real group, whose
//! secrets protect nothing. The note of a departure is from its `leave`.

use std::path::Path;

use service_needs::trees::walk;

use super::lab::{Lab, MISHAPS};
use super::world::{
    DATA, DIRECTORIES, ENABLED, GROUP, HOME, RUNNER, SETTINGS_FILE, STATE_DIR, STORE, World, content,
};
use crate::group_files::GroupFiles;
use crate::group_files::phase::INVITATION;
use crate::offer::token::Invitation;

/// Machine 0 has the samples, with the directories and the data of the simulated service. Its runner is off.
fn machine_of_0_4_0() -> Lab {
    let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/simulation/written-by-0.4.0");
    let mut world = World::new(3);
    let machine = &mut world.machines[0];
    machine.ip = "10.0.1.2".parse().unwrap();
    machine.fence();

    for (file, _) in walk(&[samples.join("etc")]).filter(|(_, found)| found.is_file()) {
        let text = std::fs::read_to_string(&file).unwrap();
        let text = text.replace("/etc/redis", DIRECTORIES[0]).replace("/var/lib/redis", DIRECTORIES[1]);
        machine.files.write_durably(&format!("/{}", file.strip_prefix(&samples).unwrap().display()), &text);
    }

    machine.files.write_durably(&format!("{ENABLED}/{STORE}"), "");
    machine.files.write_durably(&format!("{STATE_DIR}/copy.json"), "1000 1001");
    for path in DATA {
        machine.files.write_durably(&format!("{STATE_DIR}/data{path}"), &content(path, 0));
        machine.files.remove(path);
        machine.files.sync(path);
    }

    let lab = Lab::of(world);
    lab.boot(&[0]);
    lab
}

#[test]
fn its_group_takes_new_machines_and_ends() {
    let lab = machine_of_0_4_0();
    let group_files = GroupFiles::new(&lab.host(0), GROUP).unwrap();
    let invitation: Invitation = group_files.read_json(INVITATION).unwrap().unwrap();
    assert_eq!(invitation.admitted.len(), 2);

    // The samples have no database of etcd, so the record is made anew.
    lab.run(0, |host| host.runner.call(SETTINGS_FILE.as_ref(), &["promote", "--accept-loss"]));
    lab.machine(0).files.write_durably(&format!("{ENABLED}/{RUNNER}"), "");
    lab.boot(&[0]);

    lab.join(1, &lab.token(0), None);
    lab.join(2, &lab.token(0), None);
    lab.expect_group_of(&[0, 1, 2]);

    [2, 1, 0].into_iter().for_each(|machine| lab.leave(machine));
    lab.expect_service_on(&[0]);
    lab.expect_has_left(0);
}

#[test]
fn its_machine_recovers_and_knows_whom_it_leaves_behind() {
    let lab = machine_of_0_4_0();
    lab.recover(0);

    assert!(lab.has_said("not merely cut off:\n  10.0.2.2\n  10.0.3.2\n"));
    lab.expect_group_of(&[0]);
}

#[test]
fn its_interrupted_leave_is_finished() {
    let lab = machine_of_0_4_0();
    {
        let files = &mut lab.machine(0).files;
        files.write_durably(
            &format!("{HOME}/departure.json"),
            include_str!("written-by-0.4.0/departure.json"),
        );

        // It has moved the first entry, which is now nowhere else.
        files.write_durably(DATA[0], &content(DATA[0], 0));
        files.remove(&format!("{STATE_DIR}/data{}", DATA[0]));
        files.sync(STATE_DIR);
    }

    lab.at_every_step(&MISHAPS, |lab| lab.leave(0), |lab| lab.expect_service_on(&[0]));
}
