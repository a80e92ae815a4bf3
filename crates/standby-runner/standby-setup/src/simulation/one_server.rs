//! A group of one machine, its backup, and its floating address.

use std::path::Path;

use standby_backup::Description;

use super::files::Node;
use super::lab::{Lab, MISHAPS, setup_options};
use super::world::{BACKUP, DIRECTORIES, GROUP, SETTINGS_FILE, STATE_DIR, World};
use crate::group_files::JOIN_KEY;
use crate::host::Host;
use crate::offer::token::Token;
use crate::settings::Choices;
use crate::{
    Backup, InstalledGroup, JoinOptions, SetupOptions, join_as_backup, leave_as_backup, revoke_token,
    setup_from,
};
use crate::{join, setup};

const BACKUP_DIR: &str = "/var/backups/wiki";

fn alone() -> SetupOptions {
    SetupOptions { is_alone: true, ..setup_options(&Choices::new()) }
}

/// A command that a mishap has met after its last step refuses to be repeated, and says that all is done.
fn unless_done(result: anyhow::Result<()>) -> anyhow::Result<()> {
    result.or_else(|error| if error.to_string().contains(" already") { Ok(()) } else { Err(error) })
}

fn one_server() -> Lab {
    let lab = Lab::of(World::new(2));
    lab.run(0, |host| setup(host, &alone()));
    lab
}

/// Gives machine 1 what a backup would have of machine 0, and returns the description.
fn back_up(lab: &Lab) -> Description {
    let group = InstalledGroup::find(&lab.host(0), GROUP, &format!("file:{STATE_DIR}.store")).unwrap();
    let description = group.describe(vec!["10.0.0.1:7160".to_owned()]).unwrap();

    for directory in DIRECTORIES {
        let files = lab.machine(0).files.tree(&format!("{STATE_DIR}/data{directory}"));
        for (rest, node) in files {
            if let Node::File(text) = node {
                lab.machine(1).files.write_durably(&format!("{BACKUP_DIR}{directory}{rest}"), &text);
            }
        }
    }
    description
}

fn set_up_from(host: &Host, description: &Description) -> anyhow::Result<()> {
    let backup = Backup {
        description,
        locate: &|key| anyhow::bail!("the description names no {key}"),
        is_partial: false,
        accepts_images: false,
        time_in_words: "noon".to_owned(),
        arguments_of_init: vec!["--from".to_owned(), BACKUP_DIR.to_owned()],
        address: None,
        first_port: None,
        choices: Choices::new(),
        overrides: Default::default(),
        reachability: Default::default(),
        ignores_firewall: false,
        ignores_platform: false,
    };
    setup_from(host, &backup)
}

#[test]
fn one_server_moves_under_the_runner() {
    let command = |lab: &Lab| lab.run(0, |host| unless_done(setup(host, &alone())));
    Lab::of(World::new(1)).at_every_step(&MISHAPS, command, |lab| {
        lab.expect_service_on(&[0]);
        assert!(lab.machine(0).runner.is_some());
    });
}

#[test]
fn one_server_leaves_and_can_begin_a_group_of_three() {
    one_server().at_every_step(
        &MISHAPS,
        |lab| lab.leave(0),
        |lab| {
            lab.expect_service_on(&[0]);
            lab.expect_has_left(0);
            lab.setup(0, &Choices::new());
        },
    );
}

#[test]
fn a_backup_joins_and_leaves_and_no_member_can() {
    let lab = one_server();
    let token = lab.last_token();
    lab.refuses(1, "add `--backup DIR`", |host| join(host, &token, &JoinOptions::default()));
    lab.refuses(0, "inside the files of wiki", |host| {
        join_as_backup(host, &token, Path::new("/srv/wiki/backup"))
    });

    let join = |lab: &Lab| lab.run(1, |host| join_as_backup(host, &token, Path::new(BACKUP_DIR)));
    lab.at_every_step(&MISHAPS, join, |lab| {
        lab.expect_service_on(&[0]);
        assert!(lab.machine(1).units.contains(BACKUP), "it does not follow after a boot");

        lab.run(1, |host| leave_as_backup(host, GROUP));
        lab.expect_has_left(1);
    });
}

#[test]
fn a_second_server_with_the_same_unit_displaces_no_backup() {
    let lab = Lab::of(World::new(2));
    let other =
        "id = 'wiki'\nbackup-dir = '/var/backups/shop'\nsecret-file = '/s'\nmachines = ['10.0.0.9:7160']\n";
    lab.machine(1).files.write_durably("/etc/standby-runner/wiki.backup/settings.toml", other);
    lab.run(0, |host| setup(host, &alone()));

    let token = lab.last_token();
    for _ in 0..2 {
        lab.run(1, |host| join_as_backup(host, &token, Path::new(BACKUP_DIR)));
    }

    let settings = |name: &str| {
        let file = format!("/etc/standby-runner/{name}.backup/settings.toml");
        lab.machine(1).files.text(&file).map(str::to_owned)
    };
    assert_eq!((settings("wiki").as_deref(), settings("wiki-3")), (Some(other), None));
    assert!(settings("wiki-2").unwrap().contains(r#"id = "wiki""#));

    lab.run(1, |host| leave_as_backup(host, "wiki-2"));
    assert_eq!((settings("wiki").as_deref(), settings("wiki-2")), (Some(other), None));
}

#[test]
fn the_tokens_of_a_server_behind_a_nat_have_its_public_address() {
    let lab = Lab::of(World::new(1));
    let public = "192.0.2.7".parse().unwrap();
    lab.refuses(0, "--public-address", |host| {
        setup(host, &SetupOptions { address: Some(public), ..alone() })
    });

    lab.run(0, |host| setup(host, &SetupOptions { public_address: Some(public), ..alone() }));
    lab.expect_service_on(&[0]);
    for token in [lab.last_token(), lab.token(0)] {
        assert_eq!(token.parse::<Token>().unwrap().address.ip(), public);
    }
}

#[test]
fn a_used_token_serves_nobody_else_at_that_address() {
    let lab = one_server();
    let token = lab.last_token();
    let join = |host: &Host| join_as_backup(host, &token, Path::new(BACKUP_DIR));
    lab.run(1, join);
    lab.run(1, join);

    // Another user of that machine, or another machine with its address, lacks only this file.
    lab.machine(1).files.remove(JOIN_KEY);
    lab.refuses(1, "the token was used by 10.0.0.2", join);
}

#[test]
fn a_revoked_token_admits_nobody_even_after_a_power_cut() {
    let lab = one_server();
    let token = lab.last_token();
    let join = |host: &Host| join_as_backup(host, &token, Path::new(BACKUP_DIR));

    lab.run(0, |host| revoke_token(host, GROUP));
    lab.refuses(1, "the token was revoked", join);

    lab.switch_off(&[0]);
    lab.boot(&[0]);
    lab.refuses(1, "cannot reach", join);

    let new_token = lab.token(0);
    lab.run(1, |host| join_as_backup(host, &new_token, Path::new(BACKUP_DIR)));
}

#[test]
fn the_service_moves_to_the_machine_of_its_backup() {
    let lab = one_server();
    let description = back_up(&lab);
    lab.refuses(1, "10.0.0.1:7160 still responds", |host| set_up_from(host, &description));
    lab.switch_off(&[0]);

    let command = |lab: &Lab| lab.run(1, |host| unless_done(set_up_from(host, &description)));
    lab.at_every_step(&MISHAPS, command, |lab| lab.expect_service_on(&[1]));
}

#[test]
fn recover_ends_an_interrupted_restore_for_good() {
    let lab = one_server();
    let description = back_up(&lab);
    lab.machine(0).files.write_durably("/etc/standby-runner/wiki/restoring.json", r#"{"restored": null}"#);

    lab.recover(0);
    lab.refuses(0, "in a group wiki already", |host| set_up_from(host, &description));
    lab.expect_service_on(&[0]);
}

#[test]
fn a_floating_address_must_be_free_and_on_the_subnet() {
    let lab = Lab::of(World::new(2));
    let with_address = |address: &str| {
        let mut options = alone();
        options.reachability.floating_addresses = vec![address.parse().unwrap()];
        options
    };

    lab.refuses(0, "has 10.0.0.2: give --floating-address a free one", |host| {
        setup(host, &with_address("10.0.0.2"))
    });
    lab.refuses(0, "no address in the subnet", |host| setup(host, &with_address("192.0.2.53")));
    lab.refuses(0, "interface eth0 has 10.0.0.1", |host| setup(host, &with_address("10.0.0.1")));

    lab.machine(0).has_floating_address = true;
    lab.refuses(0, "a program on this machine has", |host| setup(host, &with_address("10.0.0.53")));
    lab.machine(0).has_floating_address = false;

    lab.run(0, |host| setup(host, &with_address("10.0.0.53")));
    assert!(
        lab.machine(0).files.text(SETTINGS_FILE).unwrap().contains(r#"floating-address = ["10.0.0.53"]"#)
    );
}

#[test]
fn a_floating_address_is_not_free_while_another_group_is_configured_with_it() {
    let settings = one_server().machine(0).files.text(SETTINGS_FILE).unwrap().replace(GROUP, "shop");
    let lab = Lab::of(World::new(1));
    let other = format!("floating-address = '10.0.0.53'\n{}", settings.replace(":716", ":717"));
    lab.machine(0).files.write_durably("/etc/standby-runner/shop.toml", &other);

    let mut options = alone();
    options.reachability.floating_addresses = vec!["10.0.0.53".parse().unwrap()];
    lab.refuses(0, "the group shop on this machine has 10.0.0.53", |host| setup(host, &options));
}
