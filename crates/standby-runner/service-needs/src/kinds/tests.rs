//! The checks that compare what the machines have, and what `protect` makes of their findings.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::versions::FileState;
use super::*;
use crate::finding::FileCopy;
use crate::machine::fingerprints::Fingerprint;

/// The last standby was the primary in this time, in seconds.
const TERM: RangeInclusive<u64> = 100..=200;
const PRESENT_TERM: RangeInclusive<u64> = 1000..=u64::MAX;

/// The messages are written as they travel, so these tests also hold their fields to those of version 0.6.
fn received<T: DeserializeOwned>(message: Value) -> T {
    serde_json::from_value(message).unwrap()
}

/// The primary has these needs, and the machines answer like this.
fn group(needs: Value, question: Value, answers: [Value; 3]) -> Group {
    let member = |(index, answer)| Member {
        address: format!("m{index}:1"),
        inventory: Some(received(answer)),
        ..Member::default()
    };
    let mut members: Vec<Member> = answers.into_iter().enumerate().map(member).collect();

    members[0].needs = received(needs);
    members[0].needs.files.reserved = Some(vec!["/var/lib/wiki".into()]);
    members[0].last_term = Some(PRESENT_TERM);
    members[2].last_term = Some(TERM);
    Group { question: received(question), members, addresses: Vec::new() }
}

/// What `status` says, and what `protect` would do.
fn outcome(needs: Value, question: Value, answers: [Value; 3]) -> (Vec<String>, Vec<Remedy>) {
    let group = group(needs, question, answers);
    let flaws: Vec<Flaw> =
        CHECKS.iter().copied().flatten().flat_map(|(_, function)| function(&group)).collect();

    let mut remedies: Vec<Remedy> = flaws.iter().flat_map(|flaw| flaw.remedies.clone()).collect();
    remedies.dedup();
    (flaws.iter().map(|flaw| flaw.sentence(true)).collect(), remedies)
}

/// The primary and the first standby have `ours` at each path, and the last has `theirs`.
fn of_files(paths: &[&str], ours: &FileState, theirs: &FileState) -> (Vec<String>, Vec<Remedy>) {
    let answer = |state: &FileState| json!({"files": vec![state; paths.len()]});
    let needs = json!({"single_files": ["/srv/project/compose.yaml"]});
    outcome(needs, json!({"files": paths}), [ours, ours, theirs].map(answer))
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
        let question = json!({"listed_directories": ["/home/ann/Sync"]});
        let answer = |state| json!({"listed_directories": [state]});
        outcome(json!({}), question, [ours.clone(), ours, theirs].map(answer))
    };
    assert_eq!(of_listings(edited(1, 50), Fingerprint::Absent.into()).1, [mirror("/home/ann/Sync")]);

    let (findings, remedies) = of_listings(edited(1, 50), edited(2, 150));
    assert!(findings[0].contains("switchover --to m2:1") && remedies.is_empty(), "{findings:?}");
}

fn of_packages(versions: [Option<&str>; 3]) -> Vec<String> {
    let needs = json!({"packages": ["wiki"]});
    let answer = |version: Option<&str>| json!({"packages": BTreeMap::from_iter(version.map(|version| ("wiki", version)))});
    outcome(needs.clone(), needs, versions.map(answer)).0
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
    let needs = json!({"volatile_directories": ["/var/log/shop"]});
    let lacking = json!({"missing_directories": ["/var/log/shop"]});
    let (_, remedies) = outcome(needs, json!({}), [json!({}), lacking, json!({})]);

    let supply = Supply { item: Item::Directory("/var/log/shop".into()), source: "m0:1".to_owned() };
    assert_eq!(remedies, [Remedy::Take { machine: "m1:1".to_owned(), supply }]);
}

#[test]
fn names_in_etc_hosts_must_be_equal_except_those_of_the_machines() {
    let table = |own: &str, others: &[(&str, &str)]| {
        let others: BTreeMap<_, _> = others.iter().map(|(name, address)| (name, [address])).collect();
        json!({"host_names": {"own": [own], "others": others}})
    };
    let findings = |reads_host_names: bool, last: &[(&str, &str)]| {
        let answers = [
            table("web0", &[("db", "10.0.0.9"), ("web1", "10.0.0.1")]),
            table("web1", &[("db", "10.0.0.9"), ("printer", "10.0.0.8")]),
            table("web2", last),
        ];
        outcome(json!({"reads_host_names": reads_host_names}), json!({}), answers).0
    };

    assert!(findings(true, &[("db", "10.0.0.9")]).is_empty());
    assert!(findings(false, &[]).is_empty());
    assert!(findings(true, &[])[0].contains("gives db 10.0.0.9 on m0:1, but no address on m2:1"));
    assert!(findings(true, &[("db", "10.0.0.7")])[0].contains("but 10.0.0.7 on m2:1"));
}

#[test]
fn an_older_package_of_the_service_fails_and_an_older_library_does_not() {
    let failing = |on_standby: [&str; 2]| {
        let answer = |[wiki, libssl]: [&str; 2]| json!({"packages": {"wiki": wiki, "libssl": libssl}});
        let answers = [["2", "2"], ["2", "2"], on_standby].map(answer);

        let flaws =
            group(json!({"own_packages": ["wiki"]}), json!({}), answers).flaws("own_packages_current");
        flaws.first().map(|flaw| flaw.sentence(true))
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
