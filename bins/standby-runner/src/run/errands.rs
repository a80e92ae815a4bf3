//! Runs the [errands](Errand) of `protect`, if the group's record permits them.

use anyhow::{Context, ensure};
use service_needs::{Errand, Password, guard_job};

use super::state::node::Node;
use crate::commands::call_machine;
use crate::protocol::Call;

fn check_is_permitted(node: &Node, errand: &Errand) -> anyhow::Result<()> {
    ensure!(errand.is_permitted_by(&node.amendments()), "the group's record does not permit that");
    Ok(())
}

pub(super) async fn run(node: &Node, errand: Errand) -> anyhow::Result<()> {
    check_is_permitted(node, &errand)?;

    match errand {
        Errand::TakePassword { user, source } => {
            let is_member =
                node.record().is_some_and(|record| record.copies.values().any(|member| *member == source));
            ensure!(is_member, "{source} is not a machine of the group");

            let password: Password =
                call_machine(&node.keys, &source, &Call::ReadPassword(user.clone())).await?;
            ensure!(password.user() == user, "{source} has sent another user's password");
            threads::blocking(move || password.install()).await
        }
        Errand::GuardJob { file } => {
            let coverage = node.coverage();
            threads::blocking(move || guard_job(&file, &coverage)).await
        }
    }
}

/// On the machine that has it.
pub(super) async fn password_of(node: &Node, user: String) -> anyhow::Result<Password> {
    check_is_permitted(node, &Errand::TakePassword { user: user.clone(), source: node.run.address.clone() })?;
    let passwords = threads::blocking(move || Password::of_users(&[user])).await?;
    passwords.into_iter().next().context("it has no such user")
}
