//! What operators do.

use std::time::Duration;

use super::files::MOUNTS;
use super::lab::{Lab, MISHAPS, setup_options};
use super::on_disk::BYTES_OF_A_FILE;
use super::trial::Mishap;
use super::world::{DATA, DISMISS, GROUP, HOME, RUNNER, SETTINGS_FILE, STATE_DIR, STORE_DATA, World, ip};
use crate::commands::join::{JoinOptions, join};
use crate::commands::leave::leave;
use crate::commands::recover::recover;
use crate::commands::setup::setup;
use crate::settings::Choices;

/// What this machine's copy has now.
fn copy_of(lab: &Lab, machine: usize) -> [String; 3] {
    DATA.map(|path| lab.machine(machine).files.text(&format!("{STATE_DIR}/data{path}")).unwrap().to_owned())
}

fn expect_kept(lab: &Lab, machine: usize, copy: &[String; 3]) {
    for (path, text) in DATA.iter().zip(copy) {
        assert_eq!(lab.machine(machine).files.text(&format!("{STATE_DIR}.kept-1/data{path}")), Some(&**text));
    }
}

/// Machine 2 is the last of its group.
fn last_machine() -> Lab {
    let lab = Lab::with_group();
    lab.leave(0);
    lab.leave(1);
    lab
}

/// Machine 2 has recovered, and the other two have booted after all.
fn recovered_and_returned() -> Lab {
    let lab = Lab::with_group();
    lab.switch_off(&[0, 1]);
    lab.recover(2);
    lab.boot(&[0, 1]);
    lab
}

#[test]
fn a_group_begins() {
    let complete = |lab: &Lab| {
        let token = lab.token(0);
        lab.join(1, &token, None);
        lab.join(2, &token, None);
        lab.expect_group_of(&[0, 1, 2]);
    };
    Lab::of(World::new(3)).at_every_step(&MISHAPS, |lab| _ = lab.setup(0, &Choices::new()), complete);
}

#[test]
fn two_machines_join_and_the_service_moves_under_the_runner() {
    let lab = Lab::of(World::new(3));
    let token = lab.setup(0, &Choices::new());

    let commands = |lab: &Lab| {
        lab.join(1, &token, None);
        lab.join(2, &token, None);
    };
    lab.at_every_step(&MISHAPS, commands, |lab| lab.expect_group_of(&[0, 1, 2]));
}

/// Machine 0 has run `setup`, and machine 1 has joined. Returns the token too.
fn before_the_switch(world: World) -> (Lab, String) {
    let lab = Lab::of(world);
    let token = lab.setup(0, &Choices::new());
    lab.join(1, &token, None);
    (lab, token)
}

fn expect_plain_service_and_a_way_to_begin_again(lab: &Lab) {
    lab.expect_service_on(&[0]);
    lab.refuses(0, "leave --force", |host| setup(host, &setup_options(&Choices::new())));

    (0..3).for_each(|machine| lab.leave_by_force(machine));
    lab.expect_service_on(&[0]);
    lab.expect_has_left(0);
    lab.setup(0, &Choices::new());
}

#[test]
fn a_service_that_fails_under_the_runner_is_put_back_with_the_writes_of_all_machines() {
    let mut world = World::new(3);
    world.crashes_under_runner = true;
    let (lab, token) = before_the_switch(world);

    let last_join = |lab: &Lab| lab.attempt(2, |host| join(host, &token, &JoinOptions::default()));
    lab.at_every_step(&MISHAPS[1..2], last_join, |lab| lab.expect_service_on(&[0]));

    lab.refuses(2, "it has failed again and again", |host| join(host, &token, &JoinOptions::default()));
    assert!(lab.machine(0).files.tree(&format!("{STATE_DIR}.kept-1")).is_empty());
    expect_plain_service_and_a_way_to_begin_again(&lab);
}

#[test]
fn a_service_whose_runner_does_not_start_is_put_back() {
    let (lab, token) = before_the_switch(World::new(3));
    lab.machine(0).has_broken_runner = true;

    lab.refuses(2, "no runner has started it", |host| join(host, &token, &JoinOptions::default()));
    expect_plain_service_and_a_way_to_begin_again(&lab);
}

#[test]
fn join_waits_for_a_service_that_starts_slowly() {
    let mut world = World::new(3);
    world.end_of_start = Duration::from_secs(400);
    let (lab, token) = before_the_switch(world);

    lab.join(2, &token, None);
    assert!(lab.host(2).clock.elapsed() > Duration::from_secs(400));
    lab.expect_group_of(&[0, 1, 2]);
}

#[test]
fn the_primary_and_then_its_successor_leave() {
    let commands = |lab: &Lab| {
        lab.leave(0);
        lab.leave(1);
    };
    Lab::with_group().at_every_step(&MISHAPS, commands, |lab| {
        lab.expect_group_of(&[2]);
        lab.expect_has_left(0);
        lab.expect_has_left(1);
    });
}

#[test]
fn the_last_machine_leaves_with_all_data() {
    let of_one_disk = [&MOUNTS[..1], &MOUNTS[1..2], &MOUNTS[2..], &[]].map(Mishap::PowerCut);

    last_machine().at_every_step(
        &[&MISHAPS[..], &of_one_disk].concat(),
        |lab| lab.leave(2),
        |lab| {
            lab.expect_service_on(&[2]);
            lab.expect_has_left(2);
        },
    );
}

#[test]
fn an_undisturbed_leave_keeps_only_what_is_nowhere_else() {
    let lab = Lab::with_group();
    lab.machine(1).files.write_durably(&format!("{STATE_DIR}/outvoted/page"), "another version");
    (0..3).for_each(|machine| lab.leave(machine));

    let kept = |machine| lab.machine(machine).files.tree(&format!("{STATE_DIR}.kept-1"));
    assert!(kept(0).is_empty() && kept(2).is_empty());
    assert!(
        kept(1).iter().any(|(path, _)| path == "/outvoted/page")
            && kept(1).iter().all(|(path, _)| path != "/data")
    );
    assert!(lab.has_said("no longer need them:\n  /var/lib/standby-runner/wiki.kept-1"));
}

#[test]
fn the_last_machine_does_not_begin_to_leave_without_room() {
    for (mount, place) in [(1, "wiki.before-1 needs"), (2, "/srv/wiki needs")] {
        let lab = last_machine();
        lab.machine(2).free_bytes[mount] = BYTES_OF_A_FILE / 2;

        lab.refuses(2, place, |host| leave(host, GROUP, false));
        assert!(!lab.has_said(&format!("2: stop {RUNNER}")));
        lab.expect_group_of(&[2]);
    }
}

#[test]
fn a_copy_that_differs_is_not_trusted() {
    for has_own_files in [true, false] {
        let lab = last_machine();
        lab.machine(2).spoils_copies = true;
        if !has_own_files {
            let own = lab.machine(2).files.text("/srv/wiki/own").unwrap().to_owned();
            lab.machine(2).files.remove("/srv/wiki/own");
            lab.machine(2).files.write_durably("/root/own", &own);
        }

        lab.refuses(2, "differs from the file that it was copied from", |host| leave(host, GROUP, false));
        lab.machine(2).spoils_copies = false;
        lab.leave(2);
        lab.expect_service_on(&[2]);
    }
}

#[test]
fn the_note_of_an_earlier_leave_deletes_nothing() {
    let lab = last_machine();
    let note = r#"{"outcome": "Retired", "next": "RemoveFiles", "other_seats": [], "aside": "/var/aside"}"#;
    lab.machine(2).files.write_durably(&format!("{HOME}/departure.json"), note);

    lab.leave(2);
    lab.expect_service_on(&[2]);
}

#[test]
fn a_machine_without_a_store_leaves_by_force_and_keeps_its_copy() {
    let lab = Lab::with_group();
    lab.switch_off(&[0, 1]);
    let copy = copy_of(&lab, 2);
    lab.refuses(2, "leave --force", |host| leave(host, GROUP, false));

    lab.at_every_step(
        &MISHAPS,
        |lab| lab.leave_by_force(2),
        |lab| {
            lab.expect_service_on(&[]);
            lab.expect_has_left(2);
            expect_kept(lab, 2, &copy);

            lab.boot(&[0, 1]);
            lab.remove(0, 2);
            lab.expect_group_of(&[0, 1]);
        },
    );
}

#[test]
fn a_damaged_note_is_an_error_that_force_gets_past() {
    for note in ["role.json", "departure.json"] {
        let lab = Lab::with_group();
        lab.machine(2).files.write_durably(&format!("{HOME}/{note}"), "\0\0");

        lab.refuses(2, &format!("{note} is damaged"), |host| leave(host, GROUP, false));
        lab.leave_by_force(2);
        lab.expect_service_on(&[0, 1]);
        lab.expect_has_left(2);
    }
}

#[test]
fn a_founder_that_is_stuck_in_its_switch_gets_its_service_back() {
    let lab = Lab::of(World::new(2));
    lab.join(1, &lab.setup(0, &Choices::new()), None);
    lab.switch_off(&[1]);
    lab.machine(0).files.write_durably(&format!("{HOME}/switching.json"), "true");
    lab.machine(0).fence();
    lab.refuses(0, "leave --force", |host| leave(host, GROUP, false));

    lab.at_every_step(
        &MISHAPS,
        |lab| lab.leave_by_force(0),
        |lab| {
            lab.expect_service_on(&[0]);
            lab.expect_has_left(0);
        },
    );
}

#[test]
fn the_others_leave_once_a_lost_machine_is_removed() {
    let lab = Lab::with_group();
    lab.switch_off(&[2]);
    lab.refuses(1, "standby-runner remove 10.0.0.3", |host| leave(host, GROUP, false));

    lab.at_every_step(
        &MISHAPS,
        |lab| lab.remove(0, 2),
        |lab| {
            // It no longer has a member of etcd, and asks the others.
            lab.boot(&[2]);
            let copy = copy_of(lab, 2);
            lab.leave(2);
            expect_kept(lab, 2, &copy);

            lab.leave(1);
            lab.leave(0);
            lab.expect_service_on(&[0]);
        },
    );
}

#[test]
fn a_new_machine_replaces_a_lost_one() {
    let lab = Lab::with_group();
    lab.switch_off(&[0]);
    let token = lab.token(1);

    lab.at_every_step(&MISHAPS, |lab| lab.join(3, &token, Some(0)), |lab| lab.expect_group_of(&[1, 2, 3]));
}

#[test]
fn a_machine_comes_back_with_a_new_address() {
    let lab = Lab::with_group();
    lab.switch_off(&[2]);
    lab.machine(2).ip = ip(77);
    lab.boot(&[2]);

    let token = lab.token(0);
    lab.refuses(2, "`--replace 10.0.0.3`", |host| join(host, &token, &JoinOptions::default()));
    lab.at_every_step(&MISHAPS, |lab| lab.join(2, &token, Some(2)), |lab| lab.expect_group_of(&[0, 1, 2]));
}

#[test]
fn a_machine_comes_back_with_a_damaged_store() {
    let lab = Lab::with_group();
    lab.switch_off(&[0]);
    lab.machine(0).files.write_durably(STORE_DATA, "damaged");
    lab.boot(&[0]);

    let token = lab.token(1);
    lab.refuses(0, "`--replace 10.0.0.1`", |host| join(host, &token, &JoinOptions::default()));
    lab.at_every_step(&MISHAPS, |lab| lab.join(0, &token, Some(0)), |lab| lab.expect_group_of(&[0, 1, 2]));
}

#[test]
fn the_survivor_takes_no_floating_address_from_another_machine_but_keeps_its_own() {
    let lab = Lab::with_group();
    let settings = lab.machine(1).files.text(SETTINGS_FILE).unwrap().to_owned();
    let set_address = |address: &str| {
        lab.machine(1)
            .files
            .write_durably(SETTINGS_FILE, &format!("floating-address = '{address}'\n{settings}"));
    };
    lab.switch_off(&[2]);
    lab.run(0, |host| host.systemd.systemctl(&["stop", RUNNER]));

    set_address("10.0.0.1");
    lab.refuses(1, "has the floating address 10.0.0.1", |host| recover(host, GROUP, None));

    set_address("10.0.0.53");
    lab.machine(1).has_floating_address = true;
    lab.recover(1);
}

#[test]
fn the_survivor_says_how_each_backup_follows_again() {
    let lab = Lab::with_group();
    lab.switch_off(&[0, 2]);

    let file = format!("{STATE_DIR}/record.json");
    let mut record: standby::Record =
        serde_json::from_str(lab.machine(1).files.text(&file).unwrap()).unwrap();
    record.backups.insert("far:/srv/my backup".to_owned(), None);
    lab.machine(1).files.write_durably(&file, &serde_json::to_string(&record).unwrap());

    lab.recover(1);
    assert!(lab.has_said("on far: standby-runner join TOKEN --backup '/srv/my backup'"));
}

#[test]
fn the_survivor_recovers_and_the_lost_machines_do_no_harm() {
    let lab = Lab::with_group();
    let secrets = |lab: &Lab| {
        ["secret", "authority.key", "machine.key"]
            .map(|name| lab.machine(1).files.get(&format!("{HOME}/{name}")).cloned())
    };
    let old_secrets = secrets(&lab);

    lab.switch_off(&[0]);
    lab.refuses(1, "10.0.0.3 still responds", |host| recover(host, GROUP, None));
    lab.switch_off(&[2]);

    lab.at_every_step(
        &MISHAPS,
        |lab| lab.recover(1),
        |lab| {
            assert!(lab.has_said("was written at 1970-01-01 00:00:00 UTC"));
            assert!(lab.has_said("this machine was in sync with the primary 10.0.0.1:7160"));
            assert!(secrets(lab).iter().all(|secret| !old_secrets.contains(secret)));
            lab.expect_group_of(&[1]);

            lab.boot(&[0, 2]);
            lab.expect_group_of(&[1]);
        },
    );
}

#[test]
fn a_machine_of_the_old_group_joins_and_keeps_its_copy_aside() {
    let lab = recovered_and_returned();
    let copy = copy_of(&lab, 0);
    lab.refuses(0, "10.0.0.3 still responds", |host| recover(host, GROUP, None));

    let token = lab.token(2);
    lab.refuses(0, "`--replace 10.0.0.1`", |host| join(host, &token, &JoinOptions::default()));

    lab.at_every_step(
        &MISHAPS,
        |lab| lab.join(0, &token, Some(0)),
        |lab| {
            lab.expect_group_of(&[0, 2]);
            expect_kept(lab, 0, &copy);
        },
    );
}

#[test]
fn the_old_certificates_are_deleted_once_they_have_served() {
    let lab = recovered_and_returned();

    assert!(!lab.machine(2).units.contains(DISMISS));
    assert!(lab.machine(2).files.paths().all(|path| !path.contains("/former/")));
}

#[test]
fn all_machines_move_to_new_addresses() {
    let lab = Lab::with_group();
    lab.switch_off(&[0, 1, 2]);
    (0..3).for_each(|machine| lab.machine(machine).ip = ip(101 + machine));
    lab.boot(&[0, 1, 2]);

    lab.at_every_step(
        &MISHAPS[1..2],
        |lab| lab.recover(0),
        |lab| {
            lab.join(1, &lab.token(0), Some(1));
            lab.join(2, &lab.token(0), Some(2));
            lab.expect_group_of(&[0, 1, 2]);
        },
    );
}

#[test]
fn two_machines_swap_their_addresses() {
    let lab = Lab::with_group();
    lab.switch_off(&[0, 1, 2]);
    lab.machine(0).ip = ip(2);
    lab.machine(1).ip = ip(1);
    lab.boot(&[0, 1]);

    lab.recover(0);
    lab.join(1, &lab.token(0), Some(1));
    lab.expect_group_of(&[0, 1]);
}

#[test]
fn the_token_of_another_group_does_not_take_a_primary_away() {
    let lab = Lab::with_group();
    let token = lab.setup(3, &Choices::new());

    let options = JoinOptions { replaced: Some(ip(1)), ..JoinOptions::default() };
    lab.refuses(0, "runs the service for another group", |host| join(host, &token, &options));
    lab.expect_group_of(&[0, 1, 2]);
}

#[test]
fn a_witness_has_nothing_to_recover_and_is_removed_only_when_it_is_gone() {
    let lab = Lab::of(World::new(3));
    let token = lab.setup(0, &Choices::new());
    lab.join(1, &token, None);
    lab.run(2, |host| join(host, &token, &JoinOptions { is_witness: true, ..JoinOptions::default() }));

    lab.refuses(2, "has no whole copy", |host| recover(host, GROUP, None));
    lab.refuses(0, "still responds", |host| host.runner.call("".as_ref(), &["remove", "10.0.0.3:7160"]));

    lab.switch_off(&[2]);
    lab.remove(0, 2);
    lab.expect_group_of(&[0, 1]);
}

#[test]
fn the_flags_of_setup_reach_all_machines_unless_one_has_its_own() {
    let lab = Lab::of(World::new(3));
    let state_dir = |path: &str| vec![("state-dir", path.to_owned())];
    lab.refuses(0, "lie inside one another", |host| {
        setup(host, &setup_options(&state_dir("/srv/wiki/copy")))
    });
    lab.refuses(0, "another user can write to /home/ann", |host| {
        setup(host, &setup_options(&state_dir("/home/ann/copy")))
    });
    lab.refuses(0, "has files", |host| setup(host, &setup_options(&state_dir("/etc"))));

    lab.machine(0).files.write_durably("/etc/token", "the token");
    lab.machine(0).files.write_durably("/etc/own-secret", "the secret");
    let files =
        vec![("api.token-file", "/etc/token".to_owned()), ("secret-file", "/etc/own-secret".to_owned())];
    let token = lab.setup(0, &[state_dir("/large/copy"), files].concat());

    lab.run(1, |host| {
        join(host, &token, &JoinOptions { choices: state_dir("/other/copy"), ..JoinOptions::default() })
    });
    lab.join(1, &token, None);
    lab.join(2, &token, None);
    lab.expect_group_of(&[0, 1, 2]);

    for (number, state_dir) in ["/large/copy", "/other/copy", "/large/copy"].into_iter().enumerate() {
        let machine = lab.machine(number);
        let token_file = machine.settings().unwrap().api_token_file().unwrap().display().to_string();
        assert_eq!(machine.files.text(&token_file), Some("the token"));
        assert_eq!(machine.runner.as_ref().unwrap().secret, "the secret");
        assert!(machine.marks(state_dir).is_some());
    }
}
