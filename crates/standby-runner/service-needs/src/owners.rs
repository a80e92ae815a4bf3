//! Compares the ids that the service runs as. No I/O.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// It also creates a user, and changes the owner of its files, which no single command of the system does.
const PROTECT: &str = "run `standby-runner protect`";

/// The ids that one machine has for the service.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Owners {
    /// The user id that a command runs as.
    pub uid: Option<u32>,
    /// The ids of the users that its units run as.
    pub users: BTreeMap<String, u32>,
    /// For units: the ids that own the service's files, each with its name on this machine if it has one.
    pub owners: BTreeMap<String, Option<String>>,
}

impl Owners {
    /// Why the service could not use its files on this standby, and what to do.
    pub fn obstacle(&self, primary: &Self) -> Option<String> {
        other_user(primary, self)
            .or_else(|| other_user_of_unit(primary, self))
            .or_else(|| other_owner(primary, self))
    }
}

/// Files keep their numeric owners, so under another id the service could not use its own.
fn other_user(primary: &Owners, standby: &Owners) -> Option<String> {
    let owner = primary.uid?;
    let user = standby.uid?;
    (user != owner && user != 0).then(|| {
        format!("it would run as user {user} there, and runs as {owner} on the primary: give it the same id on all")
    })
}

fn other_user_of_unit(primary: &Owners, standby: &Owners) -> Option<String> {
    standby.users.iter().find_map(|(name, id)| {
        let owner = primary.users.get(name).filter(|owner| *owner != id)?;
        Some(format!("the user {name} has the id {id} there, and {owner} on the primary: {PROTECT}"))
    })
}

fn other_owner(primary: &Owners, standby: &Owners) -> Option<String> {
    primary.owners.iter().find_map(|(id, name)| {
        let differs = standby.owners.get(id)? != name;
        let name = name.as_ref().filter(|_| differs)?;
        Some(format!(
            "the service's files belong to {name} with the id {id}, which is not {name} there: {PROTECT}"
        ))
    })
}
