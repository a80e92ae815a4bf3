//! Judges from what a standby reports whether it could start the service.

use service_needs::images;

use super::group::{Survey, share_host};
use crate::protocol::Details;

/// Why a standby could not start the service, and what to do.
pub(super) fn obstacle(survey: &Survey, standby: &Details) -> Option<String> {
    if survey.is_primary(standby) {
        return None;
    }
    let own_finding = standby.service.obstacle.clone();
    own_finding
        .or_else(|| taken_address(survey, standby))
        .or_else(|| standby.service.owners.obstacle(&survey.primary()?.service.owners))
        .or_else(|| {
            images::outdated(&survey.primary()?.service.images, &standby.service.images, &standby.address)
        })
}

/// The machine to name in a switchover, or why the service should stay. `None` leaves the choice to the primary.
pub(super) fn successor(survey: &Survey, wanted: Option<&str>) -> Result<Option<String>, String> {
    let is_candidate = |machine: &&Details| {
        !survey.is_primary(machine)
            && survey.is_in_sync(machine)
            && wanted.is_none_or(|wanted| wanted == machine.address)
    };
    let candidates = survey.answering().filter(is_candidate);

    let is_clear =
        |machine: &Details| obstacle(survey, machine).is_none() && machine.service.starts.failed.is_none();
    if candidates.clone().all(is_clear) {
        return Ok(wanted.map(str::to_owned));
    }

    // A failed start rules no machine out, since only another start can show that its cause is gone.
    let able = candidates.clone().filter(|machine| obstacle(survey, machine).is_none());
    if let Some(best) = able.min_by_key(|machine| machine.service.starts.failed.is_some()) {
        return Ok(Some(best.address.clone()));
    }

    let refusal = |machine: &Details| {
        let why = obstacle(survey, machine)?;
        Some(format!(
            "the service stays where it is: it could not start on {}, because {why}",
            machine.address
        ))
    };
    candidates.clone().find_map(refusal).map_or(Ok(None), Err)
}

fn taken_address(survey: &Survey, standby: &Details) -> Option<String> {
    // Where runners share a host, the listener may be the service itself, which ends before it moves.
    let neighbour = survey.primary().filter(|primary| share_host(&primary.address, &standby.address));
    let is_the_service =
        |address: &String| neighbour.is_some_and(|primary| primary.service.addresses.contains(address));

    let address = standby.service.taken_addresses.iter().find(|address| !is_the_service(address))?;
    Some(format!("another program listens on {address} there: stop and disable it"))
}
