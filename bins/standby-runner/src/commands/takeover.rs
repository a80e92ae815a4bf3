//! Judges from what a standby reports whether it could start the service.

use terminal_text::operand;

use super::group::{Survey, share_host};
use super::images;
use crate::protocol::Details;

/// Why a standby could not start the service, and what to do.
pub(super) fn obstacle(survey: &Survey, standby: &Details) -> Option<String> {
    if survey.is_primary(standby) {
        return None;
    }
    let own_finding = standby.service.obstacle.clone();
    own_finding
        .or_else(|| taken_address(survey, standby))
        .or_else(|| other_user(survey.primary()?, standby))
        .or_else(|| other_user_of_unit(survey.primary()?, standby))
        .or_else(|| other_owner(survey.primary()?, standby))
        .or_else(|| images::outdated(survey.primary()?, standby))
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

/// Files keep their numeric owners, so under another id the service could not use its own.
fn other_user(primary: &Details, standby: &Details) -> Option<String> {
    let owner = primary.service.uid?;
    let user = standby.service.uid?;
    (user != owner && user != 0).then(|| {
        format!("it would run as user {user} there, and runs as {owner} on the primary: give it the same id on all")
    })
}

fn other_user_of_unit(primary: &Details, standby: &Details) -> Option<String> {
    let owners = &primary.service.users;
    standby.service.users.iter().find_map(|(name, id)| {
        let owner = owners.get(name).filter(|owner| *owner != id)?;
        Some(format!("the user {name} has the id {id} there, and {owner} on the primary: run `usermod -u {owner} {}` there", operand(name)))
    })
}

fn other_owner(primary: &Details, standby: &Details) -> Option<String> {
    let names_there = &standby.service.owners;
    primary.service.owners.iter().find_map(|(id, name)| {
        let differs = names_there.get(id)? != name;
        let name = name.as_ref().filter(|_| differs)?;
        Some(format!("the service's files belong to {name} with the id {id}, which is not {name} there: run `usermod -u {id} {}` there", operand(name)))
    })
}
