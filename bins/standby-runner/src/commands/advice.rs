//! Answers "can I lose a machine now?", and if not, says in one sentence what to do.

use standby::{Integrity, Local};

use super::group::Survey;
use super::store_members::StoreMembers;
use super::takeover;
use crate::protocol::{Details, ServiceState};

const ADD_MACHINE: &str = "let one more machine join with `standby-runner token`, or start `standby-runner run` on it if you did not use `setup`";

/// `Ok` if the service works, and would work after the loss of any one machine.
pub(super) fn advice(survey: &Survey, store: &StoreMembers) -> Result<String, String> {
    let primary = survey.primary().ok_or_else(|| without_primary(survey))?;
    if let Some(sentence) = difference(primary) {
        return Err(sentence);
    }
    let (needed, in_sync) =
        (survey.record.min_copies, survey.answering().filter(|one| survey.is_in_sync(one)).count());
    let hindrances: Vec<_> = survey
        .machines
        .iter()
        .filter_map(|(address, answer)| match answer {
            Ok(machine) => hindrance(survey, machine),
            Err(_) => {
                Some(format!("start the runner on {address}, or `standby-runner remove` it if it is gone"))
            }
        })
        .collect();
    let step = hindrances.first().map_or(ADD_MACHINE, String::as_str);
    if primary.report.disk_stalls {
        Err(format!(
            "The service cannot write, because the disk of {} does not respond: check it; a standby takes over if that lasts.",
            primary.address
        ))
    } else if in_sync < needed {
        Err(format!("Clients wait, because {needed} machines must be in sync: {step}."))
    } else if survey.record.paused {
        Err(format!(
            "The service is paused, and clients wait: when the work on {} is done, run `standby-runner resume`.",
            primary.address
        ))
    } else if !primary.report.local.has_room {
        Err(format!(
            "The service cannot write: delete data through it, or make room on the disk of {}, and of the others.",
            primary.address
        ))
    } else if primary.standbys_are_full {
        let standbys: Vec<_> = primary.standbys.iter().map(|standby| standby.address.as_str()).collect();
        Err(format!(
            "The service cannot write: delete data through it, or make room on the disk of {}.",
            standbys.join(" or ")
        ))
    } else if let Some(sentence) = service_trouble(primary) {
        Err(sentence)
    } else if let Some(sentence) = failover_trouble(survey) {
        Err(sentence)
    } else if survey.machines.len() - hindrances.len() <= needed {
        Err(format!("The service runs, but no machine can be lost now: {step}."))
    } else if let Some(step) = store.weakness(survey) {
        Err(format!("The service runs, but the loss of one machine could stop the store: {step}."))
    } else if !primary.reaches_store {
        Err(format!(
            "The service runs, but {} cannot reach the store: fix the problem that it reports.",
            primary.address
        ))
    } else if let Some(step) = store.repair() {
        Ok(format!("Any one machine can be lost now; still, {step}."))
    } else if !hindrances.is_empty() {
        Ok(format!("Any one machine can be lost now; still, {step}."))
    } else if let Some(machine) = survey.answering().find(|machine| !machine.problems.is_empty()) {
        Ok(format!(
            "Any one machine can be lost now; still, fix the problem that {} reports.",
            machine.address
        ))
    } else if let Some(machine) = survey.answering().find(|machine| !machine.warnings().is_empty()) {
        Ok(format!(
            "Any one machine can be lost now, but not all that the service does is protected: read the warnings of {}.",
            machine.address
        ))
    } else {
        Ok("Any one machine can be lost now: there is nothing to do.".to_owned())
    }
}

/// Why the service does not work on the primary now.
fn service_trouble(primary: &Details) -> Option<String> {
    let address = &primary.address;
    let failure = primary.service.as_ref().and_then(|service| service.failure.as_ref());

    Some(match (primary.service_state(), failure) {
        (ServiceState::Starting, _) => format!(
            "Clients wait, because the service on {address} is still starting, or has not passed its health check \
             yet: if that lasts, read the log there."
        ),
        (ServiceState::Working, _) if !primary.service_refuses => return None,
        (ServiceState::Working | ServiceState::NotListening, _) => format!(
            "Clients wait, because the service does not listen: unless it is still starting, check --port on {address}."
        ),
        (ServiceState::Unhealthy, _) => {
            format!("The service on {address} has failed its last health check: the log there says how.")
        }
        (ServiceState::Stopped, Some(why)) => format!(
            "The service is not running, because on {address} {why}; to repair its files, run `standby-runner pause`."
        ),
        (ServiceState::Stopped | ServiceState::Paused, _) => {
            format!("The service is not running: if that lasts, read the log of {address}.")
        }
    })
}

/// Any standby may win the lease, so each must be able to start the service.
fn failover_trouble(survey: &Survey) -> Option<String> {
    survey.answering().filter(|machine| survey.is_in_sync(machine)).find_map(|standby| {
        let obstacle = takeover::obstacle(survey, standby)?;
        Some(format!("The service runs, but could not start on {}, because {obstacle}.", standby.address))
    })
}

/// What to do about a machine that could not carry the service on.
fn hindrance(survey: &Survey, machine: &Details) -> Option<String> {
    let address = &machine.address;
    if !machine.report.local.has_room {
        Some(format!("make room on the disk of {address}"))
    } else if machine.report.disk_stalls {
        Some(format!("check the disk of {address}, which does not respond"))
    } else if survey.is_in_sync(machine)
        && machine.reaches_store
        && (machine.report.contends || machine.report.leads)
    {
        None
    } else if !machine.reaches_store {
        Some(format!("let {address} reach the store"))
    } else if machine.problems.is_empty() {
        Some(format!("wait until {address} is ready to take over"))
    } else {
        Some(format!("fix the problem that {address} reports ({})", machine.problems.join("; ")))
    }
}

/// What to do if the last comparison found a difference.
pub(super) fn difference(primary: &Details) -> Option<String> {
    let (standby, path) = primary.standbys.iter().find_map(|one| Some((&one.address, one.differs_at()?)))?;
    let has_witness =
        primary.standbys.iter().any(|one| one.comparison.is_some() && one.differs_at() != Some(path));
    Some(if has_witness {
        format!("The copy of {standby} differed at {path}, and is being refilled: check its disk.")
    } else {
        format!(
            "No standby agrees with the primary at {path}. If that is a file and two standbys agree with each other, \
             one takes over in a moment and repairs the primary, so run `standby-runner verify` again. Otherwise all \
             copies are kept: look at that path on each machine, including the primary, stop the runner where it is \
             wrong, move its state directory away, and start it again."
        )
    })
}

fn without_primary(survey: &Survey) -> String {
    let record = &survey.record;
    let answers = |copy| survey.answering().find(|machine| machine.report.copy == copy);
    let missing = record.in_sync.iter().filter(|copy| answers(**copy).is_none());
    let missing: Vec<_> = missing.filter_map(|copy| record.copies.get(copy).cloned()).collect();
    let best = answers(record.primary).map_or("the machine with the best copy".to_owned(), |last| {
        format!("the last primary, {}", last.address)
    });
    let last_resort = format!("run `standby-runner promote --accept-loss` on {best}");
    if record.primary_address().is_none() {
        "No machine leads yet: start `standby-runner run` on the one that has the data.".to_owned()
    } else if survey.answering().next().is_none() {
        "No machine answers: start the runners, or correct what is named above.".to_owned()
    } else if let Some(machine) = candidate(survey) {
        format!(
            "No machine leads, but {} can: wait for the failover, and read its log if none comes.",
            machine.address
        )
    } else if let Some(last) = answers(record.primary).filter(|last| resumes_soon(survey, last)) {
        format!(
            "No machine leads yet: {} resumes from its own disk within a minute, unless {} returns with more.",
            last.address,
            missing.join(" or ")
        )
    } else if missing.is_empty() {
        format!("No machine leads, because no copy is intact: {last_resort}.")
    } else {
        format!(
            "No machine leads: bring back {}, where the latest data may be; if it is lost, {last_resort}.",
            missing.join(" and ")
        )
    }
}

/// Whether the last primary only waits for absent members, as after a power cut. One that was rolled back still has a
/// position, and waits for good.
fn resumes_soon(survey: &Survey, last_primary: &Details) -> bool {
    let Local { integrity, position, .. } = last_primary.report.local;
    let is_hit = |machine: &&Details| {
        survey.record.copies.contains_key(&machine.report.copy)
            && machine.report.local.integrity != Integrity::Intact
    };

    integrity == Integrity::Doubtful
        && position.is_none()
        && survey.answering().count() < survey.machines.len()
        && survey.answering().filter(is_hit).count() * 2 > survey.record.copies.len()
}

/// A machine that can lead without a person.
pub(super) fn candidate(survey: &Survey) -> Option<&Details> {
    survey.answering().find(|Details { report, .. }| {
        survey.record.in_sync.contains(&report.copy)
            && (report.contends || report.local.integrity == Integrity::Intact)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use standby::{Id, Record};

    use super::*;
    use crate::protocol::ServiceDetails;

    /// The advice for three healthy machines, after a change to them. The first is the primary.
    fn advice_after(change: fn(&mut [Details; 3])) -> Result<String, String> {
        let mut machines = [0, 1, 2].map(|n| {
            let standbys = [1, 2].map(|n| json!({ "copy": n, "address": "", "in_sync": true }));
            serde_json::from_value::<Details>(json!({
                "address": format!("m{n}:1"), "copy": n, "epoch": 1, "counter": 1, "leads": n == 0,
                "contends": true, "stranded": false, "local": { "integrity": "intact", "has_room": true },
                "service_runs": n == 0, "service_refuses": false,
                "reaches_store": true, "problems": [], "standbys": standbys,
            }))
            .unwrap()
        });
        change(&mut machines);
        let machines = machines.map(|machine| (machine.address.clone(), Ok(machine))).into();
        advice(&Survey { record: Record::new(Id(9), Id(0), 2), machines }, &StoreMembers::Unknown)
    }

    #[test]
    fn copies_in_sync_are_not_enough() {
        assert!(advice_after(|_| {}).unwrap().contains("nothing to do"));
        assert!(
            advice_after(|all| all[0].service_refuses = true).unwrap_err().contains("check --port on m0")
        );
        assert!(advice_after(|all| all[1].report.local.has_room = false).unwrap_err().contains("disk of m1"));
        assert!(advice_after(|all| all[0].standbys_are_full = true).unwrap_err().contains("cannot write"));
        assert!(advice_after(|all| all[1].reaches_store = false).is_err());
    }

    #[test]
    fn a_disk_that_does_not_respond_is_named() {
        assert!(advice_after(|all| all[0].report.disk_stalls = true).unwrap_err().contains("disk of m0:1"));
        assert!(advice_after(|all| all[2].report.disk_stalls = true).unwrap_err().contains("disk of m2:1"));
    }

    fn service(machine: &mut Details) -> &mut ServiceDetails {
        let state = machine.service_state();
        machine.service.get_or_insert(ServiceDetails { state, ..ServiceDetails::default() })
    }

    #[test]
    fn the_service_must_work_now() {
        let starting = advice_after(|all| service(&mut all[0]).state = ServiceState::Starting);
        assert!(starting.unwrap_err().contains("m0:1 is still starting"));
        assert!(advice_after(|all| service(&mut all[0]).state = ServiceState::NotListening).is_err());
        assert!(advice_after(|all| service(&mut all[0]).state = ServiceState::Unhealthy).is_err());
    }

    #[test]
    fn each_standby_must_be_able_to_start_the_service() {
        let taken = advice_after(|all| service(&mut all[2]).taken_addresses = vec!["127.0.0.1:80".into()]);
        assert!(taken.unwrap_err().contains("on m2:1, because another program listens on 127.0.0.1:80"));

        let other_user = advice_after(|all| {
            service(&mut all[0]).uid = Some(33);
            service(&mut all[1]).uid = Some(34);
        });
        assert!(other_user.unwrap_err().contains("on m1:1, because it would run as user 34"));
    }

    #[test]
    fn a_standby_on_the_primarys_host_may_share_its_port() {
        let shared = advice_after(|all| {
            all[1].address = "m0:2".into();
            service(&mut all[0]).addresses = vec!["127.0.0.1:80".into()];
            service(&mut all[1]).taken_addresses = vec!["127.0.0.1:80".into()];
        });
        assert!(shared.is_ok());
    }
}
