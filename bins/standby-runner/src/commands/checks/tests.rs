use super::*;
use crate::commands::samples::survey_after;
use crate::protocol::{Backup, Concern, Finding, ServiceState};

fn checks_after(change: impl FnOnce(&mut [Details; 3]), inventories: &Inventories) -> Vec<Check> {
    run(&survey_after(change), &StoreMembers::Unknown, inventories)
}

fn advice_after(change: fn(&mut [Details; 3])) -> Result<String, String> {
    advice(&checks_after(change, &Inventories::default()), false)
}

/// The codes of the checks that do not pass.
fn failing_after(change: impl FnOnce(&mut [Details; 3])) -> Vec<String> {
    let checks = checks_after(change, &Inventories::default());
    checks.into_iter().filter(|check| check.result != Outcome::Passed).map(|check| check.code).collect()
}

#[test]
fn each_code_that_the_installer_knows_is_that_of_a_check() {
    for code in CHECKS_OF_COVERAGE.iter().chain(&standby::status::CHECKS_OF_BACKUPS) {
        assert!(CHECKS.iter().any(|(own, ..)| own == code), "{code}");
    }
}

#[test]
fn copies_in_sync_are_not_enough() {
    assert!(advice_after(|_| {}).unwrap().contains("nothing to do"));
    assert!(advice_after(|all| all[0].service_refuses = true).unwrap_err().contains("check --port on m0"));
    assert!(advice_after(|all| all[1].report.local.has_room = false).unwrap_err().contains("disk of m1"));
    assert!(advice_after(|all| all[0].standbys_are_full = true).unwrap_err().contains("cannot write"));
    assert!(advice_after(|all| all[1].reaches_store = false).is_err());
}

#[test]
fn a_disk_that_does_not_respond_is_named() {
    assert!(advice_after(|all| all[0].report.disk_stalls = true).unwrap_err().contains("disk of m0:1"));
    assert!(advice_after(|all| all[2].report.disk_stalls = true).unwrap_err().contains("disk of m2:1"));
}

#[test]
fn the_service_must_work_now() {
    let starting = advice_after(|all| all[0].service.state = ServiceState::Starting);
    assert!(starting.unwrap_err().contains("m0:1 is still starting"));
    assert!(advice_after(|all| all[0].service.state = ServiceState::NotListening).is_err());
    assert!(advice_after(|all| all[0].service.state = ServiceState::Unhealthy).is_err());
}

#[test]
fn nothing_is_vouched_for_before_the_machines_have_looked() {
    let just_started = |all: &mut [Details; 3]| {
        all[0].service.is_steady = false;
    };
    assert_eq!(failing_after(just_started), ["service_inspected"]);

    let survey = Survey { late_inspections: ["m2:1".to_owned()].into(), ..survey_after(|_| {}) };
    let checks = run(&survey, &StoreMembers::Unknown, &Inventories::default());
    assert!(advice(&checks, false).unwrap_err().contains("could start on m2:1"));
}

#[test]
fn only_some_failures_are_left_undone_by_protect() {
    let leaves_work =
        |change: fn(&mut [Details; 3])| leave_work(&checks_after(change, &Inventories::default()));

    assert!(leaves_work(|all| all[0].service.findings.push(Finding::new(Concern::Port, String::new()))));
    assert!(leaves_work(|all| all[0].report.leads = false));
    assert!(!leaves_work(|all| all[1].reaches_store = false));
}

#[test]
fn each_standby_must_be_able_to_start_the_service() {
    let taken = advice_after(|all| all[2].service.taken_addresses = vec!["127.0.0.1:80".into()]);
    assert!(taken.unwrap_err().contains("on m2:1, because another program listens on 127.0.0.1:80"));

    let other_user = advice_after(|all| {
        all[0].service.owners.uid = Some(33);
        all[1].service.owners.uid = Some(34);
    });
    assert!(other_user.unwrap_err().contains("on m1:1, because it would run as user 34"));
}

#[test]
fn a_standby_on_the_primarys_host_may_share_its_port() {
    let shared = advice_after(|all| {
        all[1].address = "m0:2".into();
        all[0].service.addresses = vec!["127.0.0.1:80".into()];
        all[1].service.taken_addresses = vec!["127.0.0.1:80".into()];
    });
    assert!(shared.is_ok());
}

#[test]
fn a_finding_of_any_machine_fails_its_own_check() {
    for (concern, code) in [
        (Concern::Write, "writes_mirrored"),
        (Concern::Port, "ports_covered"),
        (Concern::Undecided, "nothing_undecided"),
        (Concern::Daemon, "daemons_follow"),
        (Concern::OldProgram, "programs_current"),
        (Concern::BlindSpot, "needs_known"),
        (Concern::Fence, "service_fenced"),
        (Concern::Memory, "writes_in_files"),
        (Concern::ClientAddress, "clients_seen"),
        (Concern::Hang, "service_reads"),
        (Concern::Amendment, "machines_agree"),
    ] {
        let finding = Finding::new(concern, "something is open".to_owned());
        assert_eq!(failing_after(|all| all[2].service.findings.push(finding)), [code]);
    }
}

#[test]
fn standbys_must_reach_each_other() {
    assert_eq!(failing_after(|all| all[1].unreached = vec!["m2:1".into()]), ["machines_connected"]);
    assert!(failing_after(|all| all[1].unreached = vec!["removed:1".into()]).is_empty());
}

#[test]
fn machines_must_agree_on_what_both_report() {
    let with_ports = |ports: [Option<&'static str>; 3]| {
        failing_after(|all| {
            for (machine, ports) in all.iter_mut().zip(ports) {
                machine
                    .service
                    .definition
                    .extend(ports.map(|ports| ("`ports`".to_owned(), ports.to_owned())));
            }
        })
    };

    assert_eq!(with_ports([Some("[80]"), Some("[80]"), Some("[80, 443]")]), ["machines_agree"]);
    assert!(with_ports([Some("[80]"), Some("[80]"), None]).is_empty());
}

#[test]
fn without_a_primary_nothing_else_counts_as_passed() {
    let checks = checks_after(|all| all[0].report.leads = false, &Inventories::default());

    assert_eq!((checks[0].code.as_str(), checks[0].result), ("has_primary", Outcome::Failed));
    assert!(checks[1..].iter().all(|check| check.result == Outcome::Unknown));
}

#[test]
fn the_reference_has_every_code() {
    let page = include_str!("../../../../../docs/reference/standby-runner.md");
    for code in CHECKS.iter().map(|(code, ..)| *code).chain([HAS_PRIMARY]) {
        assert!(page.contains(&format!("| `{code}` |")), "{code}");
    }
}

#[test]
fn troubleshooting_has_an_entry_for_every_code() {
    let page = include_str!("../../../../../docs/troubleshooting/standby-runner.md");
    for code in CHECKS.iter().map(|(code, ..)| *code).chain([HAS_PRIMARY]) {
        assert!(page.contains(&format!("\n### `{code}`\n")), "{code}");
    }
}

#[test]
fn no_finding_vouches_for_what_another_has_refuted() {
    let change = |all: &mut [Details; 3]| {
        all[0].service.state = ServiceState::Stopped;
        all[1].service.obstacle = Some("its program is missing".to_owned());
        all[2].reaches_store = false;
        all[2].problems.push("cannot reach the store".to_owned());
    };
    let checks = checks_after(change, &Inventories::default());

    let findings: Vec<&String> = checks.iter().flat_map(|check| &check.findings).collect();
    assert_eq!(findings.len(), 4, "{findings:?}");
    assert!(findings.iter().all(|text| !text.contains("service runs") && !text.contains("Any one machine")));
}

fn backup(age_seconds: Option<u64>, problem: Option<&str>) -> Vec<Backup> {
    vec![Backup {
        name: "far:/b".into(),
        age_seconds,
        problem: problem.map(str::to_owned),
        faults: Vec::new(),
    }]
}

#[test]
fn a_backup_fails_above_fifteen_minutes_and_warns_before() {
    assert!(failing_after(|all| all[0].backups = backup(Some(2), None)).is_empty());
    assert_eq!(failing_after(|all| all[0].backups = backup(Some(900), None)), ["backups_well"]);
    assert_eq!(failing_after(|all| all[0].backups = backup(Some(2), Some("full"))), ["backups_well"]);
    assert_eq!(failing_after(|all| all[0].backups = backup(None, None)), ["backups_current"]);

    let advice = advice_after(|all| all[0].backups = backup(Some(901), Some("its disk is full")));
    assert!(advice.unwrap_err().contains("far:/b is 15 min old, because its disk is full"));
}

#[test]
fn a_current_backup_fails_if_it_is_damaged() {
    let damage = |all: &mut [Details; 3]| {
        all[0].backups = backup(Some(1), None);
        all[0].backups[0].faults.push("a copy is damaged".to_owned());
    };
    assert_eq!(failing_after(damage), ["backups_sound"]);
    assert!(advice_after(damage).unwrap_err().contains("far:/b has a fault: a copy is damaged"));
}

#[test]
fn a_single_machine_needs_a_backup_in_place_of_a_spare() {
    let advice_with = |store: &str, backups| {
        let mut survey = survey_after(|all| {
            all[0].store = store.to_owned();
            all[0].backups = backups;
        });
        survey.machines.truncate(1);
        survey.record.min_copies = 1;
        advice(&run(&survey, &StoreMembers::Unknown, &Inventories::default()), survey.is_alone())
    };

    assert!(advice_with("file:/s", backup(Some(1), None)).unwrap().contains("no automatic failover"));
    assert!(advice_with("file:/s", Vec::new()).unwrap_err().contains("it has no backup"));
    assert!(advice_with("etcd://s", backup(Some(1), None)).unwrap_err().contains("one more machine"));
}

#[test]
fn a_group_that_is_too_small_is_not_told_to_wait() {
    let mut survey = survey_after(|all| all[1].report.contends = false);
    survey.machines.truncate(2);

    let checks = run(&survey, &StoreMembers::Unknown, &Inventories::default());
    assert!(advice(&checks, false).unwrap_err().contains("add one more machine"));
}

#[test]
fn every_machine_must_be_able_to_draw_the_clients() {
    for machine in 0..3 {
        assert_eq!(
            failing_after(|all| all[machine].address_troubles = vec!["no".into()]),
            ["address_follows"]
        );
    }
}
