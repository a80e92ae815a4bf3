//! The checks that compare what the machines have, and what `protect` makes of their findings.

use std::collections::BTreeMap;

use standby::{Item, Supply};

use super::super::*;
use crate::commands::samples::survey_after;
use crate::needs::HostNames;
use crate::protocol::{FileCopy, FileState, Fingerprint, Needs, Question, Starts};

/// The last standby was the primary in this time, in seconds.
const TERM: (u64, u64) = (100, 200);
const PRESENT_TERM: u64 = 1000;

/// What `status` says, and what `protect` would do, if the machines answer the question like this.
fn outcome(needs: Needs, question: Question, answers: [Inventory; 3]) -> (Vec<String>, Vec<Remedy>) {
    let survey = survey_after(|all| {
        let reserved = Some(vec!["/var/lib/wiki".into()]);
        all[0].service.needs = Needs { reserved, ..needs };
        all[0].service.starts =
            Starts { ran_since: Some(PRESENT_TERM), last_ran: Some(PRESENT_TERM), ..Starts::default() };
        all[2].service.starts =
            Starts { ran_since: Some(TERM.0), last_ran: Some(TERM.1), ..Starts::default() };
    });
    let machines =
        answers.into_iter().enumerate().map(|(n, answer)| (format!("m{n}:1"), Ok(answer))).collect();
    let inventories = Inventories { question, machines };

    let checks = run(&survey, &StoreMembers::Unknown, &inventories);
    let work = work(&survey, &StoreMembers::Unknown, &inventories).unwrap();
    (checks.into_iter().flat_map(|check| check.findings).collect(), work.remedies.into_iter().collect())
}

/// The primary and the first standby have `ours` at each path, and the last has `theirs`.
fn of_files(paths: &[&str], ours: &FileState, theirs: &FileState) -> (Vec<String>, Vec<Remedy>) {
    let question = Question { files: paths.iter().map(Into::into).collect(), ..Question::default() };
    let answer =
        |state: &FileState| Inventory { files: vec![state.clone(); paths.len()], ..Inventory::default() };
    let needs = Needs { single_files: ["/srv/project/compose.yaml".into()].into(), ..Needs::default() };
    outcome(needs, question, [ours, ours, theirs].map(answer))
}

fn edited(content: u64, second: i64) -> FileState {
    FileState {
        written: Some(second * 1000),
        changed: Some(second * 1000),
        ..Fingerprint::Present(content).into()
    }
}

fn removed(second: i64) -> FileState {
    FileState { changed: Some(second * 1000), ..Fingerprint::Absent.into() }
}

fn copy(file: &str, source: &str, is_removal: bool) -> Remedy {
    Remedy::Copy { file: file.into(), copy: FileCopy { source: source.to_owned(), is_removal } }
}

fn mirror(directory: &str) -> Remedy {
    Remedy::Mirror { directory: directory.into() }
}

#[test]
fn equal_files_need_nothing_whenever_they_were_written() {
    assert_eq!(of_files(&["/etc/wiki.conf"], &edited(1, 300), &edited(1, 400)), (vec![], vec![]));
}

#[test]
fn a_file_without_a_directory_of_its_own_is_copied() {
    for file in ["/etc/wiki.conf", "/srv/project/compose.yaml", "/home/ann/.wikirc"] {
        let (findings, remedies) = of_files(&[file], &edited(2, 300), &edited(1, 50));
        assert!(
            findings[0].contains("differs on m2:1")
                && findings[0].contains(&format!("protect --file {file}`")),
            "{findings:?}"
        );
        assert_eq!(remedies, [copy(file, "m0:1", false)]);
    }
}

#[test]
fn a_certificate_is_settled_once_by_its_directory() {
    let files = ["live/a/key.pem", "live/a/chain.pem", "archive/a/key1.pem", "archive/a/chain1.pem"];
    let files = files.map(|file| format!("/etc/letsencrypt/{file}"));
    let (findings, remedies) =
        of_files(&files.each_ref().map(String::as_str), &edited(1, 300), &Fingerprint::Absent.into());

    assert!(
        findings.len() == 1
            && findings[0].contains("4 files")
            && findings[0].contains("--dir /etc/letsencrypt`"),
        "{findings:?}"
    );
    assert_eq!(remedies, [mirror("/etc/letsencrypt")]);
}

#[test]
fn an_edit_on_the_former_primary_comes_back() {
    let (_, remedies) = of_files(&["/etc/wiki/a.conf"], &edited(1, 50), &edited(2, 150));
    assert_eq!(remedies, [copy("/etc/wiki/a.conf", "m2:1", false)]);

    let (_, remedies) = of_files(&["/etc/wiki/a.conf"], &edited(1, 50), &removed(150));
    assert_eq!(remedies, [copy("/etc/wiki/a.conf", "m2:1", true)]);
}

#[test]
fn a_later_edit_on_a_standby_is_left_to_the_owner() {
    let (findings, remedies) = of_files(&["/etc/wiki/a.conf"], &edited(1, 300), &edited(2, 400));
    assert!(findings[0].contains("may be newer") && findings[0].contains("--from m2:1`"), "{findings:?}");
    assert!(remedies.is_empty());
}

#[test]
fn a_package_that_a_standby_gets_later_is_no_edit() {
    let as_installed = FileState { written: Some(1000), ..edited(1, 400) };
    assert_eq!(of_files(&["/etc/wiki/a.conf"], &edited(2, 300), &as_installed).1, [mirror("/etc/wiki")]);

    // Nor is it one after a failover to that standby.
    assert_eq!(
        of_files(&["/etc/wiki.conf"], &as_installed, &edited(2, 150)).1,
        [copy("/etc/wiki.conf", "m2:1", false)]
    );
}

#[test]
fn only_a_file_that_was_removed_is_removed_elsewhere() {
    assert_eq!(
        of_files(&["/etc/wiki/a.conf"], &removed(300), &edited(1, 50)).1,
        [copy("/etc/wiki/a.conf", "m0:1", true)]
    );

    let from_before_joining = FileState { changed: None, ..edited(1, 5) };
    assert!(of_files(&["/etc/wiki/a.conf"], &Fingerprint::Absent.into(), &from_before_joining).1.is_empty());
}

#[test]
fn a_file_that_the_service_could_not_read_differs() {
    let with_access =
        |access: &str, second| FileState { access: Some(access.to_owned()), ..edited(1, second) };
    let (findings, _) =
        of_files(&["/etc/key"], &with_access("root:wiki 640", 300), &with_access("root:root 600", 50));
    assert!(findings[0].contains("root:root 600 on m2:1"), "{findings:?}");

    let (findings, remedies) =
        of_files(&["/etc/key"], &edited(1, 300), &Fingerprint::Unreadable("denied".into()).into());
    assert!(findings[0].contains("cannot be read on m2:1") && remedies.is_empty(), "{findings:?}");
}

#[test]
fn findings_that_are_not_named_are_settled_too() {
    let files: Vec<String> = (0..20).map(|n| format!("/etc/{n}.conf")).collect();
    let (findings, remedies) =
        of_files(&Vec::from_iter(files.iter().map(String::as_str)), &edited(2, 300), &edited(1, 50));
    assert_eq!((findings.len(), remedies.len()), (9, 20));
}

#[test]
fn a_listed_directory_is_mirrored_from_where_it_was_filled() {
    let of_listings = |ours: FileState, theirs: FileState| {
        let question = Question { listed_directories: vec!["/home/ann/Sync".into()], ..Question::default() };
        let answer = |state| Inventory { listed_directories: vec![state], ..Inventory::default() };
        outcome(Needs::default(), question, [ours.clone(), ours, theirs].map(answer))
    };
    assert_eq!(of_listings(edited(1, 50), Fingerprint::Absent.into()).1, [mirror("/home/ann/Sync")]);

    let (findings, remedies) = of_listings(edited(1, 50), edited(2, 150));
    assert!(findings[0].contains("switchover --to m2:1") && remedies.is_empty(), "{findings:?}");
}

fn of_packages(versions: [Option<&str>; 3]) -> Vec<String> {
    let needs = Needs { packages: ["wiki".to_owned()].into(), ..Needs::default() };
    let question = Question { packages: needs.packages.clone(), ..Question::default() };
    let answer = |version: Option<&str>| {
        let packages = BTreeMap::from_iter(version.map(|version| ("wiki".to_owned(), version.to_owned())));
        Inventory { packages: Some(packages), ..Inventory::default() }
    };
    outcome(needs, question, versions.map(answer)).0
}

#[test]
fn a_package_is_to_be_installed_or_upgraded_where_it_is_behind() {
    assert!(of_packages([Some("1.9"); 3]).is_empty());

    let missing = of_packages([Some("1.9"), None, Some("1.9")]);
    assert!(
        missing.len() == 1
            && missing[0].starts_with("m1:1 lacks")
            && missing[0].contains("`apt-get install wiki`")
    );

    let older = of_packages([Some("1.9"), Some("1.10"), Some("1.10")]);
    assert!(
        older.len() == 1 && older[0].contains("--only-upgrade wiki` on m0:1, which has version 1.9"),
        "{older:?}"
    );
}

#[test]
fn a_directory_for_logs_is_created_where_it_is_missing() {
    let needs = Needs { volatile_directories: ["/var/log/shop".into()].into(), ..Needs::default() };
    let lacking =
        Inventory { missing_directories: needs.volatile_directories.clone(), ..Inventory::default() };
    let (_, remedies) =
        outcome(needs, Question::default(), [Inventory::default(), lacking, Inventory::default()]);

    let supply = Supply { item: Item::Directory("/var/log/shop".into()), source: "m0:1".to_owned() };
    assert_eq!(remedies, [Remedy::Take { machine: "m1:1".to_owned(), supply }]);
}

#[test]
fn names_in_etc_hosts_must_be_equal_except_those_of_the_machines() {
    let table = |own: &str, others: &[(&str, &str)]| {
        let entry = |(name, address): &(&str, &str)| ((*name).to_owned(), [address.parse().unwrap()].into());
        let names = HostNames { own: [own.to_owned()].into(), others: others.iter().map(entry).collect() };
        Inventory { host_names: Some(names), ..Inventory::default() }
    };
    let findings = |reads_host_names, last: &[(&str, &str)]| {
        let answers = [
            table("web0", &[("db", "10.0.0.9"), ("web1", "10.0.0.1")]),
            table("web1", &[("db", "10.0.0.9"), ("printer", "10.0.0.8")]),
            table("web2", last),
        ];
        outcome(Needs { reads_host_names, ..Needs::default() }, Question::default(), answers).0
    };

    assert!(findings(true, &[("db", "10.0.0.9")]).is_empty());
    assert!(findings(false, &[]).is_empty());
    assert!(findings(true, &[])[0].contains("gives db 10.0.0.9 on m0:1, but no address on m2:1"));
    assert!(findings(true, &[("db", "10.0.0.7")])[0].contains("but 10.0.0.7 on m2:1"));
}

#[test]
fn an_older_package_of_the_service_fails_and_an_older_library_warns() {
    let failing = |on_standby: [&str; 2]| {
        let names = ["wiki", "libssl"].map(str::to_owned);
        let needs = Needs { own_packages: ["wiki".to_owned()].into(), ..Needs::default() };
        let survey = survey_after(|all| all[0].service.needs = needs);

        let answer = |(index, versions): (usize, [&str; 2])| {
            let packages = Some(names.clone().into_iter().zip(versions.map(str::to_owned)).collect());
            (format!("m{index}:1"), Ok(Inventory { packages, ..Inventory::default() }))
        };
        let machines = [["2", "2"], ["2", "2"], on_standby].into_iter().enumerate().map(answer).collect();
        let inventories = Inventories { question: Question::default(), machines };
        advice(&run(&survey, &StoreMembers::Unknown, &inventories), false).err()
    };

    assert!(
        failing(["1", "2"]).unwrap().contains("m2:1 would run version 1 of wiki on the data of version 2")
    );
    assert_eq!(failing(["2", "1"]), None);
    assert_eq!(failing(["3", "2"]), None);
}

#[test]
fn a_large_file_may_differ_only_at_its_end() {
    let ending = |remainder| FileState { remainder, ..edited(1, 50) };
    let differs = |theirs| !of_files(&["/srv/model"], &ending(Some(1)), &ending(theirs)).0.is_empty();

    assert!(differs(Some(2)));
    assert!(!differs(Some(1)) && !differs(None));
}

#[test]
fn an_old_file_that_the_owner_puts_on_the_primary_hides_no_edit() {
    let put_back = FileState { written: Some(1000), ..edited(1, 1500) };
    assert_eq!(
        of_files(&["/etc/wiki.conf"], &put_back, &edited(2, 50)).1,
        [copy("/etc/wiki.conf", "m0:1", false)]
    );
    assert!(of_files(&["/etc/wiki.conf"], &put_back, &edited(2, 150)).1.is_empty());
}
